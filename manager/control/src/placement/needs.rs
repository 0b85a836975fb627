//! Requirements of a task: the parts of its spec that matter for the placement, parsed once.

use std::collections::BTreeSet;

use model::object::container::MountKind;
use model::object::group::GroupMember;
use model::object::node::{Platform, image_architecture};
use model::object::placement::{Constraint, LabelKey};
use model::object::ports::{PortProtocol, PublishMode};
use model::object::resources::GenericRequest;
use model::object::service::RuntimeKind;
use model::object::{AccessRole, FeatureLevel, Service, ServiceSpec, Task};
use store::Tables;

/// What a task requires of its node. Specs with equal requirements share cached rankings of nodes (module `index`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Needs {
    pub runtime: RuntimeKind,
    /// `true` if the task has the role `admin` on its socket.
    pub admin_access: bool,
    pub has_cluster_networks: bool,
    /// Feature level that the node must use.
    pub level: FeatureLevel,
    /// Reserved CPU time in billionths of a CPU, or 0 for no reservation.
    pub nano_cpus: i64,
    /// Reserved memory, or 0 for no reservation.
    pub memory_bytes: i64,
    /// Reserved generic resources, by kind. Requests for zero resources are left out.
    pub generic: Vec<(Box<str>, GenericRequest)>,
    pub plugins: Vec<RequiredPlugin>,
    /// Placement constraints. `None` stands for an invalid constraint, which no node can satisfy.
    pub constraints: Vec<Option<Constraint>>,
    /// The supported platforms of each container that does not support all of them.
    pub platforms: Vec<Vec<PlatformNeed>>,
    /// Ports that the task publishes in host mode with a fixed number.
    pub host_ports: BTreeSet<HostPort>,
    /// Maximum number of tasks of the service on one node, or 0 for no limit.
    pub replicas_max_per_node: u64,
    /// The task mounts a cluster volume (CSI). These volumes are not supported yet, so no node can run the task.
    pub volume_io: bool,
    pub spread_over: Vec<LabelKey>,
    /// See `packing::packed_tasks`. Only set for the needs by which nodes are ranked.
    pub packed_tasks: Option<u32>,
}

pub type HostPort = (PortProtocol, u16);

/// A plugin that the container engine of the node must have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequiredPlugin {
    /// Kind of the plugin as the engine reports it: `Volume` or `Log`.
    pub kind: &'static str,
    pub name: Box<str>,
}

/// A platform that the task supports. An empty field matches any value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PlatformNeed {
    pub os: Box<str>,
    pub architecture: Box<str>,
}

impl Needs {
    pub fn of(spec: &ServiceSpec) -> Self {
        let task = &spec.task;
        let reserved = &task.resources.reservations;
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let fixed = ports.filter(|port| port.mode == PublishMode::Host && port.published != 0);
        let platforms: Vec<_> = task.placement.platforms.iter().map(PlatformNeed::of).collect();
        Self {
            runtime: task.runtime,
            admin_access: task.container.granted_role() == Some(AccessRole::Admin),
            has_cluster_networks: task.runtime != RuntimeKind::Fake
                && task.cluster_networks().next().is_some(),
            level: task.feature().map(|feature| feature.level).unwrap_or_default(),
            nano_cpus: reserved.nano_cpus.max(0),
            memory_bytes: reserved.memory_bytes.max(0),
            generic: reserved
                .generic
                .iter()
                .filter(|(_, request)| request.amount() > 0)
                .map(|(kind, request)| (kind.as_str().into(), request.clone()))
                .collect(),
            plugins: plugins(spec),
            constraints: task.placement.constraints.iter().map(|text| Constraint::parse(text).ok()).collect(),
            platforms: if platforms.is_empty() { Vec::new() } else { vec![platforms] },
            host_ports: fixed.map(|port| (port.protocol, port.published)).collect(),
            replicas_max_per_node: task.placement.replicas_max_per_node,
            volume_io: task.container.mounts.iter().any(|mount| mount.kind == MountKind::Cluster),
            spread_over: task.placement.spread_over.iter().filter_map(|text| LabelKey::parse(text)).collect(),
            packed_tasks: None,
        }
    }

    /// Returns the needs of a task together with its members. A member reserves nothing itself.
    pub fn with_members(tables: &Tables, spec: &ServiceSpec, members: &[GroupMember]) -> Self {
        let mut needs = Self::of(spec);
        if spec.policy().group.is_member() {
            return Self { nano_cpus: 0, memory_bytes: 0, host_ports: BTreeSet::new(), ..needs };
        }
        tables.member_specs(members).for_each(|(_, spec)| needs.add_member(Self::of(spec)));
        needs
    }

    /// Returns `None` if the spec of the task was deleted.
    pub fn of_task(tables: &Tables, task: &Task) -> Option<Self> {
        let spec = tables.services.get(task.service)?.spec_at(task.spec)?;
        Some(Self::with_members(tables, spec, task.members()))
    }

    pub fn of_new_task(tables: &Tables, service: &Service) -> Self {
        Self::with_members(tables, service.spec(), &tables.current_members(service))
    }

    fn add_member(&mut self, member: Self) {
        self.admin_access |= member.admin_access;
        self.has_cluster_networks |= member.has_cluster_networks;
        self.volume_io |= member.volume_io;
        self.level = self.level.max(member.level);
        self.nano_cpus = self.nano_cpus.saturating_add(member.nano_cpus);
        self.memory_bytes = self.memory_bytes.saturating_add(member.memory_bytes);
        self.plugins.extend(member.plugins);
        self.constraints.extend(member.constraints);
        self.platforms.extend(member.platforms);
        self.host_ports.extend(member.host_ports);
    }

    pub fn reserves(&self) -> bool {
        self.nano_cpus > 0 || self.memory_bytes > 0 || !self.generic.is_empty()
    }
}

/// Returns the engine plugins that a spec requires. The volume driver `local`, the log driver `none` and the engine's
/// default log driver need no plugin.
fn plugins(spec: &ServiceSpec) -> Vec<RequiredPlugin> {
    let task = &spec.task;
    match task.runtime {
        RuntimeKind::Container => {}
        RuntimeKind::Process | RuntimeKind::Fake | RuntimeKind::Attachment => return Vec::new(),
    }
    let volumes = task.container.mounts.iter().filter(|mount| mount.kind == MountKind::Volume);
    let drivers = volumes.filter_map(|mount| mount.volume.as_ref()?.driver.as_ref());
    let drivers = drivers.filter(|driver| !matches!(driver.name.as_str(), "" | "local"));
    let loggers = task.log_driver.iter().filter(|driver| !matches!(driver.name.as_str(), "" | "none"));
    let volumes = drivers.map(|driver| RequiredPlugin { kind: "Volume", name: driver.name.as_str().into() });
    volumes
        .chain(loggers.map(|driver| RequiredPlugin { kind: "Log", name: driver.name.as_str().into() }))
        .collect()
}

impl PlatformNeed {
    fn of(platform: &Platform) -> Self {
        Self {
            os: platform.os.as_str().into(),
            architecture: image_architecture(&platform.architecture).into(),
        }
    }

    pub fn is_met_by(&self, found: &Platform) -> bool {
        (self.os.is_empty() || *self.os == *found.os)
            && (self.architecture.is_empty()
                || *self.architecture == *image_architecture(&found.architecture))
    }
}
