//! Finds the labels for backups, copies and other protection of data that have no effect.
//!
//! Commands that deploy a service show the result as warnings, and `swarm doctor` shows it as a problem.
//!
//! Not here: labels that make a spec invalid (`check`, `conflicts`), and volumes of a Compose file that no service
//! mounts, which only the client sees.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::backup::{DEFAULT_TARGET, can_be_copied};
use super::data::{
    LOST_LABEL, WRITERS_LABEL, copy_interval, is_data_label, setting_of_data, setting_of_mount,
};
use crate::object::container::{ContainerSpec, Mount};
use crate::object::lease::leased_data;
use crate::object::{Cluster, LocalData, ServiceSpec};

/// A label that has no effect. The texts are messages for users.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum IneffectiveLabel {
    #[error(
        "the label {label} has no effect as a label of the containers: move it to `deploy.labels`, or use --label"
    )]
    OnContainer { label: String },
    #[error("the label {label} has no effect: it needs {needs}")]
    OnService { label: String, needs: &'static str },
    #[error("the label {label} of the volume at {mount_point} has no effect: it needs {needs}")]
    OnVolume { label: String, mount_point: String, needs: &'static str },
    #[error(
        "backups fail, because no target is named {target}: an admin can add it with `swarm volume target create`"
    )]
    UnknownTarget { target: String },
    #[error(
        "backups and copies do not contain {path}, because the image declares a volume there: mount the named volume at \
         this path. The task then waits, and shows the commands that copy the data"
    )]
    AnonymousVolume { path: String },
    #[error("the standby copy cannot start the service, because it also needs the folder {path} of its node")]
    NodeFolder { path: String },
    #[error(
        "backups and copies do not contain the files that tasks have written to {path} of the project: mount a named volume there"
    )]
    ProjectFolder { path: String },
}

/// Returns the labels of a service, its containers and its volumes that do not protect data as they request.
pub fn ineffective_labels(spec: &ServiceSpec, cluster: Option<&Cluster>) -> BTreeSet<IneffectiveLabel> {
    let container = &spec.task.container;
    let mut found = BTreeSet::new();
    for (label, value) in data_labels(&container.labels) {
        if spec.labels.get(label) != Some(value) {
            found.insert(IneffectiveLabel::OnContainer { label: label.clone() });
        }
    }
    for (label, value) in data_labels(&spec.labels) {
        if let Some(needs) = missing_mount(spec, &container.mounts, label, value) {
            found.insert(IneffectiveLabel::OnService { label: label.clone(), needs });
        }
    }
    for mount in &container.mounts {
        for (label, value) in mount.volume.iter().flat_map(|options| data_labels(&options.labels)) {
            // Check the label as if the mount were writable, because other services can write to a
            // volume that this one only reads.
            let writable = [Mount { read_only: false, ..mount.clone() }];
            if let Some(needs) = missing_mount(spec, &writable, label, value) {
                let mount_point = mount.target.clone();
                found.insert(IneffectiveLabel::OnVolume { label: label.clone(), mount_point, needs });
            }
        }
        let is_unknown =
            |target: &&str| cluster.is_none_or(|cluster| !cluster.backup_targets.contains_key(*target));
        if let Some(target) = backup_target(spec, mount).filter(is_unknown) {
            found.insert(IneffectiveLabel::UnknownTarget { target: target.into() });
        }
    }
    found
}

/// Returns `true` if the service requests backups or a standby copy of a volume whose mount contains `path`. A volume that
/// the image declares at such a path hides a part of the protected one.
pub fn is_inside_protected_volume(spec: &ServiceSpec, path: &str) -> bool {
    let outer = spec.task.container.mounts.iter().filter(|mount| Path::new(path).starts_with(&mount.target));
    let mut data = outer.filter_map(LocalData::of_mount);
    data.any(|data| {
        let schedule = setting_of_data(spec, &data, |policy| policy.backup.schedule.as_ref());
        schedule.is_some() || copy_interval(spec, &data).is_some()
    })
}

fn data_labels(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    labels.iter().filter(|(label, _)| is_data_label(label))
}

/// Describes the mount that a label needs, or returns `None` if `mounts` contains such a mount.
fn missing_mount(spec: &ServiceSpec, mounts: &[Mount], label: &str, value: &str) -> Option<&'static str> {
    let mut data = mounts.iter().filter_map(LocalData::of_mount);
    match (label, value) {
        (WRITERS_LABEL, "one") => {
            let container = ContainerSpec { mounts: mounts.to_vec(), ..ContainerSpec::default() };
            let is_missing = leased_data(&container, &spec.labels).is_empty();
            is_missing
                .then_some("a writable mount of shared storage, of a volume with a standby copy, or of a folder that is not a system folder")
        }
        // These labels also apply to volumes that only the image declares.
        (WRITERS_LABEL | LOST_LABEL, _) => None,
        _ => {
            let is_missing = !data.any(|data| can_be_copied(spec, &data));
            is_missing.then_some("a named volume with the driver local, in a service that is not global")
        }
    }
}

/// Returns the backup target that labels select for a mount, if they request backups or name a target.
fn backup_target<'a>(spec: &'a ServiceSpec, mount: &'a Mount) -> Option<&'a str> {
    LocalData::of_mount(mount).filter(|data| can_be_copied(spec, data))?;
    let named = setting_of_mount(mount, &spec.labels, |policy| policy.backup.target.as_deref());
    let schedule = setting_of_mount(mount, &spec.labels, |policy| policy.backup.schedule.as_ref());
    named.or(schedule.map(|_| DEFAULT_TARGET))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::container::{MountKind, VolumeOptions};

    #[test]
    fn labels_without_an_effect_are_found() {
        #[rustfmt::skip]
        let cases = [ // source of the mount, owner of the label, label, part of the message
            ("data",    "service",   "swarm.copy=5m",             None),
            ("data",    "volume",    "swarm.copy=5m",             None),
            ("data",    "container", "com.example.backup=x",      None),
            ("",        "service",   "swarm.volume.lost=wait",    None),
            ("/srv/db", "service",   "swarm.volume.writers=one",  None),
            ("data",    "container", "swarm.backup=@daily",       Some("move it to `deploy.labels`")),
            ("data",    "container", "swarm.volume.lost=empty",   Some("move it to `deploy.labels`")),
            ("/srv/db", "service",   "swarm.copy=5m",             Some("needs a named volume")),
            ("",        "service",   "swarm.restore.command=x",   Some("needs a named volume")),
            ("",        "volume",    "swarm.copy=5m",             Some("volume at /d has no effect")),
            ("/tmp",    "service",   "swarm.volume.writers=one",  Some("not a system folder")),
            ("data",    "volume",    "swarm.backup=@daily",       Some("no target is named default")),
            ("data",    "service",   "swarm.backup.target=other", Some("no target is named other")),
        ];
        for (source, owner, label, expected) in cases {
            let (name, value) = label.split_once('=').unwrap();
            let labels = |of: &str| BTreeMap::from_iter((of == owner).then(|| (name.into(), value.into())));
            let mut spec = ServiceSpec { labels: labels("service").into(), ..ServiceSpec::default() };
            spec.task.container.labels = labels("container");
            spec.task.container.mounts = vec![Mount {
                kind: if source.starts_with('/') { MountKind::Bind } else { MountKind::Volume },
                source: source.into(),
                target: "/d".into(),
                volume: Some(VolumeOptions { labels: labels("volume").into(), ..VolumeOptions::default() }),
                ..Mount::default()
            }];
            let found: Vec<String> =
                ineffective_labels(&spec, None).iter().map(ToString::to_string).collect();
            assert_eq!(found.len(), usize::from(expected.is_some()), "{label} on the {owner}: {found:?}");
            assert!(expected.is_none_or(|part| found[0].contains(part)), "{found:?}");
        }
    }
}
