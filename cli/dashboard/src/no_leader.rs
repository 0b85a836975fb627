//! The warning that a page shows old data, because the cluster has no leader.

use askama::Template;
use model::engine_api::problem::Problem;

use crate::component::{CommandLine, Mark, Shape, Tone};
use crate::page::Row;
use crate::part::Part;

#[derive(Template)]
#[template(
    source = r#"<section id="no-leader"><ol class="panel options"><li><p><b>{{ mark }} {{ problem.summary }}</b><small>{{ problem.effect }} This page shows the last known state.</small></p>{{ command }}</li></ol></section>"#,
    ext = "html"
)]
struct NoLeader<'a> {
    mark: Mark,
    problem: &'a Problem,
    command: CommandLine,
}

/// Returns a warning that the page shows old data because the cluster has no leader. Returns `None` if `problems`, the
/// problems of the cluster, do not include a missing leader.
pub fn row(problems: &[Problem]) -> Option<Row> {
    let problem = problems.iter().find(|problem| problem.is_missing_leader())?;
    let mark = Mark::new(Shape::CrossedSquare, Tone::Bad);
    let command = CommandLine::new(&problem.command.label, &problem.command.line);
    Some(Row::Full(Part::new("no-leader", &NoLeader { mark, problem, command })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_leader_makes_data_old() {
        let cases = [("quorum-lost", true), ("no-leader", true), ("node-down", false)];
        for (kind, expected) in cases {
            let problems = [Problem::default(), Problem { kind: kind.into(), ..Problem::default() }];
            assert_eq!(row(&problems).is_some(), expected, "{kind}");
        }
    }
}
