//! How a member handles misdirected messages and invalid data.

use model::object::{ClusterId, NodeId, NodeRole};
use model::wire::codec;
use openraft::raft::VoteRequest;
use system::frame::{expect_message, read_message, write_frame, write_message};
use tokio::io::AsyncWriteExt;
use transport::{IncomingStream, PeerIdentity, StreamKind, TransportStream};

use super::create_node;
use super::group::{RaftTestGroup, address_of};
use crate::message::{
    RaftHello, RaftRefusal, RaftRequest, RaftRequestBody, SnapshotOffer, SnapshotReply, StreamAppendReply,
    VoteReply,
};
use crate::types::{SnapshotMeta, Vote};

fn hello_of(from: u64, to: u64) -> RaftHello {
    RaftHello { from, to, addr: address_of(NodeId(from.into())), acknowledged: None }
}

fn vote_request(from: u64, to: u64) -> RaftRequest {
    let body = RaftRequestBody::Vote(VoteRequest::new(Vote::new(100, from), None));
    RaftRequest { hello: hello_of(from, to), body }
}

/// Opens a stream from the node of one member to the node of another.
async fn open(group: &RaftTestGroup, from: u64, to: u64, kind: StreamKind) -> TransportStream {
    let node = NodeId(to.into());
    let peer = transport::Peer { node, addr: address_of(node) };
    group.members[&from].transport.open(peer, kind).await.unwrap()
}

async fn ask(group: &RaftTestGroup, from: u64, to: u64, request: &RaftRequest) -> VoteReply {
    let mut stream = open(group, from, to, StreamKind::Raft).await;
    write_message(&mut stream.send, request).await.unwrap();
    expect_message(&mut stream.recv, 1 << 20).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn misdirected_messages_are_refused() {
    let group = RaftTestGroup::of(3).await;
    let term = group.members[&1].raft.status().term;
    let refused = |reply: VoteReply| reply.unwrap_err();
    assert_eq!(
        refused(ask(&group, 2, 1, &vote_request(3, 1)).await),
        RaftRefusal::WrongSender { claimed: 3 }
    );
    assert_eq!(
        refused(ask(&group, 2, 1, &vote_request(2, 8)).await),
        RaftRefusal::WrongReceiver { asked: 8, ours: 1 }
    );
    let mut stream = open(&group, 2, 1, StreamKind::RaftAppend).await;
    write_message(&mut stream.send, &hello_of(3, 1)).await.unwrap();
    let reply: StreamAppendReply = expect_message(&mut stream.recv, 1 << 20).await.unwrap();
    assert_eq!(reply.unwrap_err(), RaftRefusal::WrongSender { claimed: 3 });
    let mut stream = open(&group, 2, 1, StreamKind::RaftSnapshot).await;
    let offer = SnapshotOffer {
        hello: hello_of(2, 8),
        vote: Vote::new_committed(100, 2),
        meta: SnapshotMeta::default(),
    };
    write_message(&mut stream.send, &offer).await.unwrap();
    let reply: SnapshotReply = expect_message(&mut stream.recv, 1 << 20).await.unwrap();
    assert_eq!(reply.unwrap_err(), RaftRefusal::WrongReceiver { asked: 8, ours: 1 });
    assert_eq!(group.members[&1].raft.status().term, term, "the refused messages do not change the term");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_log_does_not_vote() {
    let mut group = RaftTestGroup::of(1).await;
    group.start(7).await.unwrap();
    assert_eq!(ask(&group, 1, 7, &vote_request(1, 7)).await.unwrap_err(), RaftRefusal::EmptyLog);
    assert_eq!(group.members[&7].raft.status().term, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_another_manager_is_refused() {
    let group = RaftTestGroup::of(2).await;
    let (original, copy) = (address_of(NodeId(2)), address_of(NodeId(20)));
    for addr in [original, copy].into_iter().cycle().take(20) {
        let mut stream = open(&group, 2, 1, StreamKind::RaftAppend).await;
        write_message(&mut stream.send, &RaftHello { addr, ..hello_of(2, 1) }).await.unwrap();
        stream.send.shutdown().await.unwrap();
        let reply: Option<StreamAppendReply> = read_message(&mut stream.recv, 1 << 20).await.unwrap();
        if let Some(reply) = reply {
            assert_eq!((addr, reply.unwrap_err()), (copy, RaftRefusal::Copy { original }));
            return;
        }
    }
    panic!("the copy was never refused");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_data_on_any_stream_is_harmless() {
    let group = RaftTestGroup::of(1).await;
    let hello = codec::encode(&hello_of(1, 1));
    let offer = codec::encode(&SnapshotOffer {
        hello: hello_of(1, 1),
        vote: Vote::new_committed(0, 1),
        meta: SnapshotMeta::default(),
    });
    let frames: [&[u8]; 5] = [b"", b"\x01", b"\xff\xff\xff\xff", &hello, &offer];
    for kind in [StreamKind::Raft, StreamKind::RaftAppend, StreamKind::RaftSnapshot, StreamKind::Session] {
        for first in frames {
            for second in frames {
                let (near, far) = tokio::io::duplex(4096);
                let (recv, send) = tokio::io::split(far);
                let incoming = IncomingStream {
                    from: Some(PeerIdentity {
                        node: NodeId(1),
                        role: NodeRole::Manager,
                        cluster: ClusterId(5),
                    }),
                    addr: address_of(NodeId(1)),
                    kind,
                    stream: TransportStream { send: Box::new(send), recv: Box::new(recv) },
                };
                let (_recv, mut send) = tokio::io::split(near);
                write_frame(&mut send, first).await.unwrap();
                write_frame(&mut send, second).await.unwrap();
                send.write_all(&[0xff, 0xff, 0xff, 0xff, 1, 2, 3]).await.unwrap();
                send.shutdown().await.unwrap();
                group.members[&1].raft.serve(incoming).await;
            }
        }
    }
    group.write(&create_node(1, 0)).await;
    let left = std::fs::read_dir(group.path(1)).unwrap().count();
    assert_eq!(left, 1, "only the log remains, and no incomplete snapshot");
}
