//! Follows the activity of a connection or a UDP flow: counts its bytes, and finds out when it is idle or quiet.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::limits::MESH_STALL_MAX;
use model::wire::mesh::MeshAccess;
use tokio::time::Instant;

use crate::gate::quiet_time;
use crate::progress::Progress;
use crate::stats::CountedConnection;

/// How long a connection with time limits can be idle after one side has finished sending. Then it is reset.
pub const HALF_CLOSED_IDLE_MAX: Duration = Duration::from_secs(10 * 60);
/// Minimum idle time of a quiet connection that has never transferred data. Its client is probably about to send a request,
/// and can need more than a second for this on an overloaded machine.
const FRESH_QUIET_MIN: Duration = Duration::from_secs(2);

pub struct ConnectionActivity<'a> {
    pub progress: &'a Progress,
    /// `false` between tasks. As on a bridge, only the programs decide how long such a connection lasts.
    pub has_time_limits: bool,
    /// `true` for a route, which closes the connection to a stopping task after the response.
    pub ends_with_response: bool,
    /// Statistics to which the bytes of the connection are added.
    tally: Option<&'a CountedConnection>,
    /// `true` if the last bytes came from the task, or if no bytes have been sent yet. Otherwise, a request may be in
    /// progress.
    is_task_last_sender: AtomicBool,
    /// `true` until the first bytes of the connection are transferred, in either direction.
    is_fresh: AtomicBool,
    /// `true` after one side has closed its direction.
    is_half_closed: AtomicBool,
}

impl<'a> ConnectionActivity<'a> {
    pub fn new(access: MeshAccess, progress: &'a Progress, tally: Option<&'a CountedConnection>) -> Self {
        progress.record();
        Self {
            progress,
            has_time_limits: !matches!(access, MeshAccess::Network { .. }),
            ends_with_response: access == MeshAccess::Route,
            tally,
            is_task_last_sender: AtomicBool::new(true),
            is_fresh: AtomicBool::new(true),
            is_half_closed: AtomicBool::new(false),
        }
    }

    /// Records that `bytes` bytes were received, from the task or from the client.
    pub fn record(&self, from_task: bool, bytes: usize) {
        if let Some(tally) = self.tally {
            tally.add(from_task, bytes);
        }
        self.progress.record();
        self.is_task_last_sender.store(from_task, Ordering::Relaxed);
        self.is_fresh.store(false, Ordering::Relaxed);
    }

    pub fn record_half_close(&self) {
        self.is_half_closed.store(true, Ordering::Relaxed);
    }

    /// Returns how long one side can stop reading while data waits for it.
    pub fn stall_max(&self) -> Duration {
        if self.has_time_limits { MESH_STALL_MAX } else { Duration::MAX }
    }

    /// Waits until no bytes have been transferred for `limit`. After one side has closed its direction, `limit` is at
    /// most `HALF_CLOSED_IDLE_MAX`.
    pub async fn wait_until_idle(&self, limit: Duration) {
        loop {
            let half_closed = self.is_half_closed.load(Ordering::Relaxed);
            let limit = if half_closed { limit.min(HALF_CLOSED_IDLE_MAX) } else { limit };
            let ends = self.progress.moved_at() + limit;
            if Instant::now() >= ends {
                return;
            }
            // One side can close its direction during the sleep, so never sleep longer than the shorter limit.
            tokio::time::sleep_until(ends.min(Instant::now() + HALF_CLOSED_IDLE_MAX)).await;
        }
    }

    /// Waits until probably no request is in progress. This is only a guess, so it must not end a TCP connection. `ends` is the
    /// time of the stop signal.
    pub async fn wait_until_quiet(&self, ends: Instant) {
        loop {
            let now = Instant::now();
            let quiet = quiet_time(ends.saturating_duration_since(now));
            let quiet =
                if self.is_fresh.load(Ordering::Relaxed) { quiet.max(FRESH_QUIET_MIN) } else { quiet };
            let enough = self.progress.moved_at() + quiet;
            if self.is_task_last_sender.load(Ordering::Relaxed) && now >= enough {
                return;
            }
            // If the client was the last sender, it is waiting for a response. The minimum pause then avoids a busy loop.
            tokio::time::sleep_until(enough.max(now + quiet / 4)).await;
        }
    }
}
