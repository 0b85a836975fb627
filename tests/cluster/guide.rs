//! Runs the commands of the user guide (`cli/guide/`) on a small cluster with process tasks. Each page is one script, so
//! that a command can depend on earlier commands of the page.
//!
//! A block of commands can have a marker, for example `needs=machine`. It names what the block needs in addition to the
//! cluster. `on_machines` runs the blocks that this cluster cannot.
//!
//! Not here: the syntax of the commands. `cli/swarm/src/command/help/tests.rs` checks all blocks.

mod on_machines;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::cluster::TestCluster;
use harness::node::NodeOptions;
use harness::{binary, require, run};

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cli/guide");
/// Socket in the examples of the guide. The tests replace it by the socket of their own node.
const DEFAULT_SOCKET: &str = "/run/swarm/swarm.sock";
/// Time limit for all commands of a page, on a busy machine.
const PAGE_DEADLINE: Duration = Duration::from_secs(180);
/// Pages with a test in this file or in `on_machines`.
const PAGES: &[&str] = &[
    "quick-start",
    "stacks",
    "releases",
    "push",
    "services",
    "rollouts",
    "jobs",
    "scaling",
    "placement",
    "networking",
    "https",
    "secrets",
    "data",
    "backups",
    "production",
    "operating",
    "security",
    "troubleshooting",
    "migrating",
];
/// Pages whose commands need servers. `tests/servers/lifecycle.sh` and `tests/databases/run.sh` run such commands.
const PAGES_FOR_SERVERS: &[&str] = &["installing", "tutorial", "databases"];

struct GuideBlock {
    need: Option<String>,
    commands: String,
}

fn needs_machines(block: &GuideBlock) -> bool {
    matches!(block.need.as_deref(), Some("machine" | "registry" | "terminal"))
}

fn blocks(page: &str) -> Vec<GuideBlock> {
    let text = std::fs::read_to_string(format!("{GUIDE}/{page}.md")).expect("read the page");
    let mut blocks = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let Some(info) = line.strip_prefix("```") else { continue };
        let commands: Vec<&str> = lines.by_ref().take_while(|line| !line.starts_with("```")).collect();
        let need = match info.split_once(' ') {
            None if info == "sh" => None,
            Some(("sh", marker)) => {
                Some(marker.strip_prefix("needs=").expect("a marker has the form needs=…").into())
            }
            _ => continue, // not shell commands
        };
        blocks.push(GuideBlock { need, commands: commands.join("\n") + "\n" });
    }
    blocks
}

/// Returns the shell commands of a page that need no further machines.
fn script(page: &str) -> String {
    let mut script = String::new();
    for block in blocks(page).iter().filter(|block| !needs_machines(block)) {
        match block.need.as_deref() {
            None => {}
            Some("root") => require::root(),
            Some("docker") => require::programs(&["docker"]),
            Some(need) => panic!("unknown marker needs={need}"),
        }
        script.push_str(&block.commands);
    }
    script
}

/// Runs a script in a shell that connects to the daemon on `socket`. Panics with the output if a command fails.
async fn execute(page: &str, script: &str, folder: &Path, socket: &Path) {
    let socket = socket.to_str().expect("the path of the socket is UTF-8");
    let (programs, work, output) = (folder.join("bin"), folder.join("work"), folder.join("output"));
    std::fs::create_dir(&programs).unwrap();
    std::fs::create_dir(&work).unwrap();
    std::os::unix::fs::symlink(binary::swarm(), programs.join("swarm")).unwrap();
    let log = File::create(&output).unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let status = tokio::process::Command::new("sh")
        // The shell prints each command, and exits at the first one that fails.
        .args(["-eux", "-c", &script.replace(DEFAULT_SOCKET, socket)])
        .current_dir(&work)
        .env("PATH", path)
        .env("HOME", folder)
        .env("SWARM_HOST", format!("unix://{socket}"))
        .env("SWARM_LAB_DIR", folder.join("labs"))
        .env("no_proxy", "*") // for `curl`
        .env_remove("SWARM_CONTEXT")
        .env_remove("XDG_CONFIG_HOME")
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .kill_on_drop(true)
        .status();
    let result = tokio::time::timeout(PAGE_DEADLINE, status).await;
    let text = String::from_utf8_lossy(&std::fs::read(&output).unwrap()).into_owned();
    assert!(matches!(&result, Ok(Ok(status)) if status.success()), "page {page}: {result:?}\n{text}");
}

/// Runs the commands of a page on a cluster with the nodes `manager1`, `worker1` and `worker2`, as in a lab.
async fn run_page(page: &str) {
    let script = script(page);
    assert!(!script.is_empty(), "the page {page} has no commands for this cluster");
    let nodes = ["manager1", "worker1", "worker2"]
        .map(|name| NodeOptions::named(name).with_environment("SWARM_NODE_NAME", name));
    let cluster = TestCluster::with_slow_failure_detection(1, nodes.into()).await.unwrap();
    execute(page, &script, &run::folder(), &cluster.nodes[0].socket()).await;
}

#[tokio::test]
async fn quick_start_commands_succeed() {
    /// Removes the lab of the page, even if a command has failed.
    struct Labs(PathBuf);
    impl Drop for Labs {
        fn drop(&mut self) {
            let mut down = Command::new(binary::swarm());
            down.args(["lab", "down", "--all"]).env("SWARM_LAB_DIR", self.0.join("labs"));
            let _ = down.output(); // a failure must not hide the failure of the test
        }
    }
    let labs = Labs(run::folder());
    execute("quick-start", &script("quick-start"), &labs.0, &labs.0.join("labs/lab/manager1/swarm.sock"))
        .await;
}

#[tokio::test]
async fn stacks_commands_succeed() {
    run_page("stacks").await;
}

#[tokio::test]
async fn releases_commands_succeed() {
    run_page("releases").await;
}

#[tokio::test]
async fn push_commands_succeed() {
    run_page("push").await;
}

#[tokio::test]
async fn services_commands_succeed() {
    run_page("services").await;
}

#[tokio::test]
async fn rollouts_commands_succeed() {
    run_page("rollouts").await;
}

#[tokio::test]
async fn jobs_commands_succeed() {
    run_page("jobs").await;
}

#[tokio::test]
async fn scaling_commands_succeed() {
    run_page("scaling").await;
}

#[tokio::test]
async fn placement_commands_succeed() {
    run_page("placement").await;
}

#[tokio::test]
async fn networking_commands_succeed() {
    run_page("networking").await;
}

#[tokio::test]
async fn secrets_commands_succeed() {
    run_page("secrets").await;
}

#[tokio::test]
async fn data_commands_succeed() {
    run_page("data").await;
}

#[tokio::test]
async fn production_commands_succeed() {
    run_page("production").await;
}

#[tokio::test]
async fn operating_commands_succeed() {
    run_page("operating").await;
}

#[tokio::test]
async fn security_commands_succeed() {
    run_page("security").await;
}

#[tokio::test]
async fn troubleshooting_commands_succeed() {
    run_page("troubleshooting").await;
}

#[tokio::test]
async fn migrating_commands_succeed() {
    run_page("migrating").await;
}

#[test]
fn every_page_has_a_test() {
    let pages = std::fs::read_dir(GUIDE)
        .unwrap()
        .flatten()
        .filter_map(|page| Some(page.path().file_stem()?.to_str()?.to_owned()));
    assert_eq!(
        pages.collect::<BTreeSet<_>>(),
        PAGES.iter().chain(PAGES_FOR_SERVERS).map(|page| (*page).to_owned()).collect()
    );
}
