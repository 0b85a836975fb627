//! Text of `swarm --help`: the commands in groups, and the most important options.
//!
//! clap can only print a single list of commands, so this text replaces clap's help for the program itself. clap still
//! generates the help of each command, and the manual page `swarm(1)`. That page also contains the TLS options, the exit
//! codes and the file locations, which would make `swarm --help` too long.

use crate::output::fit;

/// Groups of commands in `swarm --help`: title of the group, and names of its commands.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Run applications", &["stack", "service", "rollout", "job", "run", "exec"]),
    ("Connect and store", &["http", "entry", "network", "volume", "secret", "config", "image"]),
    ("Manage the cluster", &["init", "join", "join-token", "node", "upgrade", "backup", "restore"]),
    ("Monitor and troubleshoot", &["doctor", "notify", "dashboard", "top", "lab"]),
];

/// Commands that `swarm --help` mentions without a description, because users rarely need them.
const OTHER_COMMANDS: &[&str] = &[
    "audit",
    "ca",
    "client-cert",
    "completion",
    "context",
    "cp",
    "daemon",
    "debug",
    "events",
    "gossip",
    "help",
    "info",
    "leave",
    "man",
    "mesh",
    "port-forward",
    "raft",
    "registry",
    "task",
    "uninstall",
    "unlock",
    "unlock-key",
    "update",
    "version",
];

/// Options that `swarm --help` describes. The manual page describes all options.
const OPTIONS: &str = "
  -H, --host ADDRESS   Daemon to connect to [env: SWARM_HOST]
  -c, --context NAME   Context to use [env: SWARM_CONTEXT]";

/// Maximum number of characters on a line of `swarm --help`.
const WIDTH_MAX: usize = 80;

/// Replaces the text that `swarm --help` prints. The help of each command, such as `swarm init --help`, stays
/// unchanged.
pub fn replace_help(program: clap::Command) -> clap::Command {
    let text = help_text(&program);
    program.override_help(text)
}

fn help_text(program: &clap::Command) -> String {
    let summary = |command: &clap::Command| command.get_about().map(ToString::to_string).unwrap_or_default();
    // clap removes the escape sequences of these styles if the output is not a terminal.
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let mut text = format!("{}\n\n{header}Usage:{header:#} swarm [OPTIONS] COMMAND\n", summary(program));
    for (title, names) in GROUPS {
        text.push_str(&format!("\n{header}{title}:{header:#}\n"));
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let name = command.get_name();
            text.push_str(&format!("  {literal}{name:<13}{literal:#}{}\n", summary(command)));
        }
    }
    text.push_str(&format!("\n{header}Options:{header:#}{OPTIONS}\n"));
    text.push_str(&fit::wrap(&format!("\nMore: {}\n", OTHER_COMMANDS.join(", ")), WIDTH_MAX));
    text.push_str("Run 'swarm COMMAND --help' for details, and 'swarm help' for the user guide.\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arguments;

    #[test]
    fn every_visible_command_is_listed_once() {
        let program = arguments::tree();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(|command| command.get_name()).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        listed.extend(OTHER_COMMANDS.iter().copied());
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible, "add a new command to a group, or to the other commands");
    }

    #[test]
    fn help_fits_on_one_screen() {
        let text = arguments::tree().render_help().to_string();
        assert!(text.lines().count() <= 45, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH_MAX), "{text}");
    }
}
