//! Commands that the buttons of the dashboard run. Any other command is refused, because the browser sends the text.
//!
//! Not here: how a command runs (`cli/swarm/src/dashboard/actions.rs`), and the button itself (`component::Action`).

use askama::Template;
use model::object::node::{is_safe_hostname, is_safe_in_shell};

use crate::component::Action;
use crate::part::Part;

/// Commands that the browser may send to the dashboard. `NAME` stands for the name or ID of an object, and `NUMBER` for
/// a number.
const COMMANDS: &[&str] = &[
    "service scale NAME=NUMBER",
    "service update --force NAME",
    "service update NAME --label-add swarm.scale=RANGE",
    "service rollback NAME",
    "service rollback --to NUMBER NAME",
    "service rebalance NAME",
    "rollout pause NAME",
    "rollout resume NAME",
    "rollout promote NAME",
    "rollout abort NAME",
    "node update --availability active NAME",
    "node update --availability pause NAME",
    "node update --availability drain NAME",
    "node promote NAME",
    "node demote NAME",
    "stack rollback NAME",
    "stack rollback --to NUMBER NAME",
    "volume backup --node NAME NAME",
    "job run NAME",
];

pub(crate) const PROMOTE_EFFECT: &str = "Ends the current step of the rollout, whatever the gates report.";
pub(crate) const ABORT_EFFECT: &str = "Sends all traffic to the old tasks, and stops the new ones.";

/// Splits a command line into the arguments for `swarm`. Returns `None` if `COMMANDS` does not contain the command.
///
/// Adds `--detach` to commands that would otherwise wait until services converge, because the page shows their
/// progress.
pub fn arguments(line: &str) -> Option<Vec<&str>> {
    let mut words: Vec<&str> = line.strip_prefix("swarm ")?.split(' ').collect();
    let is_accepted = COMMANDS.iter().any(|command| {
        let expected: Vec<&str> = command.split(' ').collect();
        expected.len() == words.len()
            && expected.iter().zip(&words).all(|(expected, word)| matches(expected, word))
    });
    if !is_accepted {
        return None;
    }
    if !matches!(words[..], ["node", ..] | ["rollout", "pause", _]) {
        words.push("--detach");
    }
    Some(words)
}

fn matches(expected: &str, word: &str) -> bool {
    match expected {
        "NAME" => is_safe_in_shell(word),
        "NUMBER" => is_number(word),
        "NAME=NUMBER" => {
            word.split_once('=').is_some_and(|(name, count)| is_safe_in_shell(name) && is_number(count))
        }
        "swarm.scale=RANGE" => {
            let range = word.strip_prefix("swarm.scale=").and_then(|range| range.split_once(".."));
            range.is_some_and(|(min, max)| is_number(min) && is_number(max))
        }
        _ => expected == word,
    }
}

/// Returns the text that identifies a node in a command: its hostname, or its ID if the hostname is unsafe. Nodes
/// choose their hostnames themselves, and users copy commands into a shell. A hostname could therefore be an option,
/// contain shell code, or equal the ID of another node.
pub fn node_reference<'a>(hostname: &'a str, id: &'a str) -> &'a str {
    if is_safe_hostname(hostname) { hostname } else { id }
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

#[derive(Template)]
#[template(
    source = r#"<div class="actions" id="actions">{% for action in actions %}{{ action }}{% endfor %}</div>"#,
    ext = "html"
)]
struct Actions {
    actions: Vec<Action>,
}

/// Returns the part of a page that contains the buttons in `actions`, or `None` if `actions` is empty.
pub fn part(actions: Vec<Action>) -> Option<Part> {
    (!actions.is_empty()).then(|| Part::new("actions", &Actions { actions }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_of_buttons_are_accepted() {
        #[rustfmt::skip]
        let cases = [ // command line, arguments
            ("swarm service scale shop_web=12",              Some("service scale shop_web=12 --detach")),
            ("swarm service update --force web",             Some("service update --force web --detach")),
            ("swarm service rollback web",                   Some("service rollback web --detach")),
            ("swarm service rollback --to 3 web",            Some("service rollback --to 3 web --detach")),
            ("swarm rollout pause web",                      Some("rollout pause web")),
            ("swarm rollout resume web",                     Some("rollout resume web --detach")),
            ("swarm node update --availability drain n1.eu", Some("node update --availability drain n1.eu")),
            ("swarm node demote 9k2",                        Some("node demote 9k2")),
            ("swarm stack rollback --to 7 shop",             Some("stack rollback --to 7 shop --detach")),
            ("swarm service update a --label-add swarm.x=1..2", None),
            ("swarm service update --force --image x web",   None),
            ("swarm service update --image=x web",           None),
            ("swarm service update web",                     None),
            ("swarm service rollback --to -1 web",           None),
            ("swarm service rollback --to  web",             None),
            ("swarm service rollback --force",               None),
            ("swarm service scale web=",                     None),
            ("swarm service scale web=-1",                   None),
            ("swarm service scale --help=1",                 None),
            ("swarm service scale web=1 api=0",              None),
            ("swarm service scale web=1=2",                  None),
            ("swarm node update --availability gone n1",     None),
            ("swarm node demote -H",                         None),
            ("swarm node demote n1;reboot",                  None),
            ("swarm node demote n1\nn2",                     None),
            ("swarm node demote n1 ",                        None),
            ("swarm  node demote n1",                        None),
            ("swarm node rm n1",                             None),
            ("swarm --host tcp://evil node demote n1",       None),
            ("swarm NAME",                                   None),
            ("node demote n1",                               None),
            ("sh -c reboot",                                 None),
            ("",                                             None),
        ];
        for (line, expected) in cases {
            assert_eq!(arguments(line).map(|words| words.join(" ")).as_deref(), expected, "{line}");
        }
    }
}
