//! Top of the page: the state of the service, its settings, and buttons for commands.

use model::engine_api::problem::ServiceState;
use model::engine_api::service::Port;
use model::limits::LOAD_POINT_TIME;
use model::object::AccessRole;

use super::{ServiceData, ServiceKind, explain};
use crate::component::Action;
use crate::heading::{self, Fact, Heading};
use crate::name::{self, Name};
use crate::page::PageContext;
use crate::part::Part;
use crate::{action, text};

const COMMAND_CHARS_MAX: usize = 80;

pub fn parts(data: &ServiceData, context: &PageContext) -> Vec<Part> {
    let (mark, state) = data.state();
    let hue = Some(data.hue());
    let heading =
        Heading { hue, name: Name::new(data.short_name()), mark, state, details: totals(data) }.part();
    let actions = if context.role >= AccessRole::Operator { actions(data) } else { Vec::new() };
    [heading, heading::facts(facts(data))].into_iter().chain(action::part(actions)).collect()
}

/// Returns the numbers of tasks and connections: `12 of 12 tasks running`, `552 connections/s`.
fn totals(data: &ServiceData) -> Vec<String> {
    let status = &data.explanation.service_status;
    let mut texts = vec![match data.kind() {
        ServiceKind::Job(total) => {
            format!("{} of {} complete", status.completed_tasks, text::count(total, "task"))
        }
        ServiceKind::GlobalJob => format!("{} complete", text::count(status.completed_tasks, "task")),
        ServiceKind::Replicated | ServiceKind::Global => {
            format!("{} of {} running", status.running_tasks, text::count(status.desired_tasks, "task"))
        }
    }];
    if let Some(load) = &data.load.load
        && (load.new_connections_per_second > 0.0 || !data.service.endpoint.ports.is_empty())
    {
        texts.push(format!("{} connections/s", text::rate(load.new_connections_per_second)));
    }
    let failed: f64 =
        data.load.history.iter().map(|point| point.load.failed_connections_per_second).sum::<f64>()
            * LOAD_POINT_TIME.as_secs_f64();
    if failed >= 0.5 {
        texts.push(format!("{} failed in 10 min", text::rate(failed.round())));
    }
    texts
}

/// Returns the settings that users look for most often. A setting that the service does not use has an empty value, and
/// the page omits it.
fn facts(data: &ServiceData) -> Vec<Fact> {
    let container = data.container().cloned().unwrap_or_default();
    let template = &data.service.spec.task_template;
    let constraints =
        template.placement.as_ref().map(|placement| placement.constraints.join(", ")).unwrap_or_default();
    let networks = data.service.spec.task_networks().iter().map(|network| {
        let name = data.networks.get(&network.target).unwrap_or(&network.target);
        name::without_stack(name, data.stack()).to_owned()
    });
    let names = |names: Vec<&String>| {
        names.into_iter().map(|name| name::without_stack(name, data.stack())).collect::<Vec<_>>().join(", ")
    };
    let command = shortened([&container.command[..], &container.args[..]].concat().join(" "));
    let mode = match data.kind() {
        ServiceKind::Replicated => "",
        ServiceKind::Global => "one task per node",
        ServiceKind::Job(_) => "job",
        ServiceKind::GlobalJob => "job, one task per node",
    };
    vec![
        ("Image", container.image.split('@').next().unwrap_or_default().into()),
        ("Command", if container.image.is_empty() { command } else { String::new() }),
        ("Mode", mode.into()),
        ("Ports", data.service.endpoint.ports.iter().map(port).collect::<Vec<_>>().join(", ")),
        ("Networks", networks.collect::<Vec<_>>().join(", ")),
        ("Secrets", names(container.secrets.iter().map(|secret| &secret.secret_name).collect())),
        ("Configs", names(container.configs.iter().map(|config| &config.config_name).collect())),
        ("Constraints", constraints),
        ("CPU", cpus(data)),
        ("Memory", memory(data)),
    ]
}

/// Cuts a command after `COMMAND_CHARS_MAX` characters. `swarm service inspect` shows the complete command.
fn shortened(mut command: String) -> String {
    if let Some((end, _)) = command.char_indices().nth(COMMAND_CHARS_MAX) {
        command.truncate(end);
        command.push('…');
    }
    command
}

/// Formats a port as `80 → 8080`: the published port, and the port in the container. Adds the protocol unless it is
/// TCP.
fn port(port: &Port) -> String {
    let protocol =
        if matches!(&*port.protocol, "" | "tcp") { String::new() } else { format!("/{}", port.protocol) };
    let host = if port.publish_mode == "host" { " on its node" } else { "" };
    match port.published_port {
        0 => format!("{}{protocol}{host}", port.target_port),
        published => format!("{published} → {}{protocol}{host}", port.target_port),
    }
}

fn cpus(data: &ServiceData) -> String {
    let reserved = data.reserved().cpus * running(data) as f64;
    let used = data.load.load.as_ref().and_then(|load| load.cpus);
    usage(used.map(text::amount), (reserved > 0.0).then(|| text::rate(reserved)))
}

fn memory(data: &ServiceData) -> String {
    let reserved = data.reserved().memory_bytes.saturating_mul(running(data));
    let used = data.load.load.as_ref().and_then(|load| load.memory_bytes);
    usage(used.map(text::bytes), (reserved > 0).then(|| text::bytes(reserved)))
}

/// Returns the number of running tasks. The page multiplies it by the reservation of one task to show the total
/// reservation.
fn running(data: &ServiceData) -> u64 {
    data.explanation.service_status.running_tasks
}

fn usage(used: Option<String>, reserved: Option<String>) -> String {
    let texts =
        [used.map(|used| format!("{used} used")), reserved.map(|reserved| format!("{reserved} reserved"))];
    texts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn actions(data: &ServiceData) -> Vec<Action> {
    let name = data.name();
    let status = &data.explanation.service_status;
    let replicated = data.service.spec.mode.replicated.as_ref().map(|mode| mode.replicas.unwrap_or(1));
    // The table about automatic scaling has its own button.
    let scale = replicated.filter(|_| data.explanation.scaling.is_empty()).map(|replicas| Action {
        key: 's',
        title: "Scale".into(),
        line: format!("swarm service scale {name}={replicas}"),
        effect: "Changes the number of tasks.".into(),
        number: Some(replicas),
    });
    // An update does not run a scheduled job.
    let is_scheduled = data.explanation.verdict.state == ServiceState::Scheduled;
    let restart = (!is_scheduled).then(|| Action {
        key: 'r',
        title: if data.kind().is_job() { "Run again" } else { "Restart" }.into(),
        line: format!("swarm service update --force {name}"),
        effect: if data.kind().is_job() {
            "Runs the job again. Tasks that are still running are stopped.".into()
        } else {
            format!("Replaces {}, {}.", tasks(status.desired_tasks), pace(data))
        },
        number: None,
    });
    let previous = data.history.iter().find(|version| version.previous);
    let rollback = previous.map(|previous| Action {
        key: 'b',
        title: "Roll back".into(),
        line: format!("swarm service rollback {name}"),
        effect: if previous.image == data.image() {
            format!("Returns to version {} of the spec.", previous.number)
        } else {
            let image = name::version(&previous.image, previous.number);
            format!("Returns to version {} of the spec, with image {image}.", previous.number)
        },
        number: None,
    });
    // During a rollout, the button that aborts it has the same effect.
    let rollback = rollback.filter(|_| data.explanation.rollout.is_none());
    let rollout = pause_or_resume(data).into_iter().chain(promote_and_abort(data));
    rollout.chain(scale).chain(restart).chain(rollback).collect()
}

/// Returns the buttons of a canary or blue-green rollout.
fn promote_and_abort(data: &ServiceData) -> Vec<Action> {
    let Some(rollout) = &data.explanation.rollout else { return Vec::new() };
    let action = |key, title: &str, effect: &str| Action {
        key,
        title: title.into(),
        line: format!("swarm rollout {} {}", title.to_lowercase(), data.name()),
        effect: effect.into(),
        number: None,
    };
    let promote = action('m', "Promote", action::PROMOTE_EFFECT);
    let abort = action('b', "Abort", action::ABORT_EFFECT);
    rollout.can_promote.then_some(promote).into_iter().chain([abort]).collect()
}

/// Returns the button that pauses an update or rollback in progress, or resumes a paused one. Returns `None` if there
/// is neither.
fn pause_or_resume(data: &ServiceData) -> Option<Action> {
    let state = data.update_state().filter(|state| state.is_unfinished())?;
    let kind = if state.is_rollback() { "rollback" } else { "update" };
    let (title, command, effect) = if state.is_paused() {
        ("Resume", "resume", explain::next_tasks(data, kind))
    } else {
        ("Pause", "pause", "Finishes the tasks that are being replaced. All others stay unchanged.".into())
    };
    Some(Action {
        key: 'p',
        title: format!("{title} the {kind}"),
        line: format!("swarm rollout {command} {}", data.name()),
        effect,
        number: None,
    })
}

fn tasks(count: u64) -> String {
    if count == 1 { "the task".into() } else { format!("all {}", text::count(count, "task")) }
}

/// Describes how many tasks an update replaces at a time, such as `2 at a time`.
fn pace(data: &ServiceData) -> String {
    match data.service.spec.update_config.as_ref().map_or(1, |config| config.parallelism) {
        0 => "all at once".into(),
        1 => "one at a time".into(),
        parallelism => format!("{parallelism} at a time"),
    }
}

#[cfg(test)]
mod tests {
    use model::engine_api::service::{Mode, Nothing};
    use model::object::service::UpdateState;

    use super::super::sample;
    use super::*;
    use crate::sample::context;

    #[test]
    fn ports_show_where_connections_arrive() {
        #[rustfmt::skip]
        let cases = [ // protocol, published, target, mode, text
            ("tcp", 80,   8080, "ingress", "80 → 8080"),
            ("udp", 53,   53,   "ingress", "53 → 53/udp"),
            ("tcp", 9100, 9100, "host",    "9100 → 9100 on its node"),
            ("tcp", 0,    80,   "host",    "80 on its node"),
        ];
        for (protocol, published_port, target_port, publish_mode, expected) in cases {
            let name = String::new();
            let shown = Port {
                name,
                protocol: protocol.into(),
                target_port,
                published_port,
                publish_mode: publish_mode.into(),
            };
            assert_eq!(port(&shown), expected);
        }
    }

    #[test]
    fn long_commands_are_cut() {
        assert_eq!(shortened("sleep 1".into()), "sleep 1");
        assert_eq!(shortened("ä".repeat(1_000)).chars().count(), COMMAND_CHARS_MAX + 1);
    }

    #[test]
    fn facts_omit_what_the_service_does_not_have() {
        let facts = |data: &ServiceData| -> Vec<Fact> {
            facts(data).into_iter().filter(|(_, text)| !text.is_empty()).collect()
        };
        let names = |data: &ServiceData| facts(data).iter().map(|(name, _)| *name).collect::<Vec<_>>();
        assert_eq!(names(&sample::running()), ["Image", "Ports", "Networks", "Secrets", "CPU", "Memory"]);
        assert_eq!(names(&sample::pending()), ["Image", "Constraints", "CPU", "Memory"]);
        assert_eq!(names(&ServiceData::default()), [""; 0]);
        let shown = facts(&sample::running());
        assert_eq!(shown[1].1, "80 → 8080, 443 → 8443");
        assert_eq!(shown[2].1, "front");
        assert_eq!(shown[4].1, "5.2 used, 6 reserved");
    }

    #[test]
    fn buttons_fit_the_kind_of_service() {
        let lines =
            |data: &ServiceData| actions(data).into_iter().map(|action| action.line).collect::<Vec<_>>();
        let web = [
            "swarm rollout pause shop_web",
            "swarm service scale shop_web=12",
            "swarm service update --force shop_web",
            "swarm service rollback shop_web",
        ];
        assert_eq!(lines(&sample::updating()), web);
        let mut paused = sample::updating();
        paused.explanation.update_status.as_mut().expect("the sample has a status").state =
            Some(UpdateState::Paused);
        assert_eq!(lines(&paused)[0], "swarm rollout resume shop_web");
        assert_eq!(
            actions(&paused)[0].effect,
            "The update replaces 9 more tasks, 2 at a time, with a pause of 10 s."
        );
        let mut global = sample::running();
        global.service.spec.mode = Mode { global: Some(Nothing {}), ..Mode::default() };
        global.history.clear();
        assert_eq!(lines(&global), ["swarm service update --force shop_web"]);
        for action in actions(&sample::updating()).into_iter().chain(actions(&paused)) {
            assert!(crate::action::arguments(&action.line).is_some(), "{}", action.line);
        }
        let parts = |role| parts(&sample::running(), &PageContext { role, ..context() }).len();
        assert_eq!(
            (parts(AccessRole::Viewer), parts(AccessRole::Operator)),
            (2, 3),
            "viewers have no buttons"
        );
    }
}
