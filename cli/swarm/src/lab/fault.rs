//! Faults for testing a lab: `cut`, `heal`, `kill`, `pause`, `resume`, `restart`.
//!
//! For `cut`, the node's own transport drops all traffic. This requires no privileges on the machine, and the node's
//! socket still responds, so that users can check how the node sees the cluster.

use anyhow::Context;
use daemon::traffic_process;
use model::limits::LAB_STOP_TIME_MAX;
use nix::sys::signal::Signal;

use super::process::ProcessState;
use super::record::{self, LabName, LabNode, LabRecord, LockedLab};
use super::select::LabSelection;
use super::up;
use crate::exit::{CommandFailure, ExitReason};
use crate::output;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    which: LabSelection,

    /// Names, IDs or unambiguous ID prefixes of nodes
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
}

pub async fn cut(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        require_state(node, ProcessState::Running)?;
        // Marks the node as disconnected before the request, so that the record is correct even if the response is
        // lost.
        node.cut = node.process;
        node.client().post("/swarm/x/lab/cut", &serde_json::json!({})).await?;
        Ok("is disconnected")
    })
    .await
}

pub async fn heal(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        require_state(node, ProcessState::Running)?;
        node.client().post("/swarm/x/lab/heal", &serde_json::json!({})).await?;
        node.cut = None;
        Ok("is connected")
    })
    .await
}

pub async fn kill(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        stop_process(node, Signal::SIGKILL).await?;
        traffic_process::end(&node.state_dir());
        Ok("is killed")
    })
    .await
}

pub async fn pause(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        signal(node, Signal::SIGSTOP)?;
        Ok("is paused")
    })
    .await
}

pub async fn resume(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        signal(node, Signal::SIGCONT)?;
        Ok("has resumed")
    })
    .await
}

pub async fn restart(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    for_each_node(args, current, async |node| {
        if stop_process(node, Signal::SIGTERM).await.is_err() {
            output::note(&format!("{} does not stop: killing it.", node.name));
            stop_process(node, Signal::SIGKILL).await?;
        }
        traffic_process::signal(&node.state_dir(), Signal::SIGCONT); // the node may have been paused
        node.cut = None;
        node.process = Some(up::spawn(node).await?);
        up::wait_until_responding(node).await?;
        up::wait_until_started(node).await;
        Ok("has restarted")
    })
    .await
}

/// Runs `act` for each node that the user has named, and stops at the first error. Saves the record after each node,
/// even if `act` has failed.
async fn for_each_node(
    args: Args,
    current: Option<LabName>,
    act: impl AsyncFn(&mut LabNode) -> anyhow::Result<&'static str>,
) -> anyhow::Result<()> {
    let name = &args.which.find(current)?;
    let lab = LockedLab::open(name)?.ok_or_else(|| record::no_such_lab(name))?;
    let mut record = lab.load()?.ok_or_else(|| record::no_such_lab(name))?;
    let indexes = args.nodes.iter().map(|node| find(&record, node)).collect::<Result<Vec<_>, _>>()?;
    for index in indexes {
        let node = &mut record.nodes[index];
        let done = act(node).await;
        let node_name = node.name.clone();
        lab.save(&record)?;
        let done = done.with_context(|| node_name.clone())?;
        output::note(&format!("{node_name} {done}."));
    }
    Ok(())
}

fn find(record: &LabRecord, text: &str) -> anyhow::Result<usize> {
    // The ID of a node is empty until the node has joined, so an empty text must not match.
    let is_it = |node: &LabNode| node.name == text || (node.id == text && !text.is_empty());
    if let Some(index) = record.nodes.iter().position(is_it) {
        return Ok(index);
    }
    let begins = |node: &LabNode| node.id.starts_with(text) && !text.is_empty();
    let mut found = record.nodes.iter().enumerate().filter(|(_, node)| begins(node)).map(|(index, _)| index);
    match (found.next(), found.next()) {
        (Some(index), None) => Ok(index),
        (Some(_), Some(_)) => {
            Err(CommandFailure::usage(format!("ambiguous node ID '{text}': it matches several nodes")).into())
        }
        (None, _) => {
            let names: Vec<&str> = record.nodes.iter().map(|node| node.name.as_str()).collect();
            Err(CommandFailure::new(
                ExitReason::NotFound,
                format!("node {text} not found in this lab. Existing nodes: {}", names.join(", ")),
            )
            .into())
        }
    }
}

fn require_state(node: &LabNode, needed: ProcessState) -> anyhow::Result<()> {
    let text = match node.process_state() {
        state if state == needed => return Ok(()),
        ProcessState::Gone => "is not running: start it with `restart`",
        ProcessState::Paused => "is paused: resume it with `resume`",
        ProcessState::Running => "is running",
    };
    Err(CommandFailure::new(ExitReason::Conflict, text).into())
}

/// Sends `signal` to the daemon of a node and to its traffic process.
fn signal(node: &LabNode, signal: Signal) -> anyhow::Result<()> {
    let process = node.process.filter(|_| node.process_state() != ProcessState::Gone);
    let Some(process) = process else { return require_state(node, ProcessState::Running) };
    process.signal(&node.state_dir(), signal)?;
    traffic_process::signal(&node.state_dir(), signal);
    Ok(())
}

/// Sends `signal` to the daemon of a node and waits until the daemon has ended. Does nothing if it is not running.
async fn stop_process(node: &LabNode, signal: Signal) -> anyhow::Result<()> {
    let (Some(process), state_dir) = (node.process, node.state_dir()) else { return Ok(()) };
    process.signal(&state_dir, signal)?;
    // A paused process handles SIGTERM only after it has resumed.
    process.signal(&state_dir, Signal::SIGCONT)?;
    if process.wait_until_gone(&state_dir, LAB_STOP_TIME_MAX).await {
        return Ok(());
    }
    Err(CommandFailure::new(ExitReason::TimedOut, format!("process {} did not end in time", process.pid))
        .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::process::ProcessId;
    use std::process::{Command, Stdio};

    fn record() -> LabRecord {
        let node = |name: &str, id: &str| LabNode {
            name: name.into(),
            id: id.into(),
            manager: true,
            addr: "127.0.0.1:1".parse().expect("address"),
            folder: std::path::Path::new("/labs/lab").join(name),
            process: None,
            cut: None,
        };
        LabRecord { nodes: vec![node("manager1", "abc"), node("manager2", "abd"), node("worker1", "")] }
    }

    #[test]
    fn nodes_are_found_by_name_and_id_prefix() {
        #[rustfmt::skip]
        let cases = [
            ("manager2", Ok(1)), ("abc", Ok(0)), ("abd", Ok(1)), ("worker1", Ok(2)),
            ("ab", Err(ExitReason::Usage)), ("manager", Err(ExitReason::NotFound)), ("", Err(ExitReason::NotFound)), ("x", Err(ExitReason::NotFound)),
        ];
        for (text, expected) in cases {
            assert_eq!(
                find(&record(), text).map_err(|error| ExitReason::for_error(&error)),
                expected,
                "{text:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_paused_daemon_is_stopped_in_good_order() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let mut node = record().nodes.remove(0);
        node.folder = folder.path().to_path_buf();
        let mut child = Command::new("sh")
            .args(["-c", "trap 'exit 7' TERM; echo up; while :; do sleep 0.02; done", "swarm", "--state-dir"])
            .arg(node.state_dir())
            .stdout(Stdio::piped())
            .spawn()
            .expect("sh starts");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("piped");
        std::io::BufRead::read_line(&mut std::io::BufReader::new(stdout), &mut line)
            .expect("the process has started");
        node.process = ProcessId::of_started(child.id()).await;
        signal(&node, Signal::SIGSTOP).expect("it runs");
        stop_process(&node, Signal::SIGTERM).await.expect("it ends");
        assert_eq!(child.wait().expect("wait for the process").code(), Some(7));
        let error = signal(&node, Signal::SIGSTOP).expect_err("there is nothing to pause");
        assert_eq!(ExitReason::for_error(&error), ExitReason::Conflict);
        stop_process(&node, Signal::SIGKILL).await.expect("there is nothing to do");
    }
}
