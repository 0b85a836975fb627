//! Tests the logs of process tasks.

use std::io::Write;
use std::sync::Arc;

use agent::runtime::{LogOptions, RunError, TaskRuntime};
use futures_util::StreamExt;
use model::object::container::DriverConfig;
use model::time::Timestamp;
use model::wire::logs::LogStream;

use crate::world::{ProcessTestNode, everything, shell, task, within};

#[tokio::test]
async fn both_streams_are_logged_with_timestamps() {
    let world = ProcessTestNode::new();
    let job = shell("echo out; echo err >&2; printf 'no end'");
    world.start(&job).await;
    world.exit(&job).await;
    let lines = world.runtime.logs(job.task, everything()).await.unwrap();
    let lines: Vec<_> = within(lines.collect::<Vec<_>>()).await.into_iter().map(Result::unwrap).collect();
    assert!(lines.iter().all(|line| line.task == job.task && line.at > Timestamp(0)));
    assert!(lines.is_sorted_by_key(|line| line.at));
    let of = |stream| {
        let of = lines.iter().filter(|line| line.stream == stream).map(|line| line.data.as_slice());
        of.collect::<Vec<_>>()
    };
    assert_eq!(of(LogStream::Stdout), [&b"out\n"[..], b"no end"]);
    assert_eq!(of(LogStream::Stderr), [&b"err\n"[..]]);
    let first = lines[0].at;
    assert_eq!(world.logs(&job, LogOptions { stdout: false, ..everything() }).await, ["err\n"]);
    assert_eq!(world.logs(&job, LogOptions { since: Some(first), ..everything() }).await.len(), 3);
    let before = Some(Timestamp(first.0 - 1));
    assert_eq!(world.logs(&job, LogOptions { until: before, ..everything() }).await, [""; 0]);
    assert_eq!(world.logs(&job, LogOptions { tail: Some(1), ..everything() }).await, ["no end"]);
    assert_eq!(world.logs(&job, LogOptions { tail: Some(0), ..everything() }).await, [""; 0]);
    world.end().await;
}

#[tokio::test]
async fn followed_log_ends_with_task() {
    let world = ProcessTestNode::new();
    let line = "mkfifo in; while read word; do echo got $word; done < in";
    let echo = shell(line);
    world.prepare(&echo).await.unwrap();
    let options = LogOptions { follow: true, ..everything() };
    let mut lines = world.runtime.logs(echo.task, options).await.unwrap();
    within(world.runtime.start(&echo)).await.unwrap();
    let input = world.work(&echo).join("in");
    crate::world::eventually("the script waits for input", || input.exists()).await;
    // Both sides open the pipe only once. If the reader opened it for each line, it could still find the previous
    // writer, and read its end instead of the next line.
    let opened = tokio::task::spawn_blocking(move || std::fs::OpenOptions::new().write(true).open(input));
    let mut input = within(opened).await.unwrap().unwrap();
    for word in ["one", "two", "three"] {
        writeln!(input, "{word}").unwrap();
        let line = within(lines.next()).await.unwrap().unwrap();
        assert_eq!(line.data, format!("got {word}\n").as_bytes());
    }
    drop(input);
    assert!(within(lines.next()).await.is_none());
    world.end().await;
}

#[tokio::test]
async fn followed_log_ends_at_until_or_removal() {
    let world = ProcessTestNode::new();
    let silent = shell("echo ready; exec sleep 1000");
    world.start(&silent).await;
    use model::time::Clock;
    let soon = system::clock::SystemClock.now().plus(std::time::Duration::from_millis(200));
    let options = LogOptions { follow: true, until: Some(soon), ..everything() };
    assert_eq!(world.logs(&silent, options).await, ["ready\n"]);
    let options = LogOptions { follow: true, tail: Some(0), ..everything() };
    let mut lines = world.runtime.logs(silent.task, options).await.unwrap();
    let (next, removed) = tokio::join!(within(lines.next()), within(world.runtime.remove(silent.task)));
    removed.unwrap();
    assert!(next.is_none());
    assert!(matches!(world.runtime.logs(silent.task, everything()).await, Err(RunError::Fatal(_))));
    world.end().await;
}

#[tokio::test]
async fn log_size_limits_keep_newest_lines() {
    let world = ProcessTestNode::new();
    let chatty = task(|spec| {
        spec.container.command = ["/bin/sh", "-c", "seq 1 100000"].map(str::to_owned).to_vec();
        let options = [("max-size", "64k"), ("max-file", "4")];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        spec.log_driver = Some(DriverConfig { name: "local".into(), options });
    });
    world.start(&chatty).await;
    assert_eq!(world.exit(&chatty).await.code, 0);
    let files = std::fs::read_dir(world.folder(&chatty).join("log")).unwrap();
    let sizes: Vec<u64> = files.map(|file| file.unwrap().metadata().unwrap().len()).collect();
    assert_eq!(sizes.len(), 4);
    let kept = world.logs(&chatty, everything()).await;
    let expected: Vec<String> = (100_001 - kept.len()..100_001).map(|number| format!("{number}\n")).collect();
    assert!(kept.len() > 1_000);
    assert_eq!(kept, expected);
    assert_eq!(
        world.logs(&chatty, LogOptions { tail: Some(3), ..everything() }).await,
        ["99998\n", "99999\n", "100000\n"]
    );
    world.end().await;
}

#[tokio::test]
async fn log_driver_none_discards_output() {
    let world = ProcessTestNode::new();
    let mut quiet = shell("echo unheard");
    Arc::make_mut(&mut quiet.spec).log_driver =
        Some(DriverConfig { name: "none".into(), ..DriverConfig::default() });
    world.start(&quiet).await;
    assert_eq!(world.exit(&quiet).await.code, 0);
    assert!(matches!(world.runtime.logs(quiet.task, everything()).await, Err(RunError::Fatal(_))));
    world.end().await;
}
