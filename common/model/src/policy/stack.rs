//! The labels that control how `stack deploy` converts a service, and the records that it leaves in labels.
//!
//! The records are not in the table of labels, because users do not set them.

use std::collections::BTreeMap;

use super::table::{Label, LabelReader, LabelledObject, set, set_list};
use crate::object::container::Mount;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel};

pub const MOUNTS_LABEL: &str = "swarm.mounts";
pub const DOCKER_SOCKET_LABEL: &str = "swarm.docker-socket";
pub const ROLLBACK_LABEL: &str = "swarm.rollback";

/// Label of configs and mounts with the path in the project that they represent, such as `./nginx.conf`.
pub const PROJECT_LABEL: &str = "swarm.project.path";
/// Label of the mount of a data folder with the `files_digest` of its first deployment.
pub const SEED_LABEL: &str = "swarm.project.seed";
/// Label of a writable mount that identifies its current code: the `ProjectFolderName` of this content, or the
/// `files_digest` of the tracked files in a data folder.
pub const VERSION_LABEL: &str = "swarm.project.version";
/// Label of the mount of a single file of which other services have copies, so that no task should change it.
pub const COPIED_FILE_LABEL: &str = "swarm.project.copied";
/// Label of a bind mount with the folder whose record determines the node of the mount. Like the labels of project
/// mounts, it is stored in the volume options, so that Docker's clients keep it.
pub const SHARED_FOLDER_LABEL: &str = "swarm.shared.folder";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: MOUNTS_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "targets of bind mounts with files, shared, data or host, such as /etc/app=files,/var/lib/app=data",
        help: "selects whether a stack treats a bind mount as project files, as a shared folder, as data or as a path of the nodes",
        read: LabelReader::Whole(|policy, text| {
            set_list(&mut policy.stack.mounts, parse_mount_choices(text))
        }),
    },
    Label {
        name: DOCKER_SOCKET_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "cluster or engine",
        help: "determines whether /var/run/docker.sock in a stack is the socket of the cluster, or of the node as in Docker's Swarm mode",
        read: LabelReader::Whole(|policy, text| set(&mut policy.stack.docker_socket, text.parse().ok())),
    },
    Label {
        name: ROLLBACK_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "safe",
        help: "declares that the old version of a stack can use the data after the new version of this job or service has run",
        read: LabelReader::Whole(|policy, text| {
            policy.stack.is_rollback_safe = text == "safe";
            policy.stack.is_rollback_safe
        }),
    },
];

#[derive(Debug, Default)]
pub struct StackLabels {
    /// How the stack treats each bind mount, which is identified by its path in the container.
    pub mounts: Vec<(String, MountChoice)>,
    pub docker_socket: Option<DockerSocket>,
    pub is_rollback_safe: bool,
}

/// How a stack treats the source of a bind mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountChoice {
    /// The content travels with the stack, and each deployment updates it.
    Files,
    /// A volume of the stack, in which each deployment updates the files of the project.
    Shared,
    /// A volume of the stack, which starts with the content of the project. Deployments only update files that Git tracks.
    Data,
    /// A path of the nodes.
    Host,
}

words!(
    MountChoice,
    "kind of mount",
    "files, shared, data or host",
    Files = "files",
    Shared = "shared",
    Data = "data",
    Host = "host"
);

/// What a task of a stack reaches at `/var/run/docker.sock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DockerSocket {
    Cluster,
    Engine,
}

words!(DockerSocket, "socket", "cluster or engine", Cluster = "cluster", Engine = "engine");

/// Returns the path in the project that a config with these labels contains.
pub fn project_path_of_config(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(PROJECT_LABEL).map(String::as_str)
}

/// Returns the path in the project that a mount represents.
pub fn project_path(mount: &Mount) -> Option<&str> {
    record(mount, PROJECT_LABEL)
}

pub fn project_version(mount: &Mount) -> Option<&str> {
    record(mount, VERSION_LABEL)
}

/// Makes a project mount use the folder `source` for the content with the name `version`.
pub fn set_project_folder(mount: &mut Mount, source: String, version: String) {
    if source != version {
        mount.volume.get_or_insert_default().labels.insert(VERSION_LABEL.into(), version);
    } else if let Some(options) = &mut mount.volume {
        options.labels.remove(VERSION_LABEL);
    }
    mount.source = source;
}

pub fn is_copied_file(mount: &Mount) -> bool {
    record(mount, COPIED_FILE_LABEL).is_some()
}

pub fn shared_folder(mount: &Mount) -> Option<&str> {
    record(mount, SHARED_FOLDER_LABEL)
}

pub fn set_shared_folder(mount: &mut Mount, folder: String) {
    mount.volume.get_or_insert_default().labels.insert(SHARED_FOLDER_LABEL.into(), folder);
}

fn record<'a>(mount: &'a Mount, name: &str) -> Option<&'a str> {
    mount.volume.as_ref()?.labels.get(name).map(String::as_str)
}

fn parse_mount_choices(text: &str) -> Option<Vec<(String, MountChoice)>> {
    let entries = text.split(',').map(|entry| {
        let (target, choice) = entry.trim().rsplit_once('=')?;
        target.starts_with('/').then_some((target.into(), choice.parse().ok()?))
    });
    entries.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_lists_targets_with_their_choice() {
        let expected = vec![("/a=b".into(), MountChoice::Data), ("/c".into(), MountChoice::Host)];
        assert_eq!(parse_mount_choices("/a=b=data, /c=host"), Some(expected));
        for invalid in ["", "data", "./a=data", "/a=volume", "/a=files,"] {
            assert_eq!(parse_mount_choices(invalid), None, "{invalid}");
        }
    }
}
