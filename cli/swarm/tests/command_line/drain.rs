//! Tests of `swarm node update --availability drain --wait`.

use serde_json::{Value, json};

use crate::fake_api::{CommandOutput, FakeApi};
use crate::fixtures::{MANAGER, WORKER, healthy};

/// Creates a task. The task `b` is newer than the task `a`.
fn task(id: &str, node: &str, desired: &str, state: &str, error: &str) -> Value {
    let created = if id == "a" { 1 } else { 2 };
    let id = format!("{id:0<25}");
    json!({
        "ID": id, "Name": format!("web.1.{id}"), "Slot": 1, "NodeID": node, "DesiredState": desired,
        "CreatedAt": format!("2026-11-20T08:00:00.{created}Z"), "Status": {"State": state, "Err": error},
    })
}

/// Returns a fake API that responds to requests for tasks with these lists in turn. Commands alternately request
/// the tasks of the node and the tasks of the service.
fn with_tasks(lists: &[&[Value]]) -> FakeApi {
    let routes = healthy().without("GET /tasks").on("GET /swarm/x/volumes", 200, json!([]));
    lists.iter().fold(routes, |routes, tasks| routes.on("GET /tasks", 200, json!(tasks))).serve()
}

const DRAIN: [&str; 6] = ["node", "update", "--availability", "drain", "--wait", "node10"];

#[test]
fn drain_ends_when_tasks_run_on_other_nodes() {
    let running = || task("a", WORKER, "running", "running", "");
    let stopped = || task("a", WORKER, "shutdown", "shutdown", "");
    let moved = || task("b", MANAGER, "running", "running", "");
    let api = with_tasks(&[&[running()], &[running()], &[stopped()], &[stopped(), moved()]]);
    let stderr = "\
drain progress: 0 out of 1 tasks moved
web.1: running on this node
drain progress: 1 out of 1 tasks moved
web.1: moved
";
    assert_eq!(api.run(&DRAIN), CommandOutput { code: 0, stdout: "node10\n".into(), stderr: stderr.into() });

    let ran = with_tasks(&[&[]]).run(&DRAIN);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, "drain progress: no tasks to move\n"));
}

#[test]
fn drain_timeout_lists_tasks_that_cannot_move() {
    let running = task("a", WORKER, "running", "running", "");
    let stopped = task("a", WORKER, "shutdown", "shutdown", "");
    let pending = task("b", "", "running", "pending", "no suitable node");
    let api = with_tasks(&[&[running], &[stopped, pending]]);
    let ran = api.run(&[&DRAIN[..], &["--quiet", "--timeout", "1ms"]].concat());
    let stderr =
        "node node10 is empty, but not all of its tasks run on other nodes:\n  web.1: no suitable node\n";
    assert_eq!(ran, CommandOutput { code: 3, stdout: "node10\n".into(), stderr: stderr.into() });
}

#[test]
fn only_a_drain_can_be_awaited() {
    let api = healthy().serve();
    let ran = api.run(&["node", "update", "--availability", "pause", "--wait", "node10"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (125, "--wait requires --availability drain\n"));
    assert_eq!(api.requests(), Vec::<String>::new());
}
