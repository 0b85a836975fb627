//! Random operations of users on services, secrets and nodes.

use std::time::Duration;

use control::services::start::allocate::subnets;
use model::object::container::FileReference;
use model::object::lifecycle::{FailureAction, Ratio, RestartPolicy, UpdateConfig, UpdateOrder};
use model::object::payload::{PayloadSpec, PayloadVersion};
use model::object::ports::{EndpointSpec, PortConfig};
use model::object::sensitive::SensitiveBytes;
use model::object::service::{NetworkAttachment, RuntimeKind};
use model::object::{
    Network, NetworkId, NetworkSpec, Node, NodeId, Payload, PayloadId, PayloadKind, Service, ServiceId,
    ServiceMode, ServiceSpec,
};
use model::random::Random;
use store::{ObjectWrite, ProposedChange};

use super::story::ClusterStory;
use crate::world::RandomChoices;
use crate::world::fixtures::{roll_back, update_spec};

/// Number of secrets that services can use.
const PAYLOADS: u128 = 3;
/// Network to which some of the services are attached.
const NETWORK: NetworkId = NetworkId(1 << 127);

pub const GOOD: [&[&str]; 3] = [
    &["FAKE_START_MS=200", "FAKE_STOP_MS=300"],
    &["FAKE_PREPARE_MS=1000", "FAKE_STOP_MS=50"],
    &["FAKE_START_MS=500", "FAKE_STOP_MS=1500"],
];
const BAD: [&[&str]; 5] = [
    &["FAKE_REJECT=no such image"],
    &["FAKE_START_FAIL=exec: not found"],
    &["FAKE_RUN_MS=700", "FAKE_EXIT=3"],
    &["FAKE_UNHEALTHY_AFTER_MS=900"],
    &["FAKE_PREPARE_MS=3600000"],
];
const WORK: &[&str] = &["FAKE_RUN_MS=3000", "FAKE_STOP_MS=100"];

impl ClusterStory {
    pub(super) fn make_network(&mut self) {
        let spec = NetworkSpec { name: "front".into(), ..NetworkSpec::default() };
        let given = subnets(&self.cluster.world.store.snapshot(), &spec).expect("a subnet is available");
        let network = Network::new(NETWORK, spec, given);
        self.cluster.write(vec![ProposedChange::Network(ObjectWrite::create(network))]);
    }

    pub(super) fn make_payloads(&mut self) {
        for id in 1..=PAYLOADS {
            let spec = PayloadSpec { name: format!("p{id}"), ..PayloadSpec::default() };
            let at = self.cluster.world.wall();
            let payload = Payload::new(PayloadId(id), PayloadKind::Secret, spec, value(id, 1), at);
            self.cluster.write(vec![ProposedChange::Payload(ObjectWrite::create(payload))]);
        }
    }

    /// Adds a new version of a secret. Tasks that refresh their files get it while they run. Other tasks get it when
    /// their service is updated to the new version, which happens for half of the rotations.
    pub(super) fn rotate(&mut self) {
        let id = self.random.below(PAYLOADS as usize) as u128 + 1;
        let tables = self.cluster.world.store.snapshot();
        let mut payload =
            Payload::clone(tables.payloads.get(PayloadId(id)).expect("payloads are never removed"));
        let number = payload.newest().number + 1;
        let created_at = self.cluster.world.wall();
        let data = value(id, number);
        payload.versions.push(PayloadVersion { number, created_at, data });
        self.cluster.write(vec![ProposedChange::Payload(ObjectWrite::update(payload))]);
        if !self.services.is_empty() && self.random.below(2) == 0 {
            let service = self.random.pick(&self.services);
            self.update_service(service, |spec| {
                let secrets = spec.task.container.secrets.iter_mut();
                let of_it = secrets.filter(|secret| secret.payload() == Some(PayloadId(id)));
                of_it.for_each(|secret| secret.version = number);
            });
        }
    }

    /// Selects random secrets for a new service.
    fn secrets(&mut self) -> Vec<FileReference> {
        let tables = self.cluster.world.store.snapshot();
        let mut secrets = Vec::new();
        for payload in tables.payloads.iter() {
            if self.random.next_u64() % 4 + payload.id.0 as u64 <= 3 {
                continue;
            }
            let refresh = self.random.next_u64().is_multiple_of(2).then(|| "SIGHUP".to_string());
            let id = payload.id.to_string();
            let version = payload.newest().number;
            secrets.push(FileReference {
                id,
                target: Some(payload.spec.name.clone()),
                version,
                refresh,
                ..FileReference::default()
            });
        }
        secrets
    }

    pub(super) fn edit_node(&mut self, id: NodeId, edit: impl FnOnce(&mut Node)) {
        let tables = self.cluster.world.store.snapshot();
        let mut node = Node::clone(tables.nodes.get(id).expect("nodes are never removed"));
        edit(&mut node);
        self.cluster.write(vec![ProposedChange::Node(ObjectWrite::update(node))]);
    }

    fn edit_service(&mut self, id: ServiceId, edit: impl FnOnce(&mut Service)) {
        let tables = self.cluster.world.store.snapshot();
        let Some(service) = tables.services.get(id).filter(|service| !service.removed) else { return };
        let mut service = Service::clone(service);
        edit(&mut service);
        self.cluster.write(vec![ProposedChange::Service(ObjectWrite::update(service))]);
    }

    pub(super) fn update_service(&mut self, id: ServiceId, edit: impl FnOnce(&mut ServiceSpec)) {
        let now = self.cluster.world.wall();
        self.edit_service(id, |service| update_spec(service, now, edit));
    }

    pub(super) fn create(&mut self) {
        self.named += 1;
        let at_a_time = self.random.below(3) as u64 + 1;
        let mode = match self.random.below(6) {
            0 => ServiceMode::Global,
            1 => ServiceMode::ReplicatedJob { concurrent_max: at_a_time, completions: 5 },
            2 => ServiceMode::GlobalJob,
            _ => ServiceMode::Replicated { replicas: self.random.below(8) as u64 },
        };
        let mut spec = ServiceSpec { name: format!("s{}", self.named), mode, ..ServiceSpec::default() };
        spec.task.runtime = RuntimeKind::Fake;
        let env = if mode.is_job() { WORK } else { self.random.pick(&GOOD) };
        spec.task.container.env = owned(env);
        spec.task.container.secrets = self.secrets();
        if self.named % 3 == 1 {
            let target = NETWORK.to_string();
            spec.task.networks = vec![NetworkAttachment { target, ..NetworkAttachment::default() }];
        }
        spec.task.resources.reservations.nano_cpus = self.random.pick(&[0, 500_000_000, 1_000_000_000]);
        spec.task.resources.reservations.memory_bytes = self.random.pick(&[0, 1 << 30]);
        spec.task.restart = Some(RestartPolicy {
            delay: Some(Duration::from_millis(self.random.pick(&[0, 200, 2_000]))),
            delay_max: Some(Duration::from_secs(5)),
            ..RestartPolicy::default()
        });
        if self.random.below(4) > 0 && !mode.is_job() {
            spec.update = Some(self.config(at_a_time - 1));
            spec.rollback = (self.random.below(2) == 0).then(|| self.config(at_a_time));
        }
        let published = 8000 + self.named as u16;
        let port = PortConfig { target: 80, published, ..PortConfig::default() };
        spec.endpoint =
            (!mode.is_job()).then(|| EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
        let service = Service::new(ServiceId::generate(&mut self.random), spec, self.cluster.world.wall());
        self.services.push(service.id);
        self.cluster.write(vec![ProposedChange::Service(ObjectWrite::create(service))]);
    }

    fn config(&mut self, parallelism: u64) -> UpdateConfig {
        let actions = [FailureAction::Pause, FailureAction::Continue, FailureAction::Rollback];
        UpdateConfig {
            parallelism,
            delay: Duration::from_millis(self.random.pick(&[0, 0, 1_000])),
            failure_action: Some(self.random.pick(&actions)),
            monitor: Some(Duration::from_secs(2)),
            failure_ratio_max: Ratio::new(self.random.pick(&[0.0, 0.3, 1.0])).unwrap_or_default(),
            order: Some(self.random.pick(&[UpdateOrder::StopFirst, UpdateOrder::StartFirst])),
            progress_deadline: (self.random.below(2) == 0).then_some(Duration::from_secs(20)),
            healthy_min: Some(Duration::from_millis(self.random.pick(&[0, 500]))),
        }
    }

    pub(super) fn change(&mut self) {
        if self.services.is_empty() {
            return;
        }
        let id = self.random.pick(&self.services);
        let env = if self.random.below(3) == 0 { self.random.pick(&BAD) } else { self.random.pick(&GOOD) };
        let replicas = self.random.below(8) as u64;
        let what = self.random.below(4);
        self.update_service(id, |spec| match (what, spec.mode) {
            (0, ServiceMode::Replicated { .. }) => spec.mode = ServiceMode::Replicated { replicas },
            (1, mode) if !mode.is_job() => {
                spec.task.placement.constraints = vec!["node.labels.zone!=b".into()];
            }
            (_, mode) if mode.is_job() => spec.task.force_update += 1,
            _ => {
                spec.task.placement.constraints.clear();
                // Tasks of other services may have filled a node, and a global service cannot select another node.
                if spec.mode == ServiceMode::Global {
                    spec.task.resources.reservations = Default::default();
                }
                spec.task.container.env = owned(env);
            }
        });
    }

    /// Restores the previous spec of a service, like a manual rollback through the API.
    pub(super) fn roll_back(&mut self) {
        if self.services.is_empty() {
            return;
        }
        let id = self.random.pick(&self.services);
        let now = self.cluster.world.wall();
        self.edit_service(id, |service| {
            if !service.spec().mode.is_job() {
                roll_back(service, now);
            }
        });
    }

    pub(super) fn remove_or_spread(&mut self) {
        if self.services.is_empty() {
            return;
        }
        let index = self.random.below(self.services.len());
        let id = self.services[index];
        if self.random.below(3) == 0 {
            self.services.remove(index);
            self.edit_service(id, |service| service.removed = true);
        } else {
            self.edit_service(id, |service| service.rebalance_requests += 1);
        }
    }
}

fn value(id: u128, version: u64) -> SensitiveBytes {
    SensitiveBytes::new(format!("p{id} v{version}").into_bytes())
}

pub fn owned(env: &[&str]) -> Vec<String> {
    env.iter().map(|entry| entry.to_string()).collect()
}
