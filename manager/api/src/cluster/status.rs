//! Endpoints below `/swarm/x/` that show the state of this node, and that inject faults in a lab. Docker has no such
//! endpoints.

use control::problems::find_for_production;
use control::problems::known::{self, KNOWN_PROBLEMS_MAX};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use model::engine_api::access::CallerInfo;
use model::engine_api::problem::KnownProblemRequest;
use model::engine_api::program::ManagerList;
use model::metrics;
use model::object::Cluster;
use store::{ObjectWrite, ProposedChange};

use crate::access::redact;
use crate::context::{ApiCall, ApiContext, change};
use crate::host::LabFault;
use crate::http::body::full_body;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

/// Returns the state of the Raft group, as this manager knows it. Needs no leader, so that it also works while other
/// endpoints fail.
pub(crate) async fn raft(context: &ApiContext, _: ApiCall) -> ApiResult {
    response::json(&context.control()?.raft_status())
}

/// Returns the identity and the role of the caller, so that clients can omit what the role does not permit.
pub(crate) async fn caller(context: &ApiContext, call: ApiCall) -> ApiResult {
    context.control()?; // fails on a worker, because only managers know the role of its users
    let stacks = context.limit.as_ref().map(|limit| limit.stacks.patterns()).unwrap_or_default();
    response::json(&CallerInfo { who: call.caller.audit_who(), stacks })
}

/// Returns the problems of the cluster, as this manager knows them. Needs no leader, because the lack of a leader is one
/// of these problems. With `production=true`, the problems include what the cluster lacks for production.
pub(crate) async fn problems(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let for_production = call.query().flag("production");
    if for_production {
        context.require_whole_cluster()?;
    }
    let finding = context.compute(move || {
        let missing = for_production.then(|| control.find_problems(find_for_production));
        [control.problems(), missing.unwrap_or_default()].concat()
    });
    let mut problems = finding.await?;
    problems.iter_mut().for_each(|problem| redact::problem(call.role(), problem));
    response::json(&problems)
}

/// Marks the selected problems as known, or removes their marks. Also removes the marks of problems that have ended.
pub(crate) async fn mark_problems(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: KnownProblemRequest = call.json(context).await?;
    let control = context.control()?;
    let finding = context.compute({
        let control = control.clone();
        move || [control.problems(), control.find_problems(find_for_production)].concat()
    });
    let (selected, others): (Vec<_>, Vec<_>) =
        finding.await?.into_iter().partition(|problem| known::is_selected(problem, &request.selector));
    if selected.is_empty() {
        return Err(ApiError::invalid(format!(
            "no problem matches '{}'. `swarm doctor --all` lists the problems",
            shortened(&request.selector)
        )));
    }
    change(&*control, &call.caller, |tables| {
        let mut next = Cluster::clone(tables.cluster().ok_or_else(ApiError::manager_not_ready)?);
        next.known_problems = known::marks_of(&next.known_problems, &others);
        if request.known {
            next.known_problems.extend(selected.iter().map(|problem| known::mark(problem, control.now())));
        }
        if next.known_problems.len() > KNOWN_PROBLEMS_MAX {
            return Err(ApiError::invalid(format!(
                "cannot mark more than {KNOWN_PROBLEMS_MAX} problems as known"
            )));
        }
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    response::json(&selected)
}

/// Returns a warning if a manager cannot connect to this node, and otherwise `null`.
pub(crate) async fn way_back(context: &ApiContext, _: ApiCall) -> ApiResult {
    response::json(&context.host.test_way_back().await)
}

pub(crate) async fn gossip(context: &ApiContext, _: ApiCall) -> ApiResult {
    response::json(&context.host.gossip())
}

/// Returns the state of the routing mesh on this node. Also works on workers and without a reachable manager, like the
/// mesh itself.
pub(crate) async fn mesh(context: &ApiContext, _: ApiCall) -> ApiResult {
    context.require_whole_cluster()?;
    response::json(&context.host.mesh().await.ok_or_else(ApiError::not_a_member)?)
}

pub(crate) async fn metrics(context: &ApiContext, _: ApiCall) -> ApiResult {
    context.require_whole_cluster()?;
    let mut response = hyper::Response::new(full_body(context.host.metrics().await));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(metrics::CONTENT_TYPE));
    Ok(response)
}

/// Returns the latest log lines and the crash reports of this daemon.
pub(crate) async fn debug(context: &ApiContext, _: ApiCall) -> ApiResult {
    response::json(&context.host.debug())
}

/// Disconnects this node from all other nodes, by dropping all packets. Works only in a test cluster that `swarm lab`
/// has created.
pub(crate) async fn cut(context: &ApiContext, _: ApiCall) -> ApiResult {
    context.host.inject_fault(LabFault::Cut)?;
    Ok(response::empty_ok())
}

/// Reconnects this node after `cut`. Works only in a test cluster that `swarm lab` has created.
pub(crate) async fn heal(context: &ApiContext, _: ApiCall) -> ApiResult {
    context.host.inject_fault(LabFault::Heal)?;
    Ok(response::empty_ok())
}

/// Never waits for a leader, because clients select a manager with this request before each command.
pub(crate) async fn managers(context: &ApiContext, _: ApiCall) -> ApiResult {
    let control = context.control()?;
    let tables = control.local_tables();
    let cluster = tables.cluster().ok_or_else(ApiError::manager_not_ready)?;
    let addresses =
        tables.managers().filter_map(|node| Some((node.id.to_string(), node.manager.clone()?.addr)));
    response::json(&ManagerList {
        cluster_id: cluster.id.to_string(),
        node_id: context.host.node().ok_or_else(ApiError::manager_not_ready)?.to_string(),
        has_leader: control.leader().is_some(),
        addresses: addresses.collect(),
    })
}
