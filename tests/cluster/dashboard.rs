//! The dashboard in a real browser, with real nodes and tasks.
//!
//! The first test covers what users do most often. Only a full run also checks the other pages (`pages`) and what users
//! do there (`actions`). `shell`: a shell in a task. `example`: the picture in
//! the README.

mod actions;
mod example;
mod pages;
mod shell;

use std::time::Duration;

use harness::browser::Browser;
use harness::browser::dashboard::DashboardProcess;
use harness::cluster::{SOON, TestCluster};
use harness::node::NodeOptions;
use harness::services::TestRuntime;
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;

/// The dashboard should report a killed node within this time. A busy machine needs longer, so the test only prints it.
const REPORT_TARGET: Duration = Duration::from_secs(3);

/// Returns options for nodes with these hostnames.
fn nodes(names: &[&str]) -> Vec<NodeOptions> {
    names.iter().map(|name| NodeOptions::named(name).with_environment("SWARM_NODE_NAME", name)).collect()
}

/// Deploys the stack `shop` with the service `shop_web`. An update of the service replaces one task per second.
async fn deploy_shop(cluster: &TestCluster, replicas: usize) {
    let web = TestRuntime::Process
        .service("shop_web", replicas as u64)
        .update(json!({ "Parallelism": 1, "Delay": 1_000_000_000, "Monitor": 1_000_000 }));
    let stack = json!({ "Services": [{ "Spec": web.0 }] });
    cluster.client(0).post("/swarm/x/stacks/shop", &stack).await.unwrap().ok().unwrap();
    cluster.wait_for_running("shop_web", replicas, SOON).await.unwrap();
}

/// Returns a JavaScript expression for the row of a problem or an update at the top of the overview.
fn issue(object: &str) -> String {
    format!(
        "[...document.querySelectorAll('.issue')].find((row) => row.querySelector('.what').textContent === '{object}')"
    )
}

#[tokio::test]
async fn overview_shows_an_update_and_a_killed_node_and_works_with_the_keyboard() {
    let mut browser = Browser::start().await;
    let mut cluster = TestCluster::with_options(1, nodes(&["manager1", "worker1", "worker2"])).await.unwrap();
    deploy_shop(&cluster, 3).await;
    let dashboard = DashboardProcess::start(&cluster.nodes[0].socket()).await.unwrap();
    browser.open(&dashboard.page("")).await.unwrap();
    browser.wait_for_text("All well").await.unwrap();

    pages::check_all(&mut browser, &dashboard).await.unwrap();
    use_keyboard(&mut browser).await.unwrap();
    follow_update(&cluster, &mut browser).await.unwrap();
    see_killed_node(&mut cluster, &mut browser).await.unwrap();
}

#[tokio::test]
#[ignore = "long"]
async fn actions_and_lost_connections_work() {
    let mut browser = Browser::start().await;
    let options = nodes(&["manager1", "worker1"]);
    let mut cluster = TestCluster::with_slow_failure_detection(1, options).await.unwrap();
    deploy_shop(&cluster, 2).await;
    let dashboard = DashboardProcess::start(&cluster.nodes[0].socket()).await.unwrap();
    actions::scale(&cluster, &mut browser, &dashboard).await.unwrap();
    actions::drain(&cluster, &mut browser, &dashboard).await.unwrap();
    actions::lose_connections(&mut cluster, &mut browser, dashboard).await.unwrap();
}

/// Uses all general keys.
async fn use_keyboard(browser: &mut Browser) -> anyhow::Result<()> {
    let theme = "getComputedStyle(document.body).backgroundColor";
    let first = browser.evaluate(theme).await?;
    browser.press(&["t"]).await?;
    browser.wait_for("the theme has changed", &format!("{theme} !== {first}")).await?;
    browser.press(&["t"]).await?;
    browser.wait_for("the theme is the first one again", &format!("{theme} === {first}")).await?;

    browser.press(&["?"]).await?;
    browser.wait_for("the list of keys is open", "document.querySelector('#all-keys').open").await?;
    browser.press(&["Escape"]).await?;
    browser.wait_for("no dialog is open", "!document.querySelector('dialog[open]')").await?;

    let shown = "[...document.querySelectorAll('#services tbody tr:not(.group)')].filter((row) => !row.hidden).length";
    browser.press(&["/", "n", "o", "n", "e"]).await?;
    browser.wait_for("the filter hides the service", &format!("{shown} === 0")).await?;
    browser.press(&["Escape"]).await?;
    browser.wait_for("the service is visible again", &format!("{shown} === 1")).await?;

    // The first links belong to the nodes, and the last one to the service.
    let focus = "document.activeElement.textContent.trim()";
    browser.press(&["j"]).await?;
    browser.wait_for("the first node has the focus", &format!("{focus} === 'manager1'")).await?;
    browser.press(&["j", "j", "k"]).await?;
    browser.wait_for("the second node has the focus", &format!("{focus} === 'worker1'")).await?;
    browser.press(&["Enter"]).await?;
    browser.wait_for("the page of the node is open", "document.title.startsWith('worker1')").await?;
    browser.press(&["o"]).await?;
    browser.wait_for("the overview is open", "document.querySelector('#services')").await.map(drop)
}

/// Updates a service, and follows the update on the page until it ends.
async fn follow_update(cluster: &TestCluster, browser: &mut Browser) -> anyhow::Result<()> {
    cluster.client(0).change_service("shop_web", |spec| spec.env(&["VERSION=2"])).await?;
    let update = issue("web");
    browser.wait_for("the page shows the update", &update).await?;
    browser.wait_for("the update has ended", &format!("!{update}")).await?;
    let state = cluster.client(0).service("shop_web").await?["UpdateStatus"]["State"].clone();
    anyhow::ensure!(state == "completed", "the page shows no update, but its state is {state}");
    Ok(())
}

/// Kills a node, and copies the command that the page shows for it.
async fn see_killed_node(cluster: &mut TestCluster, browser: &mut Browser) -> anyhow::Result<()> {
    // The command must also work in a terminal that has another default cluster.
    let socket = cluster.nodes[0].socket();
    let expected = format!("swarm --host unix://{} node inspect --pretty worker2", socket.display());
    let start = SystemClock.monotonic();
    cluster.nodes[2].kill();
    let problem = issue("worker2");
    browser.wait_for("the page reports the killed node", &problem).await?;
    let time = SystemClock.monotonic().since(start);
    println!("reported a killed node after {time:.1?}, target: {REPORT_TARGET:?}");

    let command = browser.evaluate(&format!("{problem}.querySelector('code').textContent")).await?;
    anyhow::ensure!(command == *expected, "{command}");
    browser
        .wait_for("the problem is counted", "document.querySelector('h1').textContent === '1 problem'")
        .await?;
    browser.evaluate("document.activeElement.blur()").await?;
    browser.press(&["j", "c"]).await?;
    let copied = format!("document.querySelector('#said').textContent === 'Copied: {expected}'");
    browser.wait_for("the command has been copied", &copied).await?;
    let clipboard = browser.evaluate("navigator.clipboard.readText()").await?;
    anyhow::ensure!(clipboard == *expected, "{clipboard}");
    Ok(())
}
