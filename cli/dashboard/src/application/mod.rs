//! The tables with the parts of an application other than its tasks. The overview and the pages of stacks and services show
//! them. `rows` contains their content.

mod rows;
#[cfg(test)]
mod tests;

use askama::Template;
use model::engine_api::application::ApplicationParts;
use model::object::AccessRole;

use crate::component::{CommandLine, Mark};
use crate::page::{Page, PageContext, Row};
use crate::part::{ListItems, Part};

#[derive(Template)]
#[template(path = "application/table.html")]
struct PartTable {
    id: &'static str,
    title: &'static str,
    columns: &'static [&'static str],
    count: String,
    /// The command that prints the complete list.
    command: CommandLine,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "application/row.html")]
struct PartRowTemplate {
    id: String,
    row: PartRow,
}

#[derive(Default)]
struct PartRow {
    cells: Vec<Cell>,
    website: Option<String>,
    actions: Vec<RowAction>,
}

enum Cell {
    Text(String),
    /// A text that can have several lines.
    Sentence(String),
    State(Mark, String),
    /// A text, and the address of a page.
    Link(String, String),
}

/// Like `component::Action`, but small and without a key.
struct RowAction {
    title: &'static str,
    line: String,
    effect: String,
    number: Option<u64>,
}

/// Adds the tables that are not empty to a page. They precede the logs of a service, which are long.
pub fn insert(page: &mut Page, data: &ApplicationParts, context: &PageContext) {
    let now = context.now;
    let rollouts = data.rollouts.iter().map(|rollout| rows::rollout(rollout, now)).collect();
    let routes = data.routes.iter().map(|route| rows::route(route, now)).collect();
    let volumes = data.volumes.iter().map(|copy| rows::volume(copy, now)).collect();
    let jobs = data.jobs.iter().map(|job| rows::job(job, now)).collect();
    let scaling = data.scaling.iter().map(|service| rows::scaled(service, now)).collect();
    #[rustfmt::skip]
    let tables: [(_, _, &[&str], _, Vec<PartRow>); 5] = [
        ("waiting-rollouts", "Rollouts that wait for you", &["Service", "Step", "Waiting for"],                      "swarm service ls", rollouts),
        ("domains",          "Domains",                    &["Domain", "Service", "State", "Certificate"],           "swarm http ls",    routes),
        ("volumes",          "Volumes",                    &["Volume", "Node", "Copy", "Used by", "Last backup"],    "swarm volume ls",  volumes),
        ("schedules",        "Schedules",                  &["Job", "Schedule", "Last run", "Next run"],             "swarm job ls",     jobs),
        ("scaling",          "Automatic scaling",          &["Service", "Replicas", "Range", "Last change"],         "swarm service ls", scaling),
    ];
    let tables =
        tables.into_iter().filter(|(.., rows)| !rows.is_empty()).map(|(id, title, columns, line, rows)| {
            let count = if data.is_partial { format!("{} shown", rows.len()) } else { String::new() };
            let table = PartTable {
                id,
                title,
                columns,
                count,
                command: CommandLine::new("", line),
                items: ListItems,
            };
            let rows = rows
                .into_iter()
                .enumerate()
                .map(|(index, row)| row_part(format!("{id}-{index}"), row, context));
            Row::Full(Part::list(id, &table, rows.collect()))
        });
    let is_logs = |row: &Row| matches!(row, Row::Full(part) if part.id == "logs");
    let index = page.rows.iter().position(is_logs).unwrap_or(page.rows.len());
    page.rows.splice(index..index, tables);
}

fn row_part(id: String, mut row: PartRow, context: &PageContext) -> Part {
    // Operators choose the names of volumes, so not every line is a safe command.
    let is_usable = |action: &RowAction| crate::action::arguments(&action.line).is_some();
    row.actions.retain(|action| context.role >= AccessRole::Operator && is_usable(action));
    Part::new(id.clone(), &PartRowTemplate { id, row })
}
