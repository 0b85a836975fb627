//! Names of the files in a backup target: backups of volumes, and of the cluster with its images. Pure.
//!
//! A name contains everything that listings and retention need, because the cluster cannot decrypt a backup, and a new
//! cluster has no records: `shop_data/20261120T030000Z_shop_db.1_00000000000004d2.files.age`.

use std::fmt;

use super::Cluster;
use super::volume::is_volume_name;
use crate::time::Timestamp;

/// Joins the names of volumes that are backed up together. It needs no escaping in URLs, and no volume name contains it.
const SEPARATOR: &str = "~";
const CLUSTER_FOLDER: &str = "swarm-cluster";
const MANUAL: &str = ".manual";
/// Limit of file systems for each part of a path.
const PART_BYTES_MAX: usize = 255;

/// Names are ordered by their time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    /// Start of the backup. The text of the name only contains whole seconds.
    pub time: Timestamp,
    pub volumes: Vec<String>,
    /// A slot that has used the volumes, such as `shop_db.1`.
    pub user: String,
    /// `VolumeCopy::history` of the first volume. It differs between replicas, between clusters, and after a service has
    /// started again without its data.
    pub history: u64,
    pub content: BackupContent,
    /// `true` if a user has started the backup. Retention never deletes such a backup, and does not count it.
    pub is_manual: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupContent {
    Files,
    /// The output of a command.
    Dump,
    /// The state of a cluster. `user` is the name of the target in this cluster.
    Cluster,
    /// An image without a registry. `user` is the digest of its configuration, and the size of the file.
    Image,
}

impl BackupContent {
    const ALL: [Self; 4] = [Self::Files, Self::Dump, Self::Cluster, Self::Image];

    fn extension(self) -> &'static str {
        match self {
            Self::Files => ".files.age",
            Self::Dump => ".dump.age",
            Self::Cluster => ".cluster",
            Self::Image => ".image",
        }
    }
}

impl BackupName {
    /// Returns the name for the state of a cluster in its target `target`.
    pub fn of_cluster(cluster: &Cluster, target: &str, time: Timestamp) -> Self {
        // After a restore, the old machines can return, and continue with the same ID. The second half distinguishes them.
        let branch = cluster.restored_by as u32 ^ (cluster.restored_by >> 32) as u32;
        Self {
            time: Timestamp(time.0 - time.0 % 1_000_000_000),
            volumes: vec![CLUSTER_FOLDER.into()],
            user: target.into(),
            history: u64::from(cluster.id.0 as u32) << 32 | u64::from(branch),
            content: BackupContent::Cluster,
            is_manual: false,
        }
    }

    /// Returns `true` if both are states or images of the same cluster, before or after any restore.
    pub fn is_of_same_cluster(&self, other: &Self) -> bool {
        self.history >> 32 == other.history >> 32
    }

    pub fn is_dump(&self) -> bool {
        self.content == BackupContent::Dump
    }

    pub fn is_of_volumes(&self) -> bool {
        matches!(self.content, BackupContent::Files | BackupContent::Dump)
    }

    /// Returns `None` for all names that `Display` does not create. A valid name cannot leave its folder.
    pub fn parse(text: &str) -> Option<Self> {
        let (folder, file) = text.split_once('/')?;
        let without_extension =
            |content: BackupContent| Some((file.strip_suffix(content.extension())?, content));
        let (rest, content) = BackupContent::ALL.into_iter().find_map(without_extension)?;
        let manual = rest.strip_suffix(MANUAL);
        let (stamp, rest) = manual.unwrap_or(rest).split_once('_')?;
        let (user, history) = rest.rsplit_once('_')?;
        let [year, month, day, minute, second] =
            [0..4, 4..6, 6..11, 11..13, 13..16].map(|part| stamp.get(part));
        let name = Self {
            time: Timestamp::from_rfc3339(&format!("{}-{}-{}:{}:{}", year?, month?, day?, minute?, second?))?,
            volumes: folder.split(SEPARATOR).map(Into::into).collect(),
            user: user.into(),
            history: u64::from_str_radix(history, 16).ok()?,
            content,
            is_manual: manual.is_some(),
        };
        let is_safe = name.volumes.iter().chain([&name.user]).all(|part| is_volume_name(part));
        (is_safe && folder.len().max(file.len()) <= PART_BYTES_MAX && name.to_string() == text)
            .then_some(name)
    }

    pub fn folder(&self) -> String {
        self.volumes.join(SEPARATOR)
    }

    /// Returns `true` if both are scheduled backups of the same data in the same form, so that one can replace the other.
    pub fn is_same_series(&self, other: &Self) -> bool {
        (&self.volumes, self.history, self.content) == (&other.volumes, other.history, other.content)
            && !self.is_manual
            && !other.is_manual
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stamp = self.time.to_compact();
        let extension = self.content.extension();
        let manual = if self.is_manual { MANUAL } else { "" };
        write!(f, "{}/{stamp}_{}_{:016x}{manual}{extension}", self.folder(), self.user, self.history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_backups_are_parsed() {
        let text = "data~log/20261120T030405Z_shop_db.1_00000000000004d2.manual.dump.age";
        let name = BackupName::parse(text).unwrap();
        assert_eq!(name.time.to_rfc3339(), "2026-11-20T03:04:05Z");
        assert_eq!(
            (name.volumes.len(), &*name.user, name.history, name.is_dump()),
            (2, "shop_db.1", 1234, true)
        );
        #[rustfmt::skip]
        let changes = [
            ("data~log", ".."), ("data~log", ""), ("data~log", "a1/b1"), ("shop_db", "x/../../y"), ("shop_db", "a\nb"),
            ("dump", "other"), (".age", ".age.partial"), ("1120", "1320"), ("0405Z", "040äZ"), ("04d2", "4d2"),
            ("log", &"x".repeat(255)),
        ];
        for (old, new) in changes {
            assert_eq!(BackupName::parse(&text.replace(old, new)), None, "{new}");
        }
    }
}
