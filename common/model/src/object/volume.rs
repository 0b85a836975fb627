//! Data that tasks store on their node: Docker's local volumes, and writable folders of the node.
//!
//! This data does not move with a task, so the store records which node has it. Not here: which node a task may run on
//! (`manager/control/src/placement`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use super::container::{ContainerSpec, DriverConfig, Mount, MountKind};
use super::data_stamp::{AnonymousVolumes, ExpectedData};
use super::lease::leased_data;
use super::node::{NodeDescription, Platform, is_safe_in_shell};
use super::project::has_writable_files;
use super::template::{TemplateValues, expand_templates};
use super::volume_job::{BackupRecord, JobFailure};
use super::{
    NodeId, ObjectMeta, ServiceId, ServiceMode, ServiceSpec, TaskId, TaskSlot, VolumeCopyId, VolumeJobId,
};
use crate::policy::stack::shared_folder;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// A restore keeps the previous content of a volume in a new volume with the name `NAME-replaced-TIME`.
pub const REPLACED_INFIX: &str = "-replaced-";

/// Folders that belong to the operating system, and folders without permanent data. Each machine has its own, so they do
/// not bind a task to a node.
const SYSTEM_PATHS: [&str; 9] =
    ["/dev", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc", "/run", "/sys", "/tmp", "/var/run"];

/// Data on a node that several tasks can share: two tasks with equal values on the same node use the same files.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LocalData {
    /// Name of a Docker volume.
    Volume(String),
    /// Absolute path of a folder or file on the node.
    Folder(String),
    /// Name of a folder with writable project files. It only binds tasks to its node after a task has changed it.
    Project(String),
    /// The volumes without a name that one slot has, such as `shop_db.1`. Images declare them, so only nodes know them.
    Anonymous(String),
}

/// The data of a volume or folder on one node. Several nodes can have different copies, but they are never merged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    pub id: VolumeCopyId,
    pub meta: ObjectMeta,
    pub data: LocalData,
    pub node: NodeId,
    /// Hostname of the node, which is still displayed after the node was removed from the cluster.
    pub hostname: String,
    /// Slots whose tasks have used this copy, by the name of their service. The names remain valid after a service was
    /// removed, so that a new service with the same name finds its data again.
    pub users: BTreeMap<String, BTreeSet<u64>>,
    /// `true` if no task may use this copy, because the data has moved, the copy is a standby, or a user has decided to
    /// continue without it. Its node keeps the files.
    pub is_outdated: bool,
    /// See `history`. `None` if the data was first written on this node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inherited_history: Option<u64>,
    /// Time of the data in an outdated copy, if a job has left or created it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copied_at: Option<Timestamp>,
    /// `true` for an outdated copy that the label `swarm.copy` has created.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_standby: bool,
    /// The current or the last job that reads this copy. A job that starts writes this field, so it conflicts with
    /// every other change of the copy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub job: Option<VolumeJobId>,
    /// For a project folder, some of the files that tasks have changed (see `ChangedFiles`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub changed_files: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: BackupRecord,
    #[serde(default, skip_serializing_if = "is_default")]
    pub expected: ExpectedData,
    /// The volumes that `LocalData::Anonymous` stands for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub anonymous: AnonymousVolumes,
    /// Set if the last transfer to a standby copy has failed. It outlives the job, which a backup can replace.
    #[serde(default, skip_serializing_if = "is_default")]
    pub standby_failure: Option<JobFailure>,
}

impl VolumeCopy {
    /// Creates the record of a copy that no task has used yet.
    pub fn new(id: VolumeCopyId, data: LocalData, node: NodeId) -> Self {
        Self {
            id,
            meta: ObjectMeta::default(),
            data,
            node,
            hostname: String::new(),
            users: BTreeMap::new(),
            is_outdated: false,
            inherited_history: None,
            copied_at: None,
            is_standby: false,
            job: None,
            changed_files: Vec::new(),
            backups: BackupRecord::default(),
            expected: ExpectedData::default(),
            anonymous: AnonymousVolumes::new(),
            standby_failure: None,
        }
    }

    /// Returns the number that all copies share which are states of the same data. The current copy may replace an
    /// outdated one with the same history, because it contains all of its changes.
    pub fn history(&self) -> u64 {
        self.inherited_history.unwrap_or(self.id.0 as u64)
    }

    /// Makes an outdated copy the current one. It lacks the later changes of other copies, so it needs a new history.
    pub fn revive(&mut self, history: u64) {
        self.is_outdated = false;
        self.is_standby = false;
        self.copied_at = None;
        self.inherited_history = Some(history);
    }

    pub fn is_used_by(&self, service: &str, slot: u64) -> bool {
        self.users.get(service).is_some_and(|slots| slots.contains(&slot))
    }
}

impl fmt::Display for LocalData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LocalData::Volume(name) => write!(f, "volume {name}"),
            LocalData::Folder(path) => write!(f, "folder {path}"),
            LocalData::Project(name) => write!(f, "project folder {name}"),
            LocalData::Anonymous(slot) => write!(f, "anonymous volume of {slot}"),
        }
    }
}

impl LocalData {
    /// Returns the name of the volume, or the path of the folder.
    pub fn name(&self) -> &str {
        match self {
            LocalData::Volume(name)
            | LocalData::Folder(name)
            | LocalData::Project(name)
            | LocalData::Anonymous(name) => name,
        }
    }

    pub fn is_project(&self) -> bool {
        matches!(self, LocalData::Project(_))
    }

    /// Returns the name for a command that users copy, or `NAME` if a shell would interpret the name.
    pub fn name_in_command(&self) -> &str {
        let is_safe = self.name().split('/').all(|part| part.is_empty() || is_safe_in_shell(part));
        if is_safe { self.name() } else { "NAME" }
    }

    pub fn is_anonymous(&self) -> bool {
        matches!(self, LocalData::Anonymous(_))
    }

    pub fn anonymous(service: &str, slot: u64) -> Self {
        LocalData::Anonymous(format!("{service}.{slot}"))
    }

    /// Returns the data that a mount stores on its node, or `None` if the mount does not bind a task to a node.
    /// Bind mounts of a stack that share files have the same result, also if they are read-only.
    pub fn of_mount(mount: &Mount) -> Option<Self> {
        match mount.kind {
            MountKind::Volume if !mount.source.is_empty() => {
                let driver = mount.volume.as_ref().and_then(|options| options.driver.as_ref());
                driver.is_none_or(stores_locally).then(|| LocalData::Volume(mount.source.clone()))
            }
            MountKind::Bind => {
                let Some(own) = folder(&mount.source) else {
                    let shared = shared_folder(mount).filter(|shared| {
                        is_temporary_folder(shared) && Path::new(&mount.source).starts_with(shared)
                    });
                    return shared.map(|shared| LocalData::Folder(shared.into()));
                };
                shared_folder(mount).and_then(folder).or((!mount.read_only).then_some(own))
            }
            MountKind::Project if !mount.read_only => Some(LocalData::Project(mount.source.clone())),
            MountKind::Volume
            | MountKind::Project
            | MountKind::Tmpfs
            | MountKind::NamedPipe
            | MountKind::Cluster
            | MountKind::Image => None,
        }
    }

    /// Returns `true` if the data is on a network file system of this node, so that other nodes can reach it, too.
    pub fn is_on_network(&self, node: &NodeDescription) -> bool {
        self.is_inside(&node.network_folders)
    }

    /// Returns `true` if this is a folder of the machine, within one of `folders`.
    pub fn is_inside(&self, folders: &[String]) -> bool {
        match self {
            LocalData::Volume(_) | LocalData::Project(_) | LocalData::Anonymous(_) => false,
            LocalData::Folder(path) => folders.iter().any(|folder| Path::new(path).starts_with(folder)),
        }
    }
}

/// Returns `true` if a volume with this driver stores its data only on its node.
pub fn stores_locally(driver: &DriverConfig) -> bool {
    let kind = driver.options.get("type").map_or("", |kind| kind.as_str());
    let is_shared = kind.starts_with("nfs") || matches!(kind, "cifs" | "smb3" | "ceph" | "glusterfs" | "9p");
    matches!(driver.name.as_str(), "" | "local") && !is_shared && kind != "tmpfs"
}

/// Returns `true` for a folder such as `/run/shop`, in which services can meet through sockets. A reboot deletes it.
pub fn is_temporary_folder(path: &str) -> bool {
    const OF_SYSTEM: [&str; 8] =
        [".X11-unix", "containerd", "dbus", "docker", "swarm", "swarm-api", "systemd", "udev"];
    let below = ["/dev/shm", "/run", "/tmp", "/var/run"]
        .iter()
        .find_map(|top| Path::new(path).strip_prefix(top).ok());
    let is_plain = !path.ends_with(".sock") && !path.contains("..") && !path.contains("{{");
    is_plain
        && below
            .and_then(|below| below.iter().next())
            .is_some_and(|name| OF_SYSTEM.iter().all(|system| name != *system))
}

fn folder(path: &str) -> Option<LocalData> {
    let mut names = Vec::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => names.push(name.to_string_lossy()),
            Component::ParentDir => drop(names.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    let path = format!("/{}", names.join("/"));
    let is_system = SYSTEM_PATHS.iter().any(|system| Path::new(&path).starts_with(system));
    (path != "/" && !is_system && !path.ends_with(".sock")).then_some(LocalData::Folder(path))
}

/// Returns the data that the tasks of a spec store on their nodes. Names can still contain templates.
pub fn local_data(spec: &ContainerSpec) -> BTreeSet<LocalData> {
    spec.mounts.iter().filter_map(LocalData::of_mount).collect()
}

/// Returns the data that the task of one slot stores on its node.
///
/// The node of the task is not known yet. If a name depends on the node, the name in the result is the template itself.
/// Data whose name depends on the ID of the task is new for each task, and therefore left out.
pub fn local_data_of_slot(spec: &ServiceSpec, service: ServiceId, slot: u64) -> BTreeSet<LocalData> {
    names_in_slot(local_data(&spec.task.container), spec, service, slot)
}

/// Expands the templates in the names of the data, as `local_data_of_slot` describes.
pub fn names_in_slot(
    data: BTreeSet<LocalData>,
    spec: &ServiceSpec,
    service: ServiceId,
    slot: u64,
) -> BTreeSet<LocalData> {
    if !data.iter().any(|data| data.name().contains("{{")) {
        return data;
    }
    let expand = |data: &LocalData, node: u128, task: u128| {
        let platform = Platform { architecture: node.to_string(), os: node.to_string() };
        let values = TemplateValues {
            service,
            service_name: &spec.name,
            service_labels: Some(&spec.labels),
            node: NodeId(node),
            node_hostname: &node.to_string(),
            platform: &platform,
            task: TaskId(task),
            task_name: &format!("{}.{slot}.{task}", spec.name),
            slot: TaskSlot::Number(slot),
        };
        let mount = Mount { source: data.name().into(), ..Mount::default() };
        let mut container = ContainerSpec { mounts: vec![mount], ..ContainerSpec::default() };
        expand_templates(&mut container, &values).ok()?;
        container.mounts.pop().map(|mount| mount.source)
    };
    let named = data.into_iter().filter_map(|data| {
        let name = expand(&data, 1, 1)?;
        if Some(&name) != expand(&data, 1, 2).as_ref() {
            return None;
        }
        let depends_on_node = Some(&name) != expand(&data, 2, 1).as_ref();
        Some(match data {
            data if depends_on_node => data,
            LocalData::Volume(_) => LocalData::Volume(name),
            LocalData::Folder(_) => LocalData::Folder(name),
            LocalData::Project(_) => LocalData::Project(name),
            LocalData::Anonymous(_) => LocalData::Anonymous(name),
        })
    });
    named.collect()
}

/// Returns `true` if two tasks of a slot must never run at the same time, because both would write to the same data.
/// Programs such as PostgreSQL do not notice another container that uses their files. If a service has several replicas
/// that share data, users expect that several tasks write to it. A task that can change project files must always end
/// first, because only then is it known whether its successor needs the same node.
pub fn has_single_writer(spec: &ServiceSpec) -> bool {
    let data = local_data(&spec.task.container);
    let has_one_task = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas <= 1,
        ServiceMode::Global | ServiceMode::GlobalJob => true,
        ServiceMode::ReplicatedJob { .. } => false,
    };
    let owns_data = !data.is_empty() && (has_one_task || data.iter().any(|data| data.name().contains("{{")));
    owns_data
        || has_writable_files(&spec.task.container)
        || !leased_data(&spec.task.container, &spec.labels).is_empty()
}

/// Returns `true` if the source of a mount has this name in some slot of the service.
pub(crate) fn can_expand_to(spec: &ServiceSpec, source: &str, name: &str) -> bool {
    if source == name || !source.contains("{{") {
        return source == name;
    }
    let expand = |service, slot| {
        let mut names = names_in_slot([LocalData::Volume(source.into())].into(), spec, service, slot);
        names.pop_first().map(|data| data.name().to_owned()).unwrap_or_default()
    };
    // Returns `name` from the position of a template's value, which is where two expansions with
    // different values diverge.
    let rest_of_name = |one: String, other: String| {
        let start = one.bytes().zip(other.bytes()).take_while(|(left, right)| left == right).count();
        name.get(start..).unwrap_or_default()
    };
    let rest = rest_of_name(expand(ServiceId(0), 1), expand(ServiceId(0), 2));
    let mut slots = (1..=rest.len()).map_while(|digits| rest.get(..digits)?.parse().ok()).chain([1]);
    slots.any(|slot| {
        let rest = rest_of_name(expand(ServiceId(0), slot), expand(ServiceId(u128::MAX), slot));
        let service = rest.get(..ServiceId(0).to_string().len()).and_then(|id| id.parse().ok());
        expand(service.unwrap_or(ServiceId(0)), slot) == name
    })
}

/// Returns `true` if Docker's driver `local` accepts this name.
pub fn is_volume_name(name: &str) -> bool {
    (2..=255).contains(&name.len())
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter))
}

/// Returns `true` for a name that the engine has generated.
pub fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::container::VolumeOptions;
    use crate::policy::data::{COPY_LABEL, LOST_LABEL, LostDataPolicy, copy_interval, lost_data_policy};

    fn mount(kind: MountKind, source: &str) -> Mount {
        Mount { kind, source: source.into(), target: "/data".into(), ..Mount::default() }
    }

    fn with_driver(name: &str, options: &[(&str, &str)]) -> Mount {
        let options = options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let driver = Some(DriverConfig { name: name.into(), options });
        Mount {
            volume: Some(VolumeOptions { driver, ..VolumeOptions::default() }),
            ..mount(MountKind::Volume, "v")
        }
    }

    #[test]
    fn only_data_that_stays_on_one_node_counts() {
        let volume = |name: &str| Some(LocalData::Volume(name.into()));
        let folder = |path: &str| Some(LocalData::Folder(path.into()));
        let bind = |path| mount(MountKind::Bind, path);
        #[rustfmt::skip]
        let cases = [
            (mount(MountKind::Volume, "data"),                      volume("data")),
            (mount(MountKind::Volume, ""),                          None), // an anonymous volume belongs to one task
            (with_driver("", &[]),                                  volume("v")),
            (with_driver("local", &[("type", "none"), ("o", "bind")]), volume("v")),
            (with_driver("local", &[("type", "nfs4")]),             None),
            (with_driver("local", &[("type", "cifs")]),             None),
            (with_driver("local", &[("type", "tmpfs")]),            None),
            (with_driver("rclone", &[]),                            None),
            (bind("/srv/db"),                                       folder("/srv/db")),
            (bind("/srv/./x/../db/"),                               folder("/srv/db")),
            (Mount { read_only: true, ..bind("/srv/db") },          None),
            (bind("/var/run/docker.sock"),                          None),
            (bind("/srv/app/php.sock"),                             None),
            (bind("/srv/../proc/sys"),                              None),
            (bind("/process"),                                      folder("/process")),
            (bind("/"),                                             None),
            (bind("/etc/localtime"),                                None),
            (mount(MountKind::Tmpfs, ""),                           None),
        ];
        for (mount, expected) in cases {
            assert_eq!(LocalData::of_mount(&mount), expected, "{mount:?}");
        }
    }

    #[test]
    fn names_with_templates_are_expanded_for_each_slot() {
        #[rustfmt::skip]
        let cases = [
            ("data",                      Some("data")),
            ("data-{{.Task.Slot}}",       Some("data-7")),
            ("{{.Service.Name}}-x",       Some("db-x")),
            ("data-{{.Node.Hostname}}",   Some("data-{{.Node.Hostname}}")),
            ("data-{{.Task.ID}}",         None),
            ("data-{{.Task.Name}}",       None),
        ];
        for (source, expected) in cases {
            let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
            spec.task.container.mounts = vec![mount(MountKind::Volume, source)];
            let data = local_data_of_slot(&spec, ServiceId(1), 7);
            let expected = expected.map(|name| LocalData::Volume(name.into()));
            assert_eq!(data.into_iter().next(), expected, "{source}");
        }
    }

    #[test]
    fn labels_apply_to_volumes_whose_name_has_a_template() {
        let with_id = format!("{}-12", ServiceId(7));
        #[rustfmt::skip]
        let cases = [ // source, name of the volume, whether the label applies
            ("data-{{.Task.Slot}}",             "data-12",     true),
            ("data-{{.Task.Slot}}",             "data-main-1", false),
            ("data-{{.Task.Slot}}",             "data-",       false),
            ("{{.Service.Name}}-x",             "db-x",        true),
            ("{{.Service.Name}}-x",             "other-x",     false),
            ("{{.Service.ID}}-{{.Task.Slot}}",  &with_id,      true),
        ];
        for (source, name, expected) in cases {
            let labels = [(COPY_LABEL.into(), "5m".into())].into();
            let volume = Some(VolumeOptions { labels, ..VolumeOptions::default() });
            let mut spec = ServiceSpec { name: "db".into(), ..ServiceSpec::default() };
            spec.task.container.mounts = vec![Mount { volume, ..mount(MountKind::Volume, source) }];
            assert_eq!(
                copy_interval(&spec, &LocalData::Volume(name.into())).is_some(),
                expected,
                "{source} {name}"
            );
        }
    }

    #[test]
    fn only_its_own_label_makes_a_named_volume_a_cache() {
        use LostDataPolicy::{Empty, Wait};
        let label = |value: &str| [(LOST_LABEL.to_string(), value.to_string())].into();
        for (volume, service, expected) in
            [("", "", Wait), ("empty", "", Empty), ("", "empty", Wait), ("wait", "empty", Wait)]
        {
            let mut spec = ServiceSpec::default();
            let mut options = VolumeOptions::default();
            if !volume.is_empty() {
                options.labels = label(volume);
            }
            if !service.is_empty() {
                spec.labels = label(service);
            }
            spec.task.container.mounts =
                vec![Mount { volume: Some(options), ..mount(MountKind::Volume, "cache") }];
            let policy = lost_data_policy(&spec, &LocalData::Volume("cache".into()));
            assert_eq!(policy, expected, "{volume} {service}");
        }
    }
}
