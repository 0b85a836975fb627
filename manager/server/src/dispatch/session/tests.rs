//! Tests of a session over an in-process stream: the messages of both sides, and the events for the control loop.

use std::time::Duration;

use model::object::{NodeAvailability, NodeRole};
use model::wire::session::GoodbyeReason;
use store::{ObjectWrite, Proposal, ProposedChange};
use system::clock::SystemClock;
use system::frame::read_message;

use super::*;

fn duplex() -> (TransportStream, TransportStream) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let whole = |io| {
        let (recv, send) = tokio::io::split(io);
        TransportStream { send: Box::new(send), recv: Box::new(recv) }
    };
    (whole(near), whole(far))
}

fn store_with(node: NodeId) -> ClusterStore {
    let node = Node::new(node, NodeRole::Worker, NodeAvailability::Active);
    let store = ClusterStore::new();
    let changes = vec![ProposedChange::Node(ObjectWrite::create(node))];
    store.apply(1, Proposal { id: 1, at: Default::default(), changes }).unwrap();
    store
}

fn mine() -> SessionLeadership {
    SessionLeadership::Leader(CancellationToken::new())
}

fn hello() -> NodeMessage {
    let seal = model::identity::ValueDecryptionKey::generate(&mut SystemRandom).public();
    NodeMessage::Describe { description: Box::default(), addr: "10.0.0.1:2377".into(), seal }
}

async fn receive(stream: &mut TransportStream) -> ManagerMessage {
    expect_message(&mut stream.recv, FRAME_BYTES_MAX).await.expect("the manager sends a message")
}

#[tokio::test]
async fn session_sends_changes_and_receives_reports() {
    let me = NodeId(1);
    let store = store_with(me);
    let (sessions, mut events) =
        Sessions::new(store.clone(), SecretDrivers::default(), Arc::new(SystemClock));
    sessions.set_lead(mine());
    let (mut near, far) = duplex();
    let node = async {
        write_message(&mut near.send, &hello()).await.unwrap();
        assert!(matches!(receive(&mut near).await, ManagerMessage::Welcome));
        let ManagerMessage::Membership(membership) = receive(&mut near).await else {
            panic!("the second message must be the membership")
        };
        assert_eq!((membership.role, membership.raft_id), (NodeRole::Worker, None));
        let ManagerMessage::Assignments(nothing) = receive(&mut near).await else {
            panic!("the third message must be the assignments")
        };
        assert_eq!((nothing.applies_to, nothing.more, nothing.tasks.len()), (0, false, 0));
        assert!(matches!(events.recv().await, Some(SessionEvent::Described { .. })));
        assert!(matches!(events.recv().await, Some(SessionEvent::Opened(node)) if node == me));
        assert_eq!(sessions.activity(me).unwrap().unanswered_probe, None);
        sessions.probe(me);
        assert!(sessions.activity(me).unwrap().unanswered_probe.is_some());
        assert!(matches!(receive(&mut near).await, ManagerMessage::Ping));
        write_message(&mut near.send, &NodeMessage::Pong).await.unwrap();

        let mut promoted = Node::clone(store.snapshot().nodes.get(me).unwrap());
        promoted.role = NodeRole::Manager;
        let changes = vec![ProposedChange::Node(ObjectWrite::update(promoted))];
        store.apply(2, Proposal { id: 2, at: Default::default(), changes }).unwrap();
        sessions.mark_affected(Some(me), AffectedPart::MembershipAndTasks);
        let ManagerMessage::Membership(membership) = receive(&mut near).await else {
            panic!("the new membership must be sent")
        };
        assert_eq!(membership.role, NodeRole::Manager);

        write_message(&mut near.send, &NodeMessage::Reports { number: 3, reports: vec![] }).await.unwrap();
        let Some(SessionEvent::Reports { from, number: 3, .. }) = events.recv().await else {
            panic!("the reports must reach the control loop")
        };
        assert_eq!(sessions.activity(me).unwrap().unanswered_probe, None, "the node has responded");
        sessions.acknowledge_reports(from, 3);
        assert!(matches!(receive(&mut near).await, ManagerMessage::Reported { number: 3 }));
        write_message(&mut near.send, &NodeMessage::Resync).await.unwrap();
        let ManagerMessage::Assignments(again) = receive(&mut near).await else {
            panic!("the complete assignments must be sent")
        };
        assert_eq!(again.applies_to, 0);

        write_message(&mut near.send, &NodeMessage::Goodbye(GoodbyeReason::Leaves)).await.unwrap();
        assert!(matches!(receive(&mut near).await, ManagerMessage::Goodbye));
        assert!(matches!(events.recv().await, Some(SessionEvent::Goodbye(_, GoodbyeReason::Leaves))));
        assert!(matches!(events.recv().await, Some(SessionEvent::Closed(_))));
        assert!(sessions.activity(me).is_none());
    };
    tokio::join!(sessions.serve(me, far), node);
}

#[tokio::test]
async fn new_session_replaces_the_old_one_and_ends_with_the_leadership() {
    let me = NodeId(1);
    let (sessions, mut events) =
        Sessions::new(store_with(me), SecretDrivers::default(), Arc::new(SystemClock));
    sessions.set_lead(mine());
    let (mut first, first_far) = duplex();
    let (mut second, second_far) = duplex();
    let script = async {
        write_message(&mut first.send, &hello()).await.unwrap();
        assert!(matches!(receive(&mut first).await, ManagerMessage::Welcome));
        assert!(matches!(receive(&mut first).await, ManagerMessage::Membership(_)));
        assert!(matches!(receive(&mut first).await, ManagerMessage::Assignments(_)));
        write_message(&mut second.send, &hello()).await.unwrap();
        assert!(matches!(receive(&mut second).await, ManagerMessage::Welcome));
        assert!(matches!(receive(&mut second).await, ManagerMessage::Membership(_)));
        assert!(matches!(receive(&mut second).await, ManagerMessage::Assignments(_)));
        assert!(
            read_message::<ManagerMessage>(&mut first.recv, 1024).await.unwrap().is_none(),
            "the earlier session must end"
        );
        assert!(sessions.activity(me).is_some(), "the later session must stay open");
        let leader = KnownManager { node: NodeId(9), addr: "10.0.0.9:2377".into() };
        sessions.set_lead(SessionLeadership::Follower(Some(leader.clone())));
        let ManagerMessage::NotLeader { leader: leader_hint } = receive(&mut second).await else {
            panic!("the node must be redirected to the new leader")
        };
        assert_eq!(leader_hint, Some(leader));
    };
    let later = async {
        // The second session starts when the first one is open.
        while !matches!(events.recv().await, Some(SessionEvent::Opened(_))) {}
        sessions.serve(me, second_far).await;
        events.recv().await
    };
    tokio::join!(sessions.serve(me, first_far), later, script);
}

#[tokio::test]
async fn unknown_and_silent_nodes_get_no_session() {
    let (sessions, _events) =
        Sessions::new(store_with(NodeId(1)), SecretDrivers::default(), Arc::new(SystemClock));
    let (mut near, far) = duplex();
    tokio::join!(sessions.serve(NodeId(1), far), async {
        assert!(matches!(receive(&mut near).await, ManagerMessage::NotLeader { leader: None }));
    });
    sessions.set_lead(mine());
    let (mut near, far) = duplex();
    tokio::join!(sessions.serve(NodeId(404), far), async {
        write_message(&mut near.send, &hello()).await.unwrap();
        assert!(matches!(receive(&mut near).await, ManagerMessage::Unknown));
    });
    tokio::time::pause();
    let (near, far) = duplex();
    sessions.serve(NodeId(1), far).await;
    drop(near);
}

#[tokio::test]
async fn a_node_cannot_store_a_description_of_any_size() {
    let node = NodeId(1);
    let (sessions, mut events) =
        Sessions::new(store_with(node), SecretDrivers::default(), Arc::new(SystemClock));
    sessions.set_lead(mine());
    let (mut near, far) = duplex();
    tokio::join!(sessions.serve(node, far), async {
        let NodeMessage::Describe { mut description, addr, seal } = hello() else { unreachable!() };
        description.hostname = "x".repeat(NODE_DESCRIPTION_BYTES_MAX);
        write_message(&mut near.send, &NodeMessage::Describe { description, addr, seal }).await.unwrap();
        let response = read_message::<ManagerMessage>(&mut near.recv, FRAME_BYTES_MAX).await;
        assert!(matches!(response, Ok(None)), "{response:?}");
    });
    assert!(matches!(events.recv().await, Some(SessionEvent::Closed(_))));
}

#[test]
fn a_node_is_told_that_it_was_removed_only_if_the_removal_is_on_record() {
    use model::object::cluster::Authority;
    use model::object::{Cluster, ClusterId};
    let none = || model::object::sensitive::Sensitive::new(String::new());
    let cluster = Cluster {
        denied: [(NodeId(2), Default::default())].into(),
        ..Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()))
    };
    let store = ClusterStore::new();
    let changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
    store.apply(1, Proposal { id: 1, at: Default::default(), changes }).unwrap();
    assert!(matches!(refusal(&store.snapshot(), NodeId(2)), ManagerMessage::Removed));
    // Without such a record, the node is only unknown. The cluster may have been restored from a backup that is older
    // than the node.
    assert!(matches!(refusal(&store.snapshot(), NodeId(3)), ManagerMessage::Unknown));
}

/// Reads from a stream until it is idle for 200 ms. Returns the raw bytes and the assignment updates.
async fn raw(stream: &mut TransportStream) -> (Vec<u8>, Vec<AssignmentUpdate>) {
    let (mut bytes, mut updates) = (Vec::new(), Vec::new());
    loop {
        let reading = system::frame::read_frame(&mut stream.recv, FRAME_BYTES_MAX);
        let Ok(frame) = tokio::time::timeout(Duration::from_millis(200), reading).await else {
            return (bytes, updates);
        };
        let frame = frame.unwrap().expect("the session is open");
        if let ManagerMessage::Assignments(update) = model::wire::codec::decode(&frame).unwrap() {
            updates.push(update);
        }
        bytes.extend(frame);
    }
}

#[tokio::test(start_paused = true)]
async fn secret_is_sent_encrypted_and_only_to_nodes_that_use_it() {
    use model::identity::ValueDecryptionKey;
    use model::object::container::FileReference;
    use model::object::payload::{PayloadSpec, PayloadVersion};
    use model::object::{
        Payload, PayloadId, PayloadKind, Service, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState,
    };
    let [user, other] = [NodeId(1), NodeId(2)];
    let store = store_with(user);
    let value = |text: &str| SensitiveBytes::new(text.into());
    let spec = PayloadSpec { name: "key".into(), ..PayloadSpec::default() };
    let mut payload =
        Payload::new(PayloadId(1), PayloadKind::Secret, spec, value("hunter2"), Default::default());
    let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
    spec.task.container.secrets = vec![FileReference {
        id: payload.id.to_string(),
        target: Some("key".into()),
        version: 1,
        refresh: Some(String::new()),
        ..FileReference::default()
    }];
    let service = Service::new(ServiceId(1), spec, Default::default());
    let mut task =
        Task::new(TaskId(1), service.id, TaskSlot::Number(1), service.current.number, TaskState::Running);
    task.node = Some(user);
    task.status.state = TaskState::Assigned;
    let changes = vec![
        ProposedChange::Node(ObjectWrite::create(Node::new(
            other,
            NodeRole::Worker,
            NodeAvailability::Active,
        ))),
        ProposedChange::Payload(ObjectWrite::create(payload.clone())),
        ProposedChange::Service(ObjectWrite::create(service)),
        ProposedChange::Task(ObjectWrite::create(task)),
    ];
    store.apply(2, Proposal { id: 2, at: Default::default(), changes }).unwrap();
    payload.meta = store.snapshot().payloads.get(payload.id).unwrap().meta.clone();

    let (sessions, mut events) =
        Sessions::new(store.clone(), SecretDrivers::default(), Arc::new(SystemClock));
    sessions.set_lead(mine());
    let (mut of_user, far_user) = duplex();
    let (mut of_other, far_other) = duplex();
    let key = ValueDecryptionKey::generate(&mut SystemRandom);
    let script = async {
        for stream in [&mut of_user, &mut of_other] {
            let (description, addr) = (Box::default(), "10.0.0.1:2377".into());
            let hello = NodeMessage::Describe { description, addr, seal: key.public() };
            write_message(&mut stream.send, &hello).await.unwrap();
        }
        for (number, text) in [(1, "hunter2"), (2, "swordfish")] {
            if number == 2 {
                payload.versions.push(PayloadVersion {
                    number,
                    created_at: Default::default(),
                    data: value(text),
                });
                let changes = vec![ProposedChange::Payload(ObjectWrite::update(payload.clone()))];
                store.apply(3, Proposal { id: 3, at: Default::default(), changes }).unwrap();
            }
            let (bytes, updates) = raw(&mut of_user).await;
            let sent: Vec<_> = updates.iter().flat_map(|update| &update.payloads).collect();
            assert_eq!(sent.len(), 1);
            assert_eq!(key.decrypt(sent[0].data.reveal()).unwrap(), text.as_bytes());
            assert!(
                !bytes.windows(text.len()).any(|part| part == text.as_bytes()),
                "the value was sent without encryption"
            );
            let (_, updates) = raw(&mut of_other).await;
            assert!(
                updates.iter().all(|update| update.payloads.is_empty()),
                "no task on this node uses the value"
            );
        }
    };
    // Wakes the sessions. This future never ends, so the test ends with `script`.
    let follow = crate::dispatch::follow::wake_sessions(store.clone(), sessions.clone());
    let listen = async { while events.recv().await.is_some() {} };
    tokio::select! {
        () = script => {}
        _ = async { tokio::join!(sessions.serve(user, far_user), sessions.serve(other, far_other), follow, listen) } => {
            panic!("the sessions ended")
        }
    }
}
