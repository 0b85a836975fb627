//! The change feed: reports which objects changed after a given version. A reader that falls too far behind must read a
//! new snapshot instead.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use event_listener::Event;
use model::object::Version;
use model::time::Timestamp;

use super::AppliedChange;

/// Maximum number of changes that the change feed keeps for slow readers. Each entry contains the object before and
/// after the change. The limit is higher than the number of changes in all concurrent proposals of a scheduling
/// decision, even if they are full.
const FEED_CHANGES_MAX: usize = 16_384;
/// The feed keeps a change for at least this time, for `swarm events --since`. The next write then drops it. Old versions
/// of objects take several KiB each, so a feed that only forgets when it is full would grow for weeks.
const FEED_KEPT_TIME: Duration = Duration::from_secs(3600);
/// Number of changes that the feed keeps regardless of their age. Docker keeps 256 events.
const FEED_OLD_CHANGES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    /// The feed no longer contains all changes that the reader needs. The reader must read all objects again and
    /// continue after `resume_at`.
    #[error("the reader is behind; the feed now starts after version {resume_at}")]
    Behind { resume_at: Version },
}

/// The changed objects, and the version from which the reader must continue.
pub type FeedResult = Result<(Vec<AppliedChange>, Version), FeedError>;

/// The most recent changes, oldest first, and the last applied version.
#[derive(Default)]
pub struct Feed {
    recent: Mutex<Recent>,
    reached: Mutex<Version>,
    advanced: Event,
}

#[derive(Default)]
struct Recent {
    /// The feed contains all changes after this version.
    start: Version,
    changes: VecDeque<FeedEntry>,
}

struct FeedEntry {
    version: Version,
    at: Timestamp,
    change: AppliedChange,
}

impl Recent {
    fn drop_oldest(&mut self, now: Timestamp) {
        while let Some(oldest) = self.changes.front() {
            let is_old = now.since(oldest.at) > FEED_KEPT_TIME;
            let limit = if is_old { FEED_OLD_CHANGES_MAX } else { FEED_CHANGES_MAX };
            // All changes of one version are removed together, so that no reader gets a part of a proposal.
            if self.changes.len() <= limit && oldest.version > self.start {
                break;
            }
            self.start = oldest.version;
            self.changes.pop_front();
        }
    }
}

impl Feed {
    pub(crate) fn advance_to(&self, version: Version) {
        *self.reached.lock().expect("no holder panics") = version;
        self.advanced.notify(usize::MAX);
    }

    pub fn applied_version(&self) -> Version {
        *self.reached.lock().expect("no holder panics")
    }

    /// Returns all changes that the feed contains, and the version from which to continue.
    pub fn all_changes(&self) -> (Vec<AppliedChange>, Version) {
        let recent = self.recent.lock().expect("no holder panics");
        let last = recent.changes.back().map_or(recent.start, |last| last.version);
        (recent.changes.iter().map(|entry| entry.change.clone()).collect(), last)
    }

    /// Waits until this manager has applied `version`.
    pub async fn wait_for(&self, version: Version) {
        while self.applied_version() < version {
            let advanced = self.advanced.listen();
            if self.applied_version() < version {
                advanced.await;
            }
        }
    }

    /// Returns the changes after `version`, and the version from which to continue. Waits until there is at least one
    /// change.
    pub async fn wait_for_changes_after(&self, version: Version) -> FeedResult {
        loop {
            let advanced = self.advanced.listen();
            let (changes, next) = self.changes_after(version)?;
            if !changes.is_empty() {
                return Ok((changes, next));
            }
            advanced.await;
        }
    }

    /// Returns the changes after `version` that have already been applied, and the version from which to continue. The
    /// list can be empty.
    pub fn changes_after(&self, version: Version) -> FeedResult {
        // The version must be read before the changes. A change that is published in between is then part of the
        // result. In the opposite order, the reader would skip it.
        let reached = self.applied_version();
        let recent = self.recent.lock().expect("no holder panics");
        if version < recent.start {
            return Err(FeedError::Behind { resume_at: reached.max(recent.start) });
        }
        let first = recent.changes.partition_point(|entry| entry.version <= version);
        let changes: Vec<_> = recent.changes.range(first..).map(|entry| entry.change.clone()).collect();
        let last = recent.changes.back().map_or(version, |last| last.version);
        Ok((changes, version.max(reached).max(last)))
    }

    /// Adds the changes of one log entry. `at` is the newest time in the store.
    pub(crate) fn publish(&self, version: Version, at: Timestamp, changed: Vec<AppliedChange>) {
        {
            let mut recent = self.recent.lock().expect("no holder panics");
            recent.changes.extend(changed.into_iter().map(|change| FeedEntry { version, at, change }));
            recent.drop_oldest(at);
        }
        self.advance_to(version);
    }

    pub(crate) fn reset(&self, version: Version) {
        {
            let mut recent = self.recent.lock().expect("no holder panics");
            recent.changes.clear();
            recent.start = version;
        }
        self.advance_to(version);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feed_keeps_the_last_hour_within_its_limits() {
        const PER_PROPOSAL: usize = 10;
        #[rustfmt::skip]
        let cases = [ // seconds between proposals, kept proposals
            (1,      FEED_CHANGES_MAX / PER_PROPOSAL),
            (10,     361),
            (86_400, FEED_OLD_CHANGES_MAX / PER_PROPOSAL),
        ];
        for (pause, expected) in cases {
            let feed = Feed::default();
            for version in 1..=2_000 {
                let at = Timestamp::default().plus(Duration::from_secs(version * pause));
                let change = AppliedChange::Task { before: None, after: None };
                feed.publish(Version(version), at, vec![change; PER_PROPOSAL]);
            }
            let (changes, _) = feed.all_changes();
            assert_eq!(changes.len(), expected * PER_PROPOSAL, "{pause} seconds");
            assert!(feed.changes_after(Version(2_000 - expected as u64 - 1)).is_err());
        }
    }

    /// Only every second version contains a change. In production, log entries that openraft creates itself contain
    /// none.
    #[test]
    fn a_reader_beside_the_writer_misses_nothing() {
        const VERSIONS: u64 = 200_000;
        let feed = Feed::default();
        let publish = || {
            for version in 1..=VERSIONS {
                let change = AppliedChange::Task { before: None, after: None };
                let changes = if version % 2 == 0 { vec![change] } else { vec![] };
                feed.publish(Version(version), Timestamp::default(), changes);
            }
        };
        std::thread::scope(|scope| {
            scope.spawn(publish);
            let (mut at, mut seen) = (Version::default(), 0);
            while at.0 < VERSIONS {
                match feed.changes_after(at) {
                    Ok((changes, next)) => {
                        seen += changes.len() as u64;
                        assert!(
                            seen >= next.0 / 2,
                            "up to {next:?}, the feed contained {} changes, but the reader got {seen}",
                            next.0 / 2
                        );
                        at = next;
                    }
                    Err(FeedError::Behind { resume_at }) => (at, seen) = (resume_at, resume_at.0 / 2),
                }
            }
        });
    }
}
