//! Describes a problem with the command that helps. `swarm doctor`, `swarm service explain` and commands that wait for
//! services print the same texts.

use dashboard::cluster_options::ClusterOptions;
use model::engine_api::problem::Problem;
use model::foreign_text;

/// Removes control characters from all texts of a problem, and adds `options` to its commands, so that the commands also
/// reach this cluster from a new terminal.
pub fn prepare(problem: &mut Problem, options: &ClusterOptions) {
    let Problem { kind, object, summary, since, effect, command, output, task_id, hostname, .. } = problem;
    let object = [&mut object.kind, &mut object.id, &mut object.name];
    let texts =
        [kind, summary, since, effect, output, task_id, hostname, &mut command.label, &mut command.line];
    texts.into_iter().chain(object).for_each(|text| *text = printable(text));
    problem.effect = options.add_to_text(&problem.effect);
    problem.command.line = options.add_to_line(&problem.command.line);
}

/// Returns indented lines about a prepared problem: what is wrong, followed by its `details`.
pub fn describe(problem: &Problem) -> String {
    format!("  {}\n{}", problem.summary, details(problem))
}

/// Returns indented lines with the effect, the output of a health check, and the next command. The command is on one
/// line, so that users can copy it.
pub fn details(Problem { object, effect, output, command, .. }: &Problem) -> String {
    let label = format!("{}: ", command.label);
    let source =
        if object.kind == "volume" { "Output of the command: " } else { "Output of the health check: " };
    let lines = [("", effect), (source, output), (&*label, &command.line)];
    lines
        .iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(label, text)| format!("  {label}{text}\n"))
        .collect()
}

/// Removes control characters, and replaces line breaks with spaces. Nodes and tasks choose parts of the texts, and could
/// otherwise control the terminal.
pub fn printable(text: &str) -> String {
    foreign_text::clean(text.trim(), usize::MAX)
}
