//! Extensions to Docker's API for upgrades: the feature level of the cluster, and the digest of its state.

use super::document::document;

document! {
    /// Response of `GET /swarm/x/upgrade` and `POST /swarm/x/upgrade/finish`.
    pub struct UpgradeStatus {
        always:
        /// Feature level of the cluster.
        pub level: u32,

        when_set:
        /// Level to which the cluster can rise next. `None` if no node supports a higher level.
        pub next_level: Option<u32>,
        /// Managers that prevent the next level.
        pub blockers: Vec<UpgradeBlocker>,
        /// Time at which the leader raises the level by itself, in RFC 3339 format. Empty while there are blockers.
        pub finish_at: String,
        /// Number of workers that do not support the level of the cluster, or `next_level` if no manager prevents it.
        pub outdated_workers: u64,
    }

    pub struct UpgradeBlocker {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub hostname: String,
        /// Why the manager prevents the next level, such as `only supports level 1` or `is down`.
        pub reason: String,
    }

    /// Response of `GET /swarm/x/digest`. Managers with the same `applied_index` must have the same `digest`.
    pub struct StateDigest {
        always:
        pub applied_index: u64,
        /// SHA-256 of the whole state, as hexadecimal digits.
        pub digest: String,
    }
}

impl UpgradeStatus {
    /// Returns `true` if no node has another level than the cluster.
    pub fn is_settled(&self) -> bool {
        self.next_level.is_none() && self.outdated_workers == 0
    }

    /// Returns the sentences about an unfinished upgrade that all commands and the dashboard display, or `None` if
    /// `is_settled`.
    pub fn summary(&self) -> Option<String> {
        let next = self.next_level.map(|next| match &self.blockers[..] {
            [] => format!(
                " All managers support level {next}. The level rises 24 hours after their upgrade, or with `swarm upgrade \
                 --finish`. Then, upgraded nodes cannot return to the old version."
            ),
            _ => format!(" Level {next} needs all managers, but {}.", self.blockers_text()),
        });
        let workers = match self.outdated_workers {
            0 => String::new(),
            1 => " 1 worker still has an older version, and receives no tasks that need new features.".into(),
            count => format!(
                " {count} workers still have an older version, and receive no tasks that need new features."
            ),
        };
        let level = self.level;
        (!self.is_settled())
            .then(|| format!("The cluster has feature level {level}.{}{workers}", next.unwrap_or_default()))
    }

    pub fn blockers_text(&self) -> String {
        let texts = self.blockers.iter().map(|blocker| format!("{} {}", blocker.hostname, blocker.reason));
        texts.collect::<Vec<_>>().join(", ")
    }
}
