//! Creates identities for tests.

use std::time::Duration;

use model::identity::{NodeIdentity, NodeKey, RootAuthority};
use model::object::{ClusterId, NodeId, NodeRole};
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;

pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// Creates a node identity for tests. `root` signs its certificate as in production.
pub fn issue(root: &RootAuthority, cluster: u128, node: u128, role: NodeRole) -> NodeIdentity {
    issue_at(root, cluster, node, role, SystemClock.now())
}

pub(crate) fn issue_at(
    root: &RootAuthority,
    cluster: u128,
    node: u128,
    role: NodeRole,
    now: Timestamp,
) -> NodeIdentity {
    let key = NodeKey::generate().unwrap();
    let request = key.signing_request().unwrap();
    let pem = root.sign(&request, NodeId(node), ClusterId(cluster), role, 24 * HOUR, now).unwrap();
    NodeIdentity::new(&pem, key, root.certificate_pem()).unwrap()
}
