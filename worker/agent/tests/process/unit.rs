//! The systemd unit of the daemon, as far as it can be checked without systemd as process 1.

use std::fs;
use std::process::Command;

const UNIT: &str = include_str!("../../../../deploy/swarm.service");

/// Settings of services that do not restrict the processes that a service starts. Four of them are inherited, and
/// reset for tasks: `Environment`, `UMask`, `LimitNOFILE` and `OOMScoreAdjust`.
const UNRESTRICTING: [&str; 24] = [
    "Delegate",
    "Environment",
    "EnvironmentFile",
    "ExecStart",
    "FileDescriptorStoreMax",
    "KillMode",
    "KillSignal",
    "LimitNOFILE",
    "NotifyAccess",
    "OOMPolicy",
    "OOMScoreAdjust",
    "Restart",
    "RestartSec",
    "RuntimeDirectory",
    "RuntimeDirectoryMode",
    "RuntimeDirectoryPreserve",
    "StateDirectory",
    "StateDirectoryMode",
    "TasksMax",
    "TimeoutStartSec",
    "TimeoutStopSec",
    "Type",
    "UMask",
    "WorkingDirectory",
];

#[test]
fn process_tasks_inherit_no_restriction_from_the_daemons_unit() {
    let (_, service) = UNIT.split_once("[Service]").unwrap();
    let lines = service.lines().take_while(|line| !line.starts_with('['));
    let settings: Vec<&str> = lines
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once('='))
        .map(|(name, _)| name)
        .collect();
    assert!(settings.contains(&"ExecStart"));
    for setting in settings {
        assert!(UNRESTRICTING.contains(&setting), "tasks would inherit {setting}");
    }
}

#[test]
#[ignore = "needs systemd"]
fn systemd_knows_all_settings_of_the_unit() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("swarm.service");
    // Replace the path of the program, which is not installed here.
    fs::write(&file, UNIT.replace("/usr/local/bin/swarm", "/bin/sh")).unwrap();
    let output = Command::new("systemd-analyze")
        .args(["--man=no", "verify"])
        .arg(&file)
        .output()
        .expect("systemd-analyze is installed");
    // Other units of the machine can have problems of their own.
    let text = String::from_utf8_lossy(&output.stderr);
    let problems: Vec<&str> = text.lines().filter(|line| line.contains("swarm.service")).collect();
    assert_eq!(problems, [""; 0]);
}
