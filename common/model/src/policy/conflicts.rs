//! The table of the combinations of settings that are refused.
//!
//! Refusing a combination is better than a special case in the planner. Each row names two properties of a spec that must
//! not hold at the same time. The first matching row is the error.

use super::check::{InvalidLabel, check_labels};
use super::job::JobPolicy;
use super::other_schedulers::JobLabelSettings;
use super::rollout::CANARY_LABEL;
use super::spec_properties::SpecProperty::{self, *};
use super::table::LabelledObject;
use crate::object::ServiceSpec;

const ONE_TASK: &str = "a fixed address belongs to one task. Use one replica, or remove the address and connect to the \
                        service by its name";

/// `{}` in the reason stands for the subject that one of the properties finds, such as a label or a volume.
#[rustfmt::skip]
const CONFLICTS: &[(SpecProperty, SpecProperty, &str)] = &[
    (Backup,           NoVolumeForBackup,     "the label swarm.backup needs a named volume with the driver local, in a service that is not global"),

    (Cache,            ProtectedCache,        "the volume {} has a backup or a standby copy, so it cannot be a cache. Remove its label swarm.volume.lost, or set swarm.backup and swarm.copy only on the other volumes"),
    (HttpHealthCheck,  TcpHealthCheck,        "a service has one health check. Remove the label swarm.health.http or swarm.health.tcp"),
    (ReadinessLabel,   SeveralReadinessChecks, "a service has one readiness check. Remove a label swarm.ready.*, or the option --ready-*"),

    (Primary,          SeveralPrimaryChecks,  "a service has one check for its primary task. Remove the label swarm.primary.http or swarm.primary.cmd"),
    (Primary,          NotReplicated,         "only replicated services can have a primary task. Remove the label swarm.primary.*"),
    (Primary,          Scaling,               "a service with a primary task cannot scale automatically. Remove the label swarm.scale"),
    (Primary,          Dnsrr,                 "with the endpoint mode dnsrr, the name of the service would not lead to its primary task. Use the mode vip"),
    (Primary,          HostPort,              "a port in the mode host would not lead to the primary task. Use the mode ingress"),
    (Primary,          TemplateInData,        "the name of the {} cannot contain a template in a service with a primary task. Remove it: each member gets its own volume anyway"),
    (Primary,          StandbyCopy,           "a service with a primary task cannot have standby copies, because an older state of a member can lose confirmed writes. Remove the label swarm.copy"),
    (Primary,          BackupOfFiles,         "a service with a primary task is restored from a dump, not from the files of a member. Set the labels swarm.backup.command and swarm.restore.command, and remove swarm.backup.mode"),

    (ScheduleOption,   NoSchedule,            "the label {} needs the label swarm.schedule"),
    (Schedule,         NotJob,                "only jobs can have the label swarm.schedule: create the service with the mode replicated-job or global-job"),
    (Schedule,         TooManyCompletions,    "too many tasks for a scheduled job: {} are allowed"),

    (ScaleOption,      NotReplicated,         "label {} only applies to replicated services"),
    (ScaleOption,      NoScaleRange,          "label {} has no effect: also set a range, such as swarm.scale=2..10"),
    (ScalingAboveOne,  DataOnNode,            "new replicas would not have the {}. Use 0..1, or move the data to another service"),
    (ScalingAboveOne,  FixedAddress,          "a fixed address belongs to one task. Use 0..1, or remove the address"),
    (ScalingToZero,    NothingWakes,          "nothing could start the service again. Publish a port, or use a network with the endpoint mode vip"),
    (Scaling,          MemoryShareOfNothing,  "a target for the memory needs a reservation or a limit. Set --reserve-memory"),
    (Scaling,          TargetWithoutQuery,    "the label swarm.scale.query-target needs the label swarm.scale.query"),
    (Scaling,          ScheduleOutsideRange,  "the scheduled range {} is not inside this range"),

    (Canary,           QueryOrGateAlone,      "a gate such as query<0.01 and the label swarm.rollout.query only work together. Set both or neither"),
    (Canary,           NotReplicated,         "it is not a replicated service"),
    (Canary,           DataOnNode,            "old and new tasks would write to the same data"),
    (Canary,           SingleWriter,          "old and new tasks would write to the same data"),
    (Canary,           FixedAddress,          "old and new tasks would have the same fixed address"),
    (Canary,           OrderedSlots,          "its tasks are replaced in the order of their slots"),
    (Canary,           Dnsrr,                 "its clients connect to tasks directly, with endpoint mode dnsrr"),
    (Canary,           HostPort,              "its clients connect to tasks directly, with a port in mode host"),

    (FixedAddress,     Dnsrr,                 "a fixed address needs the endpoint mode vip. Remove the mode dnsrr"),
    (FixedAddress,     SeveralTasks,          ONE_TASK),

    (HostPort,         HostIpOfHostPort,      "host-ip cannot restrict the target port {}, because a port in the mode host is open on all addresses. Use the mode ingress, or set the label swarm.host-ip.PORT only for other ports"),

    (SharedNamespaces, NotMember,             "the label swarm.with.share needs the label swarm.with"),
    (Member,           NotForGroups,          "jobs and processes cannot join a group. Remove the label swarm.with"),
    (Member,           SettingOfMain,         "a member of a group cannot have {}. Move this setting to the main service"),
    (Member,           SettingOfSharedNamespace, "a member that shares a namespace with its main service cannot have {}. Move this setting to the main service"),

    (PlacementLabel,   Member,                "a member of a group cannot have the label {}. Move it to the main service"),
    (PlacementLabel,   Global,                "a global service runs on every node, so it cannot have the label {}"),
];

/// Why the labels of a service are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPolicy {
    #[error(transparent)]
    Label(#[from] InvalidLabel),
    #[error("{message}")]
    Conflict { between: [SpecProperty; 2], message: String },
}

/// Checks the labels of a service and of its volumes: each one by itself, and then their combinations. `schedulers` can
/// make the service a job.
pub fn check_spec(spec: &ServiceSpec, schedulers: JobLabelSettings) -> Result<(), InvalidPolicy> {
    let mut volumes = spec.task.container.mounts.iter().filter_map(|mount| mount.volume.as_ref());
    // With an invalid label, the user would rely on a standby copy, a lease or a backup that does not exist.
    volumes.try_for_each(|volume| check_labels(LabelledObject::Volume, &volume.labels))?;
    check_labels(LabelledObject::Service, &spec.labels)?;
    let job = JobPolicy::of(spec, schedulers);
    for (first, second, reason) in CONFLICTS {
        if let Some(of_first) = first.find(spec, job.as_ref())
            && let Some(of_second) = second.find(spec, job.as_ref())
        {
            let between = [*first, *second];
            let subject = if of_first.is_empty() { of_second } else { of_first };
            let message = message(spec, between, reason.replace("{}", &subject));
            return Err(InvalidPolicy::Conflict { between, message });
        }
    }
    Ok(())
}

fn message(spec: &ServiceSpec, between: [SpecProperty; 2], reason: String) -> String {
    let name = &spec.name;
    match (between, spec.policy().scaling.range) {
        ([Canary, QueryOrGateAlone], _) => format!("service {name}: {reason}"),
        ([Canary, _], _) => format!(
            "service {name} cannot have canary or blue-green rollouts: {reason}. Use rolling updates with --canary off, \
             or remove the label {CANARY_LABEL}"
        ),
        ([Scaling | ScalingAboveOne | ScalingToZero, _], Some(range)) => {
            format!("cannot scale service {name} automatically with {range}: {reason}")
        }
        _ => reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ServiceMode;
    use crate::object::container::{Mount, MountKind, VolumeOptions};
    use crate::object::ports::{EndpointMode, PortConfig, PublishMode};

    /// Creates a spec from labels without the prefix `swarm.`, and from words for other settings.
    fn spec(settings: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        for setting in settings.split(" | ") {
            let volume = Mount { kind: MountKind::Volume, source: "db".into(), ..Mount::default() };
            match setting {
                "global" => spec.mode = ServiceMode::Global,
                "two" => spec.mode = ServiceMode::Replicated { replicas: 2 },
                "large job" => {
                    spec.mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1001 }
                }
                "volume" => spec.task.container.mounts.push(volume),
                "volume of slot" => {
                    spec.task.container.mounts.push(Mount { source: "db{{.Task.Slot}}".into(), ..volume })
                }
                "cache" => {
                    let mut options = VolumeOptions::default();
                    options.labels.insert("swarm.volume.lost".into(), "empty".into());
                    spec.task.container.mounts.push(Mount { volume: Some(options), ..volume });
                }
                "shared storage" => {
                    let mut options = VolumeOptions::default();
                    options.driver.get_or_insert_default().name = "nfs".into();
                    spec.task.container.mounts.push(Mount { volume: Some(options), ..volume });
                }
                "dnsrr" => spec.endpoint.get_or_insert_default().mode = EndpointMode::Dnsrr,
                "host port" => {
                    let port = PortConfig { mode: PublishMode::Host, ..PortConfig::default() };
                    spec.endpoint.get_or_insert_default().ports.push(port);
                }
                label => {
                    let (name, value) = label.split_once('=').unwrap();
                    spec.labels.insert(format!("swarm.{name}"), value.into());
                }
            }
        }
        spec
    }

    #[test]
    fn each_row_refuses_a_spec() {
        #[rustfmt::skip]
        let cases: [(&str, &str); CONFLICTS.len()] = [ // settings in the order of the rows, part of the message
            ("backup=@daily",                                          "needs a named volume"),
            ("cache | copy=1m",                                        "the volume db has a backup or a standby copy"),
            ("health.http=80 | health.tcp=80",                         "one health check"),
            ("ready.http=80 | ready.cmd=true",                         "one readiness check"),
            ("primary.http=80 | primary.cmd=true",                     "one check for its primary task"),
            ("primary.http=80 | global",                               "only replicated services"),
            ("primary.http=80 | scale=1..2",                           "cannot scale automatically"),
            ("primary.http=80 | dnsrr",                                "Use the mode vip"),
            ("primary.http=80 | host port",                            "Use the mode ingress"),
            ("primary.http=80 | volume of slot",                       "the name of the volume db{{.Task.Slot}}"),
            ("primary.http=80 | volume | copy=1m",                     "cannot have standby copies"),
            ("primary.http=80 | volume | backup=@daily",               "is restored from a dump"),
            ("schedule.overlap=allow",                                 "label swarm.schedule.overlap needs"),
            ("schedule=@daily",                                        "only jobs"),
            ("schedule=@daily | large job",                            "job: 1001, at most 1000 are allowed"),
            ("scale=1..2 | global",                                    "label swarm.scale only applies"),
            ("scale.cpu=70%",                                          "label swarm.scale.cpu has no effect"),
            ("scale=1..2 | volume",                                    "with 1..2: new replicas would not have the volume db"),
            ("scale=1..2 | ipv4-address=10.0.0.9",                     "Use 0..1"),
            ("scale=0..1",                                             "nothing could start"),
            ("scale=1..2 | scale.memory=80%",                          "--reserve-memory"),
            ("scale=1..2 | scale.query-target=5",                      "needs the label swarm.scale.query"),
            ("scale=1..2 | scale.schedule=@daily 1..3",                "range 1..3 is not inside"),
            ("rollout.canary=1 | rollout.query=up",                    "Set both or neither"),
            ("rollout.canary=1 | global",                              "--canary off"),
            ("rollout.canary=1 | two | volume",                        "the same data"),
            ("rollout.canary=1 | shared storage | volume.writers=one", "the same data"),
            ("rollout.canary=1 | ipv4-address=10.0.0.9",               "the same fixed address"),
            ("rollout.canary=1 | order=slots",                         "order of their slots"),
            ("rollout.canary=1 | dnsrr",                               "dnsrr"),
            ("rollout.canary=1 | host port",                           "mode host"),
            ("ipv4-address=10.0.0.9 | dnsrr",                          "endpoint mode vip"),
            ("ipv4-address=10.0.0.9 | two",                            "belongs to one task"),
            ("host-ip=127.0.0.1 | host port",                          "open on all addresses"),
            ("with.share=pid",                                         "needs the label swarm.with"),
            ("with=web | large job",                                   "cannot join a group"),
            ("with=web | scale=1..2",                                  "cannot have the label swarm.scale."),
            ("with=web | host port",                                   "cannot have published ports"),
            ("strategy=binpack | with=web",                            "label swarm.strategy. Move it"),
            ("strategy=binpack | global",                              "runs on every node"),
        ];
        for ((settings, part), (first, second, _)) in cases.into_iter().zip(CONFLICTS) {
            let result = check_spec(&spec(settings), JobLabelSettings::default());
            let Err(InvalidPolicy::Conflict { between, message }) = result else {
                panic!("{settings}: {result:?}")
            };
            assert_eq!(between, [*first, *second], "{settings}");
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn settings_without_a_conflict_are_accepted() {
        let cases = [
            "rollout.canary=1 | two",
            "host-ip.8080=127.0.0.1 | host port",
            "host-ip=0.0.0.0 | host port",
            "rollout.canary=off | volume",
            "rollout.canary=1 | scale=1..5",
            "with=web | with.share=pid,ipc | host port",
            "backup=@daily | volume | ipv4-address=10.0.0.9",
        ];
        for settings in cases {
            assert_eq!(check_spec(&spec(settings), JobLabelSettings::default()), Ok(()), "{settings}");
        }
    }
}
