//! Picture of the dashboard for the README, with prepared data:
//! `cargo test --workspace --test cluster picture_of_the_readme -- --ignored`.

use std::path::PathBuf;

use harness::binary;
use harness::browser::dashboard::DashboardProcess;
use harness::browser::prepared_api::{PreparedApi, Responses};
use harness::browser::{Browser, Window};
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;
use tokio::process::Command;

/// Day of the times in `overview.json`.
const DAY: &str = "2026-12-22";
/// Maximum size of the picture.
const PICTURE_BYTES_MAX: usize = 200_000;

fn path(path: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(path("dashboard/example").join(name)).unwrap()
}

/// Returns the example: a cluster with 8 nodes and 2 stacks, a node that is down, and an update in progress.
fn responses() -> Responses {
    // Pages show old times as dates, so the example must be from today.
    let today = SystemClock.now().to_rfc3339();
    let overview = read("overview.json").replace(DAY, &today[..DAY.len()]);
    let data: Value = serde_json::from_str(&overview).unwrap();
    let now = Timestamp::from_rfc3339(data["Time"].as_str().unwrap()).unwrap();
    let event = |line: &str| {
        let mut event: Value = serde_json::from_str(line).unwrap();
        let time = now.0 - event["seconds_ago"].as_u64().unwrap() * 1_000_000_000;
        event["timeNano"] = json!(time);
        event["time"] = json!(time / 1_000_000_000);
        format!("{event}\n")
    };
    let events = read("events.jsonl").lines().map(event).collect();
    [("/swarm/x/overview", overview), ("/swarm/x/events", events)].into()
}

#[tokio::test]
#[ignore = "replaces the picture in the README"]
async fn picture_of_the_readme() {
    let mut browser = Browser::start().await;
    let api = PreparedApi::start(responses()).unwrap();
    // Commands for the current context need no option that selects the cluster.
    let config = tempfile::tempdir().unwrap();
    let swarm = |arguments: &[&str]| {
        let mut command = Command::new(binary::swarm());
        command.env("XDG_CONFIG_HOME", config.path()).args(arguments);
        command
    };
    let host = format!("host=unix://{}", api.socket().display());
    for arguments in [&["context", "create", "prod", "--docker", &host][..], &["context", "use", "prod"]] {
        assert!(swarm(arguments).status().await.unwrap().success());
    }
    let dashboard = DashboardProcess::run(swarm(&[])).await.unwrap();
    browser.set_window(Window::Other { width: 1440, height: 960 }).await.unwrap();
    browser.open(&dashboard.page("")).await.unwrap();
    browser.wait_for_text("worker4 is down").await.unwrap();
    let picture = browser.screenshot("webp").await.unwrap();
    assert!(picture.len() < PICTURE_BYTES_MAX, "{} bytes", picture.len());
    std::fs::write(path("../../.github/pictures/dashboard.webp"), picture).unwrap();
}
