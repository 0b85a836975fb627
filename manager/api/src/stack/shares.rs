//! Handlers that list, add and remove what admins have shared with stacks.

use std::collections::BTreeSet;

use model::engine_api::access::{ShareRequest, ShareSummary};
use model::object::name_pattern::NamePattern;
use model::object::stack_access::{METADATA_SERVER, PROMETHEUS_SERVER, SharedKind, StackShare};
use model::object::{Cluster, UnknownWord};
use store::{ObjectWrite, ProposedChange, Tables};

use crate::access::references::{describe, forbidden_in_use};
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

/// Maximum number of shares in a cluster. Further shares are rejected.
const SHARES_MAX: usize = 2_000;

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let shown = view.tables.stack_access().shares.iter().map(|share| ShareSummary {
        stack: share.stack.to_string(),
        kind: share.kind.to_string(),
        name: share.name.to_string(),
    });
    Ok(view.add_consistency_headers(response::json(&shown.collect::<Vec<_>>())?))
}

pub(crate) async fn share(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let added = requested(context, &mut call).await?;
    change(&*context.control()?, &call.caller, |tables| {
        let shares = &tables.stack_access().shares | &added;
        if shares.len() > SHARES_MAX {
            return Err(ApiError::conflict(format!(
                "a cluster can have {SHARES_MAX} shares: replace some of them with patterns"
            )));
        }
        Ok((vec![with_shares(tables, shares)?], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Refuses the removal of a share that a service needs, because its tasks would keep their access.
pub(crate) async fn unshare(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let removed = requested(context, &mut call).await?;
    change(&*context.control()?, &call.caller, |tables| {
        let shares = &tables.stack_access().shares;
        if let Some(StackShare { stack, kind, name }) = removed.difference(shares).next() {
            return Err(ApiError::not_found(format!(
                "{kind} {name} is not shared with {stack}: see `swarm stack shares`"
            )));
        }
        let change = with_shares(tables, shares - &removed)?;
        let mut after = tables.clone();
        change.preview(&mut after);
        for service in tables.services.iter() {
            if let Some(needed) =
                forbidden_in_use(&after, service).difference(&forbidden_in_use(tables, service)).next()
            {
                return Err(ApiError::conflict(format!(
                    "service {} uses the {}. Change or remove the service first",
                    service.name(),
                    describe(needed, ' ')
                )));
            }
        }
        Ok((vec![change], ()))
    })
    .await?;
    Ok(response::no_content())
}

async fn requested(context: &ApiContext, call: &mut ApiCall) -> Result<BTreeSet<StackShare>, ApiError> {
    let request: ShareRequest = call.json(context).await?;
    request.objects.iter().map(|object| parse(&call.name, object)).collect()
}

fn parse(stack: &str, object: &str) -> Result<StackShare, ApiError> {
    let invalid =
        |advice: &str| ApiError::invalid(format!("invalid object '{}': {advice}", shortened(object)));
    let pattern =
        |text: &str| text.parse::<NamePattern>().map_err(|error| ApiError::invalid(error.to_string()));
    let (kind, name) =
        object.split_once('=').ok_or_else(|| invalid("use KIND=NAME, such as network=proxy"))?;
    let kind = kind.parse().map_err(|error: UnknownWord| ApiError::invalid(error.to_string()))?;
    let name = match kind {
        SharedKind::Port => name.parse::<u16>().map_err(|_| invalid("use the number of a port"))?.to_string(),
        SharedKind::Server if ![METADATA_SERVER, PROMETHEUS_SERVER].contains(&name) => {
            return Err(invalid("the servers are metadata and prometheus"));
        }
        SharedKind::Domain => name.to_ascii_lowercase(),
        _ => name.into(),
    };
    Ok(StackShare { stack: pattern(stack)?, kind, name: pattern(&name)? })
}

fn with_shares(tables: &Tables, shares: BTreeSet<StackShare>) -> Result<ProposedChange, ApiError> {
    let mut next = Cluster::clone(tables.cluster().ok_or_else(ApiError::manager_not_ready)?);
    next.stack_access.shares = shares;
    Ok(ProposedChange::Cluster(ObjectWrite::update(next)))
}
