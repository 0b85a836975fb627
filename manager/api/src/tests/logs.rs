//! Tests of `/services/{name}/logs` and `/tasks/{name}/logs`. The tests respond in place of nodes.

use std::sync::Arc;
use std::time::Duration;

use model::object::{NodeId, NodeRole, NodeState, Task, TaskId, TaskSlot, TaskState};
use model::time::Timestamp;
use model::wire::logs::{LogLine, LogMessage, LogStream};
use serde_json::json;
use system::frame::write_message;

use super::client::{TestApi, read_until};
use super::fake::{FakeCluster, FakeHost, LogCall, NOW, id_of};
use super::work::{create_service, spec, update_service};

/// Starts the API of a cluster with two nodes. The service `web` has one task on each node.
async fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    create_service(&api, &spec("web", "nginx:1")).await;
    cluster.task("web", 1, TaskSlot::Number(1), Some(1), TaskState::Running);
    cluster.task("web", 2, TaskSlot::Number(2), Some(2), TaskState::Running);
    (api, cluster)
}

async fn next_log_call(cluster: &FakeCluster) -> LogCall {
    let mut calls = cluster.received_log_calls.lock().await;
    let call = tokio::time::timeout(Duration::from_secs(60), calls.recv()).await;
    call.expect("the API must request logs in time").expect("the cluster exists")
}

fn line(task: u8, seconds: u64, text: &str) -> LogMessage {
    let at = NOW.plus(Duration::from_secs(seconds));
    let data = format!("{text}\n").into_bytes();
    LogMessage::Line(LogLine { task: TaskId(id_of(task)), at, stream: LogStream::Stdout, data })
}

fn ended(task: u8, error: Option<&str>) -> LogMessage {
    LogMessage::Ended { task: TaskId(id_of(task)), error: error.map(Into::into) }
}

async fn send_messages(call: &mut LogCall, messages: &[LogMessage]) {
    for message in messages {
        write_message(&mut call.stream, message).await.expect("the API reads the response");
    }
}

/// Returns the text of a multiplexed log stream, without the header of each frame.
fn without_headers(framed: &[u8]) -> String {
    let mut text = String::new();
    let mut rest = framed;
    while let Some((head, body)) = rest.split_at_checked(8) {
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        let (piece, after) = body.split_at(length);
        text.push_str(std::str::from_utf8(piece).expect("the log is UTF-8"));
        rest = after;
    }
    text
}

#[tokio::test]
async fn logs_of_several_nodes_are_merged_by_time() {
    let (api, cluster) = served().await;
    let nodes = async {
        let mut calls = [next_log_call(&cluster).await, next_log_call(&cluster).await];
        calls.sort_by_key(|call| call.node);
        let [one, two] = &mut calls;
        assert_eq!((one.node, two.node), (NodeId(id_of(1)), NodeId(id_of(2))));
        assert_eq!((one.request.tail, one.request.stderr, one.request.follow), (Some(5), false, false));
        assert_eq!(one.request.since, Some(Timestamp(1_795_161_600_500_000_000)));
        assert_eq!(two.request.tasks, [(TaskId(id_of(2)), None)].into());
        // The node with the later lines responds first.
        send_messages(two, &[line(2, 2, "b"), line(2, 3, "c"), ended(2, None)]).await;
        send_messages(one, &[line(1, 1, "a"), line(1, 4, "d"), ended(1, None)]).await;
    };
    let target = "/v1.41/services/web/logs?stdout=1&tail=5&since=1795161600.5";
    let (answer, ()) = tokio::join!(api.get(target), nodes);
    assert_eq!(answer.header("content-type"), "application/vnd.docker.multiplexed-stream");
    assert!(answer.bytes.starts_with(b"\x01\0\0\0\0\0\0\x02a\n"), "{:?}", answer.text);
    assert_eq!(without_headers(&answer.bytes), "a\nb\nc\nd\n");
}

#[tokio::test]
async fn details_and_timestamps_precede_each_line() {
    let (api, cluster) = served().await;
    let service = cluster.service("web").id;
    let node =
        async { send_messages(&mut next_log_call(&cluster).await, &[line(1, 1, "a"), ended(1, None)]).await };
    let task = TaskId(id_of(1));
    let target = format!("/tasks/{task}/logs?stdout=1&stderr=1&details=1&timestamps=true");
    let (answer, ()) = tokio::join!(api.get(&target), node);
    let node = NodeId(id_of(1));
    assert_eq!(
        without_headers(&answer.bytes),
        format!(
            "2026-11-20T08:00:01.000000000Z com.docker.swarm.node.id={node},com.docker.swarm.service.id={service},com.docker.swarm.task.id={task} a\n"
        )
    );
}

#[tokio::test]
async fn missing_logs_cause_a_warning_at_the_end() {
    let (api, cluster) = served().await;
    cluster.add(3, NodeRole::Worker, "host-3", NodeState::Down);
    cluster.dead.lock().unwrap().insert(NodeId(id_of(3)));
    cluster.task("web", 3, TaskSlot::Number(3), Some(3), TaskState::Running);
    let waiting = cluster.task("web", 4, TaskSlot::Number(4), None, TaskState::Pending);
    let nodes = async {
        let mut calls = [next_log_call(&cluster).await, next_log_call(&cluster).await];
        calls.sort_by_key(|call| call.node);
        let [one, mut two] = calls;
        send_messages(&mut two, &[line(2, 1, "whole"), ended(2, Some("the log driver cannot be read"))])
            .await;
        drop(one);
    };
    let (answer, ()) = tokio::join!(api.get("/services/web/logs?stdout=1"), nodes);
    let text = without_headers(&answer.bytes);
    let (first, warning) = text.split_once('\n').expect("the log has two lines");
    assert_eq!(first, "whole");
    let start =
        "warning: incomplete log stream. some logs could not be retrieved for the following reasons: ";
    assert!(warning.starts_with(start), "{warning}");
    let reasons = [
        format!("node {} is not available", NodeId(id_of(3))),
        format!("node {} disconnected unexpectedly", NodeId(id_of(1))),
        format!("task {} has not been scheduled", waiting.id),
        format!("task {}: the log driver cannot be read", TaskId(id_of(2))),
    ];
    for reason in reasons {
        assert!(warning.contains(&reason), "{reason}: {warning}");
    }
}

#[tokio::test]
async fn tasks_that_ended_without_a_container_have_no_log() {
    let (api, cluster) = served().await;
    for task in [1, 2] {
        cluster.change_task(TaskId(id_of(task)), |task| {
            task.status.state = TaskState::Rejected;
            task.status.container = None;
        });
    }
    assert_eq!(api.get("/services/web/logs?stdout=1").await.text, "");
}

#[tokio::test]
async fn logs_of_terminals_are_not_multiplexed() {
    let (api, cluster) = served().await;
    update_service(&api, "web", "", |spec| spec["TaskTemplate"]["ContainerSpec"]["TTY"] = json!(true)).await;
    let nodes = async {
        for _ in 0..2 {
            let mut call = next_log_call(&cluster).await;
            let task = if call.node == NodeId(id_of(1)) { 1 } else { 2 };
            send_messages(&mut call, &[line(task, 1, "x"), ended(task, None)]).await;
        }
    };
    let (answer, ()) = tokio::join!(api.get("/services/web/logs?stdout=1"), nodes);
    assert_eq!(answer.header("content-type"), "application/vnd.docker.raw-stream");
    assert_eq!(answer.text, "x\nx\n");
}

#[tokio::test]
async fn followed_logs_include_replacement_tasks() {
    let (api, cluster) = served().await;
    let request =
        "GET /services/web/logs?stdout=1&follow=1&tail=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    let mut client = api.connect().await;
    tokio::io::AsyncWriteExt::write_all(&mut client, request.as_bytes()).await.expect("send the request");
    let mut calls = [next_log_call(&cluster).await, next_log_call(&cluster).await];
    calls.sort_by_key(|call| call.node);
    let [mut one, two] = calls;
    send_messages(&mut one, &[line(1, 1, "from the first")]).await;
    // The API sends lines of the first node although the second node has not sent anything.
    read_until(&mut client, "from the first").await;

    send_messages(&mut one, &[ended(1, None)]).await;
    drop(one);
    cluster.change_task(TaskId(id_of(1)), |task| task.status.state = TaskState::Failed);
    let next = cluster.task("web", 3, TaskSlot::Number(1), None, TaskState::Pending);
    cluster.change_task(next.id, |task| task.node = Some(NodeId(id_of(2))));
    let mut three = next_log_call(&cluster).await;
    assert_eq!((three.node, three.request.tail), (NodeId(id_of(2)), None));
    assert_eq!(three.request.tasks, [(next.id, None)].into());
    send_messages(&mut three, &[line(3, 2, "from its successor")]).await;
    read_until(&mut client, "from its successor").await;

    drop(three);
    let mut again = next_log_call(&cluster).await;
    assert_eq!(again.request.tasks, [(next.id, Some(NOW.plus(Duration::from_secs(2))))].into());
    send_messages(&mut again, &[line(3, 3, "and goes on")]).await;
    read_until(&mut client, "and goes on").await;

    // After the service is removed, the response ends when all of its tasks have sent their last lines.
    api.send("DELETE", "/services/web", "").await;
    send_messages(&mut again, &[ended(3, None)]).await;
    let mut two = two;
    send_messages(&mut two, &[ended(2, None)]).await;
    drop((again, two));
    assert!(read_until(&mut client, "").await.ends_with("0\r\n\r\n"));
}

#[tokio::test]
async fn followed_log_ends_if_the_removal_of_its_task_was_missed() {
    let (api, cluster) = served().await;
    let waiting = cluster.task("web", 3, TaskSlot::Number(3), None, TaskState::Pending);
    let mut client = api.connect().await;
    let request = format!(
        "GET /tasks/{}/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
        waiting.id
    );
    tokio::io::AsyncWriteExt::write_all(&mut client, request.as_bytes()).await.expect("send the request");
    read_until(&mut client, "\r\n\r\n").await;
    let mut later = cluster.store.snapshot();
    later.set::<Task>(waiting.id, None);
    later.version.0 += 10;
    cluster.store.restore(later);
    assert_eq!(read_until(&mut client, "").await, "0\r\n\r\n");
}

#[tokio::test]
async fn reopened_log_stream_continues_each_task_after_its_own_last_line() {
    let (api, cluster) = served().await;
    cluster.task("web", 3, TaskSlot::Number(3), Some(1), TaskState::Running);
    let mut client = api.connect().await;
    let request = "GET /services/web/logs?stdout=1&follow=1&tail=9 HTTP/1.1\r\nHost: x\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut client, request.as_bytes()).await.expect("send the request");
    let mut calls = [next_log_call(&cluster).await, next_log_call(&cluster).await];
    calls.sort_by_key(|call| call.node);
    let [mut one, _two] = calls;
    send_messages(&mut one, &[line(1, 2, "newer than the unsent lines of the other task")]).await;
    read_until(&mut client, "newer").await;
    drop(one);
    let again = next_log_call(&cluster).await.request;
    let received = [(TaskId(id_of(1)), Some(NOW.plus(Duration::from_secs(2)))), (TaskId(id_of(3)), None)];
    assert_eq!((again.tasks, again.since, again.tail), (received.into(), None, Some(9)));
}

#[tokio::test]
async fn disconnected_client_ends_log_streams_of_nodes() {
    let (api, cluster) = served().await;
    let mut client = api.connect().await;
    let request = "GET /services/web/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: x\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut client, request.as_bytes()).await.expect("send the request");
    let mut calls = [next_log_call(&cluster).await, next_log_call(&cluster).await];
    drop(client);
    for call in &mut calls {
        let mut byte = [0];
        let read = tokio::io::AsyncReadExt::read(&mut call.stream, &mut byte);
        let read =
            tokio::time::timeout(Duration::from_secs(60), read).await.expect("the stream must end in time");
        assert!(matches!(read, Ok(0) | Err(_)), "{read:?}");
    }
}

#[tokio::test]
async fn client_that_reads_no_logs_blocks_the_node_stream() {
    let (api, cluster) = served().await;
    let mut client = api.connect().await;
    let request = "GET /tasks/web.1.{id}/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: x\r\n\r\n"
        .replace("{id}", &TaskId(id_of(1)).to_string());
    tokio::io::AsyncWriteExt::write_all(&mut client, request.as_bytes()).await.expect("send the request");
    let mut call = next_log_call(&cluster).await;
    let long = line(1, 1, &"x".repeat(64 << 10));
    let mut sent = 0;
    // Buffers accept a part of the log. After that, the node can no longer send.
    while sent < 10_000
        && tokio::time::timeout(Duration::from_millis(500), write_message(&mut call.stream, &long))
            .await
            .is_ok()
    {
        sent += 1;
    }
    assert!(sent < 1_000, "the API accepted {sent} lines of 64 KiB for a client that reads nothing");
}

#[tokio::test]
async fn invalid_log_requests_are_rejected() {
    let (api, _) = served().await;
    #[rustfmt::skip]
    let cases = [
        ("/services/web/logs",                         400, "must specify at least one of 'stdout' or 'stderr'"),
        ("/services/web/logs?stdout=0&stderr=false",   400, "must specify at least one of 'stdout' or 'stderr'"),
        ("/services/web/logs?stdout=1&tail=-1",        400, "tail value must be a positive integer or \"all\", not \"-1\""),
        ("/services/web/logs?stdout=1&since=x",        400, "invalid value for since: \"x\" is not a time"),
        ("/services/nobody/logs?stdout=1",             404, "service nobody not found"),
        ("/tasks/nobody/logs?stderr=1",                404, "task nobody not found"),
    ];
    for (target, status, sentence) in cases {
        assert_eq!(api.get(target).await.error(), (status, sentence.into()), "{target}");
    }
}

#[tokio::test]
async fn removed_tasks_come_from_all_nodes_and_cannot_imitate_stored_tasks() {
    let (api, cluster) = served().await;
    cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
    cluster.add(4, NodeRole::Worker, "host-4", NodeState::Down);
    let removed = |task, text| match line(task, 1, text) {
        LogMessage::Line(line) => LogMessage::RemovedLine { slot: 7, line },
        other => other,
    };
    let nodes = async {
        loop {
            let mut call = next_log_call(&cluster).await;
            if call.request.removed_of.is_none() {
                send_messages(&mut call, &[line(8, 1, "forged"), ended(1, None), ended(2, None)]).await;
            } else if call.node == NodeId(id_of(3)) {
                send_messages(&mut call, &[removed(1, "forged"), removed(9, "old")]).await;
            }
        }
    };
    let text = tokio::select! {
        answer = api.get("/services/web/logs?stdout=1&details=1&removed=1") => without_headers(&answer.bytes),
        never = nodes => never,
    };
    assert!(text.lines().count() == 1 && text.ends_with(",com.docker.swarm.task.slot=7 old\n"), "{text}");
}
