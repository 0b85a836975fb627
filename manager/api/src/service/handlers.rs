//! Handlers of `/services`: list, inspect, create, update and remove services. Also handles the extensions `rebalance`,
//! `pause`, `resume` and `history` under `/swarm/x/services/`.
//!
//! Not here: which specs are valid (`rules`), why tasks fail or wait (`explain`), and logs (`logs`).

use std::sync::Arc;

use control::placement::FreeResources;
use control::problems::{PortWarnings, closed_ports};
use control::services::OrderReason;
use hyper::StatusCode;
use model::engine_api::convert::{
    complete_settings, insert_defaults, service_spec_from_api, service_to_api, virtual_ip_to_api,
};
use model::engine_api::service::{
    Service as ApiService, ServiceCreated, ServiceSpec as ApiServiceSpec, ServiceUpdated,
};
use model::limits::REGISTRY_AUTH_BYTES_MAX;
use model::object::registry::registry_of;
use model::object::scaling::{replicas, set_scaled_replicas};
use model::object::sensitive::Sensitive;
use model::object::{AccessRole, Service, ServiceId, ServiceMode, ServiceSpec, TaskSpec};
use model::policy::group::main_service_name;
use model::random::SystemRandom;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::access::redact;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::filter::Filters;
use crate::http::request::{parse_object_version, shortened};
use crate::http::response::{self, ApiResult};
use crate::image::find_content;
use crate::lookup;
use crate::service::count::docker_status;
use crate::service::read_back;
use crate::service::rules::{self, NODE_NETWORKS, RequestedSpec, history, rollout};

/// Maximum number of random names that are tried for a service that was created without a name.
const RANDOM_NAME_ATTEMPTS_MAX: usize = 16;
/// With up to this number of nodes and tasks, a forecast is too short to be worth another thread.
const QUICK_FORECAST_OBJECTS_MAX: usize = 1_000;

const FILTER_KEYS: [&str; 6] = ["id", "label", "mode", "name", "runtime", "selector"];
const MODES: [&str; 4] = ["global", "global-job", "replicated", "replicated-job"];
/// Value of the header `X-Registry-Auth` that Docker's client sends without credentials: an empty JSON object in
/// base64.
const NO_CREDENTIALS: &str = "e30=";

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let filters = Filters::parse(call.query().get("filters"), &FILTER_KEYS)?;
    filters.check_words("mode", &MODES)?;
    let with_status = call.query().flag("status");
    let view = ClusterView::of(context, call.query()).await?;
    let services =
        view.tables.services.iter().filter(|service| matches(&filters, service)).cloned().collect();
    let tables = view.tables.clone();
    let role = call.role();
    let is_from_swarm = call.is_from_swarm();
    let port_warnings = PortWarnings::of(&tables);
    Ok(view.add_consistency_headers(response::json_list(services, move |service: &Service| {
        let service_status = with_status.then(|| docker_status(&tables, service));
        let warnings = port_warnings.about(service);
        ApiService { service_status, warnings, ..shown(&tables, service, role, is_from_swarm) }
    })))
}

pub(crate) async fn inspect(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let with_defaults = call.query().flag("insertDefaults");
    let view = ClusterView::of(context, call.query()).await?;
    let found = lookup::service(&view.tables, name)?;
    let mut service = shown(&view.tables, &found, call.role(), call.is_from_swarm());
    service.warnings = PortWarnings::of(&view.tables).about(&found);
    service.warnings.extend(closed_ports(&view.tables, &found));
    if with_defaults {
        insert_defaults(&mut service.spec, OrderReason::without_setting(&view.tables, &found).order());
        service.endpoint.spec = service.spec.endpoint_spec.clone().unwrap_or_default();
    }
    Ok(view.add_consistency_headers(response::json(&service)?))
}

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let spec: ApiServiceSpec = call.json(context).await?;
    let mut spec = service_spec_from_api(spec)?;
    let auth = registry_auth(&call)?;
    let is_from_swarm = call.is_from_swarm();
    // Extension to Docker's API, for `swarm run --like`: the name of another service, whose registry credentials the
    // new service also gets. The client cannot send them itself, because managers never send credentials to clients.
    let auth_from = call.query().get("registryAuthFrom").to_owned();
    let nameless = spec.name.is_empty();
    let control = context.control()?;
    spec.task.image_content = find_content(context, &spec.task).await;
    let id = ServiceId::generate(&mut SystemRandom);
    let mut warnings = rules::warnings(&control.local_tables(), &spec);
    let keeps_dockers_meaning =
        !is_from_swarm && matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. });
    let made = change(&*control, &call.caller, |tables| {
        if nameless {
            spec.name = free_name(tables);
        }
        let original = (!auth_from.is_empty()).then(|| lookup::service(tables, &auth_from)).transpose()?;
        spec.task.registry_auth = match (&auth, &original) {
            (None, Some(original)) => {
                stored_registry_auth(original, RegistryAuthSource::Current, &spec.task.container.image)?
            }
            (auth, _) => auth.clone(),
        };
        let created = rules::create(tables, id, spec.clone(), control.now());
        let mut changes = vec![created.map_err(ApiError::with_code)?];
        if is_from_swarm {
            rules::writers::check_change(tables, &changes[0])?;
        }
        if let [ProposedChange::Service(ObjectWrite::Create(service))] = &mut changes[..] {
            let service = Arc::make_mut(service);
            service.replicas_may_share_data = keeps_dockers_meaning;
            // The copy of an operator's program stays in the sandbox, also if an admin runs it.
            if let Some(stack) = original.as_ref().and_then(|original| original.sandboxed_stack()) {
                service.owner = Some(stack.into());
            }
        }
        let warning = rules::scaling_warning(tables, &changes[0]);
        Ok((changes, warning))
    });
    match made.await {
        Ok(warning) => warnings.extend(warning),
        Err(error) => return Err(explain_unknown_network(context, error, &spec.task).await),
    }
    warnings.extend(forecast(context, id.to_string()).await);
    response::created(&ServiceCreated { id: id.to_string(), warnings })
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let read_at = parse_object_version("service", call.query().get("version"))?;
    let auth = registry_auth(&call)?;
    let is_from_swarm = call.is_from_swarm();
    let auth_from = RegistryAuthSource::parse(call.query().get("registryAuthFrom"))?;
    let back = call.query().get("rollback").to_owned();
    let spec: ApiServiceSpec = call.json(context).await?;
    let name = &call.name;
    // `docker stack deploy` sends no number of replicas if the Compose file has none.
    let omits_replicas = spec.mode.replicated.as_ref().is_none_or(|mode| mode.replicas.is_none());
    // As in Docker, the request must contain a valid spec, even if a rollback then ignores it.
    let mut spec = service_spec_from_api(spec)?;
    let current =
        context.control().ok().and_then(|control| lookup::service(&control.local_tables(), name).ok());
    let mut about_image = None;
    match current.as_ref().map(|current| &current.spec().task) {
        Some(task) if selects_image(task, &spec.task) => {
            spec.task.image_content = find_content(context, &spec.task).await
        }
        Some(task) if !is_from_swarm && back.is_empty() => {
            about_image = outdated_image_warning(context, task).await
        }
        Some(_) | None => {}
    }
    let wanted = requested_spec(&back, spec)?;
    let control = context.control()?;
    let mut warnings = match &wanted {
        RequestedSpec::New(spec) => rules::warnings(&control.local_tables(), spec),
        RequestedSpec::Restore(_) | RequestedSpec::RollBack | RequestedSpec::RollBackTo(_) => Vec::new(),
    };
    // Identifies the specs of the service for which the client's `version` was already checked: the number of the
    // current spec, and the count of earlier specs. After a write conflict, `change` calls the closure again. `version`
    // is then only checked again if the specs have changed. Managers often write other fields of a service, for example
    // during an update.
    let mut seen: Option<(u64, usize)> = None;
    let made = change(&*control, &call.caller, |tables| {
        let service = lookup::service(tables, name)?;
        let version = (service.current.number, service.earlier.len());
        let read_at = (seen != Some(version)).then_some(read_at);
        let mut wanted = wanted.clone();
        if let RequestedSpec::New(spec) = &mut wanted {
            if omits_replicas {
                set_scaled_replicas(Arc::make_mut(spec), replicas(service.spec()));
            }
            if !is_from_swarm {
                let order = OrderReason::without_setting(tables, &service).order();
                read_back::keep_extensions(Arc::make_mut(spec), service.spec());
                read_back::keep_omitted(Arc::make_mut(spec), service.spec(), order);
            }
            let task = &mut Arc::make_mut(spec).task;
            keep_image_content(task, &service.spec().task);
            task.registry_auth = match &auth {
                Some(auth) => Some(auth.clone()),
                None => stored_registry_auth(&service, auth_from, &task.container.image)?,
            };
        }
        let is_rollback = !matches!(wanted, RequestedSpec::New(_));
        let updated = rules::update(tables, &service, read_at, wanted, control.now());
        let mut changes = vec![updated.map_err(ApiError::with_code)?];
        if is_from_swarm {
            rules::writers::check_change(tables, &changes[0])?;
        }
        if is_rollback {
            changes.extend(rules::abort_members(tables, &service, control.now())?);
        }
        seen = Some(version);
        let about_data = rules::data_warnings(tables, &changes[0]);
        let notes = [
            rules::stack_note(&service, &changes[0]),
            rules::order_note(tables, &changes[0]),
            rules::interruption_warning(tables, &changes[0]),
        ];
        let notes = notes.into_iter().flatten().collect();
        Ok((changes, (about_data, notes)))
    });
    let (about_data, notes) = match (made.await, &wanted) {
        (Ok(texts), _) => texts,
        (Err(error), RequestedSpec::New(spec)) => {
            return Err(explain_unknown_network(context, error, &spec.task).await);
        }
        (Err(error), _) => return Err(error),
    };
    warnings.extend(about_data.into_iter().chain(about_image));
    warnings.extend(forecast(context, name.clone()).await);
    response::json(&ServiceUpdated { warnings, notes })
}

/// Returns a warning if tasks of the service that a request has just written fit on no node.
async fn forecast(context: &ApiContext, service: String) -> Option<String> {
    let tables = context.control().ok()?.local_tables();
    let is_quick = tables.nodes.len() + tables.tasks.len() <= QUICK_FORECAST_OBJECTS_MAX;
    let forecast = move || {
        let service = lookup::service(&tables, &service).ok()?;
        let missing_main =
            main_service_name(&service.spec().labels).filter(|main| tables.service_by_name(main).is_none());
        let warning = match missing_main {
            Some(main) => format!("it has no tasks until its main service {main} exists"),
            None => FreeResources::default().forecast(&tables, &service)?,
        };
        Some(format!("service {}: {warning}", service.name()))
    };
    if is_quick { forecast() } else { context.compute(forecast).await.ok()? }
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| Ok((vec![rules::remove(&*lookup::service(tables, name)?)], ())))
        .await?;
    Ok(response::empty_ok())
}

/// Handles `POST /swarm/x/services/{name}/rebalance`, which distributes the tasks of a service evenly across the nodes.
pub(crate) async fn rebalance(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let service = lookup::service(tables, name)?;
        Ok((vec![rules::rebalance(tables.main_service(service.spec()).unwrap_or(&service))], ()))
    })
    .await?;
    Ok(response::empty_ok())
}

/// Handles `POST /swarm/x/services/{name}/pause`, which pauses the update or rollback in progress.
pub(crate) async fn pause(context: &ApiContext, call: ApiCall) -> ApiResult {
    change_rollout(context, &call, rollout::pause).await
}

/// Handles `POST /swarm/x/services/{name}/resume`, which continues a paused update or rollback.
pub(crate) async fn resume(context: &ApiContext, call: ApiCall) -> ApiResult {
    change_rollout(context, &call, |_, service, user, now| rollout::resume(service, user, now)).await
}

/// Handles `POST /swarm/x/services/{name}/promote`, which ends the current step of a rollout.
pub(crate) async fn promote(context: &ApiContext, call: ApiCall) -> ApiResult {
    change_rollout(context, &call, |_, service, user, now| rollout::promote(service, user, now)).await
}

async fn change_rollout(
    context: &ApiContext,
    call: &ApiCall,
    rule: fn(&Tables, &Service, &str, Timestamp) -> Result<ProposedChange, ApiError>,
) -> ApiResult {
    let user = call.caller.author().await;
    let control = context.control()?;
    let changes = |tables: &Tables| {
        let service = lookup::service(tables, &call.name)?;
        Ok((vec![rule(tables, &service, &user, control.now())?], ()))
    };
    change(&*control, &call.caller, changes).await?;
    Ok(response::empty_ok())
}

/// Handles `GET /swarm/x/services/{name}/history`, which lists the stored specs of a service.
pub(crate) async fn history(context: &ApiContext, call: ApiCall) -> ApiResult {
    let name = &call.name;
    let view = ClusterView::of(context, call.query()).await?;
    let service = lookup::service(&view.tables, name)?;
    Ok(view.add_consistency_headers(response::json(&history::rows(&view.tables, &service, call.role()))?))
}

/// Converts a service to its API format, including its virtual IPs. Hides values that `role` must not see.
fn shown(tables: &Tables, service: &Service, role: AccessRole, is_from_swarm: bool) -> ApiService {
    let virtual_ips = service.virtual_ips.iter().map(|(network, address)| {
        let object = tables.networks.get(*network).map(|network| &**network);
        virtual_ip_to_api(*network, *address, object)
    });
    let mut shown = service_to_api(service);
    shown.endpoint.virtual_ips = virtual_ips.collect();
    if !is_from_swarm {
        for spec in [&mut shown.spec].into_iter().chain(&mut shown.previous_spec) {
            complete_settings(spec, || OrderReason::without_setting(tables, service).order());
        }
    }
    redact::service(role, &mut shown);
    shown
}

fn matches(filters: &Filters, service: &Service) -> bool {
    let spec = service.spec();
    !service.removed
        && filters.prefix("id", &service.id)
        && filters.prefix("name", &spec.name)
        && filters.labels("label", &spec.labels)
        && filters.selects(&spec.labels)
        && filters.any("mode", |wanted| wanted == spec.mode.name())
        && filters.any("runtime", |wanted| wanted == spec.task.runtime.to_string())
}

/// Returns `true` if a new spec selects the version of its image again, because it contains another image than the current
/// spec, or replaces all tasks.
fn selects_image(current: &TaskSpec, next: &TaskSpec) -> bool {
    next.container.image != current.container.image || next.force_update != current.force_update
}

/// Warns if the image was built again under the same name. Updates by Docker's clients keep the version that is pinned.
async fn outdated_image_warning(context: &ApiContext, task: &TaskSpec) -> Option<String> {
    let image = &task.container.image;
    let pinned = task.image_content.filter(|_| !image.contains('@'))?;
    (find_content(context, task).await?.config != pinned.config).then(|| {
        format!("this manager has another version of the image {image}. To run it, use `docker service update --force`")
    })
}

/// Copies the content of the image from the current spec, unless the request selects another image or version.
pub(crate) fn keep_image_content(task: &mut TaskSpec, current: &TaskSpec) {
    if task.image_content.is_none() && task.container.image == current.container.image {
        task.image_content = current.image_content;
    }
}

fn free_name(tables: &Tables) -> String {
    let mut name = rules::random_name(&mut SystemRandom);
    for attempt in 1..RANDOM_NAME_ATTEMPTS_MAX {
        if tables.service_by_name(&name).is_none() {
            break;
        }
        name = format!("{}{attempt}", rules::random_name(&mut SystemRandom));
    }
    name
}

fn requested_spec(rollback: &str, spec: ServiceSpec) -> Result<RequestedSpec, ApiError> {
    match rollback {
        "" | "none" => Ok(RequestedSpec::New(Arc::new(spec))),
        "previous" => Ok(RequestedSpec::RollBack),
        number => match number.parse() {
            Ok(number) => Ok(RequestedSpec::RollBackTo(number)),
            Err(_) => Err(ApiError::invalid(format!("unrecognized rollback option {}", shortened(rollback)))),
        },
    }
}

/// The stored spec whose registry credentials a service keeps if an update request contains none.
#[derive(Clone, Copy)]
enum RegistryAuthSource {
    Current,
    Previous,
}

impl RegistryAuthSource {
    fn parse(text: &str) -> Result<Self, ApiError> {
        match text {
            "" | "spec" => Ok(RegistryAuthSource::Current),
            "previous-spec" => Ok(RegistryAuthSource::Previous),
            _ => Err(ApiError::invalid("unsupported registryAuthFrom value")),
        }
    }
}

/// Returns the stored registry credentials of a service, so that nodes can pull `image` with them. Returns `None` if
/// `image` is in a different registry than the stored image, because that registry must not receive the credentials.
fn stored_registry_auth(
    service: &Arc<Service>,
    from: RegistryAuthSource,
    image: &str,
) -> Result<Option<Sensitive>, ApiError> {
    let spec = match from {
        RegistryAuthSource::Current => service.spec(),
        RegistryAuthSource::Previous => service
            .previous
            .and_then(|number| service.spec_at(number))
            .ok_or_else(|| ApiError::invalid("service does not have a previous spec"))?,
    };
    let is_same_registry = registry_of(&spec.task.container.image) == registry_of(image);
    Ok(spec.task.registry_auth.clone().filter(|_| is_same_registry))
}

/// Returns the registry credentials in the header of a request, still encoded. Returns `None` if the client sent none.
fn registry_auth(call: &ApiCall) -> Result<Option<Sensitive>, ApiError> {
    let Some(header) = call.headers().get("x-registry-auth") else { return Ok(None) };
    let text = header.to_str().map_err(|_| ApiError::invalid("invalid text in header X-Registry-Auth"))?;
    parse_registry_auth(text)
}

/// Checks the size of encoded registry credentials. Returns `None` if the text contains no credentials.
pub(crate) fn parse_registry_auth(text: &str) -> Result<Option<Sensitive>, ApiError> {
    if text.len() > REGISTRY_AUTH_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the registry credentials are larger than {REGISTRY_AUTH_BYTES_MAX} bytes"
        )));
    }
    Ok((!matches!(text, "" | NO_CREDENTIALS)).then(|| Sensitive::new(text.into())))
}

/// Returns a clearer error if `task` uses a network of this node's Docker Engine, which services cannot use. Returns all
/// other errors unchanged.
async fn explain_unknown_network(context: &ApiContext, error: ApiError, task: &TaskSpec) -> ApiError {
    let Some(control) =
        context.host.manager().filter(|_| error.status == StatusCode::NOT_FOUND && context.limit.is_none())
    else {
        return error;
    };
    let tables = control.local_tables();
    let is_unknown = |name: &str| !NODE_NETWORKS.contains(&name) && lookup::network(&tables, name).is_err();
    let unknown = task.networks.iter().map(|attachment| &*attachment.target).find(|name| is_unknown(name));
    match unknown {
        Some(name) if context.engine.has_network(name).await == Some(true) => ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver."
            ),
        ),
        _ => error,
    }
}
