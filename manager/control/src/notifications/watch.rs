//! Follows the problems over time, and determines when they are worth a message.
//!
//! One fault causes several problems within seconds, and a problem can disappear for a moment. Messages therefore wait
//! until the list of problems has settled. Only the leader has this state: a new leader waits again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::time::Monotonic;

/// A problem is reported after it has existed for this time, and reported as resolved after it has been absent for this time.
/// The pending tasks of a lost node become problems sooner, so they are in the same message as the node.
pub const SETTLE_TIME: Duration = Duration::from_secs(15);
/// Longest delay of a message if the list of problems keeps changing.
const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct ProblemWatch {
    /// Problems that were seen within `SETTLE_TIME`, by their `key`.
    sightings: BTreeMap<String, ProblemSighting>,
    /// Keys of the last observation. `None` before the first one.
    last_keys: Option<BTreeSet<String>>,
    /// Times of the first and the last change of the list since it last settled.
    changes: Option<(Monotonic, Monotonic)>,
}

#[derive(Debug)]
struct ProblemSighting {
    problem: Problem,
    first: Monotonic,
    /// Time of the first observation without the problem, if it is absent.
    missing_since: Option<Monotonic>,
}

/// Identifies a problem, although its texts and numbers change.
pub fn key(problem: &Problem) -> String {
    format!("{}{}/{}", problem.kind, problem.subject, problem.object.id)
}

impl ProblemWatch {
    /// Records the current problems. Returns `true` if messages about them may be created now.
    pub fn observe(&mut self, problems: Vec<Problem>, now: Monotonic) -> bool {
        let mut keys = BTreeSet::new();
        for problem in problems {
            let key = key(&problem);
            // The most severe problem comes first, and represents others of the same kind and object.
            if keys.insert(key.clone()) {
                let first = self.sightings.get(&key).map_or(now, |sighting| sighting.first);
                self.sightings.insert(key, ProblemSighting { problem, first, missing_since: None });
            }
        }
        self.sightings.retain(|key, sighting| {
            keys.contains(key) || now.since(*sighting.missing_since.get_or_insert(now)) < SETTLE_TIME
        });
        if self.last_keys.as_ref() != Some(&keys) {
            self.changes = Some((self.changes.map_or(now, |(first, _)| first), now));
        }
        self.last_keys = Some(keys);
        self.changes
            .take_if(|(first, last)| now.since(*last) >= SETTLE_TIME || now.since(*first) >= DELAY_MAX);
        self.changes.is_none()
    }

    /// Returns the problems that have begun, with their keys. This includes a problem that has only just disappeared.
    pub fn begun(&self, now: Monotonic) -> impl Iterator<Item = (&String, &Problem)> {
        let lasting = self.sightings.iter().filter(move |(_, sighting)| {
            sighting.missing_since.unwrap_or(now).since(sighting.first) >= SETTLE_TIME
        });
        lasting.map(|(key, sighting)| (key, &sighting.problem))
    }

    pub fn has_ended(&self, key: &str) -> bool {
        !self.sightings.contains_key(key)
    }
}
