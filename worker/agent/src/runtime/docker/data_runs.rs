//! Remembers when a task of this node has last run with each volume and folder. This shows which other containers have run
//! next to it. The record is on the disk, because the container of the task can be removed long before the next start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use model::error_chain::Report;
use model::object::{LocalData, TaskId};
use model::time::{Clock, Timestamp};
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::clock::SystemClock;
use system::disk;
use tracing::warn;

use super::container_state::{ContainerStage, finished_at, stage, started_at};
use super::foreign_writers::data_mounts;

const FILE_KIND: &str = "data-runs";
/// Beyond this number of volumes and folders, the oldest run is forgotten.
const RUNS_MAX: usize = 2_000;
/// Time in which an engine that shuts down stops all of its containers.
const SHUTDOWN_TIME: Duration = Duration::from_secs(30);

pub struct DataRuns {
    file: Mutex<PathBuf>,
    runs: Mutex<BTreeMap<LocalData, DataRun>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct DataRun {
    task: TaskId,
    started_at: Timestamp,
    ended_at: Option<Timestamp>,
}

impl DataRuns {
    /// Without a usable record, no container counts as a neighbour.
    pub fn load(file: PathBuf) -> Self {
        let stored =
            disk::load(&file, FILE_KIND).ok().flatten().and_then(|(_, bytes)| codec::decode(&bytes).ok());
        Self { file: Mutex::new(file), runs: Mutex::new(stored.unwrap_or_default()) }
    }

    /// Records the state of the container of a task. `None` means that the container no longer exists.
    pub fn record(self: &Arc<Self>, task: TaskId, found: Option<&ContainerInspectResponse>) {
        let mut runs = self.runs();
        let observed: Vec<_> = match found {
            Some(found) => {
                let Some(started_at) = started_at(found) else { return };
                let has_ended = stage(found) != Ok(ContainerStage::Running);
                let run = DataRun {
                    task,
                    started_at,
                    ended_at: has_ended.then(|| finished_at(found).unwrap_or_default().max(started_at)),
                };
                data_mounts(found).map(|mount| (mount.data, run)).collect()
            }
            None => {
                let open = runs.iter().filter(|(_, run)| run.task == task && run.ended_at.is_none());
                open.map(|(data, run)| (data.clone(), DataRun { ended_at: Some(SystemClock.now()), ..*run }))
                    .collect()
            }
        };
        let mut has_new_end = false;
        for (data, run) in observed {
            if runs.get(&data).is_none_or(|known| run.replaces(known)) {
                has_new_end |= runs.insert(data, run) != Some(run) && run.ended_at.is_some();
            }
        }
        if has_new_end {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.save());
        }
    }

    /// Returns `true` if the other container has run at the same time as the last task with this data.
    pub fn was_neighbour(&self, data: &LocalData, other: &ContainerInspectResponse) -> bool {
        self.runs()
            .get(data)
            .is_some_and(|run| run.overlaps(started_at(other).unwrap_or_default(), finished_at(other)))
    }

    /// Stores the ended runs. The next daemon finds the running containers in the engine.
    fn save(&self) {
        let file = self.file.lock().expect("no holder panics");
        let mut runs = self.runs();
        let mut ends: Vec<_> = runs.values().filter_map(|run| run.ended_at).collect();
        ends.sort();
        let oldest = ends.iter().rev().nth(RUNS_MAX).copied().unwrap_or_default();
        runs.retain(|_, run| run.ended_at.is_none_or(|end| end > oldest));
        let bytes =
            codec::encode(&BTreeMap::from_iter(runs.iter().filter(|(_, run)| run.ended_at.is_some())));
        drop(runs);
        if let Err(error) = disk::save(&file, FILE_KIND, 1, &bytes) {
            warn!(error = %Report(&error), "could not store when tasks have used their data");
        }
    }

    fn runs(&self) -> MutexGuard<'_, BTreeMap<LocalData, DataRun>> {
        self.runs.lock().expect("no holder panics")
    }
}

impl DataRun {
    /// Returns `true` if this run is more recent than the recorded run. A run in progress is the most recent.
    fn replaces(&self, known: &Self) -> bool {
        self.task == known.task
            || self.ended_at.is_none_or(|end| known.ended_at.is_some_and(|known| known <= end))
    }

    /// After a reboot, only the end of its previous run shows that a running container was there before.
    fn overlaps(&self, started_at: Timestamp, previous_end: Option<Timestamp>) -> bool {
        self.ended_at.is_none_or(|end| {
            started_at < end
                || previous_end
                    .is_some_and(|previous| (self.started_at..end.plus(SHUTDOWN_TIME)).contains(&previous))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbour_has_run_at_the_same_time_as_the_task() {
        let at = |seconds| Timestamp::default().plus(Duration::from_secs(seconds));
        let run = DataRun { task: TaskId(1), started_at: at(100), ended_at: Some(at(200)) };
        #[rustfmt::skip]
        let cases = [ // start of the other container, end of its previous run, is a neighbour
            (150, None,      true),
            (300, None,      false),
            (300, Some(210), true),  // a reboot
            (300, Some(90),  false), // Compose starts the project again that Swarm has taken over
            (400, Some(390), false),
        ];
        for (start, previous_end, expected) in cases {
            assert_eq!(run.overlaps(at(start), previous_end.map(at)), expected, "{start} {previous_end:?}");
        }
    }
}
