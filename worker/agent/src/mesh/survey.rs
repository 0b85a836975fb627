//! Finds out in advance where the tasks of this node listen, so that the traffic process reaches them without a daemon.
//!
//! Programs open their ports some time after their start, and nothing reports it. New tasks are therefore checked a
//! few times, and tasks that share the addresses of the node are checked regularly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::object::TaskId;
use model::object::ports::PortProtocol;
use tokio::time::{Instant, sleep, timeout_at};
use traffic::orders::TaskLocation;
use traffic::socket_table;

use super::MeshState;
use crate::machine::{holder, procfs};

/// Time between two rounds while there are new tasks.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The rounds after its start in which a new task is checked.
const NEW_TASK_ROUNDS: [u32; 4] = [1, 4, 12, 32];
/// Interval at which all tasks are checked.
const SURVEY_PERIOD: Duration = Duration::from_secs(20);

/// Keeps the values of `MeshState::locations` up to date. Runs until the mesh stops.
pub(super) async fn follow(inner: Arc<MeshState>) {
    let mut locations = inner.locations.subscribe();
    // Number of rounds that each task has seen.
    let mut ages: BTreeMap<TaskId, u32> = BTreeMap::new();
    let mut next_survey = Instant::now() + SURVEY_PERIOD;
    loop {
        if ages.values().all(|age| NEW_TASK_ROUNDS.iter().all(|round| age >= round)) {
            let _ = timeout_at(next_survey, locations.changed()).await;
        }
        sleep(ROUND_PAUSE).await;
        let is_survey = Instant::now() >= next_survey;
        if is_survey {
            next_survey = Instant::now() + SURVEY_PERIOD;
        }
        let mut due = locations.borrow_and_update().clone();
        ages =
            due.keys().map(|task| (*task, ages.get(task).map_or(1, |age| age.saturating_add(1)))).collect();
        due.retain(|task, TaskLocation { addresses, .. }| {
            let can_change = addresses.addresses.is_empty() || addresses.host_process.is_some();
            can_change && (is_survey || NEW_TASK_ROUNDS.contains(&ages[task]))
        });
        for (task, location) in &mut due {
            if location.addresses.addresses.is_empty() {
                location.addresses = inner.agent.find_addresses(*task).await.unwrap_or_default();
            }
        }
        let Ok(found) = tokio::task::spawn_blocking(move || with_sockets(due)).await else { return };
        inner.locations.send_if_modified(|known| {
            let mut is_changed = false;
            for (task, location) in found {
                if let Some(known) = known.get_mut(&task) {
                    is_changed |= *known != location;
                    *known = location;
                }
            }
            is_changed
        });
    }
}

/// Adds the listening sockets of the tasks that share the addresses of this node.
fn with_sockets(mut locations: BTreeMap<TaskId, TaskLocation>) -> BTreeMap<TaskId, TaskLocation> {
    if locations.values().all(|location| location.addresses.host_process.is_none()) {
        return locations;
    }
    let bound = [PortProtocol::Tcp, PortProtocol::Udp].map(|protocol| socket_table::bound(protocol, 0));
    let sockets: Vec<u64> = bound.iter().flatten().map(|socket| socket.inode).collect();
    let processes = procfs::all();
    for location in locations.values_mut() {
        let Some(first) = location.addresses.host_process else { continue };
        let holders =
            holder::find_holders(&sockets, [first].into_iter().chain(procfs::descendants(first, &processes)));
        location.sockets = holders.iter().map(|holder| holder.inode).collect::<BTreeSet<_>>();
    }
    locations
}
