//! Tests of shared connections over in-memory pipes.

use std::time::Duration;

use proptest::prelude::*;
use system::shutdown::BackgroundTasks;
use tokio::io::duplex;
use tokio::time::timeout;

use super::frame::{Frame, FrameKind, write_header};
use super::state::{UNREAD_BYTES_MAX, WINDOW_BYTES};
use super::*;

const WAIT: Duration = Duration::from_secs(60);

fn connect(client: &Mux, server: &Mux, lane: MuxLane) {
    // The odd size splits headers between reads.
    let (near, far) = duplex(4099);
    for (mux, io) in [(client.clone(), near), (server.clone(), far)] {
        BackgroundTasks::new().spawn(async move { mux.run(lane, io).await });
    }
}

fn pair() -> (Mux, Mux) {
    let (client, server) = (Mux::new(MuxRole::Client), Mux::new(MuxRole::Server));
    connect(&client, &server, MuxLane::Main);
    (client, server)
}

async fn streams(client: &Mux, server: &Mux) -> (TransportStream, TransportStream) {
    (client.open().unwrap(), server.accept().await.unwrap())
}

async fn rest(stream: &mut TransportStream) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    timeout(WAIT, stream.recv.read_to_end(&mut bytes)).await.unwrap().map(|_| bytes)
}

#[tokio::test(start_paused = true)]
async fn dropped_stream_is_complete_only_after_its_end() {
    let (client, server) = pair();
    for has_ended in [true, false] {
        let (mut near, mut far) = streams(&client, &server).await;
        near.send.write_all(b"request").await.unwrap();
        if has_ended {
            near.send.shutdown().await.unwrap();
        }
        drop(near);
        let expected = if has_ended { Ok(b"request".to_vec()) } else { Err(io::ErrorKind::ConnectionReset) };
        assert_eq!(rest(&mut far).await.map_err(|error| error.kind()), expected);
        assert!(far.send.write_all(b"response").await.is_err());
    }
    assert_eq!((client.open_streams(), server.open_streams()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn slow_reader_stops_only_its_own_sender() {
    let (client, server) = pair();
    let (mut slow, _unread) = streams(&client, &server).await;
    let mut written = 0;
    while let Ok(count) = timeout(WAIT, slow.send.write(&[7; 1000])).await {
        written += count.unwrap();
    }
    assert_eq!(written, WINDOW_BYTES);
    let (mut near, mut far) = streams(&client, &server).await;
    let started = tokio::time::Instant::now();
    near.send.write_all(b"fast").await.unwrap();
    near.send.shutdown().await.unwrap();
    assert_eq!((rest(&mut far).await.unwrap(), started.elapsed()), (b"fast".to_vec(), Duration::ZERO));
}

#[test]
fn too_much_unread_data_resets_the_stalled_streams() {
    let (mut state, body) = (MuxState::new(MuxRole::Server), vec![7; WINDOW_BYTES]);
    let last = 2 * (UNREAD_BYTES_MAX / WINDOW_BYTES) as u32 + 1;
    for stream in (1..=last).step_by(2) {
        for (kind, body) in [(FrameKind::Open, &[][..]), (FrameKind::Data, &body), (FrameKind::End, &[])] {
            state.receive(&Frame { stream, kind, number: body.len(), body }).unwrap();
        }
    }
    let mut is_readable = |stream| {
        let read = state.poll_read(stream, &mut ReadBuf::new(&mut [0; 1]), std::task::Waker::noop());
        matches!(read, Poll::Ready(Ok(())))
    };
    assert_eq!((is_readable(1), is_readable(last)), (false, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_transfer_moves_to_the_bulk_lane_and_stays_in_order() {
    let (client, server) = pair();
    let (mut near, mut far) = streams(&client, &server).await;
    let much: Vec<u8> = (0..6_000_000_u32).map(|number| (number % 251) as u8).collect();
    let (first, second) = much.split_at(much.len() / 2);
    // The bulk lane passes through a copy, which counts its bytes.
    let ((client_end, mut to_client), (server_end, mut to_server)) = (duplex(4099), duplex(4099));
    let tasks = BackgroundTasks::new();
    let copying =
        tasks.spawn(async move { tokio::io::copy_bidirectional(&mut to_server, &mut to_client).await });
    let sending = async {
        for part in first.chunks(64 << 10) {
            far.send.write_all(part).await.unwrap();
        }
        timeout(WAIT, client.wants_bulk()).await.unwrap();
        for (mux, io) in [(client.clone(), client_end), (server.clone(), server_end)] {
            tasks.spawn(async move { mux.run(MuxLane::Bulk, io).await });
        }
        while server.0.receiving_lanes.load(Ordering::Relaxed) < 2 {
            tokio::task::yield_now().await;
        }
        for part in second.chunks(64 << 10) {
            far.send.write_all(part).await.unwrap();
        }
        far.send.shutdown().await.unwrap();
    };
    let ((), received) = tokio::join!(sending, rest(&mut near));
    assert!(received.unwrap() == much);
    client.retire();
    drop((near, far));
    let (bulk_bytes, _) = timeout(WAIT, copying).await.unwrap().unwrap().unwrap();
    assert!(bulk_bytes as usize > second.len() / 2, "{bulk_bytes} bytes used the bulk lane");
}

#[tokio::test(start_paused = true)]
async fn large_writes_that_the_window_splits_want_the_bulk_lane() {
    let (client, server) = pair();
    let (mut near, mut far) = streams(&client, &server).await;
    // This byte shifts the window, so that it splits each later write and leaves a small rest.
    far.send.write_all(&[0]).await.unwrap();
    let mut part = vec![0; WINDOW_BYTES];
    for _ in 0..32 {
        let sent = part.clone();
        tokio::try_join!(far.send.write_all(&sent), near.recv.read_exact(&mut part)).unwrap();
    }
    timeout(WAIT, client.wants_bulk()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn retired_connection_finishes_its_streams_and_then_closes() {
    let (client, server) = pair();
    // This stream crosses the frame with which the server retires the connection.
    let mut near = client.open().unwrap();
    server.retire();
    let mut far = server.accept().await.unwrap();
    assert!(timeout(WAIT, client.closed()).await.is_err());
    assert!(client.open().is_none());
    far.send.write_all(b"response").await.unwrap();
    far.send.shutdown().await.unwrap();
    drop(far);
    timeout(WAIT, client.closed()).await.unwrap();
    assert_eq!(rest(&mut near).await.unwrap(), b"response");
    timeout(WAIT, server.closed()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn peer_that_breaks_a_rule_loses_the_connection() {
    use FrameKind::*;
    type Headers<'a> = &'a [(u32, FrameKind, usize)];
    #[rustfmt::skip]
    let cases: [(MuxRole, Headers<'_>); 7] = [ // own role, frames of the peer
        (MuxRole::Server, &[(1, Open, 0), (1, Data, WINDOW_BYTES + 1)]),
        (MuxRole::Server, &[(1, Open, 0), (1, End, 0), (1, Data, 1)]),
        (MuxRole::Server, &[(1, Open, 0), (1, Open, 0)]),
        (MuxRole::Server, &[(2, Open, 0)]),
        (MuxRole::Server, &[(0, Retire, 0), (1, Open, 0)]),
        (MuxRole::Server, &[(1, Open, 0), (1, Moved, 0)]),
        (MuxRole::Client, &[(2, Open, 0)]),
    ];
    for (role, frames) in cases {
        let (near, mut peer) = duplex(1 << 20);
        let mut bytes = Vec::new();
        for (stream, kind, number) in frames {
            write_header(&mut bytes, *stream, *kind, *number);
            bytes.resize(bytes.len() + number, 0);
        }
        peer.write_all(&bytes).await.unwrap();
        let ended = timeout(WAIT, Mux::new(role).run(MuxLane::Main, near)).await;
        assert!(matches!(ended, Ok(Err(_))), "{frames:?}");
    }
}

proptest! {
    #[test]
    fn no_frames_cause_a_panic(frames in prop::collection::vec((0..6u8, 0..10u8, 0..20u8), 0..40)) {
        let frame = |(stream, kind, number)| {
            let body = vec![0; if kind == FrameKind::Data as u8 { usize::from(number) } else { 0 }];
            [vec![0, 0, 0, stream, kind, 0, 0, number], body].concat()
        };
        echo_untrusted(&frames.into_iter().flat_map(frame).collect::<Vec<u8>>());
    }
}
