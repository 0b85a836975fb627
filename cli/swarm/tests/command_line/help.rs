//! Compares the output of `--help` with a file, so that each change of the help texts is visible in a review.
//!
//! `UPDATE_GOLDEN=1 cargo test -p swarm --test command_line` updates the file.

use crate::fake_api::{CommandOutput, swarm};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/command_line/golden/help.txt");

/// Commands whose help is compared with the file. `daemon` and `lab` are not included.
#[rustfmt::skip]
const COMMANDS: &[&str] = &[
    "", "init", "join", "join-token", "leave", "update", "swarm", "swarm init", "info", "node", "node ls", "node inspect", "node ps",
    "node update", "node promote", "node demote", "node rm", "raft status", "gossip members", "version", "completion", "man", "help",
    "service", "service create", "service update", "service scale", "service rollback", "service history", "service explain",
    "service rebalance", "service ls", "service ps", "service inspect", "service logs", "service rm", "service wait", "rollout", "rollout pause", "rollout resume", "stack", "stack config", "task",
    "task ls", "task inspect", "run", "cp", "port-forward", "registry", "registry login", "registry ls", "registry logout", "events", "client-cert", "client-cert create", "client-cert ls", "client-cert revoke", "audit", "debug", "debug bundle", "doctor",
    "notify", "notify add", "notify ls", "notify test", "notify rm",
    "context", "context create", "context import", "context ls", "context inspect", "context use", "context rm",
    "secret", "secret create", "secret rotate", "secret history", "secret ls", "secret inspect", "secret rm",
    "mesh", "mesh ls", "mesh inspect", "mesh top", "service stats", "node stats", "top",
    "network", "network create", "network ls", "network inspect", "network rm", "network update",
    "rollout status", "rollout promote", "rollout abort",
    "node add", "upgrade", "uninstall",
    "job", "job ls", "job history", "job run",
    "image", "image ls", "image push", "image rm",
    "config", "config create", "config rotate", "config history", "config ls", "config inspect", "config rm",
];

#[test]
fn help_matches_golden_file() {
    let mut seen = String::new();
    for command in COMMANDS {
        let arguments: Vec<&str> =
            command.split(' ').filter(|word| !word.is_empty()).chain(["--help"]).collect();
        let ran = CommandOutput::of(&mut swarm(&arguments));
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{command}");
        seen.push_str(&format!("$ swarm {}\n{}\n", arguments.join(" "), ran.stdout));
    }
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(GOLDEN, &seen).expect("write the golden file");
    }
    let expected = std::fs::read_to_string(GOLDEN).expect("read the golden file");
    let different = seen.lines().zip(expected.lines()).position(|(seen, expected)| seen != expected);
    assert!(
        seen == expected,
        "help differs from {GOLDEN} at line {:?}; if the change is intended, update the file with UPDATE_GOLDEN=1:\n{seen}",
        different.map(|line| line + 1)
    );
}

#[test]
fn exit_codes_are_in_the_manual_page() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let ran = CommandOutput::of(&mut swarm(&["man", &folder.path().display().to_string()]));
    assert_eq!(ran.code, 0, "{ran:?}");
    let page = std::fs::read_to_string(folder.path().join("swarm.1")).expect("read the manual page");
    for code in ["0 ", "1 ", "2 ", "3 ", "4 ", "5 ", "6 ", "125 "] {
        assert!(page.contains(&format!("\n  {code}")), "{code} in {page}");
    }
}

#[test]
fn help_command_displays_guide_pages_and_command_help() {
    let ran = |arguments: &[&str]| CommandOutput::of(&mut swarm(arguments));
    assert_eq!(ran(&["help", "service", "create"]), ran(&["service", "create", "--help"]));
    let page = ran(&["help", "networking"]);
    assert!(page.code == 0 && page.stdout.starts_with("# Networking\n"), "{page:?}");
    let unknown = ran(&["help", "networks"]);
    assert_eq!((unknown.code, unknown.stdout.as_str()), (125, ""));
    assert!(
        unknown.stderr.contains("Topics: quick-start, tutorial, installing, stacks, releases, "),
        "{unknown:?}"
    );
    for arguments in [&["help"][..], &["completion", "bash"], &["completion", "zsh"], &["completion", "fish"]]
    {
        assert!(ran(arguments).stdout.contains("troubleshooting"), "{arguments:?} should list the topics");
    }
}
