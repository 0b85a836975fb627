//! The labels that protect the data of a volume or folder, and the rule that a volume's label overrides its service's.
//!
//! Not here: backups (`backup`), and which data a spec has (`object::volume`).

use std::time::Duration;

use super::backup::{BACKUP_LABEL, RESTORE_COMMAND_LABEL};
use super::table::{Label, LabelReader, LabelledObject, set};
use super::{Labels, Policy};
use crate::object::container::Mount;
use crate::object::volume::{can_expand_to, is_temporary_folder};
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, LocalData, ServiceSpec};
use crate::time::parse_duration;

pub const WRITERS_LABEL: &str = "swarm.volume.writers";
pub const LOST_LABEL: &str = "swarm.volume.lost";
pub const COPY_LABEL: &str = "swarm.copy";

/// Shortest interval of standby copies. A shorter one is invalid.
const COPY_INTERVAL_MIN: Duration = Duration::from_secs(5);

pub(super) const LABELS: &[Label] = &[
    Label {
        name: WRITERS_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "one or many",
        help: "permits one writer for shared storage and for volumes with a standby copy, or lets many replicas write to \
               the same data on one node",
        read: LabelReader::Whole(|policy, text| set(&mut policy.data.writers, text.parse().ok())),
    },
    Label {
        name: LOST_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "wait or empty",
        help: "determines whether tasks wait for a lost node with their data, or start without this data. On a service, \
               it only applies to volumes without a name",
        read: LabelReader::Whole(|policy, text| set(&mut policy.data.lost, text.parse().ok())),
    },
    Label {
        name: COPY_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a duration of at least 5s, such as 5m",
        help: "updates a standby copy of the volumes on a second node at this interval",
        read: LabelReader::Whole(|policy, text| {
            set(&mut policy.data.copy_interval, parse_copy_interval(text))
        }),
    },
];

#[derive(Debug, Default)]
pub struct DataLabels {
    pub writers: Option<Writers>,
    pub lost: Option<LostDataPolicy>,
    pub copy_interval: Option<Duration>,
}

/// How many tasks may write to the same data at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// A task needs a lease to use data that several nodes can reach.
    One,
    Many,
}

words!(Writers, "number of writers", "one or many", One = "one", Many = "many");

/// What happens to a task if the node with its data is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LostDataPolicy {
    /// The task waits until the node returns.
    #[default]
    Wait,
    /// The task starts on another node without the data. This is useful for caches.
    Empty,
}

words!(LostDataPolicy, "policy for lost data", "wait or empty", Wait = "wait", Empty = "empty");

/// Returns the setting that `pick` selects for this data of a service. The name of the data can be an expanded template.
pub fn setting_of_data<'a, T>(
    spec: &'a ServiceSpec,
    data: &LocalData,
    pick: impl Fn(&'a Policy) -> Option<T>,
) -> Option<T> {
    let mounts = spec.task.container.mounts.iter();
    first_setting(mounts.filter(|mount| can_expand_to(spec, &mount.source, data.name())), &spec.labels, pick)
}

/// Returns the setting that `pick` selects for one mount of a service with these labels.
pub fn setting_of_mount<'a, T>(
    mount: &'a Mount,
    service: &'a Labels,
    pick: impl Fn(&'a Policy) -> Option<T>,
) -> Option<T> {
    first_setting([mount], service, pick)
}

fn first_setting<'a, T>(
    mounts: impl IntoIterator<Item = &'a Mount>,
    service: &'a Labels,
    pick: impl Fn(&'a Policy) -> Option<T>,
) -> Option<T> {
    mounts.into_iter().filter_map(Mount::policy).chain([service.policy()]).find_map(pick)
}

/// Returns `true` if the label of the volume lets tasks start without its data.
pub fn may_be_lost(mount: &Mount) -> bool {
    mount.policy().and_then(|policy| policy.data.lost) == Some(LostDataPolicy::Empty)
}

/// Returns what happens to a task if this data is lost. The label of a service only applies to its anonymous volumes, because
/// an image can declare a volume for a cache next to the one for its database.
pub fn lost_data_policy(spec: &ServiceSpec, data: &LocalData) -> LostDataPolicy {
    if data.is_anonymous() {
        // By default, an empty volume replaces a lost anonymous volume, because many images declare volumes for caches.
        return spec.policy().data.lost.unwrap_or(LostDataPolicy::Empty);
    }
    let mut mounts = spec.task.container.mounts.iter();
    if is_temporary_folder(data.name())
        || mounts.any(|mount| may_be_lost(mount) && can_expand_to(spec, &mount.source, data.name()))
    {
        LostDataPolicy::Empty
    } else {
        LostDataPolicy::Wait
    }
}

/// Returns `true` if the labels of a service declare that its anonymous volumes contain nothing that must be kept.
pub fn discards_anonymous_volumes(service: &Labels) -> bool {
    service.policy().data.lost == Some(LostDataPolicy::Empty)
}

/// Returns the interval of standby copies of this data, if it has any.
pub fn copy_interval(spec: &ServiceSpec, data: &LocalData) -> Option<Duration> {
    setting_of_data(spec, data, |policy| policy.data.copy_interval)
}

/// Returns `true` if the label configures how data is protected, also if the end of its name is mistyped.
pub fn is_data_label(label: &str) -> bool {
    [BACKUP_LABEL, RESTORE_COMMAND_LABEL, COPY_LABEL, "swarm.volume."]
        .iter()
        .any(|start| label.starts_with(start))
}

fn parse_copy_interval(text: &str) -> Option<Duration> {
    parse_duration(text).filter(|interval| *interval >= COPY_INTERVAL_MIN)
}
