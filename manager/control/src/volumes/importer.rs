//! The temporary service that turns a dump into files. It runs the program of the original service with empty volumes and
//! without a network, so that no client reaches it, and a failure changes no data.
//!
//! Not here: how its node takes the files (`worker/agent/src/volume/import.rs`).

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use model::object::backup_name::BackupName;
use model::object::container::{ContainerSpec, Mount, MountKind, ReadyProbe, VolumeOptions};
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::placement::Placement;
use model::object::project::ProjectFolderName;
use model::object::service::NetworkAttachment;
use model::object::template::{TemplateValues, escape_template, expand_templates};
use model::object::volume::names_in_slot;
use model::object::volume_job::{VolumeJob, VolumeJobKind};
use model::object::{
    LocalData, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskSlot, TaskSpec, VolumeCopy,
};
use model::policy::access::inherited_limits;
use model::policy::backup::RESTORE_COMMAND_LABEL;
use model::time::Timestamp;
use model::wire::backups::TaskCommand;
use store::{ObjectWrite, ProposedChange, Tables};

use super::StoredJob;
use super::backup::{WARM_UP_TIME, policy};
use super::group::users;

/// Minimum time that the program gets to save the imported data. The restore fails if it needs longer.
const STOP_GRACE_MIN: Duration = Duration::from_secs(120);
/// How long the task can wait for its node, and how long it can take to get its image and to become healthy.
const PENDING_TIME_MAX: Duration = Duration::from_secs(30);
const START_TIME_MAX: Duration = Duration::from_secs(30 * 60);
/// Length to which the name of the original service is cut, so that the name of the importer stays valid.
const NAME_CHARS_MAX: usize = 40;

/// How the dump of a restore is imported.
pub struct DumpImport<'a> {
    service: &'a Arc<Service>,
    command: &'a str,
    /// The slot whose volumes are restored.
    slot: u64,
    /// The path of each volume of the job in the container.
    pub paths: Vec<&'a str>,
}

impl<'a> DumpImport<'a> {
    /// Returns `None` unless the job restores a dump, and an error if this dump cannot be imported.
    pub fn of(tables: &'a Tables, stored: &StoredJob) -> anyhow::Result<Option<Self>> {
        let VolumeJobKind::Restore(restore) = &stored.job.kind else { return Ok(None) };
        let is_import = BackupName::parse(&restore.backup).is_some_and(|name| name.is_dump());
        let Some(first) = stored.copies.first().filter(|_| is_import) else { return Ok(None) };
        let with_command = policy(tables, first).and_then(|(service, _)| {
            Some((service, service.spec().policy().backup.restore_command.as_deref()?))
        });
        let (service, command) = with_command.with_context(|| {
            format!("no service with the label {RESTORE_COMMAND_LABEL} uses the {}", first.data)
        })?;
        let paths = stored.copies.iter().map(|copy| path_of(tables, service, copy));
        Ok(Some(Self {
            service,
            command,
            slot: slot_of(tables, service, first),
            paths: paths.collect::<anyhow::Result<_>>()?,
        }))
    }

    /// Returns the change that creates the importer of the job's current attempt.
    pub(super) fn create(&self, tables: &Tables, job: &VolumeJob, now: Timestamp) -> ProposedChange {
        let id = service_id(job);
        let original: String = self.service.name().chars().take(NAME_CHARS_MAX).collect();
        let name = format!("{original}-restore-{:08x}", id.0 as u32);
        let mut task = isolated_task(self.service.spec(), &name, job);
        self.expand_as_original(tables, job, &mut task.container);
        // The anonymous volumes of a job are removed with its container.
        let mode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };
        let labels = inherited_limits(&self.service.spec().labels);
        let spec = ServiceSpec { name, labels, task, mode, ..ServiceSpec::default() };
        let mut importer = Service::new(id, spec, now);
        // The program of an operator stays in its sandbox.
        importer.owner.clone_from(&self.service.owner);
        importer.first_sandboxed_spec = self.service.first_sandboxed_spec.map(|_| 0);
        importer.current.privileged = self.service.current.privileged;
        ProposedChange::Service(ObjectWrite::create(importer))
    }

    /// Gives the templates the values of the original slot. With those of the importer, the program could store the data
    /// in a folder in which the original task does not look.
    fn expand_as_original(&self, tables: &Tables, job: &VolumeJob, container: &mut ContainerSpec) {
        let node = tables.nodes.get(job.target).and_then(|node| node.description.clone()).unwrap_or_default();
        let (name, task) = (self.service.name(), TaskId(service_id(job).0));
        let values = TemplateValues {
            service: self.service.id,
            service_name: name,
            service_labels: Some(&self.service.spec().labels),
            node: job.target,
            node_hostname: &node.hostname,
            platform: &node.platform,
            task,
            task_name: &format!("{name}.{}.{task}", self.slot),
            slot: TaskSlot::Number(self.slot),
        };
        // The node expands the result again. It also reports an invalid template.
        let mut expanded = container.clone();
        if expand_templates(&mut expanded, &values).is_ok() {
            container.env = expanded.env.iter().map(|text| escape_template(text)).collect();
            container.hostname = escape_template(&expanded.hostname);
        }
    }

    /// Returns the restore command with the task of the importer, or `None` while this task is starting.
    pub fn command(
        &self,
        tables: &Tables,
        job: &VolumeJob,
        now: Timestamp,
    ) -> anyhow::Result<Option<TaskCommand>> {
        let name = self.service.name();
        let waited = now.since(job.since);
        let is_over = |task: &Task| {
            task.status.state.is_final()
                || waited > if task.node.is_some() { START_TIME_MAX } else { PENDING_TIME_MAX }
        };
        match task(tables, job) {
            Some(task) if task.is_serving() && now.since(task.state_since()) >= WARM_UP_TIME => {
                Ok(Some(TaskCommand { task: task.id, line: self.command.into() }))
            }
            Some(task) if is_over(task) => {
                let status = &task.status;
                let reason =
                    if status.error.is_empty() { status.state.to_string() } else { status.error.to_string() };
                bail!("{name} does not start with empty volumes and without a network: {reason}")
            }
            None if waited > PENDING_TIME_MAX => bail!("the temporary task of {name} is missing"),
            Some(_) | None => Ok(None),
        }
    }
}

/// Returns the last output of an importer that has ended. It can contain secrets.
pub fn last_output(tables: &Tables, job: &VolumeJob) -> Option<String> {
    let lines = &task(tables, job)?.status.last_output.as_ref()?.lines;
    Some(lines.iter().map(|line| String::from_utf8_lossy(&line.data)).collect())
}

/// Returns the change that removes the importer of the job's current attempt, if it exists.
pub(super) fn remove(tables: &Tables, job: &VolumeJob) -> Option<ProposedChange> {
    let is_restore = matches!(job.kind, VolumeJobKind::Restore(_));
    let importer = tables.services.get(service_id(job)).filter(|service| is_restore && !service.removed)?;
    Some(ProposedChange::Service(ObjectWrite::update(Service { removed: true, ..Service::clone(importer) })))
}

/// Returns `true` if the service is the importer of a restore.
pub(crate) fn is_importer(tables: &Tables, service: ServiceId) -> bool {
    tables.volume_jobs.iter().any(|job| service_id(job) == service)
}

/// Each attempt has its own importer, because an earlier one can contain a part of the dump.
fn service_id(job: &VolumeJob) -> ServiceId {
    ServiceId(job.id.0 ^ u128::from(job.attempts))
}

fn task<'a>(tables: &'a Tables, job: &VolumeJob) -> Option<&'a Arc<Task>> {
    tables.tasks_of_service(service_id(job)).next()
}

fn slot_of(tables: &Tables, service: &Service, copy: &VolumeCopy) -> u64 {
    users(tables, copy).into_iter().find(|user| user.service.id == service.id).map_or(1, |user| user.slot)
}

/// Returns the path at which the service mounts a volume.
fn path_of<'a>(tables: &Tables, service: &'a Service, copy: &VolumeCopy) -> anyhow::Result<&'a str> {
    let spec = service.spec();
    let slot = slot_of(tables, service, copy);
    let is_mount = |mount: &&Mount| {
        let data = LocalData::of_mount(mount).into_iter().collect();
        !mount.read_only && names_in_slot(data, spec, service.id, slot).contains(&copy.data)
    };
    let is_plain = |options: &VolumeOptions| {
        options.subpath.is_empty() && options.driver.as_ref().is_none_or(|driver| driver.options.is_empty())
    };
    match spec.task.container.mounts.iter().filter(is_mount).collect::<Vec<_>>()[..] {
        [mount] if mount.volume.as_ref().is_none_or(is_plain) && !mount.target.contains("{{") => {
            Ok(&mount.target)
        }
        _ => bail!(
            "{name} must have exactly one writable mount of the {}, without a subpath, options of a driver or a template \
             in its target. Import the dump yourself: `swarm volume backups --extract BACKUP --key-file FILE | swarm exec -i {name} COMMAND`",
            copy.data,
            name = service.name()
        ),
    }
}

fn isolated_task(original: &ServiceSpec, name: &str, job: &VolumeJob) -> TaskSpec {
    let mut task = TaskSpec {
        restart: Some(RestartPolicy { condition: Some(RestartCondition::None), ..Default::default() }),
        placement: Placement { constraints: vec![format!("node.id=={}", job.target)], ..Default::default() },
        networks: vec![NetworkAttachment { target: "none".into(), ..Default::default() }],
        log_driver: None,
        ..original.task.clone()
    };
    // The original task can still hold its reservations on the same node.
    task.resources.reservations = Default::default();
    let container = &mut task.container;
    container.mounts = container.mounts.iter().map(|mount| isolated_mount(mount, name)).collect();
    container.stop_grace_period = container.stop_grace_period.max(Some(STOP_GRACE_MIN));
    container.dns = None;
    container.extra.pre_stop.clear();
    // Only a command works without a network. A member would wait for the other members.
    let ready = original.task.ready_check(&original.labels).filter(|_| !original.has_primary());
    container.extra.ready = ready.filter(|check| matches!(check.probe, ReadyProbe::Command(_)));
    task
}

/// The importer runs next to the original task. It must not write to its data, or reach it through a socket in a shared folder.
fn isolated_mount(mount: &Mount, importer: &str) -> Mount {
    let empty_volume = || {
        let no_copy = mount.volume.as_ref().is_some_and(|options| options.no_copy);
        let volume = Some(VolumeOptions { no_copy, ..VolumeOptions::default() });
        Mount { kind: MountKind::Volume, target: mount.target.clone(), volume, ..Mount::default() }
    };
    match mount.kind {
        MountKind::Volume if !mount.read_only => empty_volume(),
        MountKind::Bind if !mount.read_only && !looks_like_file(mount) => empty_volume(),
        MountKind::Bind => Mount { read_only: true, ..mount.clone() },
        // Services share no project folder, so the importer gets its own copy.
        MountKind::Project => {
            let renamed = ProjectFolderName::parse(&mount.source).map(|mut folder| {
                folder.service = importer.into();
                folder.to_string()
            });
            Mount { source: renamed.unwrap_or_default(), ..mount.clone() }
        }
        MountKind::Volume
        | MountKind::Tmpfs
        | MountKind::NamedPipe
        | MountKind::Cluster
        | MountKind::Image => mount.clone(),
    }
}

/// Managers cannot see the source of a mount. After a wrong guess, the importer does not start, and no data changes.
fn looks_like_file(mount: &Mount) -> bool {
    let target = Path::new(&mount.target);
    target.starts_with("/etc") || target.extension().is_some() || mount.granted_role().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn importer_writes_to_no_data_of_the_original_task() {
        use MountKind::{Bind, Volume};
        #[rustfmt::skip]
        let cases = [ // kind, source, target, is read-only, source of the importer
            (Volume, "data",            "/data",               false, ""),
            (Volume, "uploads",         "/uploads",            false, ""),
            (Volume, "certificates",    "/tls",                true,  "certificates"),
            (Bind,   "/run/postgresql", "/var/run/postgresql", false, ""),
            (Bind,   "/srv/db.conf",    "/db.conf",            false, "/srv/db.conf"),
            (Bind,   "/etc/localtime",  "/etc/localtime",      false, "/etc/localtime"),
            (Bind,   "/usr",            "/usr",                true,  "/usr"),
        ];
        for (kind, source, target, read_only, expected) in cases {
            let mount =
                Mount { kind, source: source.into(), target: target.into(), read_only, ..Mount::default() };
            let isolated = isolated_mount(&mount, "importer");
            assert_eq!((&*isolated.source, isolated.read_only), (expected, !expected.is_empty()), "{target}");
        }
    }
}
