//! Tests of `rotate_root`: tables with the expected step of a CA rotation, and random rotations that must complete.

use std::sync::LazyLock;

use model::identity::RootAuthority;
use model::object::cluster::{Authority, IntermediateCertificate, RootCaRotation};
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ClusterId, NodeAvailability, NodeDescription, NodeRole};
use proptest::prelude::*;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

use super::*;

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

static ROOTS: LazyLock<[String; 2]> =
    LazyLock::new(|| [0, 1].map(|_| RootAuthority::generate(NOW).unwrap().certificate_pem().to_string()));
static ROOT_KEYS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| [0, 1].map(|root| public_key(&ROOTS[root])));

/// Progress of one node in the CA rotation.
#[derive(Clone, Copy, Debug, PartialEq)]
enum NodeRotationStage {
    /// The node has never sent a description.
    New,
    /// The node trusts only the old root CA.
    Old,
    /// The node trusts both root CAs.
    Both,
    /// The node has a certificate of the new root CA.
    Done,
}
use NodeRotationStage::*;

fn authority() -> Authority {
    let none = || Sensitive::new(String::new());
    Authority::new(ROOTS[0].clone(), none(), none(), none())
}

fn rotating(asked: &[u128]) -> Authority {
    let rotation = RootCaRotation {
        certificate_pem: ROOTS[1].clone(),
        key_pem: Sensitive::new("key".into()),
        cross_signed_pem: String::new(),
        started_at: NOW,
        renewal_requested: asked.iter().map(|id| NodeId(*id)).collect(),
    };
    Authority { rotation: Some(Box::new(rotation)), ..authority() }
}

fn tables(authority: Authority, nodes: &[(NodeRotationStage, NodeState)]) -> Tables {
    let (one, both) = (authority.certificate_pem.clone(), authority.trust_pem());
    let cluster = Cluster::new(ClusterId(1), authority);
    let mut changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
    for (number, (at, state)) in (1..).zip(nodes) {
        let mut node = Node::new(NodeId(number), NodeRole::Worker, NodeAvailability::Active);
        node.status.state = *state;
        let mut description = NodeDescription::default();
        description.tls.trust_root_pem = if *at == Old { one.clone() } else { both.clone() };
        description.tls.issuer_public_key = ROOT_KEYS[usize::from(*at == Done)].clone();
        node.description = (*at != New).then_some(description);
        changes.push(ProposedChange::Node(ObjectWrite::create(node)));
    }
    let store = ClusterStore::new();
    store.apply(1, Proposal { id: 1, at: NOW, changes }).unwrap();
    store.snapshot()
}

fn ids(ids: &[u128]) -> Vec<NodeId> {
    ids.iter().map(|id| NodeId(*id)).collect()
}

#[test]
fn all_nodes_trust_the_new_root_before_certificates_are_renewed() {
    let ask = |nodes: &[u128]| Some(RotationStep::RequestRenewal(ids(nodes).into_iter().collect()));
    let finish = |missing| Some(RotationStep::Finish { missing });
    let (up, down, unknown) = (NodeState::Ready, NodeState::Down, NodeState::Unknown);
    #[rustfmt::skip]
    let cases = [ // nodes, nodes that were requested to renew, expected step, nodes that the rotation waits for
        (vec![(Old, up), (Old, up)],                  vec![],     None,          vec![1, 2]),
        (vec![(Both, up), (Old, up)],                 vec![],     None,          vec![2]),
        (vec![(Both, up), (New, unknown)],            vec![],     None,          vec![2]),
        (vec![(Both, up), (Both, up)],                vec![],     ask(&[1, 2]),  vec![1, 2]),
        (vec![(Both, up), (Both, unknown)],           vec![],     ask(&[1, 2]),  vec![1, 2]),
        (vec![(Both, up), (Both, up)],                vec![1],    ask(&[2]),     vec![1, 2]),
        (vec![(Both, up), (Both, up)],                vec![1, 2], None,          vec![1, 2]),
        (vec![(Done, up), (Both, up)],                vec![1, 2], None,          vec![2]),
        (vec![(Done, up), (Done, up)],                vec![1, 2], finish(false), vec![]),
        // The rotation does not wait for a node that is down, whatever its progress. The node renews when it returns.
        (vec![(Both, up), (Old, down)],               vec![],     ask(&[1]),     vec![1]),
        (vec![(Done, up), (Old, down)],               vec![1],    finish(true),  vec![]),
        (vec![(Done, up), (Both, down)],              vec![1, 2], finish(true),  vec![]),
        (vec![(Done, up), (Done, down)],              vec![1, 2], finish(false), vec![]),
        (vec![(Done, up), (Old, unknown)],            vec![1],    None,          vec![2]),
    ];
    for (nodes, asked, step, waiting_for) in cases {
        let decision = decide_rotation(&tables(rotating(&asked), &nodes), NOW);
        let expected = RotationDecision { step, waiting_for: ids(&waiting_for) };
        assert_eq!(decision, expected, "{nodes:?}, asked {asked:?}");
    }
}

#[test]
fn intermediate_certificates_are_kept_until_unused_or_expired() {
    let later = NOW.plus(std::time::Duration::from_secs(1));
    let (up, down) = (NodeState::Ready, NodeState::Down);
    let gone = Some(RotationStep::DropIntermediates);
    #[rustfmt::skip]
    let cases = [ // nodes with the issuer of their certificate, expiry of the intermediate certificates, expected step
        (vec![(Both, up), (Both, down)], vec![later],      gone.clone()), // no node needs an old root CA
        (vec![(Both, up), (Done, down)], vec![later],      None),
        (vec![(Both, up), (Done, down)], vec![NOW],        gone.clone()),
        (vec![(Both, up), (Done, down)], vec![NOW, later], None),
        (vec![(Both, up), (Done, up)],   vec![],           None),
    ];
    for (nodes, until, step) in cases {
        let intermediate =
            |until: &Timestamp| IntermediateCertificate { certificate_pem: String::new(), until: *until };
        let authority = Authority { intermediates: until.iter().map(intermediate).collect(), ..authority() };
        assert_eq!(decide_rotation(&tables(authority, &nodes), NOW).step, step, "{nodes:?} {until:?}");
    }
    assert_eq!(decide_rotation(&tables(authority(), &[(Old, up)]), NOW), RotationDecision::default());
}

proptest! {
    // Each test case makes hundreds of decisions.
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Nodes fail and return at random. Each step requests a limited number of renewals, no node is requested twice,
    /// and the rotation completes as soon as all nodes that are alive have their new certificate.
    #[test]
    fn a_rotation_is_bounded_and_ends(
        count in 1usize..80,
        events in prop::collection::vec((any::<prop::sample::Index>(), any::<bool>()), 0..40),
    ) {
        let mut nodes = vec![(Both, NodeState::Ready); count];
        let mut asked: Vec<u128> = Vec::new();
        let mut events = events.into_iter();
        for _ in 0..1000 {
            if let Some((which, alive)) = events.next() {
                nodes[which.index(count)].1 = if alive { NodeState::Ready } else { NodeState::Down };
            }
            match decide_rotation(&tables(rotating(&asked), &nodes), NOW).step {
                Some(RotationStep::RequestRenewal(next)) => {
                    prop_assert!(next.iter().all(|node| !asked.contains(&node.0)));
                    let busy = asked.iter().map(|id| nodes[*id as usize - 1]);
                    let busy = busy.filter(|node| *node == (Both, NodeState::Ready)).count();
                    prop_assert!(busy + next.len() <= ROTATED_AT_A_TIME_MAX);
                    asked.extend(next.iter().map(|node| node.0));
                }
                Some(RotationStep::Finish { missing }) => {
                    let living = nodes.iter().filter(|node| node.1 == NodeState::Ready);
                    prop_assert!(living.clone().all(|node| node.0 == Done));
                    prop_assert_eq!(missing, nodes.iter().any(|node| node.0 != Done));
                    return Ok(());
                }
                Some(RotationStep::DropIntermediates) => prop_assert!(false, "there are no intermediate certificates"),
                None => {
                    // One of the requested nodes receives its new certificate.
                    let next = asked.iter().map(|id| *id as usize - 1);
                    let mut next = next.filter(|index| nodes[*index] == (Both, NodeState::Ready));
                    match next.next() {
                        Some(index) => nodes[index].0 = Done,
                        None => prop_assert!(false, "the rotation waits for no node, but does not complete"),
                    }
                }
            }
        }
        prop_assert!(false, "the rotation does not complete");
    }
}
