//! Single files of a project that a task has changed, although other services have copies of them (G5).

use model::engine_api::problem::{Problem, ProblemSeverity};
use model::object::{LocalData, Service, ServiceSpec};
use model::policy::stack::{MOUNTS_LABEL, is_copied_file, project_path};
use store::Tables;

use crate::problems::ProblemView;
use crate::services::problems::advice::command;
use crate::services::problems::causes::problem;

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let describe = |service: &Service| {
        Some(Problem {
            summary: changed_copy(view.tables, service.spec())?,
            command: command("Inspect", "swarm volume ls".into()),
            ..problem(service, "file-not-shared", ProblemSeverity::Error, service.current.at)
        })
    };
    view.tables
        .services
        .iter()
        .filter(|service| !service.removed)
        .filter_map(|service| describe(service))
        .collect()
}

/// Describes such a file of a spec, and what helps.
pub fn changed_copy(tables: &Tables, spec: &ServiceSpec) -> Option<String> {
    let mut copied = spec.task.container.mounts.iter().filter(|mount| is_copied_file(mount));
    let changed = copied.find(|mount| {
        tables.copies_of(&LocalData::Project(mount.source.clone())).any(|copy| !copy.is_outdated)
    })?;
    Some(format!(
        "a task has changed {}, but other services have their own copy of this file. Mount its folder instead, or accept \
         the copies with the label `{MOUNTS_LABEL}: TARGET=files`",
        project_path(changed)?
    ))
}
