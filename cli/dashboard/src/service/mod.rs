//! The page of a service: its state, the reasons for problems, its tasks, earlier specs and logs.
//!
//! - `heading`: the state, the settings and the buttons.
//! - `rollout`: the progress of an update. `explain`: the state of tasks and updates as sentences.
//! - `causes`: why the service does not work, and what helps. `pending`: what each node lacks to run a task.
//! - `tasks`, `requests`, `history`, `logs`: the other sections. `log_line`: converts log lines into HTML.

mod causes;
mod explain;
mod heading;
mod history;
pub mod log_line;
mod logs;
mod pending;
mod requests;
mod rollout;
#[cfg(test)]
mod sample;
mod tasks;

use std::collections::BTreeMap;

use askama::Template;
use model::engine_api::container::ContainerSpec;
use model::engine_api::load::ServiceLoad;
use model::engine_api::problem::Problem;
use model::engine_api::service::{Explanation, Service, SpecVersion, UpdateConfig};
use model::object::service::UpdateState;
use model::object::stack::STACK_LABEL;

use crate::component::Mark;
use crate::page::{Crumb, Page, PageContext, Row};
use crate::part::{ListItems, Part};
use crate::task::{self, Reserved};
use crate::{link, name, no_leader, verdict};

/// Data from the API for the page of a service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceData {
    /// The service, including default values for settings that the user omitted.
    pub service: Service,
    /// Reasons for the state of the service, and a list of its tasks. The API only returns this list if the request
    /// contains the parameter `limit`, the maximum length of the list.
    pub explanation: Explanation,
    pub history: Vec<SpecVersion>,
    /// Load of the service and of the tasks in `explanation`.
    pub load: ServiceLoad,
    /// Names of the service's networks. The key is the ID of the network.
    pub networks: BTreeMap<String, String>,
    /// Problems of the cluster and all its objects.
    pub problems: Vec<Problem>,
    /// Start and end of the displayed logs in seconds since 1970. `None` follows the newest lines.
    pub log_period: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServiceKind {
    Replicated,
    Global,
    /// A replicated job, and the number of its tasks that must complete.
    Job(u64),
    GlobalJob,
}

impl ServiceKind {
    fn is_global(self) -> bool {
        matches!(self, Self::Global | Self::GlobalJob)
    }

    fn is_job(self) -> bool {
        matches!(self, Self::Job(_) | Self::GlobalJob)
    }
}

impl ServiceData {
    fn kind(&self) -> ServiceKind {
        let mode = &self.service.spec.mode;
        match (&mode.global, &mode.replicated_job, &mode.global_job) {
            (Some(_), ..) => ServiceKind::Global,
            (_, Some(job), _) => ServiceKind::Job(job.total_completions.or(job.max_concurrent).unwrap_or(1)),
            (.., Some(_)) => ServiceKind::GlobalJob,
            (None, None, None) => ServiceKind::Replicated,
        }
    }

    /// Returns the full name, including the stack. Commands need this name.
    fn name(&self) -> &str {
        &self.service.spec.name
    }

    fn stack(&self) -> &str {
        self.service.spec.labels.get(STACK_LABEL).map(String::as_str).unwrap_or_default()
    }

    /// Returns the name without the name of the stack.
    fn short_name(&self) -> &str {
        name::without_stack(self.name(), self.stack())
    }

    fn hue(&self) -> u32 {
        name::hue(self.name(), self.kind().is_global())
    }

    /// Returns the name of the task in a slot: `web.1`, or `web` for a global service.
    fn task_name(&self, slot: Option<u64>) -> String {
        task::name(self.short_name(), slot)
    }

    fn container(&self) -> Option<&ContainerSpec> {
        self.service.spec.task_template.container_spec.as_ref()
    }

    fn image(&self) -> &str {
        self.container().map(|container| container.image.as_str()).unwrap_or_default()
    }

    /// Returns the version that an update or rollback introduces, or `None` if the image stays the same.
    fn new_version(&self) -> Option<String> {
        let before = self.service.previous_spec.as_ref()?.task_template.container_spec.as_ref()?;
        name::version_change(&before.image, self.image()).map(|(_, new)| new)
    }

    /// Returns the resources that each task of the service reserves.
    fn reserved(&self) -> Reserved {
        Reserved::of(&self.service.spec.task_template)
    }

    fn state(&self) -> (Mark, String) {
        let found = &self.explanation.verdict;
        verdict::failed_job(&self.service.id, &found.causes).unwrap_or_else(|| {
            verdict::state(found.state, self.update_state(), self.new_version().as_deref())
        })
    }

    fn update_state(&self) -> Option<UpdateState> {
        self.explanation.update_status.as_ref()?.state
    }

    /// Returns the rollback settings during a rollback, and the update settings otherwise.
    fn update_config(&self) -> UpdateConfig {
        let spec = &self.service.spec;
        let is_rollback = self.update_state().is_some_and(UpdateState::is_rollback);
        let config = if is_rollback { &spec.rollback_config } else { &spec.update_config };
        config.clone().unwrap_or_default()
    }
}

pub fn page(data: &ServiceData, context: &PageContext) -> Page {
    let stack = data.stack();
    let stack = (!stack.is_empty()).then(|| Crumb { text: stack.into(), link: Some(link::stack(stack)) });
    let current = Crumb { text: data.short_name().into(), link: None };
    let mut rows: Vec<Row> = no_leader::row(&data.problems).into_iter().collect();
    rows.extend(heading::parts(data, context).into_iter().map(Row::Full));
    match (causes::part(data), pending::part(data)) {
        (Some(causes), Some(pending)) => rows.push(Row::EvenHalves(pending, causes)),
        (causes, pending) => rows.extend(causes.or(pending).map(Row::Full)),
    }
    let explain = explain::part(data, context);
    let tasks = tasks::part(data, context);
    let history = history::part(data, context);
    match rollout::part(data, context) {
        Some(rollout) => rows.extend([Row::EvenHalves(rollout, explain), Row::Halves(tasks, history)]),
        None => {
            let column = Part::list("side", &Column { items: ListItems }, vec![explain, history]);
            rows.push(Row::Halves(tasks, column));
        }
    }
    rows.extend(requests::part(data).map(Row::Full));
    rows.push(Row::Full(logs::part(data)));
    let (_, state) = data.state();
    Page {
        title: format!("{}, {}", data.short_name(), lower_first(&state)),
        crumbs: stack.into_iter().chain([current]).collect(),
        rows,
    }
}

/// Returns the page for an address with a name that no service has.
pub fn missing_page(name: &str) -> Page {
    Page {
        title: format!("{name} does not exist"),
        crumbs: vec![Crumb { text: name.into(), link: None }],
        rows: vec![Row::Full(Part::new("missing", &Missing { name }))],
    }
}

/// A column of the page with several parts below each other.
#[derive(Template)]
#[template(source = r#"<div id="side">{{ items }}</div>"#, ext = "html")]
struct Column {
    items: ListItems,
}

#[derive(Template)]
#[template(path = "service/missing.html")]
struct Missing<'a> {
    name: &'a str,
}

fn lower_first(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}

/// Converts nanoseconds from the API to a duration. Negative values are invalid and become zero.
fn nanoseconds(value: i64) -> std::time::Duration {
    std::time::Duration::from_nanos(u64::try_from(value).unwrap_or_default())
}
