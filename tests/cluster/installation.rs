//! Runs the scripts in `tests/servers` on containers with real systemd, sshd, ufw and engines.

use std::fs::{self, File};

use harness::{binary, require, run};
use tokio::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../servers");
const PROGRAMS: &[&str] =
    &["systemctl", "sshd", "sudo", "ufw", "minisign", "dockerd", "pebble", "busybox", "jq", "curl"];
/// The steps that fit into CI. `tests/check-release.sh` runs all steps, on virtual machines.
const STEPS: &str = "installation_needs_consent interrupted_installation_is_removed \
    first_server https commands_can_be_repeated \
    commands_work_without_the_first_server invalid_releases_are_refused crashing_program upgrade_under_load \
    uninstall_leaves_only_volumes";

#[tokio::test]
async fn cluster_is_installed_upgraded_and_removed_over_ssh() {
    run_script("lifecycle.sh", STEPS).await;
}

#[tokio::test]
#[ignore = "long"]
async fn lost_cluster_is_restored_over_ssh() {
    require::programs(&["weed"]);
    run_script("restore.sh", "").await;
}

async fn run_script(name: &str, steps: &str) {
    require::root();
    require::programs(PROGRAMS);
    let folder = run::folder();
    let log = File::create(folder.join("output")).unwrap();
    let mut script = Command::new("timeout");
    script.args(["20m", &format!("{SCRIPTS}/{name}")]).args(steps.split_whitespace());
    script.env("SWARM", binary::swarm()).env("DIR", &folder).env("GROUP", run::namespace_prefix());
    let status = script.stdout(log.try_clone().unwrap()).stderr(log).status().await.unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&fs::read(folder.join("output")).unwrap()));
}
