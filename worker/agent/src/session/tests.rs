//! Tests of a node's session with a simulated manager, in virtual time.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use model::object::TaskState;
use model::object::TaskState::*;
use model::random::SeededRandom;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncRead, DuplexStream, ReadBuf};
use tokio::sync::mpsc;

use super::*;
use crate::testing::AgentFixture;

/// The managers as the test simulates them: receives the streams that the node opens, with the peer of each stream.
struct SimulatedManager {
    streams: mpsc::Receiver<(Peer, DuplexStream)>,
    /// The current leader according to gossip.
    leader: watch::Sender<Option<Peer>>,
    load: watch::Sender<Option<LoadReport>>,
    state: watch::Receiver<SessionState>,
    /// The session ends when these senders are dropped.
    _watches: (watch::Sender<NodeAnnouncement>, watch::Sender<Option<GoodbyeReason>>),
    tasks: BackgroundTasks,
}

impl SimulatedManager {
    /// Starts a session of the node in `world`. The simulated manager receives its streams.
    fn start(world: &AgentFixture) -> Self {
        let (opened, streams) = mpsc::channel(4);
        let open: StreamOpener = Arc::new(move |peer, _| {
            let opened = opened.clone();
            Box::pin(async move {
                let (near, far) = tokio::io::duplex(1 << 20);
                opened.send((peer, far)).await.map_err(|_| TransportError::Closed)?;
                let (recv, send) = tokio::io::split(near);
                Ok(TransportStream { send: Box::new(send), recv: Box::new(recv) })
            })
        });
        let peer = peer(1);
        let about = NodeAnnouncement { description: NodeDescription::default(), addr: "127.0.0.1:2".into() };
        let (about, about_reader) = watch::channel(about);
        let (leader, leader_reader) = watch::channel(Some(peer));
        let (goodbye, goodbye_reader) = watch::channel(None);
        let (load, load_reader) = watch::channel(None);
        let (state_writer, state) = watch::channel(SessionState::default());
        let session = LeaderSession {
            open,
            announcement: about_reader,
            leader: leader_reader,
            managers: Arc::new(move || vec![peer]),
            retry_pause: Box::new(|_| Duration::ZERO),
            state: state_writer,
            goodbye: goodbye_reader,
            agent: world.agent.clone(),
            load: load_reader,
            wakes: broadcast::channel(1).1,
            random: Box::new(SeededRandom::new(1, "session")),
        };
        let tasks = BackgroundTasks::new();
        tasks.spawn_until_stopped(session.run());
        Self { streams, leader, load, state, _watches: (about, goodbye), tasks }
    }

    /// Accepts the next session of the node and returns its stream.
    async fn session(&mut self) -> DuplexStream {
        let (_, mut stream) = self.streams.recv().await.unwrap();
        let first = expect_message(&mut stream, FRAME_BYTES_MAX).await.unwrap();
        assert!(matches!(first, NodeMessage::Describe { .. }));
        send(&mut stream, ManagerMessage::Welcome).await;
        stream
    }
}

fn peer(id: u128) -> Peer {
    Peer { node: NodeId(id), addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)) }
}

async fn send(stream: &mut DuplexStream, message: ManagerMessage) {
    write_message(stream, &message).await.unwrap();
}

async fn receive(stream: &mut DuplexStream) -> NodeMessage {
    expect_message(stream, FRAME_BYTES_MAX).await.unwrap()
}

/// Reads and acknowledges reports until every task in `wanted` has been reported in the given state. Returns the number
/// of messages.
async fn hear_states(stream: &mut DuplexStream, wanted: &[(u128, TaskState)]) -> usize {
    let mut left = wanted.to_vec();
    let mut messages = 0;
    while !left.is_empty() {
        let NodeMessage::Reports { number, reports } = receive(stream).await else {
            panic!("expected task reports")
        };
        messages += 1;
        left.retain(|(id, state)| {
            !reports.iter().any(|report| report.task.0 == *id && report.status.state == *state)
        });
        send(stream, ManagerMessage::Reported { number }).await;
    }
    messages
}

#[tokio::test(start_paused = true)]
async fn assignments_come_in_and_reports_go_out_in_few_messages() {
    let mut world = AgentFixture::new(&["FAKE_START_MS=1000"]);
    let mut manager = SimulatedManager::start(&world);
    let mut stream = manager.session().await;
    (1..=100).for_each(|id| world.set_desired(id, Running));
    let all = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
    let begin = Instant::now();
    send(&mut stream, ManagerMessage::Assignments(all)).await;
    let running: Vec<_> = (1..=100).map(|id| (id, Running)).collect();
    let messages = hear_states(&mut stream, &running).await;
    let windows = begin.elapsed().as_millis() / REPORTS_WINDOW.as_millis() + 1;
    assert!(messages as u128 <= windows, "{messages} messages in {windows} windows");
    // An idle node only sends a message if the manager asks for one. A new task state is reported immediately.
    tokio::time::sleep(Duration::from_secs(60)).await;
    send(&mut stream, ManagerMessage::Ping).await;
    assert!(matches!(receive(&mut stream).await, NodeMessage::Pong));
    let begin = Instant::now();
    world.engine.end(model::object::TaskId(7), 0);
    hear_states(&mut stream, &[(7, Complete)]).await;
    assert!(begin.elapsed() < Duration::from_millis(10));
    // After a reconnect, the node reports the states of all tasks again.
    drop(stream);
    let mut stream = manager.session().await;
    let states: Vec<_> = (1..=100).map(|id| (id, if id == 7 { Complete } else { Running })).collect();
    assert_eq!(hear_states(&mut stream, &states).await, 1);
    manager.tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_leader_does_not_keep_a_node_from_other_managers() {
    let world = AgentFixture::new(&[]);
    let mut manager = SimulatedManager::start(&world);
    manager.leader.send_replace(Some(peer(66)));
    // Gossip names a node that accepts no session. The only known manager is node 1.
    let mut tried = Vec::new();
    while tried.len() < 6 {
        let (peer, stream) = manager.streams.recv().await.unwrap();
        drop(stream);
        tried.push(peer.node.0);
    }
    assert!(tried.windows(2).all(|two| two != [66, 66]), "{tried:?}");
    manager.tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn silence_of_a_manager_is_no_rejection() {
    let world = AgentFixture::new(&[]);
    let mut manager = SimulatedManager::start(&world);
    let _unanswered = manager.streams.recv().await.unwrap();
    let second = manager.streams.recv().await.unwrap();
    assert!(!manager.state.borrow().was_rejected);
    drop(second);
    manager.state.wait_for(|state| state.was_rejected).await.unwrap();
    let _stream = manager.session().await;
    manager.state.wait_for(|state| !state.was_rejected).await.unwrap();
    manager.tasks.stop().await;
}

/// Fails like a stream of QUIC whose connection is lost.
struct LostConnection;

impl AsyncRead for LostConnection {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
    }
}

#[tokio::test(start_paused = true)]
async fn connection_that_is_lost_during_the_registration_is_no_rejection() {
    let stream = TransportStream { send: Box::new(tokio::io::sink()), recv: Box::new(LostConnection) };
    let about = NodeAnnouncement { description: NodeDescription::default(), addr: "127.0.0.1:2".into() };
    let key = ValueDecryptionKey::generate(&mut SeededRandom::new(1, "session"));
    let end = establish(Box::pin(async { Ok(stream) }), about, key.public()).await.err();
    assert!(matches!(end, Some(SessionEnd::Lost(_))), "{end:?}");
}

#[tokio::test(start_paused = true)]
async fn only_the_latest_load_is_sent() {
    use model::wire::load::LoadSample;
    let world = AgentFixture::new(&[]);
    let mut manager = SimulatedManager::start(&world);
    let load = |cpu| {
        let node = LoadSample { cpu_millis: Some(cpu), ..LoadSample::default() };
        Some(LoadReport { node, ..LoadReport::default() })
    };
    (1..=3).for_each(|cpu| drop(manager.load.send_replace(load(cpu))));
    let mut stream = manager.session().await;
    for expected in [3, 4] {
        let NodeMessage::Load(report) = receive(&mut stream).await else { panic!("unexpected message") };
        assert_eq!(Some(report), load(expected));
        manager.load.send_replace(load(expected + 1));
    }
    manager.tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_updates_cause_resyncs_at_a_limited_rate() {
    let mut world = AgentFixture::new(&[]);
    let mut manager = SimulatedManager::start(&world);
    let mut stream = manager.session().await;
    let begin = Instant::now();
    let mut asked_at = Vec::new();
    for _ in 0..4 {
        world.set_desired(1, Running);
        let mut bad = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
        bad.digest ^= 1;
        send(&mut stream, ManagerMessage::Assignments(bad)).await;
        assert!(matches!(receive(&mut stream).await, NodeMessage::Resync));
        asked_at.push(begin.elapsed().as_secs());
    }
    assert_eq!(asked_at, [0, 1, 2, 3]);
    let good = world.update(0, world.assigned_tasks.values().cloned().collect(), Vec::new());
    send(&mut stream, ManagerMessage::Assignments(good)).await;
    hear_states(&mut stream, &[(1, Running)]).await;
    manager.tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_leader_is_contacted_while_the_previous_one_does_not_respond() {
    let mut manager = SimulatedManager::start(&AgentFixture::new(&[]));
    let (asked, _silent) = manager.streams.recv().await.unwrap();
    assert_eq!(asked, peer(1));
    let begin = Instant::now();
    manager.leader.send_replace(Some(peer(2)));
    let (asked, _stream) = manager.streams.recv().await.unwrap();
    assert_eq!(asked, peer(2));
    assert!(begin.elapsed() < SESSION_CONNECT_WAIT / 2, "after {:?}", begin.elapsed());
    manager.tasks.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_another_node_does_not_compete_with_it() {
    let world = AgentFixture::new(&[]);
    let mut manager = SimulatedManager::start(&world);
    let (_, mut stream) = manager.streams.recv().await.unwrap();
    receive(&mut stream).await;
    send(&mut stream, ManagerMessage::Copy { original: "10.0.0.1:2377".into() }).await;
    assert!(manager.streams.recv().await.is_none(), "the node opens no further session");
}
