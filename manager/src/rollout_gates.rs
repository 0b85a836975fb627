//! Checks the gates of rollouts, for as long as this manager is the leader.
//!
//! Not here: the decisions (`rollout` of the state).

use std::sync::Arc;
use std::time::Duration;

use cluster_state::rollout::RolloutWatch;
use common::time::Clock;
use futures_util::{StreamExt, stream};
use tokio::time::sleep;

use crate::api::ClusterControl;
use crate::load::LeaderLoad;

/// Pause between two checks. It is shorter than `LOAD_REPORT_PAUSE_MIN`, so that each report of a node is counted.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of writes at the same time. Further ones wait.
const WRITES_MAX: usize = 32;

/// Runs until it is dropped.
pub async fn watch_rollouts(control: Arc<dyn ClusterControl>, clock: Arc<dyn Clock>, load: LeaderLoad) {
    let (mut watch, mut term, mut checked_at) = (RolloutWatch::default(), None, clock.monotonic());
    loop {
        sleep(CHECK_PAUSE).await;
        let Some((tables, lead)) = control.tables_if_leader() else { continue };
        if term.replace(lead) != Some(lead) {
            watch = RolloutWatch::default();
        }
        let traffic = load.rollout_traffic(&tables, checked_at);
        checked_at = clock.monotonic();
        let changes = watch.decide(&tables, &traffic, checked_at, control.now());
        // After a failed write, the next check makes the same decision.
        let write = async |change| drop(control.propose_in_term(lead, vec![change]).await);
        stream::iter(changes).for_each_concurrent(WRITES_MAX, write).await;
    }
}
