//! Endpoints for upgrades: they show and raise the feature level of the cluster, and compare the states of managers.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, SHA256};
use cluster_state::decide::upgrade::{raise, upgrade_status};
use cluster_state::store::format::write_tables;
use cluster_state::store::{ProposedChange, Tables};
use common::engine_api::upgrade::StateDigest;
use common::object::FeatureLevel;

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(&*context.host, call.query()).await?;
    Ok(view.add_consistency_headers(response::json(&upgrade_status(&view.tables))?))
}

/// Raises the cluster's level to the highest one that all managers support, and returns the new status. Succeeds without a
/// change if no node supports a higher level.
pub(crate) async fn finish(context: &ApiContext, _: ApiCall) -> ApiResult {
    let control = context.control()?;
    change(&*control, |tables| Ok((finishing_change(tables)?.into_iter().collect(), ()))).await?;
    response::json(&upgrade_status(&control.local_tables()))
}

fn finishing_change(tables: &Tables) -> Result<Option<ProposedChange>, ApiError> {
    let status = upgrade_status(tables);
    let (Some(cluster), Some(next)) = (tables.cluster(), status.next_level) else { return Ok(None) };
    if !status.blockers.is_empty() {
        return Err(ApiError::precondition(format!(
            "cannot raise the feature level to {next}: {}. Start the newer version on these managers, or demote them",
            status.blockers_text()
        )));
    }
    // Immediately after a downgrade, the store still contains the description of the newer version.
    let level = FeatureLevel(next);
    if level > common::program::level_max() {
        return Err(ApiError::precondition(format!("this manager does not support feature level {level}")));
    }
    Ok(Some(raise(cluster, level)))
}

/// Returns a digest of the state that this manager has applied. Needs no leader.
pub(crate) async fn digest(context: &ApiContext, _: ApiCall) -> ApiResult {
    let tables = context.control()?.local_tables();
    let digest = context.compute(move || {
        let mut hasher = StateHasher(Context::new(&SHA256));
        write_tables(&tables, &mut hasher).expect("hashing cannot fail");
        let digest = hasher.0.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        StateDigest { applied_index: tables.version.0, digest }
    });
    response::json(&digest.await?)
}

struct StateHasher(Context);

impl Write for StateHasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
