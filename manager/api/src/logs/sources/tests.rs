//! Tests of merging log streams: lines are ordered by time, and slow or broken streams do not block the others.

use model::time::Timestamp;
use model::wire::logs::LogStream;
use proptest::prelude::*;
use system::frame::write_message;

use super::*;

fn line(task: u128, at: u64) -> LogLine {
    LogLine { task: TaskId(task), at: Timestamp(at), stream: LogStream::Stdout, data: b"x\n".to_vec() }
}

/// Adds the log stream of a node, and returns the sender with which the test writes its lines.
fn source(sources: &mut MergedLogs, node: u128) -> mpsc::Sender<NodeLogItem> {
    let (sender, items) = mpsc::channel(1_000);
    sources.sources.push(NodeLog {
        node: NodeId(node),
        items,
        next_line: None,
        slot: None,
        late: false,
        ended: false,
    });
    sender
}

async fn drain(sources: &mut MergedLogs) -> Vec<u64> {
    let mut times = Vec::new();
    while let NextLogLine::Line(_, line, _) = sources.next().await {
        times.push(line.at.0);
    }
    times
}

proptest! {
    #[test]
    fn merged_lines_are_ordered_by_time(mut logs in prop::collection::vec(prop::collection::vec(0u64..100, 0..20), 0..6)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("valid runtime");
        runtime.block_on(async {
            let mut sources = MergedLogs::new(false);
            let mut all: Vec<u64> = logs.iter().flatten().copied().collect();
            for (node, log) in logs.iter_mut().enumerate() {
                log.sort_unstable();
                let sender = source(&mut sources, node as u128);
                for at in log {
                    sender.send(NodeLogItem::Line(line(node as u128, *at))).await.expect("queue has room");
                }
            }
            all.sort_unstable();
            assert_eq!(drain(&mut sources).await, all);
            assert!(sources.missing.is_empty());
        });
    }
}

#[tokio::test(start_paused = true)]
async fn silent_node_is_skipped_and_reported() {
    let mut sources = MergedLogs::new(false);
    let silent = source(&mut sources, 1);
    let speaks = source(&mut sources, 2);
    speaks.send(NodeLogItem::Line(line(2, 1))).await.expect("queue has room");
    speaks.send(NodeLogItem::Line(line(2, 2))).await.expect("queue has room");
    drop(speaks);
    assert_eq!(drain(&mut sources).await, [1, 2]);
    assert_eq!(sources.missing, [format!("node {} did not respond in time", NodeId(1))]);
    drop(silent);
}

#[tokio::test(start_paused = true)]
async fn silent_node_delays_followed_lines_for_a_limited_time() {
    let mut sources = MergedLogs::new(true);
    let silent = source(&mut sources, 1);
    let speaks = source(&mut sources, 2);
    speaks.send(NodeLogItem::Line(line(2, 5))).await.expect("queue has room");
    let before = tokio::time::Instant::now();
    assert!(matches!(sources.next().await, NextLogLine::Line(_, line, _) if line.at.0 == 5));
    assert!(before.elapsed() >= LOG_MERGE_WAIT);
    // Both nodes now have a line, and the older line comes first, although its node was silent before.
    speaks.send(NodeLogItem::Line(line(2, 9))).await.expect("queue has room");
    silent.send(NodeLogItem::Line(line(1, 7))).await.expect("queue has room");
    assert!(matches!(sources.next().await, NextLogLine::Line(_, line, _) if line.at.0 == 7));
    // Cancelled calls of `next` must not restart the wait for the silent node.
    for _ in 0..100 {
        let next = tokio::time::timeout(LOG_MERGE_WAIT / 10, sources.next()).await;
        if let Ok(NextLogLine::Line(_, line, _)) = next {
            assert_eq!(line.at.0, 9);
            return;
        }
    }
    panic!("the line was not returned");
}

#[tokio::test]
async fn invalid_message_is_an_error_after_valid_lines() {
    let (mut near, mut far) = tokio::io::duplex(1 << 16);
    write_message(&mut far, &LogMessage::Line(line(1, 1))).await.expect("sent");
    tokio::io::AsyncWriteExt::write_all(&mut far, &[0xff; 64]).await.expect("sent");
    drop(far);
    let first = read_message::<LogMessage>(&mut near, LOG_FRAME_BYTES_MAX).await;
    assert!(matches!(first, Ok(Some(LogMessage::Line(_)))));
    assert!(read_message::<LogMessage>(&mut near, LOG_FRAME_BYTES_MAX).await.is_err());
}
