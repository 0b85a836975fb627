//! Swarm's own program on a machine: verifies, installs, upgrades and removes it. All functions block.
//!
//! - `release`: the signed list of release files.
//! - `facts`: examines a machine. `checks`: decides whether it can be a node. `ports`: tests the path to other machines.
//! - `layout`: the program, its users and its systemd units. `files`: records which files were installed.
//! - `firewall`, `packages`: change other parts of the machine, if the user agrees.
//! - `docker_context`: lets the `docker` command reach the cluster.
//! - `upgrade`: replaces the program, and returns to the old one after a failure.
//! - `machine`: runs programs, and replaces files. `lock`: prevents that two commands overlap.
//!
//! Not here: SSH and the order of the nodes (`cli/swarm/src/setup`, `cli/swarm/src/command/upgrade`).

pub mod checks;
pub mod docker_context;
pub mod facts;
mod files;
pub mod firewall;
pub mod layout;
pub mod lock;
mod machine;
pub mod packages;
pub mod ports;
pub mod release;
pub mod upgrade;

pub use files::InstalledFile;
pub use semver::Version;

/// Returns the version of this program.
pub fn version() -> Version {
    model::program::version().parse().expect("Cargo only accepts semantic versions")
}
