//! Fuzz targets for tables in a snapshot and for proposals in the Raft log.

use model::object::{Cluster, Node, NodeId, NodeRole};
use model::time::Timestamp;
use model::wire::codec;
use store::format::{decode_proposal, encode_proposal, read_tables, write_tables};
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange, Tables};

use crate::runner::take_byte;

/// Accepts every level, because a proposal can write any level.
const LEVEL_MAX: model::object::FeatureLevel = model::object::FeatureLevel(u32::MAX);

use crate::requests::fake::FakeCluster;

pub fn tables(data: &[u8]) {
    let Ok(tables) = read_tables(&mut &data[..], LEVEL_MAX) else { return };
    assert_eq!(
        read_tables(&mut &written(&tables)[..], LEVEL_MAX).expect("written tables can be read"),
        tables
    );
}

fn written(tables: &Tables) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_tables(tables, &mut bytes).expect("writing to a vector never fails");
    bytes
}

pub fn table_seeds() -> Vec<Vec<u8>> {
    vec![written(&Tables::default()), written(&FakeCluster::new().store.snapshot())]
}

pub fn backup_seeds() -> Vec<Vec<u8>> {
    api::fuzz::backup_seeds(&FakeCluster::new().store.snapshot())
}

/// Applies entries of a Raft log to a cluster with one node. Each entry consists of a length (u16) and a proposal.
pub fn proposals(mut data: &[u8]) {
    let cluster = FakeCluster::new();
    let (store, twin) = (&cluster.store, ClusterStore::new());
    twin.restore(store.snapshot());
    let first = store.snapshot().version.0 + 1;
    for index in first..first + 16 {
        if data.is_empty() {
            break;
        }
        let length = u16::from_be_bytes([take_byte(&mut data), take_byte(&mut data)]);
        let (entry, rest) = data.split_at(data.len().min(length.into()));
        data = rest;
        let Ok(proposal) = decode_proposal(entry, LEVEL_MAX) else { continue };
        let outcome = store.apply(index, proposal.clone());
        let again = decode_proposal(&encode_proposal(&proposal), LEVEL_MAX)
            .expect("an encoded proposal can be decoded");
        assert_eq!(
            twin.apply(index, again),
            outcome,
            "two managers applied the same proposal with different results"
        );
    }
    let tables = store.snapshot();
    assert_eq!(twin.snapshot(), tables);
    assert_eq!(
        read_tables(&mut &written(&tables)[..], LEVEL_MAX).expect("written tables can be read"),
        tables
    );
}

pub fn proposal_seeds() -> Vec<Vec<u8>> {
    let cluster = FakeCluster::new();
    let tables = cluster.store.snapshot();
    let settings = Cluster::clone(tables.cluster().expect("the cluster exists"));
    let node = Node::clone(tables.nodes.iter().next().expect("the cluster has a node"));
    let (version, known) = (node.meta.version, node.id);
    let new = Node::new(NodeId(7), NodeRole::Worker, Default::default());
    let changes = [
        vec![
            ProposedChange::Node(ObjectWrite::create(new.clone())),
            ProposedChange::Node(ObjectWrite::create(Node { id: NodeId(8), ..new })),
        ],
        vec![ProposedChange::Node(ObjectWrite::update(node))],
        vec![ProposedChange::Node(ObjectWrite::Remove { id: known, read_at: version })],
        vec![ProposedChange::Cluster(ObjectWrite::update(settings))],
    ];
    let entry = |(id, changes): (usize, Vec<ProposedChange>)| {
        let bytes = codec::encode(&Proposal { id: id as u64 + 9, at: Timestamp(5), changes });
        [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()
    };
    let entries: Vec<Vec<u8>> = changes.into_iter().enumerate().map(entry).collect();
    vec![entries.concat(), entries[0].clone(), entries[1].clone(), entries[2].clone(), entries[3].clone()]
}
