//! `swarm help`: displays a page of the user guide, or the help of a command.
//!
//! The pages are part of the program, so that they always describe the installed version. `tests/cluster/guide.rs` runs
//! their commands on a real cluster.

use std::io::{self, IsTerminal};

use clap::Subcommand;
use clap::builder::{StyledStr, Styles};
use clap::error::ErrorKind;

use crate::arguments;
use crate::exit::CommandFailure;
use crate::output::print;

/// Display the user guide or the help of a command
#[derive(Clone, Debug, clap::Args)]
#[command(subcommand_value_name = "TOPIC|COMMAND", subcommand_help_heading = "Topics")]
#[command(after_help = "\
Examples:
  swarm help                      # list the commands and the topics
  swarm help networking
  swarm help service create       # the same text as `swarm service create --help`")]
pub struct Args {
    #[command(subcommand)]
    pub subject: Option<Subject>,
}

// A page of the user guide, or a command. The pages are subcommands, so that all shells complete their names. This is
// not a doc comment, because clap would display it as the summary of `swarm help`.
#[derive(Clone, Debug, Subcommand)]
pub enum Subject {
    /// Start a cluster on one or several machines
    QuickStart,
    /// Take an application to HTTPS, backups and notifications
    Tutorial,
    /// Install and remove Swarm, and work from a laptop
    Installing,
    /// Deploy an application
    Stacks,
    /// Release new versions
    Releases,
    /// Deploy on push, with a preview for each branch
    Push,
    /// Run, update and scale services
    Services,
    /// Try new versions with canary and blue-green rollouts
    Rollouts,
    /// Run jobs on a schedule
    Jobs,
    /// Scale services by their load, and stop idle ones
    Scaling,
    /// Run containers in groups, and control where tasks run
    Placement,
    /// Publish ports and connect services
    Networking,
    /// Give services domains with HTTPS
    Https,
    /// Give passwords, keys and settings to tasks
    Secrets,
    /// Keep the data of databases, and get it back after a failure
    Data,
    /// Run a database that survives the loss of a machine
    Databases,
    /// Back up and restore volumes
    Backups,
    /// Prepare a cluster to run without attention
    Production,
    /// Maintain, back up and monitor a cluster
    Operating,
    /// Control access, and protect disks and keys
    Security,
    /// Find out why something does not work
    Troubleshooting,
    /// Move from Docker's Swarm mode
    Migrating,
    /// Look up the labels of services, volumes, nodes and networks
    Labels,
    #[command(external_subcommand)]
    Command(Vec<String>),
}

pub fn run(args: Args) -> anyhow::Result<()> {
    let text = match args.subject {
        None => overview(),
        Some(Subject::QuickStart) => page(include_str!("../../../guide/quick-start.md")),
        Some(Subject::Tutorial) => page(include_str!("../../../guide/tutorial.md")),
        Some(Subject::Installing) => page(include_str!("../../../guide/installing.md")),
        Some(Subject::Stacks) => page(include_str!("../../../guide/stacks.md")),
        Some(Subject::Push) => page(include_str!("../../../guide/push.md")),
        Some(Subject::Releases) => page(include_str!("../../../guide/releases.md")),
        Some(Subject::Services) => page(include_str!("../../../guide/services.md")),
        Some(Subject::Rollouts) => page(include_str!("../../../guide/rollouts.md")),
        Some(Subject::Jobs) => page(include_str!("../../../guide/jobs.md")),
        Some(Subject::Scaling) => page(include_str!("../../../guide/scaling.md")),
        Some(Subject::Placement) => page(include_str!("../../../guide/placement.md")),
        Some(Subject::Networking) => page(include_str!("../../../guide/networking.md")),
        Some(Subject::Https) => page(include_str!("../../../guide/https.md")),
        Some(Subject::Secrets) => page(include_str!("../../../guide/secrets.md")),
        Some(Subject::Data) => page(include_str!("../../../guide/data.md")),
        Some(Subject::Databases) => page(include_str!("../../../guide/databases.md")),
        Some(Subject::Backups) => page(include_str!("../../../guide/backups.md")),
        Some(Subject::Production) => page(include_str!("../../../guide/production.md")),
        Some(Subject::Operating) => page(include_str!("../../../guide/operating.md")),
        Some(Subject::Security) => page(include_str!("../../../guide/security.md")),
        Some(Subject::Troubleshooting) => page(include_str!("../../../guide/troubleshooting.md")),
        Some(Subject::Migrating) => page(include_str!("../../../guide/migrating.md")),
        Some(Subject::Labels) => page(&super::help_labels::markdown()),
        Some(Subject::Command(path)) => command_help(&path)?,
    };
    let text = if io::stdout().is_terminal() { text.ansi().to_string() } else { text.to_string() };
    Ok(print(&text)?)
}

/// Returns the text of `swarm --help`, followed by the topics of the guide.
fn overview() -> StyledStr {
    let mut program = arguments::tree();
    let mut text = program.render_help().ansi().to_string();
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    text.push_str(&format!("\n{header}User guide (swarm help TOPIC):{header:#}\n"));
    for topic in topics(&program) {
        let name = topic.get_name();
        let about = topic.get_about().map(ToString::to_string).unwrap_or_default();
        text.push_str(&format!("  {literal}{name:<17}{literal:#}{about}\n"));
    }
    text.into()
}

fn topics(program: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    program.find_subcommand("help").into_iter().flat_map(|help| help.get_subcommands())
}

/// Returns the help of the command at `path`, for example `["service", "create"]`.
fn command_help(path: &[String]) -> anyhow::Result<StyledStr> {
    let line = std::iter::once("swarm").chain(path.iter().map(String::as_str)).chain(["--help"]);
    match arguments::tree().try_get_matches_from(line) {
        Err(help) if help.kind() == ErrorKind::DisplayHelp => Ok(help.render()),
        _ => {
            let program = arguments::tree();
            let topics: Vec<&str> = topics(&program).map(clap::Command::get_name).collect();
            let text =
                format!("unknown topic or command '{}'. Topics: {}", path.join(" "), topics.join(", "));
            Err(CommandFailure::usage(text).into())
        }
    }
}

/// Formats a page of the guide for a terminal: highlights headings, indents commands, and removes the targets of links,
/// because the linked files are not installed.
fn page(markdown: &str) -> StyledStr {
    let styles = Styles::default();
    let header = styles.get_header();
    let mut text = String::new();
    let mut is_code = false;
    for line in markdown.lines() {
        if line.starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            text.push_str(&format!("    {line}\n"));
        } else if line.starts_with('#') {
            text.push_str(&format!("{header}{line}{header:#}\n"));
        } else {
            text.push_str(&format!("{}\n", without_link_targets(line)));
        }
    }
    text.into()
}

/// Replaces each link `[text](target)` by its text.
fn without_link_targets(line: &str) -> String {
    let mut text = String::new();
    let mut rest = line;
    while let Some((before, after)) = rest.split_once("](")
        && let Some((start, label)) = before.rsplit_once('[')
        && let Some((_, end)) = after.split_once(')')
    {
        text.push_str(start);
        text.push_str(label);
        rest = end;
    }
    text + rest
}

#[cfg(test)]
mod tests;
