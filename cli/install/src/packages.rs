//! Installs the packages of the distribution that a node needs, such as Docker.

use anyhow::Context;

use crate::machine::{has_program, run};

/// Each program that a node needs, with its package for `apt-get` and for `dnf`.
#[rustfmt::skip]
const NEEDED: [(&str, &str, &str); 5] = [
    ("dockerd", "docker.io",  "moby-engine"),
    ("nft",     "nftables",   "nftables"),
    ("ip",      "iproute2",   "iproute"),
    ("nsenter", "util-linux", "util-linux"),
    ("tar",     "tar",        "tar"),
];

pub fn can_install() -> bool {
    has_program("apt-get") || has_program("dnf")
}

pub fn missing() -> Vec<&'static str> {
    let is_missing = |program: &str| match program {
        "dockerd" => !has_program(program) && !crate::facts::engine_responds(),
        _ => !has_program(program),
    };
    let missing = NEEDED.iter().filter(|(program, ..)| is_missing(program));
    missing.map(|(_, apt, dnf)| if has_program("apt-get") { *apt } else { *dnf }).collect()
}

pub fn install_missing() -> anyhow::Result<()> {
    let packages = missing();
    if packages.is_empty() {
        return Ok(());
    }
    let remedy = || format!("cannot install {}. Install them yourself", packages.join(", "));
    let install: &[&str] = if has_program("apt-get") {
        run(&["apt-get", "update"]).with_context(remedy)?;
        // Wait for the lock of dpkg, because new servers often install updates after their first boot.
        &["apt-get", "--option", "DPkg::Lock::Timeout=300", "install", "--yes", "--no-remove"]
    } else {
        &["dnf", "install", "--assumeyes"]
    };
    run(&[install, &packages].concat()).with_context(remedy)?;
    if !crate::facts::engine_responds() {
        run(&["systemctl", "enable", "--now", "docker.service"])?;
    }
    Ok(())
}
