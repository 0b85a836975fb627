//! Endpoints for upgrades: they show and raise the feature level of the cluster, and compare the states of managers.

use std::io::{self, Write};

use aws_lc_rs::digest::{Context, SHA256};
use control::upgrades::level::{raise, upgrade_status};
use futures_util::future::join_all;
use model::engine_api::upgrade::StateDigest;
use model::identity::token::to_hex;
use model::object::FeatureLevel;
use store::Tables;
use store::format::write_tables;

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    Ok(view.add_consistency_headers(response::json(&upgrade_status(&view.tables))?))
}

/// Raises the cluster's level to the highest one that all managers support, and returns the new status. Succeeds without a
/// change if no node supports a higher level.
pub(crate) async fn finish(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.read().await?;
    let status = upgrade_status(&tables);
    let Some(level) = status.next_level.map(FeatureLevel) else { return response::json(&status) };
    let objections = if status.blockers.is_empty() {
        current_objections(&*control, &tables, level).await
    } else {
        status.blockers_text()
    };
    if !objections.is_empty() {
        return Err(ApiError::precondition(format!(
            "cannot raise the feature level to {level}: {objections}. Start the newer version on these managers, or \
             demote them"
        )));
    }
    change(&*control, &call.caller, |tables| {
        let cluster = tables.cluster().filter(|cluster| cluster.level < level);
        Ok((cluster.map(|cluster| raise(cluster, level)).into_iter().collect(), ()))
    })
    .await?;
    response::json(&upgrade_status(&control.local_tables()))
}

/// Queries all managers, and describes those that do not confirm `level`. The store is not sufficient: it needs some
/// seconds to record that a manager was killed, and the manager can return with the older version.
async fn current_objections(control: &dyn ClusterControl, tables: &Tables, level: FeatureLevel) -> String {
    let queries = tables.managers().map(|manager| async move {
        match control.level_max_of(manager.id).await {
            Some(supported) if supported >= level => None,
            Some(supported) => Some(format!("{} only supports level {supported}", manager.hostname_or_id())),
            None => Some(format!("{} does not respond", manager.hostname_or_id())),
        }
    });
    join_all(queries.collect::<Vec<_>>()).await.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Returns a digest of the state that this manager has applied. Needs no leader.
pub(crate) async fn digest(context: &ApiContext, _: ApiCall) -> ApiResult {
    let tables = context.control()?.local_tables();
    let digest = context.compute(move || {
        let mut hasher = StateHasher(Context::new(&SHA256));
        write_tables(&tables, &mut hasher).expect("hashing cannot fail");
        let digest = to_hex(hasher.0.finish().as_ref());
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
