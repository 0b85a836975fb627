//! Runs the blocks of the guide that need several machines or a registry, on three machines with separate engines.
//!
//! Such blocks depend on a situation, such as a lost node. A script next to this file therefore prepares each block of its
//! page, runs it with `block TEXT`, and checks the effect. `cannot_run TEXT REASON` lists the exceptions.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Duration;

use harness::{binary, netns, require, run};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;

use super::{PAGES, blocks, needs_machines};
use crate::stacks::machines::Machines;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/guide");
const PAGE_DEADLINE: Duration = Duration::from_secs(900);

async fn run_page(page: &str) {
    require::programs(&["docker-registry", "curl", "openssl", "age", "zstd"]);
    let machines = Machines::start().await;
    let folder = run::folder();
    for part in ["bin", "blocks"] {
        fs::create_dir(folder.join(part)).unwrap();
    }
    std::os::unix::fs::symlink(binary::swarm(), folder.join("bin/swarm")).unwrap();
    for (number, block) in blocks(page).iter().enumerate() {
        fs::write(folder.join(format!("blocks/{number:02}")), &block.commands).unwrap();
    }
    let registry = format!("{}:5000", machines.hosts.addr(0).ip());
    let settings =
        json!({ "registry-mirrors": [format!("http://{registry}")], "insecure-registries": [registry] });
    let mut shell = tokio::process::Command::from(netns::enter(&machines.hosts.namespace(0)));
    shell
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("HOME", &folder)
        .env("REGISTRY", registry);
    for (index, engine) in machines.engines.iter().enumerate() {
        engine.change_settings(&settings).unwrap();
        let node = index + 1;
        shell.env(format!("ENGINE_{node}"), engine.socket());
        shell.env(format!("SOCKET_{node}"), machines.cluster.nodes[index].socket());
        shell.env(format!("NETWORK_{node}"), machines.hosts.namespace(index));
        shell.env(format!("ADDRESS_{node}"), machines.hosts.addr(index).ip().to_string());
    }
    let log = File::create(folder.join("output")).unwrap();
    shell
        .args(["bash", "-eu", "-c", r#". "$0/functions.sh"; . "$0/$1.sh""#, SCRIPTS, page])
        .current_dir(&folder);
    let mut child = shell
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .process_group(0)
        .spawn()
        .unwrap();
    let group = Pid::from_raw(child.id().unwrap() as i32);
    let result = tokio::time::timeout(PAGE_DEADLINE, child.wait()).await;
    let _ = killpg(group, Signal::SIGKILL); // ends the servers of the script, if it has any
    let text = String::from_utf8_lossy(&fs::read(folder.join("output")).unwrap()).into_owned();
    assert!(matches!(&result, Ok(Ok(status)) if status.success()), "page {page}: {result:?}\n{text}");
}

#[test]
fn each_block_runs_or_has_a_reason() {
    for page in PAGES {
        let script = fs::read_to_string(format!("{SCRIPTS}/{page}.sh")).unwrap_or_default();
        let mut blocks = blocks(page);
        let calls = script
            .lines()
            .filter_map(|line| line.strip_prefix("block '").or(line.strip_prefix("cannot_run '")));
        for text in calls.filter_map(|arguments| arguments.split('\'').next()) {
            let index = blocks.iter().position(|block| block.commands.contains(text));
            blocks.remove(
                index.unwrap_or_else(|| panic!("the page {page} has no further block with {text:?}")),
            );
        }
        if let Some(block) = blocks.iter().find(|block| needs_machines(block)) {
            panic!("{page}.sh does not run this block:\n{}", block.commands);
        }
    }
}

#[tokio::test]
async fn https_commands_have_their_effects() {
    run_page("https").await;
}

#[tokio::test]
async fn backups_commands_have_their_effects() {
    run_page("backups").await;
}

#[tokio::test]
#[ignore = "long"]
async fn data_commands_have_their_effects() {
    run_page("data").await;
}

#[tokio::test]
#[ignore = "long"]
async fn migrating_commands_have_their_effects() {
    run_page("migrating").await;
}

#[tokio::test]
#[ignore = "long"]
async fn networking_commands_have_their_effects() {
    run_page("networking").await;
}

#[tokio::test]
#[ignore = "long"]
async fn operating_commands_have_their_effects() {
    run_page("operating").await;
}

#[tokio::test]
#[ignore = "long"]
async fn production_commands_have_their_effects() {
    run_page("production").await;
}

#[tokio::test]
#[ignore = "long"]
async fn quick_start_commands_have_their_effects() {
    run_page("quick-start").await;
}

#[tokio::test]
#[ignore = "long"]
async fn secrets_commands_have_their_effects() {
    run_page("secrets").await;
}

#[tokio::test]
#[ignore = "long"]
async fn security_commands_have_their_effects() {
    run_page("security").await;
}

#[tokio::test]
#[ignore = "long"]
async fn services_commands_have_their_effects() {
    run_page("services").await;
}

#[tokio::test]
#[ignore = "long"]
async fn stacks_commands_have_their_effects() {
    run_page("stacks").await;
}

#[tokio::test]
#[ignore = "long"]
async fn troubleshooting_commands_have_their_effects() {
    run_page("troubleshooting").await;
}
