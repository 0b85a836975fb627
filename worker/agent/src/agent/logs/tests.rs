//! Tests of log streams with tasks of the fake runtime, in virtual time.

use std::time::Duration;

use model::object::TaskState::*;
use model::wire::logs::LogStream;
use system::frame::expect_message;
use tokio::io::DuplexStream;

use super::*;
use crate::testing::AgentFixture;

/// Sends a log request to the agent. Returns the manager's end of the stream.
fn ask(world: &AgentFixture, request: LogRequest) -> DuplexStream {
    let (near, far) = tokio::io::duplex(1 << 10);
    let (recv, send) = tokio::io::split(far);
    let agent = world.agent.clone();
    system::shutdown::BackgroundTasks::new().spawn(async move {
        agent.serve_logs(TransportStream { send: Box::new(send), recv: Box::new(recv) }).await;
    });
    let mut near = near;
    let body = model::wire::codec::encode(&request);
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend(body);
    // The request fits into the buffer of the stream, so the write never has to wait.
    futures_util::FutureExt::now_or_never(near.write_all(&frame))
        .expect("the buffer has enough space")
        .unwrap();
    near
}

fn request(tasks: &[u128]) -> LogRequest {
    LogRequest {
        tasks: tasks.iter().map(|task| (TaskId(*task), None)).collect(),
        stdout: true,
        stderr: true,
        ..LogRequest::default()
    }
}

/// Reads all messages until the stream ends, in the format of `shown`.
async fn read_all(stream: &mut DuplexStream) -> Vec<String> {
    let mut got = Vec::new();
    while let Some(message) = read_message::<LogMessage>(stream, 1 << 20).await.unwrap() {
        got.push(shown(message));
    }
    got
}

fn shown(message: LogMessage) -> String {
    match message {
        LogMessage::Line(line) | LogMessage::RemovedLine { line, .. } => {
            let text = String::from_utf8(line.data).unwrap();
            let stream = if line.stream == LogStream::Stderr { "!" } else { "" };
            let last = text.split_once(' ').map_or("", |(_, rest)| rest).trim_end().to_string();
            format!("{}{stream} {last}", line.task.0)
        }
        LogMessage::Ended { task, error } => format!("{} ends: {}", task.0, error.unwrap_or_default()),
    }
}

#[tokio::test(start_paused = true)]
async fn lines_of_several_tasks_come_in_order_of_time() {
    let mut world = AgentFixture::new(&["FAKE_LOG_MS=1000"]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    world.assign(2, Running);
    world.wait_for_state(2, Running).await;
    tokio::time::sleep(Duration::from_millis(1700)).await;
    world.assign(3, Ready);
    world.wait_for_state(3, Ready).await;
    let got = read_all(&mut ask(&world, request(&[2, 1, 3, 9, 1]))).await;
    let (ends, lines): (Vec<String>, Vec<String>) = got.into_iter().partition(|text| text.contains("ends:"));
    assert_eq!(lines, ["1 started", "2 started", "1 1", "2 1", "1 2"]);
    let unknown = format!("9 ends: task {} is not on this node", TaskId(9));
    assert_eq!(ends.iter().filter(|end| **end == unknown).count(), 1);
    assert_eq!(ends.len(), 4);
    let tail = LogRequest { tail: Some(1), ..request(&[1]) };
    assert_eq!(read_all(&mut ask(&world, tail)).await, ["1 2", "1 ends: "]);
}

#[tokio::test(start_paused = true)]
async fn reopened_stream_sends_only_lines_that_the_manager_lacks() {
    let mut world = AgentFixture::new(&["FAKE_LOG_MS=1000"]);
    for task in [1, 2] {
        world.assign(task, Running);
        world.wait_for_state(task, Running).await;
    }
    tokio::time::sleep(Duration::from_millis(3500)).await;
    let first: LogMessage = expect_message(&mut ask(&world, request(&[1])), 1 << 20).await.unwrap();
    let LogMessage::Line(first) = first else { panic!("{first:?}") };
    let mut again = LogRequest { tail: Some(1), ..request(&[1, 2]) };
    again.tasks.insert(first.task, Some(first.at));
    let mut got = read_all(&mut ask(&world, again)).await;
    got.sort_unstable();
    assert_eq!(got, ["1 1", "1 2", "1 3", "1 ends: ", "2 3", "2 ends: "]);
}

#[tokio::test(start_paused = true)]
async fn who_follows_gets_lines_as_they_come_until_the_end() {
    let mut world =
        AgentFixture::new(&["FAKE_PREPARE_MS=5000", "FAKE_LOG_MS=1000", "FAKE_RUN_MS=2500", "FAKE_EXIT=2"]);
    world.assign(1, Running);
    let follow = LogRequest { follow: true, ..request(&[1]) };
    let mut stream = ask(&world, follow);
    let begin = tokio::time::Instant::now();
    let first: LogMessage = expect_message(&mut stream, 1 << 20).await.unwrap();
    assert_eq!((shown(first), begin.elapsed().as_secs()), ("1 started".into(), 5));
    let got = read_all(&mut stream).await;
    assert_eq!(got, ["1 1", "1 2", "1! ended with 2", "1 ends: "]);
    assert_eq!(begin.elapsed().as_millis(), 7500);
    // The log of a task that never starts is empty.
    let mut world = AgentFixture::new(&["FAKE_PREPARE_MS=5000", "FAKE_REJECT=no"]);
    world.assign(1, Running);
    let follow = LogRequest { follow: true, ..request(&[1]) };
    assert_eq!(read_all(&mut ask(&world, follow)).await, ["1 ends: "]);
    assert_eq!(read_all(&mut ask(&world, request(&[1]))).await, ["1 ends: "], "after its end");
}

#[tokio::test(start_paused = true)]
async fn followed_log_waits_for_the_assignment_of_its_task() {
    let mut world = AgentFixture::new(&["FAKE_RUN_MS=500", "FAKE_LOG_MS=1000"]);
    let mut stream = ask(&world, LogRequest { follow: true, ..request(&[1, 9]) });
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.assign(1, Running);
    let got = read_all(&mut stream).await;
    assert_eq!(got[0], "1 started");
    assert_eq!(got.last(), Some(&format!("9 ends: task {} is not on this node", TaskId(9))));
}

#[tokio::test(start_paused = true)]
async fn slow_and_disconnected_readers_release_their_permits() {
    let mut world = AgentFixture::new(&["FAKE_LOG_MS=1"]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    let follow = LogRequest { follow: true, ..request(&[1]) };
    let slow = ask(&world, follow.clone());
    tokio::time::sleep(Duration::from_secs(100)).await;
    world.assign(1, Shutdown);
    world.wait_for_state(1, Shutdown).await;
    drop(slow);
    let gone = ask(&world, follow);
    drop(gone);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let free = world.agent.shared.log_streams.available_permits();
    assert_eq!(free, model::limits::LOG_STREAMS_MAX, "both streams have released their permits");
}

#[tokio::test(start_paused = true)]
async fn bytes_that_are_no_request_end_the_stream() {
    let world = AgentFixture::new(&[]);
    for bytes in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x02\x01\xff", b""] {
        let (mut near, far) = tokio::io::duplex(64);
        let (recv, send) = tokio::io::split(far);
        near.write_all(bytes).await.unwrap();
        world.agent.serve_logs(TransportStream { send: Box::new(send), recv: Box::new(recv) }).await;
        assert_eq!(read_all(&mut near).await, Vec::<String>::new());
    }
}

#[tokio::test(start_paused = true)]
async fn this_node_reads_the_log_of_its_own_task() {
    let mut world = AgentFixture::new(&["FAKE_LOG_MS=1000"]);
    world.assign(1, Running);
    world.wait_for_state(1, Running).await;
    tokio::time::sleep(Duration::from_millis(1500)).await;
    for (task, expected) in [(1, vec!["1 started", "1 1"]), (9, vec!["is not on this node"])] {
        let lines = of_task(world.agent.clone(), TaskId(task), request(&[]));
        let lines: Vec<String> = lines
            .map(|line| line.map_or_else(|error| format!("{error:#}"), |line| shown(LogMessage::Line(line))))
            .collect()
            .await;
        assert_eq!(lines.len(), expected.len(), "{lines:?}");
        assert!(lines.iter().zip(expected).all(|(line, expected)| line.ends_with(expected)), "{lines:?}");
    }
}
