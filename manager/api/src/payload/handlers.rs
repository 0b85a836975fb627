//! Handlers of `/secrets` and `/configs`: list, inspect, create, update and remove. Also handles the extensions
//! `rotate` and `history` under `/swarm/x/`. Secrets and configs share all of this code.

use std::sync::Arc;

use model::engine_api::convert::{payload_data_from_api, payload_spec_from_api, payload_to_api};
use model::engine_api::payload::{
    PayloadCreated, PayloadSpec as ApiPayloadSpec, RotateRequest, Rotated, RotatedService,
};
use model::object::{Payload, PayloadId, PayloadKind};
use model::random::SystemRandom;

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::filter::Filters;
use crate::http::request::{RequestTarget, parse_object_version};
use crate::http::response::{self, ApiResult};
use crate::lookup;
use crate::payload::rotation::{self, PayloadRotation};
use crate::payload::rules;

const FILTER_KEYS: [&str; 5] = ["id", "label", "name", "names", "selector"];

/// Returns whether a path refers to secrets or configs, for paths such as `/secrets/…` and `/swarm/x/secrets/…`.
fn kind_of(target: &RequestTarget) -> PayloadKind {
    let is_secret = target.segments.iter().take(3).any(|segment| segment == "secrets");
    if is_secret { PayloadKind::Secret } else { PayloadKind::Config }
}

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let filters = Filters::parse(call.query().get("filters"), &FILTER_KEYS)?;
    let view = ClusterView::of(context, call.query()).await?;
    let payloads = view.tables.payloads.iter();
    let wanted = payloads.filter(|payload| payload.kind == kind && matches(&filters, payload));
    Ok(view.add_consistency_headers(response::json_list(wanted.cloned().collect(), payload_to_api)))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let name = &call.name;
    let view = ClusterView::of(context, call.query()).await?;
    let payload: Arc<Payload> = lookup::payload(&view.tables, kind, name)?;
    Ok(view.add_consistency_headers(response::json(&payload_to_api(&payload))?))
}

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let spec: ApiPayloadSpec = call.json(context).await?;
    let spec = payload_spec_from_api(kind, spec)?;
    let control = context.control()?;
    let id = PayloadId::generate(&mut SystemRandom);
    change(&*control, &call.caller, |tables| {
        Ok((vec![rules::create(tables, id, kind, spec.clone(), control.now())?], ()))
    })
    .await
    .map_err(|error| {
        if error.kind == ApiErrorKind::NameConflict {
            rules::name_taken_error(kind, &spec.0.name)
        } else {
            error
        }
    })
    .map_err(ApiError::with_code)?;
    response::created(&PayloadCreated { id: id.to_string() })
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let read_at = parse_object_version(&kind.to_string(), call.query().get("version"))?;
    let spec: ApiPayloadSpec = call.json(context).await?;
    let name = &call.name;
    let spec = payload_spec_from_api(kind, spec)?;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let payload = lookup::payload(tables, kind, name)?;
        let updated = rules::update(&payload, read_at, spec.clone());
        Ok((vec![updated.map_err(ApiError::with_code)?], ()))
    })
    .await?;
    Ok(response::empty_ok())
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let name = &call.name;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let removed = rules::remove(tables, &*lookup::payload(tables, kind, name)?);
        Ok((vec![removed.map_err(ApiError::with_code)?], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Handles `POST /swarm/x/{secrets,configs}/{name}/rotate`, which replaces the data of a secret or config and updates
/// the services that use it.
pub(crate) async fn rotate(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let request: RotateRequest = call.json(context).await?;
    let name = &call.name;
    let data = payload_data_from_api(kind, request)?;
    let control = context.control()?;
    let mut rotation = PayloadRotation::default();
    let mut id = None::<String>;
    while !rotation.complete {
        let next = change(&*control, &call.caller, |tables| {
            let payload = lookup::payload(tables, kind, id.as_deref().unwrap_or(name))?;
            let (changes, next) = rotation::step(tables, &payload, &data, &rotation, control.now())?;
            Ok((changes, (payload.id, next)))
        });
        let (found, next) = next.await?;
        id = Some(found.to_string());
        rotation = next;
    }
    let services =
        rotation.updated_services.into_iter().map(|(id, name)| RotatedService { id: id.to_string(), name });
    response::json(&Rotated { version: rotation.number, services: services.collect() })
}

/// Handles `GET /swarm/x/{secrets,configs}/{name}/history`, which lists the stored versions of a secret or config.
pub(crate) async fn history(context: &ApiContext, call: ApiCall) -> ApiResult {
    let kind = kind_of(&call.target);
    let name = &call.name;
    let view = ClusterView::of(context, call.query()).await?;
    let payload = lookup::payload(&view.tables, kind, name)?;
    Ok(view.add_consistency_headers(response::json(&rotation::history(&view.tables, &payload))?))
}

fn matches(filters: &Filters, payload: &Payload) -> bool {
    filters.prefix("id", &payload.id)
        && filters.prefix("name", &payload.spec.name)
        && filters.any("names", |name| name == payload.spec.name)
        && filters.labels("label", &payload.spec.labels)
        && filters.selects(&payload.spec.labels)
}
