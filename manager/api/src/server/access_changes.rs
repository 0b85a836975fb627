//! Detects when clients with open connections may have lost their access.

use std::sync::Arc;
use std::time::Duration;

use store::AppliedChange;
use tokio::sync::watch;
use tracing::info;

use crate::access::caller::ApiCaller;
use crate::http::connection::ApiClientConnection;
use crate::router::Router;

/// Interval at which the access of open connections is checked again, even without a change.
const ACCESS_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// Increases `checks` after every change for which `can_affect` returns `true`, and at least once per second. Each
/// increase makes the open connections check whether their clients still have access.
pub async fn watch_access(
    router: Arc<Router>,
    checks: watch::Sender<u64>,
    can_affect: fn(&AppliedChange) -> bool,
) {
    loop {
        checks.send_modify(|count| *count += 1);
        let Some(control) = router.context.host.manager() else {
            tokio::time::sleep(ACCESS_CHECK_PERIOD).await;
            continue;
        };
        let feed = control.store().feed();
        let mut version = feed.applied_version();
        let changed = async {
            while let Ok((changes, next)) = feed.wait_for_changes_after(version).await {
                version = next;
                if changes.iter().any(can_affect) {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(ACCESS_CHECK_PERIOD, changed).await; // check again even without a change
    }
}

/// Closes the connection of a task when the task has lost its role. Returns when the connection has ended.
pub fn close_after_grant(
    router: Arc<Router>,
    caller: Arc<ApiCaller>,
    connection: &ApiClientConnection,
) -> impl Future<Output = ()> + use<> {
    let permit = Arc::downgrade(&connection.permit);
    let cut = connection.cut.clone();
    async move {
        loop {
            // Wait before the first check, so that a task without the role receives an error before its connection closes.
            tokio::time::sleep(ACCESS_CHECK_PERIOD).await;
            if permit.strong_count() == 0 {
                return;
            }
            if let Err(error) = router.check(&caller) {
                info!(
                    from = caller.from,
                    reason = error.message,
                    "closed API connection, the task lost its role"
                );
                return cut.cancel();
            }
        }
    }
}
