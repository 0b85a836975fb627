//! The labels that configure backups of volumes, and which backups are kept.
//!
//! Not here: when a backup starts (`manager/control/src/volumes/backup.rs`).

use std::collections::BTreeSet;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::data::setting_of_data;
use super::table::{Label, LabelReader, LabelledObject, not_blank, set};
use crate::object::backup_name::BackupName;
use crate::object::schedule::CronSchedule;
use crate::object::volume::is_volume_name;
use crate::object::words::words;
use crate::object::{AccessRole, FeatureLevel, LocalData, ServiceSpec};
use crate::time::Timestamp;

pub const BACKUP_LABEL: &str = "swarm.backup";
pub const TARGET_LABEL: &str = "swarm.backup.target";
pub const KEEP_LABEL: &str = "swarm.backup.keep";
pub const MODE_LABEL: &str = "swarm.backup.mode";
pub const BACKUP_COMMAND_LABEL: &str = "swarm.backup.command";
pub const RESTORE_COMMAND_LABEL: &str = "swarm.restore.command";
/// Name of the target if no label selects one.
pub const DEFAULT_TARGET: &str = "default";

pub(super) const LABELS: &[Label] = &[
    Label {
        name: BACKUP_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a cron schedule in UTC, such as 0 3 * * * or @daily",
        help: "backs up the volumes on this schedule",
        read: LabelReader::Whole(|policy, text| set(&mut policy.backup.schedule, text.parse().ok())),
    },
    Label {
        name: TARGET_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a name from `swarm volume target ls`",
        help: "selects where backups are stored",
        read: LabelReader::Whole(|policy, text| {
            set(&mut policy.backup.target, is_volume_name(text).then(|| text.into()))
        }),
    },
    Label {
        name: KEEP_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "numbers of backups, days, weeks and months, such as 3 7d 4w 6m",
        help: "selects the backups that are kept",
        read: LabelReader::Whole(|policy, text| set(&mut policy.backup.keep, text.parse().ok())),
    },
    Label {
        name: MODE_LABEL,
        objects: &[LabelledObject::Service, LabelledObject::Volume],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "command, pause, stop or live",
        help: "determines how a backup gets consistent data",
        read: LabelReader::Whole(|policy, text| set(&mut policy.backup.mode, text.parse().ok())),
    },
    Label {
        name: BACKUP_COMMAND_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a shell command, such as pg_dump -Fc -U postgres shop",
        help: "backs up the output of this command in a task instead of the files of the volumes",
        read: LabelReader::Whole(|policy, text| set(&mut policy.backup.command, not_blank(text))),
    },
    Label {
        name: RESTORE_COMMAND_LABEL,
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a shell command that reads a backup from its standard input",
        help: "restores the output of the backup command in a task",
        read: LabelReader::Whole(|policy, text| set(&mut policy.backup.restore_command, not_blank(text))),
    },
];

#[derive(Debug, Default)]
pub struct BackupLabels {
    pub(super) schedule: Option<CronSchedule>,
    pub(super) target: Option<String>,
    keep: Option<Retention>,
    mode: Option<BackupMode>,
    pub command: Option<String>,
    pub restore_command: Option<String>,
}

/// How one volume is backed up. Labels of the volume take precedence over labels of the service.
#[derive(Clone, Debug, PartialEq)]
pub struct BackupPolicy {
    /// When backups start automatically. `None` if they only start with `swarm volume backup`.
    pub schedule: Option<CronSchedule>,
    pub target: String,
    pub keep: Retention,
    pub mode: BackupMode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupMode {
    /// The backup is the output of a command in a task.
    Command,
    /// The containers are paused while the last changes are copied.
    Pause,
    /// The tasks are stopped while the last changes are copied.
    Stop,
    /// The backup copies the files in one pass, while the tasks keep running.
    Live,
}

words!(
    BackupMode,
    "backup mode",
    "command, pause, stop or live",
    Command = "command",
    Pause = "pause",
    Stop = "stop",
    Live = "live"
);

/// How many backups are kept: the newest ones, and the newest one of each of the last days, weeks and months that have a
/// backup. Periods without backups do not count, so an outage deletes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention([usize; 4]);

impl Default for BackupPolicy {
    fn default() -> Self {
        Self {
            schedule: None,
            target: DEFAULT_TARGET.into(),
            keep: Retention([3, 7, 4, 6]),
            mode: BackupMode::Pause,
        }
    }
}

impl BackupPolicy {
    /// Returns the policy that the labels of a service define for one of its volumes.
    pub fn of(spec: &ServiceSpec, data: &LocalData) -> Self {
        let default = Self::default();
        let mode = if spec.policy().backup.command.is_some() { BackupMode::Command } else { default.mode };
        Self {
            schedule: setting_of_data(spec, data, |policy| policy.backup.schedule.clone()),
            target: setting_of_data(spec, data, |policy| policy.backup.target.clone())
                .unwrap_or(default.target),
            keep: setting_of_data(spec, data, |policy| policy.backup.keep).unwrap_or(default.keep),
            mode: setting_of_data(spec, data, |policy| policy.backup.mode).unwrap_or(mode),
        }
    }
}

/// Returns `true` if backups and standby copies of this data of a service are possible.
pub fn can_be_copied(spec: &ServiceSpec, data: &LocalData) -> bool {
    let is_fixed = [".Node.", ".Task.ID", ".Task.Name"].iter().all(|field| !data.name().contains(field));
    matches!(data, LocalData::Volume(_)) && is_fixed && !spec.mode.is_global()
}

impl Retention {
    /// Returns the backups to delete after `newest` was stored. They belong to its series, and are at least `keep_days` older.
    /// Backups with a later time are ignored, so that a wrong clock cannot displace good backups.
    pub fn expired(
        self,
        newest: &BackupName,
        mut stored: Vec<BackupName>,
        keep_days: u32,
    ) -> Vec<BackupName> {
        stored.retain(|other| other.is_same_series(newest) && other.time < newest.time);
        stored.sort_by(|one, other| other.cmp(one));
        let mut periods = periods_of(newest.time).map(|period| BTreeSet::from([period]));
        stored.retain(|backup| {
            let mut is_kept = newest.time.since(backup.time).as_secs() < u64::from(keep_days) * 86_400;
            for ((kept, period), count) in periods.iter_mut().zip(periods_of(backup.time)).zip(self.0) {
                is_kept |= kept.len() < count && kept.insert(period);
            }
            !is_kept
        });
        stored
    }
}

/// Returns numbers that identify a time, and its day, week and month. Weeks start on Monday.
fn periods_of(time: Timestamp) -> [u64; 4] {
    let day = time.since(Timestamp(0)).as_secs() / 86_400;
    let month = time.to_compact().get(..6).and_then(|digits| digits.parse().ok());
    [time.0, day, (day + 3) / 7, month.unwrap_or_default()]
}

impl FromStr for Retention {
    type Err = ();

    /// Parses a text such as `3 7d 4w 6m`.
    fn from_str(text: &str) -> Result<Self, ()> {
        let mut counts = [0; 4];
        for word in text.split_whitespace() {
            let digits = word.trim_end_matches(char::is_alphabetic);
            let index =
                ["", "d", "w", "m"].iter().position(|unit| *unit == &word[digits.len()..]).ok_or(())?;
            counts[index] = digits.parse().ok().filter(|count| *count > 0 && counts[index] == 0).ok_or(())?;
        }
        if counts == [0; 4] { Err(()) } else { Ok(Self(counts)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::ServiceMode;
    use crate::object::container::{Mount, MountKind, VolumeOptions};
    use crate::policy::conflicts::check_spec;

    fn backup(time: &str) -> BackupName {
        BackupName::parse(&format!("data/2026{time}0000Z_db.1_0000000000000001.files.age")).unwrap()
    }

    #[test]
    fn retention_keeps_the_newest_backup_of_each_period() {
        let older = ["1120T03", "1119T15", "1119T03", "1116T03", "1115T03", "1001T03", "0901T03"];
        #[rustfmt::skip]
        let cases = [ // label, kept backups in addition to the newest one
            ("1",       ""),
            ("3",       "1120T03 1119T15"),
            ("3d",      "1119T15 1116T03"),
            ("2w",      "1115T03"),
            ("2 1d 2m", "1120T03 1001T03"),
        ];
        for (keep, expected) in cases {
            let stored = older.iter().chain(&["1120T15"]).map(|time| backup(time)).collect();
            let expired = keep.parse::<Retention>().unwrap().expired(&backup("1120T15"), stored, 0);
            let kept: Vec<_> = older.into_iter().filter(|time| !expired.contains(&backup(time))).collect();
            assert_eq!(
                (kept.join(" "), expired.len()),
                (expected.into(), older.len() - kept.len()),
                "{keep}"
            );
        }
        for invalid in ["", "0", "7x", "d", "7d 8d", "-1", "7dd"] {
            assert_eq!(invalid.parse::<Retention>(), Err(()), "{invalid}");
        }
    }

    #[test]
    fn retention_ignores_other_data_and_manual_recent_and_later_backups() {
        let old = backup("0101T03");
        let stored = vec![
            BackupName { history: 2, ..old.clone() },
            BackupName { volumes: vec!["data".into(), "log".into()], ..old.clone() },
            BackupName { content: crate::object::backup_name::BackupContent::Dump, ..old.clone() },
            BackupName { is_manual: true, ..old.clone() },
            backup("1231T03"),
            backup("1117T04"),
            old.clone(),
        ];
        assert_eq!(Retention([1, 0, 0, 0]).expired(&backup("1120T03"), stored, 3), [old]);
    }

    fn spec(source: &str, label: &str, value: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        let volume =
            Some(VolumeOptions { labels: [(label.into(), value.into())].into(), ..VolumeOptions::default() });
        spec.task.container.mounts =
            vec![Mount { kind: MountKind::Volume, source: source.into(), volume, ..Mount::default() }];
        spec
    }

    #[test]
    fn labels_of_volumes_take_precedence_also_with_templates() {
        let mut spec = spec("data-{{.Task.Slot}}", MODE_LABEL, "live");
        spec.labels = [(BACKUP_COMMAND_LABEL.into(), "dump".into())].into();
        let mode = |name: &str| BackupPolicy::of(&spec, &LocalData::Volume(name.into())).mode;
        assert_eq!([mode("data-2"), mode("other")], [BackupMode::Live, BackupMode::Command]);
    }

    #[test]
    fn labels_without_an_effect_are_rejected() {
        let valid = spec("data", BACKUP_LABEL, "@daily");
        assert_eq!(check_spec(&valid, Default::default()), Ok(()));
        let invalid = [
            ServiceSpec { mode: ServiceMode::Global, ..valid },
            ServiceSpec { labels: [(BACKUP_LABEL.into(), "@daily".into())].into(), ..ServiceSpec::default() },
            spec("", BACKUP_LABEL, "@daily"),
            spec("data-{{.Node.ID}}", BACKUP_LABEL, "@daily"),
            spec("data", BACKUP_COMMAND_LABEL, "dump"),
        ];
        for spec in invalid {
            assert!(check_spec(&spec, Default::default()).is_err(), "{spec:?}");
        }
    }
}
