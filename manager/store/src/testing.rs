//! Generators of random state for property tests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::cluster::{Authority, EncryptionAtRest};
use model::object::network::{Subnet, SubnetRequest};
use model::object::node::{ManagerRecord, NodeStatus};
use model::object::payload::{PayloadSpec, PayloadVersion};
use model::object::registry::RegistryLogin;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::stack::StackPayload;
use model::object::*;
use model::time::Timestamp;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::Tables;

prop_compose! {
    pub fn any_tables()(
        version: u64,
        newest: u64,
        clusters in vec(any_cluster(), 0..3),
        nodes in vec(any_node(), 0..40),
        payloads in btree_map(any::<String>(), any_payload(), 0..4),
        networks in vec(any_network(), 0..4),
        revisions in vec(any_revision(), 0..4),
    ) -> Tables {
        let mut tables = Tables { version: Version(version), newest: Timestamp(newest), ..Tables::default() };
        clusters.into_iter().for_each(|cluster| drop(tables.set(cluster.id, Some(Arc::new(cluster)))));
        nodes.into_iter().for_each(|node| drop(tables.set(node.id, Some(Arc::new(node)))));
        // `apply` rejects duplicate names, so each generated name starts with a different number.
        for (number, (name, mut payload)) in payloads.into_iter().enumerate() {
            payload.spec.name = format!("{number}{name}");
            tables.set(payload.id, Some(Arc::new(payload)));
        }
        for (number, mut network) in networks.into_iter().enumerate() {
            network.spec.name = format!("{number}{}", network.spec.name);
            tables.set(network.id, Some(Arc::new(network)));
        }
        revisions.into_iter().for_each(|revision| drop(tables.set(revision.id, Some(Arc::new(revision)))));
        tables
    }
}

prop_compose! {
    pub fn any_network()(
        id: u128,
        meta in any_meta(),
        name: String,
        labels in btree_map(any::<String>(), any::<String>(), 0..4),
        flags: [bool; 5],
        reserved in btree_map(any::<String>(), any::<[u8; 4]>(), 0..3),
        base: [u8; 4],
        length in 0u8..=32,
        gateway: [u8; 16],
    ) -> Network {
        let [attachable, internal, ingress, ipv4, ipv6] = flags;
        let subnet = Cidr::around(base.into(), length).expect("no longer than an address");
        let reserved: BTreeMap<String, std::net::IpAddr> =
            reserved.into_iter().map(|(name, address)| (name, address.into())).collect();
        let wanted = SubnetRequest { subnet, range: Some(subnet), gateway: None, reserved: reserved.clone() };
        let given = Subnet { subnet, range: Some(subnet), gateway: gateway.into(), reserved };
        Network {
            owner: None,
            id: NetworkId(id),
            meta,
            spec: NetworkSpec {
                name,
                labels: labels.clone().into(),
                driver_options: labels,
                attachable,
                internal,
                ingress,
                ipv4,
                ipv6,
                subnets: vec![wanted],
            },
            subnets: vec![given],
        }
    }
}

prop_compose! {
    pub fn any_revision()(
        id: u128,
        meta in any_meta(),
        texts: [String; 4],
        number: u64,
        restored: Option<u64>,
        network in any_network(),
    ) -> StackRevision {
        let [stack, author, payload, service] = texts;
        StackRevision {
            id: StackRevisionId(id),
            meta,
            stack,
            number,
            author,
            restored,
            networks: vec![network.spec],
            payloads: vec![StackPayload { kind: PayloadKind::Config, name: payload, version: number }],
            services: vec![Arc::new(ServiceSpec { name: service, ..ServiceSpec::default() })],
            deployed: Vec::new(),
            awaited: Vec::new(),
            waits_for_nodes: false,
is_of_operator: false,
            was_privileged: false,
            release: Default::default(),
            result: Default::default(),
        }
    }
}

prop_compose! {
    fn any_meta()(version: u64, created: u64, updated: u64, written_by: u64) -> ObjectMeta {
        ObjectMeta {
            version: Version(version),
            created_at: Timestamp(created),
            updated_at: Timestamp(updated),
            written_by,
        }
    }
}

prop_compose! {
    pub fn any_cluster()(
        id: u128,
        meta in any_meta(),
        labels: BTreeMap<String, String>,
        expiry: u32,
        secrets: [String; 3],
        denied: BTreeMap<u128, u64>,
        next_raft_id: u64,
        address_pools: Vec<String>,
        unlock_key: Option<String>,
        unlock_key_version: u64,
        data_key_version: u64,
        logins: BTreeMap<String, (String, String, u64)>,
    ) -> Cluster {
        let [key, worker, manager] = secrets;
        Cluster {
            id: ClusterId(id),
            meta,
            level: Default::default(),
            spec: ClusterSpec {
                labels: labels.into(),
                node_certificate_expiry: Duration::from_secs(expiry.into()),
                ..ClusterSpec::default()
            },
            authority: Authority::new("certificate".into(), Sensitive::new(key), Sensitive::new(worker), Sensitive::new(manager)),
            denied: denied.into_iter().map(|(node, until)| (NodeId(node), Timestamp(until))).collect(),
            next_raft_id,
            managers_changed_at: Timestamp(next_raft_id),
            changed_by_client_at: Timestamp(next_raft_id),
            restored_by: next_raft_id,
            restoring_from: None,
            address_pools,
            subnet_size: 24,
            data_path_port: 4789,
            at_rest: EncryptionAtRest {
                unlock_key: unlock_key.map(Sensitive::new),
                unlock_key_version,
                data_key_version,
            },
            clients: Default::default(),
            backup_targets: Default::default(), known_problems: Vec::new(),
            http: Default::default(),
            job_labels: Default::default(),
            registry_logins: logins.into_iter().map(|(host, (username, auth, at))| {
                let login = RegistryLogin { username, auth: Sensitive::new(auth), updated_at: Timestamp(at) };
                (host, login)
            }).collect(),
            stack_access: Default::default(),
            entry: Default::default(),
        }
    }
}

prop_compose! {
    pub fn any_payload()(
        id: u128,
        secret: bool,
        versions in vec(any::<Vec<u8>>(), 1..4),
    ) -> Payload {
        let kind = if secret { PayloadKind::Secret } else { PayloadKind::Config };
        let mut versions = versions.into_iter().map(SensitiveBytes::new);
        let spec = PayloadSpec::default();
        let first = versions.next().expect("at least one");
        let mut payload = Payload::new(PayloadId(id), kind, spec, first, Timestamp(1));
        payload.versions.extend((2..).zip(versions).map(|(number, data)| {
            PayloadVersion { number, created_at: Timestamp(number), data, }
        }));
        payload
    }
}

prop_compose! {
    pub fn any_node()(
        id: u128,
        meta in any_meta(),
        name: String,
        labels in btree_map(any::<String>(), any::<String>(), 0..4),
        message: String,
        since: u64,
        manager: Option<(u64, String)>,
        described: bool,
    ) -> Node {
        Node {
            id: NodeId(id),
            meta,
            spec: NodeSpec { name, labels: labels.into(), role: NodeRole::Manager, availability: NodeAvailability::Drain },
            version_before_spec_change: Default::default(),
            role: NodeRole::Worker,
            description: described.then(NodeDescription::default),
            status: NodeStatus { state: NodeState::Ready, reason: model::object::NodeStateReason::RejectedCopy(message), addr: String::new(), port: 2377, since: Timestamp(since), ..NodeStatus::default() },
            manager: manager.map(|(raft_id, addr)| ManagerRecord { raft_id, addr }),
        }
    }
}
