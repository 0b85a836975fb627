//! Attaches containers to cluster networks, for `docker run --network` and `docker network connect`. An attachment never
//! changes its networks: a new attachment replaces it. Any manager can handle the request of a node.
//! It assigns the addresses itself, so that the attachment is complete as soon as it is in the store.
//!
//! Not here: what nodes receive (`attached`), and the later life cycle of attachments (`control::services::planner::attachment`).

use std::sync::Arc;

use control::services::start::allocate::free_address;
use model::limits::{ATTACH_WAIT, ISSUE_ATTEMPTS_MAX};
use model::object::attachment::AttachedNetwork;
use model::object::{AccessRole, Attachment, Network, Node, NodeAvailability, NodeId, NodeRole, TaskId};
use model::random::SystemRandom;
use model::wire::attach::{AttachRequest, AttachResponse};
use model::wire::codec::encoded_bytes;
use store::{ObjectWrite, ProposedChange, Rejection, Tables};
use system::frame::{MessageError, expect_message, write_message};
use transport::TransportStream;

use crate::forward::{Forward, ForwardError};

/// Maximum number of containers on one node that users have attached to cluster networks.
const ATTACHMENTS_PER_NODE_MAX: usize = 1_000;
/// Maximum encoded size of the attachment of a container to cluster networks.
const ATTACHMENT_BYTES_MAX: usize = 64 << 10;

/// Error text if attaching a container takes longer than `ATTACH_WAIT`. Docker uses the same text.
const TOO_LATE: &str = "attaching to network failed, make sure your network options are correct and check manager logs: context deadline exceeded";

/// Handles the request of a node that wants to attach one of its containers.
pub async fn serve(
    forward: &Forward,
    from: NodeId,
    stream: &mut TransportStream,
) -> Result<(), MessageError> {
    // The limit leaves room for a clear refusal of an attachment that is too large.
    let request =
        tokio::time::timeout(ATTACH_WAIT, expect_message(&mut stream.recv, 2 * ATTACHMENT_BYTES_MAX));
    let request: AttachRequest = request.await.map_err(|_| MessageError::Ended)??;
    let answer = tokio::time::timeout(ATTACH_WAIT, attach(forward, from, &request)).await;
    let answer = answer.unwrap_or_else(|_| AttachResponse::Refused { reason: TOO_LATE.into() });
    write_message(&mut stream.send, &answer).await
}

async fn attach(forward: &Forward, from: NodeId, request: &AttachRequest) -> AttachResponse {
    let id = TaskId::generate(&mut SystemRandom);
    let mut reason = String::new();
    // Between the read and the write, a network can be removed or an address assigned. The request is then tried again
    // with the current state.
    for _ in 0..ISSUE_ATTEMPTS_MAX {
        if let Err(error) = forward.catch_up().await {
            return AttachResponse::TryAgain { reason: error.to_string() };
        }
        let tables = forward.store.snapshot();
        let attachment = match new_attachment(&tables, from, id, request) {
            Ok(attachment) => attachment,
            Err(refused) => return refused,
        };
        let replaced = replaced_attachment(&tables, from, request);
        let removal = replaced.map(|old| ObjectWrite::Remove { id: old.id, read_at: old.meta.version });
        let writes = removal.into_iter().chain([ObjectWrite::create(attachment)]);
        match forward.propose(writes.map(ProposedChange::Attachment).collect()).await {
            Ok(_) => return AttachResponse::Attached { task: id },
            Err(ForwardError::Rejected(Rejection::Forbidden { reason })) => {
                return AttachResponse::Refused { reason };
            }
            Err(error @ ForwardError::Rejected(_)) => reason = error.to_string(),
            Err(error) => return AttachResponse::TryAgain { reason: error.to_string() },
        }
    }
    AttachResponse::TryAgain { reason }
}

/// Returns the current attachment of the container whose networks the request changes.
fn replaced_attachment<'a>(
    tables: &'a Tables,
    from: NodeId,
    request: &AttachRequest,
) -> Option<&'a Arc<Attachment>> {
    let container = request.existing.as_ref()?;
    tables.attachments_on_node(from).find(|known| {
        known.container_id() == Some(&container.id) || Some(known.id) == container.first_attachment
    })
}

fn find_network<'a>(tables: &'a Tables, name: &str) -> Result<&'a Arc<Network>, AttachResponse> {
    tables.network_by_id_or_name(name).ok_or_else(|| AttachResponse::Unknown { network: name.into() })
}

/// Returns the attachment to create, or the reason for refusing the request. Pure. The attachment always belongs to the
/// node that sent the request.
fn new_attachment(
    tables: &Tables,
    from: NodeId,
    id: TaskId,
    request: &AttachRequest,
) -> Result<Attachment, AttachResponse> {
    let refused = |reason: String| AttachResponse::Refused { reason };
    let Some(node) = tables.nodes.get(from) else {
        return Err(refused(format!("node {from} is not part of this cluster")));
    };
    if node.spec.availability != NodeAvailability::Active && !request.networks.is_empty() {
        let availability = node.spec.availability;
        return Err(refused(format!(
            "this node accepts no new containers: its availability is {availability}"
        )));
    }
    let others = tables.attachments_on_node(from).count();
    if others >= ATTACHMENTS_PER_NODE_MAX {
        return Err(refused(format!(
            "{others} containers of node {from} are attached to cluster networks, which is the limit: remove containers that are not needed"
        )));
    }
    let replaced = replaced_attachment(tables, from, request);
    let mut networks: Vec<AttachedNetwork> = replaced.map(|old| old.networks.clone()).unwrap_or_default();
    let left = request.existing.as_ref().and_then(|container| container.leaves.as_deref());
    if let Some(name) = left {
        let network = find_network(tables, name)?;
        if !replaced.is_some_and(|old| old.is_on(network.id)) {
            let container = &request.container;
            return Err(refused(format!("container {container} is not connected to network {name}")));
        }
        networks.retain(|known| known.network != network.id);
    }
    for wanted in &request.networks {
        let network = find_network(tables, &wanted.network)?;
        if !network.spec.attachable {
            return Err(AttachResponse::NotAttachable { network: network.spec.name.clone() });
        }
        // The container can already be on the network, and the request can contain both its name and its ID.
        if let Some(known) = networks.iter_mut().find(|known| known.network == network.id) {
            known.aliases.clone_from(&wanted.aliases);
        } else {
            let address = free_address(tables, network, id.0).map_err(|error| refused(error.to_string()))?;
            networks.push(AttachedNetwork { network: network.id, address, aliases: wanted.aliases.clone() });
        }
    }
    if networks.is_empty() && left.is_none() {
        return Err(refused("no network given".into()));
    }
    let attachment = Attachment {
        container: request.container.clone(),
        connected_container: request.existing.as_ref().map(|container| container.id.clone()),
        nameservers: replaced.map_or(&request.nameservers, |old| &old.nameservers).clone(),
        is_untrusted: !is_node_of_admins(node),
        ..Attachment::new(id, from, networks)
    };
    let bytes = encoded_bytes(&attachment);
    if bytes > ATTACHMENT_BYTES_MAX {
        return Err(refused(format!(
            "names and aliases of the container take {bytes} bytes, but the limit is {ATTACHMENT_BYTES_MAX}"
        )));
    }
    Ok(attachment)
}

/// Returns `true` if every user who can start containers on the node is an admin of the cluster.
fn is_node_of_admins(node: &Node) -> bool {
    node.role == NodeRole::Manager || node.spec.labels.policy().access == Some(AccessRole::Admin)
}

#[cfg(test)]
mod tests {
    use model::object::NetworkId;
    use model::object::network::{NetworkSpec, Subnet};
    use model::policy::access::ACCESS_LABEL;
    use model::wire::attach::{AttachNetwork, ExistingContainer};

    use super::*;

    fn tables() -> Tables {
        let mut tables = Tables::default();
        for (id, availability) in [(1, NodeAvailability::Active), (2, NodeAvailability::Drain)] {
            tables.set(NodeId(id), Some(Arc::new(Node::new(NodeId(id), NodeRole::Worker, availability))));
        }
        for (id, name, attachable) in [(1, "front", true), (2, "back", true), (3, "closed", false)] {
            let spec = NetworkSpec { name: name.into(), attachable, ..NetworkSpec::default() };
            let subnet = Subnet {
                subnet: format!("10.0.{id}.0/24").parse().unwrap(),
                range: None,
                gateway: [10, 0, id, 1].into(),
                reserved: Default::default(),
            };
            let network = Network::new(NetworkId(id.into()), spec, vec![subnet]);
            tables.set(network.id, Some(Arc::new(network)));
        }
        tables
    }

    fn ask(tables: &Tables, node: u128, id: u128, networks: &[&str]) -> Result<Attachment, AttachResponse> {
        let networks = networks
            .iter()
            .map(|network| AttachNetwork { network: (*network).into(), aliases: vec!["web".into()] });
        let request = AttachRequest { networks: networks.collect(), ..AttachRequest::default() };
        new_attachment(tables, NodeId(node), TaskId(id), &request)
    }

    #[test]
    fn attachment_is_created_for_the_requesting_node_with_free_addresses() {
        let mut tables = tables();
        let by_id = NetworkId(2).to_string();
        let mut used = std::collections::BTreeSet::new();
        for id in 0..253 {
            let made = ask(&tables, 1, id, &["front", &by_id, "back"]).unwrap();
            assert_eq!(made.node, NodeId(1));
            let networks: Vec<NetworkId> = made.networks.iter().map(|there| there.network).collect();
            assert_eq!(networks, [NetworkId(1), NetworkId(2)]);
            assert!(made.addresses().into_iter().all(|address| used.insert(address)), "{made:?}");
            tables.set(made.id, Some(Arc::new(made)));
        }
        let full = "network front has no free address: all 253 are given out";
        let refused = ask(&tables, 1, 999, &["front"]).unwrap_err();
        assert_eq!(refused, AttachResponse::Refused { reason: full.into() });
    }

    #[test]
    fn a_connected_container_keeps_its_other_networks_and_addresses() {
        let mut tables = tables();
        let first = ask(&tables, 1, 1, &["front"]).unwrap();
        tables.set(first.id, Some(Arc::new(first.clone())));
        let request = |joins: &[&str], leaves: Option<&str>| AttachRequest {
            networks: Vec::from_iter(
                joins.iter().map(|name| AttachNetwork { network: (*name).into(), aliases: Vec::new() }),
            ),
            existing: Some(ExistingContainer {
                id: "c".into(),
                first_attachment: Some(first.id),
                leaves: leaves.map(Into::into),
            }),
            ..AttachRequest::default()
        };
        let change = |tables: &Tables, request| new_attachment(tables, NodeId(1), TaskId(2), &request);
        let both = change(&tables, request(&["back"], None)).unwrap();
        assert_eq!((&both.networks[0], both.networks[1].network), (&first.networks[0], NetworkId(2)));
        assert!(change(&tables, request(&[], Some("front"))).unwrap().networks.is_empty());
        assert!(matches!(change(&tables, request(&[], Some("back"))), Err(AttachResponse::Refused { .. })));
        assert!(
            replaced_attachment(&tables, NodeId(2), &request(&["back"], None)).is_none(),
            "a node can only replace its own attachments"
        );
    }

    #[test]
    fn only_containers_on_nodes_of_admins_count_as_those_of_admins() {
        #[rustfmt::skip]
        let cases = [ // role of the node, access of its users, is the container one of an admin
            (NodeRole::Manager, "",         true),
            (NodeRole::Worker,  "",         false),
            (NodeRole::Worker,  "operator", false),
            (NodeRole::Worker,  "admin",    true),
        ];
        for (role, access, of_admin) in cases {
            let mut tables = tables();
            let mut node = Node::new(NodeId(1), role, NodeAvailability::Active);
            node.spec.labels.insert(ACCESS_LABEL.into(), access.into());
            tables.set(node.id, Some(Arc::new(node)));
            let attachment = ask(&tables, 1, 1, &["front"]).unwrap();
            assert_eq!(!attachment.is_untrusted, of_admin, "{role} {access}");
        }
    }

    #[test]
    fn invalid_attach_requests_are_refused() {
        let unknown = |network: &str| AttachResponse::Unknown { network: network.into() };
        #[rustfmt::skip]
        let cases: [(u128, &[&str], Option<AttachResponse>); 5] = [ // node, networks, expected error (`None`: `Refused` with any text)
            (1, &["front", "nobody"], Some(unknown("nobody"))),
            (1, &["closed"],          Some(AttachResponse::NotAttachable { network: "closed".into() })),
            (1, &[],                  None),
            (2, &["front"],           None), // the node is drained
            (3, &["front"],           None), // the node does not exist
        ];
        for (node, networks, expected) in cases {
            let answer = ask(&tables(), node, 1, networks).unwrap_err();
            match expected {
                Some(expected) => assert_eq!(answer, expected),
                None => assert!(matches!(answer, AttachResponse::Refused { .. }), "{answer:?}"),
            }
        }
    }
}
