//! Handlers of `/swarm/x/stacks/`: deploy a stack, list its revisions, restore one of them, and remove the stack.

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::StatusCode;
use model::engine_api::stack::{StackDeployRequest, StackResult, StackRollbackRequest};
use model::limits::IMAGE_LOOK_UPS_MAX;
use model::object::ServiceSpec;
use model::object::image::{ImageContent, digest_of};
use model::object::stack::STACK_LABEL;
use model::random::SystemRandom;
use store::Tables;

use super::content::StackContent;
use super::draft::PlanContext;
use super::find_paths::find_paths;
use super::find_volumes::find_volumes;
use super::plan::{self, DeployOptions};
use super::{history, remove};
use crate::access::sandbox::PRIVILEGED_STACK;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};
use crate::image::find_content;

/// A request to deploy a stack, or to restore one of its revisions.
enum StackAction {
    Deploy(Box<StackContent>, DeployOptions),
    RollBack(StackRollbackRequest),
}

pub(crate) async fn deploy(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    check_stack(context, &call.name)?;
    let request: StackDeployRequest = call.json(context).await?;
    let options = DeployOptions::from(&request);
    let mut content = StackContent::from_request(&call.name, request)?;
    let control = context.control()?;
    let tables = control.local_tables();
    if context.limit.is_some() {
        content.check_external_objects(&control.read().await?, &call.name)?;
    }
    let look_ups: Vec<BoxFuture<'_, Option<ImageContent>>> =
        content.services.iter().map(|spec| new_image(context, &tables, spec).boxed()).collect();
    let images = stream::iter(look_ups).buffered(IMAGE_LOOK_UPS_MAX).collect::<Vec<_>>();
    // Callers who may not mount paths of the nodes must not find out which paths and volumes exist.
    let may_look = context.limit.is_none();
    let found = find_paths(&*control, &tables, if may_look { &content.services } else { &[] });
    let volumes =
        find_volumes(&*control, &tables, if options.dry_run || !may_look { &[] } else { &content.services });
    let (images, found, volumes) = tokio::join!(images, found, volumes);
    volumes?;
    content.place_at_host_paths(&tables, &call.name, may_look.then_some(&found));
    for (spec, image) in content.services.iter_mut().zip(images) {
        spec.task.image_content = image;
    }
    write(context, call, StackAction::Deploy(Box::new(content), options)).await
}

/// Rejects a stack that the caller cannot see. The plan would treat it as a new stack.
fn check_stack(context: &ApiContext, stack: &str) -> Result<(), ApiError> {
    let Some(limit) = &context.limit else { return Ok(()) };
    if limit.view(&context.control()?.store().snapshot()).owns(Some(stack)) {
        return Ok(());
    }
    let reason = if limit.stacks.contains(stack) {
        PRIVILEGED_STACK.into()
    } else {
        format!("your stacks are: {}", limit.stacks)
    };
    Err(ApiError::needs_role(format!("changing stack {stack:.64} needs the role admin: {reason}")))
}

/// Returns the content of a service's image if the current spec of the service has another image.
async fn new_image(context: &ApiContext, tables: &Tables, spec: &ServiceSpec) -> Option<ImageContent> {
    let current = tables.service_by_name(&spec.name).map(|service| &service.spec().task.container.image);
    if current == Some(&spec.task.container.image) {
        return None;
    }
    // A new service can share an image that another manager has built.
    let of_other_service = || {
        let digest = digest_of(&spec.task.container.image)?;
        let others = tables
            .services
            .iter()
            .filter(|other| other.spec().labels.get(STACK_LABEL) == spec.labels.get(STACK_LABEL));
        others.filter_map(|other| other.spec().task.image_content).find(|content| content.id() == digest)
    };
    find_content(context, &spec.task).await.or_else(of_other_service)
}

pub(crate) async fn roll_back(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request = call.json(context).await?;
    write(context, call, StackAction::RollBack(request)).await
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let stack = &call.name;
    let author = call.caller.author().await;
    let role = call.role();
    let mut removed = StackResult::default();
    loop {
        let step = change(&*control, &call.caller, |tables| {
            let context =
                PlanContext { role, author: &author, now: control.now(), random: &mut SystemRandom };
            remove::remove(tables, stack, context)
        });
        let is_complete = match step.await {
            Ok((step, is_complete)) => {
                removed.changes.extend(step.changes);
                is_complete
            }
            // Another client has removed the remaining objects in the meantime, so the stack is removed.
            Err(error) if error.status == StatusCode::NOT_FOUND && !removed.changes.is_empty() => true,
            Err(error) => return Err(error),
        };
        if is_complete {
            return response::json(&removed);
        }
    }
}

pub(crate) async fn history(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let rows = if call.query().flag("brief") {
        history::brief_rows(&view.tables, &call.name)?
    } else {
        history::rows(&view.tables, &call.name, call.role())?
    };
    Ok(view.add_consistency_headers(response::json(&rows)?))
}

async fn write(context: &ApiContext, call: ApiCall, action: StackAction) -> ApiResult {
    let control = context.control()?;
    let stack = &call.name;
    let author = call.caller.author().await;
    let role = call.role();
    let written = change(&*control, &call.caller, |tables| {
        let context = PlanContext { role, author: &author, now: control.now(), random: &mut SystemRandom };
        match &action {
            StackAction::Deploy(content, options) => plan::deploy(tables, stack, content, *options, context),
            StackAction::RollBack(request) => plan::roll_back(tables, stack, request, context),
        }
    });
    response::json(&written.await?)
}
