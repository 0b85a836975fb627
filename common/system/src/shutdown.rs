//! Orderly shutdown of background tasks (tokio tasks, not tasks of a service): each one has an owner, which signals it
//! to stop and waits for its end.

use std::cell::Cell;
use std::future::{Future, poll_fn};

use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};
use tokio_util::task::TaskTracker;

thread_local! {
    static WAKE_UPS: Cell<u64> = const { Cell::new(0) };
}

/// Returns how often background tasks have run on this thread. Simulations use it to detect wake-ups.
pub fn wake_ups() -> u64 {
    WAKE_UPS.get()
}

/// Owner of a group of background tasks. Clones refer to the same group.
#[derive(Clone, Debug, Default)]
pub struct BackgroundTasks {
    token: CancellationToken,
    tracker: TaskTracker,
}

impl BackgroundTasks {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a separate group that is also signalled to stop when this group is. `stop` of this group does not wait
    /// for the tasks of the new group.
    pub fn child(&self) -> Self {
        Self { token: self.token.child_token(), tracker: TaskTracker::new() }
    }

    /// Spawns a background task that runs until it completes. A task without a natural end must watch `stopping()`,
    /// because `stop` waits for it.
    pub fn spawn<F>(&self, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_boxed(Box::pin(future))
    }

    /// Spawns a boxed future. Tokio's code is compiled again for each type of future, so all tasks with the same output
    /// share one type.
    #[expect(clippy::disallowed_methods, reason = "the only place that spawns tasks")]
    fn spawn_boxed<T: Send + 'static>(&self, mut future: BoxFuture<'static, T>) -> JoinHandle<T> {
        tokio::spawn(self.tracker.track_future(poll_fn(move |context| {
            WAKE_UPS.set(WAKE_UPS.get() + 1);
            future.as_mut().poll(context)
        })))
    }

    /// Spawns a background task that is dropped when the group stops. The future must therefore tolerate cancellation
    /// at any `await`.
    pub fn spawn_until_stopped<F>(&self, future: F) -> JoinHandle<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed_until_stopped(Box::pin(future))
    }

    fn spawn_boxed_until_stopped(&self, future: BoxFuture<'static, ()>) -> JoinHandle<()> {
        // Checking a token for cancellation takes its lock. Each task has its own token, so threads do not wait for it.
        let token = self.token.child_token();
        self.spawn(async move {
            tokio::select! {
                () = token.cancelled() => {}
                () = future => {}
            }
        })
    }

    /// Waits until the group is signalled to stop.
    pub fn stopping(&self) -> WaitForCancellationFuture<'_> {
        self.token.cancelled()
    }

    /// Returns `true` after the group was signalled to stop.
    pub fn is_stopping(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Returns the token that signals the group to stop. Cancelling the token also stops the group, but does not wait
    /// for its tasks.
    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// Signals all tasks of the group to stop, and waits until they have ended.
    pub async fn stop(&self) {
        self.token.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}
