//! A shell in a task, as the browser uses it: keys, output, and the end of its programs when the page is closed.

use harness::browser::Browser;
use harness::browser::dashboard::DashboardProcess;
use harness::cluster::{SOON, TestCluster};

use super::{deploy_shop, nodes};

/// Starts a program that this test can find among all processes of the machine.
const PROGRAM: &str = "sleep 7412345";
/// Types a command as soon as a page has been parsed.
const TYPE_EARLY: &str = r"
addEventListener('DOMContentLoaded', () => {
  const keyboard = document.querySelector('#keyboard textarea');
  if (!keyboard) return;
  keyboard.value = 'echo $((6 * 7))\n';
  keyboard.dispatchEvent(new Event('input'));
});";

#[tokio::test]
async fn shell_ends_with_its_page() {
    let mut browser = Browser::start().await;
    let cluster = TestCluster::with_options(1, nodes(&["manager1"])).await.unwrap();
    deploy_shop(&cluster, 1).await;
    let dashboard = DashboardProcess::start(&cluster.nodes[0].socket()).await.unwrap();
    // Types a command before the page has connected to the shell.
    browser.prepare_pages(TYPE_EARLY).await.unwrap();
    browser.open(&dashboard.page("shell?task=shop_web.1")).await.unwrap();
    let output = "[...document.querySelectorAll('#screen > div')].some((row) => row.textContent === '42')";
    browser.wait_for("the shell has printed the result", output).await.unwrap();

    type_line(&mut browser, PROGRAM).await.unwrap();
    wait_for_programs(1).await;
    browser.open(&dashboard.page("")).await.unwrap();
    wait_for_programs(0).await;
    assert_eq!(browser.take_errors().await.unwrap(), Vec::<String>::new());
}

async fn type_line(browser: &mut Browser, line: &str) -> anyhow::Result<()> {
    let keys: Vec<String> = line.chars().map(Into::into).collect();
    browser.press(&keys.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    browser.press(&["Enter"]).await
}

/// Waits until this number of processes run `PROGRAM`.
async fn wait_for_programs(expected: usize) {
    let command_line = PROGRAM.replace(' ', "\0") + "\0";
    let count = || {
        let processes = std::fs::read_dir("/proc").expect("list the processes").flatten();
        let lines = processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
        lines.filter(|line| line == command_line.as_bytes()).count()
    };
    let wait = async {
        while count() != expected {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(SOON, wait).await.expect("the program starts and ends with the shell");
}
