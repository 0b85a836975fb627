//! The properties of a spec that the table in `conflicts` combines.

use super::backup::{BackupMode, BackupPolicy, can_be_copied};
use super::data::{copy_interval, may_be_lost, setting_of_mount};
use super::group::{SharedNamespace, can_be_in_group};
use super::http::HTTP_PREFIX;
use super::job::{JobPolicy, OverlapPolicy, RUN_TASKS_MAX, SCHEDULE_LABEL};
use super::other_schedulers::foreign_job;
use super::rollout::{CANARY_LABEL, RolloutGate};
use super::scaling::{ReplicaRange, SCALE_LABEL, ScalePolicy, ScaleSignal};
use super::slot_order::{ORDER_LABEL, SlotOrder};
use super::{Policy, placement};
use crate::object::container::Mount;
use crate::object::ports::{EndpointMode, PublishMode};
use crate::object::volume::{has_single_writer, local_data};
use crate::object::{LocalData, ServiceMode, ServiceSpec};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpecProperty {
    NotReplicated,
    NotJob,
    /// More than one task can run at the same time.
    SeveralTasks,
    OrderedSlots,
    Dnsrr,
    HostPort,
    /// A label `swarm.host-ip` applies to a port in the mode `host`.
    HostIpOfHostPort,
    FixedAddress,
    HttpHealthCheck,
    TcpHealthCheck,
    /// A label `swarm.ready.*`.
    ReadinessLabel,
    SeveralReadinessChecks,
    Primary,
    SeveralPrimaryChecks,
    StandbyCopy,
    /// A scheduled backup copies the files of a volume.
    BackupOfFiles,
    /// The name of a volume or folder contains a template.
    TemplateInData,
    DataOnNode,
    SingleWriter,
    /// The service or one of its volumes has a schedule for backups.
    Backup,
    NoVolumeForBackup,
    /// A named volume with the label `swarm.volume.lost=empty`.
    Cache,
    /// A backup or a standby copy is requested for a volume with the label `swarm.volume.lost=empty`.
    ProtectedCache,
    Schedule,
    /// Any label `swarm.schedule*`.
    ScheduleOption,
    NoSchedule,
    TooManyCompletions,
    Scaling,
    ScalingAboveOne,
    ScalingToZero,
    /// Any label `swarm.scale*`.
    ScaleOption,
    NoScaleRange,
    NothingWakes,
    MemoryShareOfNothing,
    TargetWithoutQuery,
    ScheduleOutsideRange,
    Canary,
    QueryOrGateAlone,
    Member,
    NotMember,
    SharedNamespaces,
    /// The service is a job or runs as a process, so it cannot be part of a group of services.
    NotForGroups,
    /// A setting that decides how many groups there are, where they run, or how they are replaced.
    SettingOfMain,
    /// A setting for a namespace that belongs to the main task.
    SettingOfSharedNamespace,
    /// Any label of the module `placement`.
    PlacementLabel,
    Global,
}

impl SpecProperty {
    /// Returns `None` if the spec does not have the property. Otherwise, returns the subject for the message, which is
    /// empty if the property has none. `job` is the policy of a scheduled job.
    pub(super) fn find(self, spec: &ServiceSpec, job: Option<&JobPolicy>) -> Option<String> {
        let policy = spec.policy();
        let scaling = &policy.scaling;
        let rollout = &policy.rollout;
        let mut mounts = spec.task.container.mounts.iter();
        let holds = match self {
            Self::NotReplicated => !matches!(spec.mode, ServiceMode::Replicated { .. }),
            Self::NotJob => !spec.mode.is_job(),
            Self::SeveralTasks => has_several_tasks(spec, job),
            Self::OrderedSlots => SlotOrder::is_requested(spec) || spec.has_primary(),
            Self::Dnsrr => spec.endpoint_mode() == EndpointMode::Dnsrr,
            Self::HostPort => {
                let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
                ports.any(|port| port.mode == PublishMode::Host)
            }
            Self::HostIpOfHostPort => {
                let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
                return ports
                    .filter(|port| port.mode == PublishMode::Host)
                    .find(|port| policy.connections.host_ip(port.published).is_some())
                    .map(|port| port.target.to_string());
            }
            Self::FixedAddress => !policy.fixed_addresses.is_empty(),
            Self::HttpHealthCheck => policy.health.http.is_some(),
            Self::TcpHealthCheck => policy.health.tcp.is_some(),
            Self::ReadinessLabel => !policy.readiness.ready.is_empty(),
            Self::SeveralReadinessChecks => {
                policy.readiness.ready.len() + usize::from(spec.task.container.extra.ready.is_some()) > 1
            }
            Self::Primary => spec.has_primary(),
            Self::SeveralPrimaryChecks => policy.readiness.primary.len() > 1,
            Self::StandbyCopy => {
                local_data(&spec.task.container).iter().any(|data| copy_interval(spec, data).is_some())
            }
            Self::BackupOfFiles => local_data(&spec.task.container).iter().any(|data| {
                let backups = BackupPolicy::of(spec, data);
                backups.schedule.is_some() && backups.mode != BackupMode::Command
            }),
            Self::TemplateInData => {
                let mut all = local_data(&spec.task.container).into_iter();
                return all.find(|data| data.name().contains("{{")).map(|data| data.to_string());
            }
            Self::DataOnNode => return local_data(&spec.task.container).first().map(ToString::to_string),
            Self::SingleWriter => has_single_writer(spec),
            Self::Backup => policy.backup.schedule.is_some() || mounts.any(requests_backups),
            Self::NoVolumeForBackup => {
                let is_copied =
                    |mount: &Mount| LocalData::of_mount(mount).is_some_and(|data| can_be_copied(spec, &data));
                !mounts.clone().any(is_copied)
                    || mounts.any(|mount| requests_backups(mount) && !is_copied(mount))
            }
            Self::Cache => mounts.any(may_be_lost),
            Self::ProtectedCache => {
                let protects = |policy: &Policy| {
                    (policy.backup.schedule.is_some() || policy.data.copy_interval.is_some()).then_some(())
                };
                let is_protected = |mount: &&Mount| {
                    !mount.source.is_empty() && setting_of_mount(mount, &spec.labels, protects).is_some()
                };
                return mounts
                    .filter(is_protected)
                    .find(|mount| may_be_lost(mount))
                    .map(|mount| mount.source.clone());
            }
            Self::Schedule => policy.job.schedule.is_some(),
            Self::ScheduleOption => return policy.first_label(SCHEDULE_LABEL).map(Into::into),
            Self::NoSchedule => policy.job.schedule.is_none() && foreign_job(spec).is_none(),
            Self::TooManyCompletions => {
                let ServiceMode::ReplicatedJob { completions, .. } = spec.mode else { return None };
                return (completions > RUN_TASKS_MAX)
                    .then(|| format!("{completions}, at most {RUN_TASKS_MAX}"));
            }
            Self::Scaling => scaling.range.is_some(),
            Self::ScalingAboveOne => scaling.range.is_some_and(|range| range.max() > 1),
            Self::ScalingToZero => scaling.range.is_some_and(|range| range.min() == 0),
            Self::ScaleOption => return policy.first_label(SCALE_LABEL).map(Into::into),
            Self::NoScaleRange => scaling.range.is_none(),
            Self::NothingWakes => !can_wake(spec),
            Self::MemoryShareOfNothing => {
                let mut targets = ScalePolicy::of(spec)?.targets.into_iter();
                scaling.memory_share.is_some()
                    && !targets.any(|(signal, _)| signal == ScaleSignal::MemoryBytes)
            }
            Self::TargetWithoutQuery => scaling.query_target.is_some() && scaling.query.is_none(),
            Self::ScheduleOutsideRange => {
                let range = scaling.range?;
                let is_outside =
                    |inner: &ReplicaRange| !range.contains(inner.min()) || !range.contains(inner.max());
                return scaling
                    .schedule
                    .iter()
                    .map(|(_, inner)| *inner)
                    .find(is_outside)
                    .map(|inner| inner.to_string());
            }
            Self::PlacementLabel => {
                return placement::LABELS
                    .iter()
                    .find_map(|label| policy.first_label(label.name))
                    .map(Into::into);
            }
            Self::Global => spec.mode.is_global(),
            Self::Member => policy.group.is_member(),
            Self::NotMember => !policy.group.is_member(),
            Self::SharedNamespaces => policy.group.shared.is_some(),
            Self::NotForGroups => job.is_some() || !can_be_in_group(spec),
            Self::SettingOfMain => return setting_of_main(spec),
            Self::SettingOfSharedNamespace => return setting_of_shared_namespace(spec),
            Self::Canary => rollout.has_canary(),
            Self::QueryOrGateAlone => {
                let mut gates = rollout.gates.iter().flatten();
                gates.any(|gate| matches!(gate, RolloutGate::Query(_))) != rollout.query.is_some()
            }
        };
        holds.then(String::new)
    }
}

fn requests_backups(mount: &Mount) -> bool {
    mount.policy().is_some_and(|policy| policy.backup.schedule.is_some())
}

fn has_several_tasks(spec: &ServiceSpec, job: Option<&JobPolicy>) -> bool {
    let runs_overlap = job.is_some_and(|job| job.overlap == OverlapPolicy::Allow);
    match job.map_or(spec.mode, |job| job.mode) {
        ServiceMode::Replicated { replicas: tasks }
        | ServiceMode::ReplicatedJob { concurrent_max: tasks, .. } => tasks > 1 || runs_overlap,
        ServiceMode::Global | ServiceMode::GlobalJob => true,
    }
}

/// Returns `true` if a connection, a query or the time can start a service without tasks.
fn can_wake(spec: &ServiceSpec) -> bool {
    let scaling = &spec.policy().scaling;
    let has_address = spec.endpoint_mode() == EndpointMode::Vip && !spec.task.networks.is_empty();
    // `.http.` matches the routing labels of both Swarm and Traefik.
    let has_domain = spec.labels.keys().any(|label| label.contains(".http."));
    spec.publishes_in_ingress()
        || has_address
        || has_domain
        || scaling.query.is_some()
        || !scaling.schedule.is_empty()
}

fn setting_of_main(spec: &ServiceSpec) -> Option<String> {
    let policy = spec.policy();
    let placement = &spec.task.placement;
    let label =
        [SCALE_LABEL, CANARY_LABEL, ORDER_LABEL].into_iter().find_map(|name| policy.first_label(name));
    label.map(|label| format!("the label {label}")).or_else(|| {
        first_setting(&[
            (!placement.spread_over.is_empty(), "placement preferences"),
            (spec.mode.is_global() && !placement.constraints.is_empty(), "constraints in the mode global"),
            (placement.replicas_max_per_node > 0, "a limit of replicas per node"),
            (!spec.task.resources.reservations.generic.is_empty(), "generic resources"),
            (!policy.fixed_addresses.is_empty(), "a fixed address"),
            (spec.has_primary(), "a primary task"),
        ])
    })
}

fn setting_of_shared_namespace(spec: &ServiceSpec) -> Option<String> {
    let policy = spec.policy();
    let container = &spec.task.container;
    let of_network = first_setting(&[
        (!spec.task.networks.is_empty(), "networks"),
        (spec.endpoint.as_ref().is_some_and(|endpoint| !endpoint.ports.is_empty()), "published ports"),
        (policy.first_label(HTTP_PREFIX).is_some(), "routes"),
        (!container.hostname.is_empty(), "a hostname"),
        (!container.hosts.is_empty(), "extra hosts"),
        (container.dns.as_ref().is_some_and(|dns| *dns != Default::default()), "DNS settings"),
    ]);
    let has_two_modes = container.extra.host_pid && policy.group.shares(SharedNamespace::Pid)
        || container.extra.host_ipc && policy.group.shares(SharedNamespace::Ipc);
    of_network
        .filter(|_| policy.group.shares(SharedNamespace::Network))
        .or_else(|| has_two_modes.then(|| "a namespace of the host".into()))
}

fn first_setting(settings: &[(bool, &str)]) -> Option<String> {
    settings.iter().find(|(is_set, _)| *is_set).map(|(_, name)| (*name).into())
}
