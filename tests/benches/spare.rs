//! Creates nodes that have a certificate but never connect, so that only the benchmark writes to their objects.

use anyhow::Context;
use harness::cluster::TestCluster;
use model::identity::{JoinToken, NodeKey};
use model::object::NodeAvailability;
use model::wire::join::{CertificateRequest, NodeJoinResponse};
use transport::quic::join;

/// Requests this number of certificates from the manager `index`, and returns the IDs of the new nodes.
pub async fn nodes(cluster: &TestCluster, index: usize, count: usize) -> anyhow::Result<Vec<String>> {
    let tokens =
        cluster.client(index).swarm().await?.join_tokens.context("the response contains no join tokens")?;
    let addr = cluster.nodes[index].addr();
    let root = join::fetch_root(addr, JoinToken::parse(&tokens.worker)?.digest()).await?;
    let mut ids = Vec::new();
    for _ in 0..count {
        let request = CertificateRequest {
            level_max: Default::default(),
            csr: NodeKey::generate()?.signing_request()?,
            token: tokens.worker.clone(),
            availability: NodeAvailability::Active,
        };
        match join::request_certificate(addr, &root, request).await? {
            NodeJoinResponse::Certificate(issued) => ids.push(issued.node.to_string()),
            other => anyhow::bail!("unexpected response instead of a certificate: {other:?}"),
        }
    }
    Ok(ids)
}
