//! Endpoints below `/swarm`: initialize, join, leave, inspect, update and unlock a cluster.

use std::future::Future;
use std::sync::Arc;

use control::root_ca::authority::{self, RootCaPlan, RootCaRequest, RotateError};
use model::engine_api::convert::{cluster_spec_from_api, cluster_to_api};
use model::engine_api::swarm::{InitRequest, JoinRequest, SwarmSpec, UnlockKey as UnlockKeyBody};
use model::error_chain::Report;
use model::identity::UnlockKey;
use model::limits::API_REQUEST_TIME_MAX;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::{AccessRole, Cluster, ClusterSpec, NodeRole};
use model::policy::check::check_changed_labels;
use model::policy::table::LabelledObject;
use model::random::SystemRandom;
use model::time::Clock;
use store::Tables;
use system::clock::SystemClock;

use crate::cluster::nodes::reachable;
use crate::cluster::{requests, rules};
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::host::{ApiHost, ClusterControl, LocalState};
use crate::http::error::ApiError;
use crate::http::request::parse_object_version;
use crate::http::response::{self, ApiResult};

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    // Only admins see the join tokens, because a token permits adding a manager to the cluster.
    let cluster = cluster_to_api(cluster(&view.tables)?, call.role() >= AccessRole::Admin)?;
    Ok(view.add_consistency_headers(response::json(&cluster)?))
}

pub(crate) async fn init(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: InitRequest = call.json(context).await?;
    let init = requests::validate_init(request)?;
    match context.host.status().state {
        // Accept a pending state, because the operation in progress may fail and leave the node outside a cluster.
        // `host.init` waits for the operation, and then checks the state.
        LocalState::Inactive | LocalState::Pending => {}
        LocalState::Locked if init.force_new_cluster => return Err(ApiError::locked()),
        LocalState::Active | LocalState::Error(_) if init.force_new_cluster => {
            requests::check_forced_init(&init)?
        }
        LocalState::Active | LocalState::Error(_) | LocalState::Locked => {
            return Err(ApiError::already_member());
        }
    }
    let host = context.host.clone();
    let node =
        run_to_completion(context, ApiError::join_timeout(), async move { host.init(init).await }).await?;
    response::json(&node.to_string())
}

pub(crate) async fn join(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: JoinRequest = call.json(context).await?;
    match context.host.status().state {
        // Accept an active node, because it may have been removed from its cluster while it was stopped, and may not
        // have detected this yet. `host.join` checks this.
        LocalState::Inactive | LocalState::Pending | LocalState::Active => {}
        LocalState::Error(_) | LocalState::Locked => return Err(ApiError::already_member()),
    }
    let join = requests::validate_join(request)?;
    let host = context.host.clone();
    run_to_completion(context, ApiError::join_timeout(), async move { host.join(join).await }).await?;
    Ok(response::empty_ok())
}

pub(crate) async fn leave(context: &ApiContext, call: ApiCall) -> ApiResult {
    let force = call.query().flag("force");
    let status = context.host.status();
    if status.state == LocalState::Inactive {
        return Err(ApiError::not_a_member());
    }
    if !force {
        if status.state == LocalState::Locked {
            return Err(ApiError::unavailable(
                "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.",
            ));
        }
        check_leave(&*context.host, status.role)?;
    }
    let host = context.host.clone();
    run_to_completion(context, ApiError::leave_timeout(), async move { host.leave(force).await }).await?;
    Ok(response::empty_ok())
}

/// Returns an error if this node is a manager, because a manager can only leave with `force`. The error explains the
/// consequences.
fn check_leave(host: &dyn ApiHost, role: Option<NodeRole>) -> Result<(), ApiError> {
    match (host.manager(), role) {
        (Some(control), _) => {
            // This manager's copy of the cluster state is sufficient for the warning, and it is available without a
            // leader.
            let tables = control.local_tables();
            let reachable = reachable(&tables, &*control);
            Err(ApiError::unavailable(rules::leave_warning(Some((&tables, &reachable)))))
        }
        (None, Some(NodeRole::Manager)) => Err(ApiError::unavailable(rules::leave_warning(None))),
        (None, Some(NodeRole::Worker) | None) => Ok(()),
    }
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let read_at = parse_object_version("swarm", call.query().get("version"))?;
    let worker = call.query().strict_flag("rotateWorkerToken")?;
    let manager = call.query().strict_flag("rotateManagerToken")?;
    let unlock_key = call.query().strict_flag("rotateManagerUnlockKey")?;
    let mut spec: SwarmSpec = call.json(context).await?;
    let control = context.control()?;
    let tables = control.read().await?;
    let cluster = cluster(&tables)?;
    // As in Docker, the request contains the complete spec, and omitted members get their defaults. Settings that
    // Docker does not have keep their values instead, because Docker's clients do not send them.
    let ClusterSpec { api_port, liveness, .. } = cluster.spec;
    let base = if worker || manager || unlock_key {
        // Clients that rotate a token or key may send an empty spec. Keep the current spec, because the defaults would
        // disable autolock.
        cluster.spec.clone()
    } else {
        ClusterSpec { api_port, liveness, ..ClusterSpec::default() }
    };
    let certificate_pem = spec.ca_config.signing_ca_cert.clone();
    let key_pem = Sensitive::new(std::mem::take(&mut spec.ca_config.signing_ca_key));
    let spec = cluster_spec_from_api(spec, base)?;
    requests::check_unused_settings(&spec)?;
    check_changed_labels(LabelledObject::Cluster, &cluster.spec.labels, &spec.labels)
        .map_err(|error| ApiError::invalid(error.to_string()))?;
    if unlock_key && !spec.autolock_managers {
        return Err(ApiError::invalid("cannot rotate because autolock is not turned on"));
    }
    let locks = spec.autolock_managers && (unlock_key || cluster.at_rest.unlock_key.is_none());
    let force = spec.force_rotate != cluster.spec.force_rotate;
    let request = RootCaRequest { certificate_pem: &certificate_pem, key_pem: &key_pem, force };
    let authority = next_authority(&*control, cluster, &spec, &request).await.map_err(ApiError::with_code)?;
    let of = authority.as_ref().unwrap_or(&cluster.authority);
    let token = || control.new_join_token(of);
    let rotation = rules::NewClusterKeys {
        worker_token: worker.then(token).transpose()?,
        manager_token: manager.then(token).transpose()?,
        unlock_key: locks.then(|| UnlockKey::generate(&mut SystemRandom).to_text()),
        authority,
    };
    let update = rules::update_cluster(cluster, read_at, spec, rotation).map_err(ApiError::with_code)?;
    // The update contains tokens and keys for the cluster as it was read above, so it is not retried after a conflict.
    change(&*control, &call.caller, |tables| match tables.cluster().map(|now| now.meta.version) {
        Some(version) if version == cluster.meta.version => Ok((vec![update.clone()], ())),
        Some(_) | None => Err(ApiError::out_of_sequence()),
    })
    .await?;
    Ok(response::empty_ok())
}

/// Returns the new certificate authority if this update of the cluster's settings requests another root CA. Returns
/// `None` if the current one remains.
async fn next_authority(
    control: &dyn ClusterControl,
    cluster: &Cluster,
    spec: &ClusterSpec,
    request: &RootCaRequest<'_>,
) -> Result<Option<Authority>, ApiError> {
    let present = &cluster.authority;
    let external = &spec.external_authorities;
    // Nodes reject a certificate whose validity starts in the future.
    let now = control.now().min(SystemClock.now());
    match authority::plan(present, request, external, now) {
        Ok(RootCaPlan::Keep) => Ok(None),
        Ok(RootCaPlan::Replace(authority)) => Ok(Some(authority)),
        Ok(RootCaPlan::ReplaceByExternal { authority, root_pem }) => {
            let outside = authority::signs_for(external, &root_pem, &present.certificate_pem).collect();
            match control.test_external_cas(outside, &root_pem).await {
                Ok(()) => Ok(Some(authority)),
                Err(reason) => Err(ApiError::invalid(format!("{}: {reason:#}", RotateError::NobodySigns))),
            }
        }
        Err(error @ RotateError::Make(_)) => Err(ApiError::internal(Report(&error).to_string())),
        Err(error) => Err(ApiError::invalid(Report(&error).to_string())),
    }
}

/// Returns the current unlock key, or an empty one if autolock is disabled. Reads the latest cluster state instead of
/// this manager's local copy, because an outdated key would not unlock the managers.
pub(crate) async fn unlock_key(context: &ApiContext, _: ApiCall) -> ApiResult {
    let tables = context.control()?.read().await?;
    let key = cluster(&tables)?.at_rest.unlock_key.as_ref();
    response::json(&UnlockKeyBody { unlock_key: key.map(|key| key.reveal().into()).unwrap_or_default() })
}

pub(crate) async fn unlock(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    match context.host.status().state {
        // Accept a pending state, because the daemon may be about to detect that this manager is locked. `host.unlock`
        // waits for the operation in progress, and then checks the state.
        LocalState::Locked | LocalState::Pending => {}
        LocalState::Inactive | LocalState::Active | LocalState::Error(_) => {
            context.control()?;
            return Err(ApiError::not_locked());
        }
    }
    let body: UnlockKeyBody = call.json(context).await?;
    let key = UnlockKey::parse(&body.unlock_key).map_err(|error| ApiError::invalid(error.to_string()))?;
    let host = context.host.clone();
    run_to_completion(context, ApiError::unlock_timeout(), async move { host.unlock(key).await }).await?;
    Ok(response::empty_ok())
}

/// Makes every manager replace its data key. The response does not wait for the managers: each one replaces its key
/// independently, and `/swarm/x/raft` on each manager shows the version of its key.
pub(crate) async fn rotate_data_keys(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    change(&*control, &call.caller, |tables| Ok((vec![rules::rotate_data_keys(cluster(tables)?)], ())))
        .await?;
    Ok(response::empty_ok())
}

/// Runs `change` to completion, even if the client disconnects. Waits for the result for at most
/// `API_REQUEST_TIME_MAX`, and then returns the error `too_late` while `change` continues.
async fn run_to_completion<T: Send + 'static>(
    context: &ApiContext,
    too_late: ApiError,
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    let running = context.tasks.spawn(change);
    match tokio::time::timeout(API_REQUEST_TIME_MAX, running).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Err(ApiError::internal("the node stopped during the operation")),
        Err(_) => Err(too_late),
    }
}

fn cluster(tables: &Tables) -> Result<&Arc<Cluster>, ApiError> {
    tables.cluster().ok_or_else(|| ApiError::not_found("the cluster is not initialized yet"))
}
