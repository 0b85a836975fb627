//! Progress of a rolling update or a rollback, while it is in progress or paused.

use askama::Template;
use model::engine_api::service::RolloutProgress;

use super::{ServiceData, nanoseconds};
use crate::component::PastTime;
use crate::heading::Fact;
use crate::page::PageContext;
use crate::part::Part;
use crate::text;

#[derive(Template)]
#[template(path = "service/rollout.html")]
struct Rollout {
    title: String,
    started: Option<(PastTime, String)>,
    is_paused: bool,
    percent: u64,
    updated: u64,
    total: u64,
    facts: Vec<Fact>,
}

/// Returns the part of the page with the progress of an update or rollback, or `None` if none is in progress or paused.
pub fn part(data: &ServiceData, context: &PageContext) -> Option<Part> {
    let state = data.update_state().filter(|state| state.is_unfinished())?;
    let status = data.explanation.update_status.as_ref()?;
    let started = status.started_at.as_deref().unwrap_or_default();
    let total = data.explanation.service_status.desired_tasks;
    let progress = data.explanation.update_progress.clone().unwrap_or_default();
    let updated = progress.updated_tasks.min(total);
    let kind = if state.is_rollback() { "Rollback" } else { "Update" };
    let rollout = Rollout {
        title: data.new_version().map_or(kind.into(), |version| format!("{kind} to {version}")),
        started: PastTime::parse(started).map(|time| (time, text::age(started, context.now))),
        is_paused: state.is_paused(),
        percent: (updated * 100).checked_div(total).unwrap_or(100),
        updated,
        total,
        facts: data.explanation.rollout.as_ref().map_or_else(|| settings(data, progress.failed_tasks), steps),
    };
    Some(Part::new("rollout", &rollout))
}

/// Describes the current step of a canary or blue-green rollout, and its gates.
fn steps(rollout: &RolloutProgress) -> Vec<Fact> {
    let tasks = format!("{} old, {} new", rollout.old_tasks, rollout.new_tasks);
    let gates = rollout.gates.iter().map(|gate| ("Gate", gate.clone()));
    [("Rollout", rollout.message.clone()), ("Ready tasks", tasks)].into_iter().chain(gates).collect()
}

/// Describes the settings of the current update or rollback, and the number of tasks that have failed during it.
fn settings(data: &ServiceData, failed: u64) -> Vec<Fact> {
    let config = data.update_config();
    let delay = match nanoseconds(config.delay) {
        delay if delay.is_zero() => String::new(),
        delay => format!(", {} apart", text::duration(delay)),
    };
    let pace = match config.parallelism {
        0 => "all at once".into(),
        parallelism => format!("{parallelism} at a time{delay}"),
    };
    let order = match &*config.order {
        "start-first" => "new task starts first",
        _ => "old task stops first",
    };
    let action = match &*config.failure_action {
        "continue" => "continues",
        "rollback" => "rolls back",
        _ => "pauses",
    };
    let limit = match config.max_failure_ratio {
        _ if action == "continues" => String::new(),
        ratio if ratio > 0.0 => format!(" above {:.0} % failed tasks", ratio * 100.0),
        _ => " after the first failure".into(),
    };
    vec![
        ("Tasks", pace),
        ("Order", order.into()),
        ("Failed", text::count(failed, "task")),
        ("On failure", format!("{action}{limit}")),
    ]
}

#[cfg(test)]
mod tests {
    use model::engine_api::service::UpdateConfig;
    use model::object::service::UpdateState;

    use super::super::sample;
    use super::*;
    use crate::sample::context;

    #[test]
    fn settings_are_described_in_words() {
        let config = |parallelism, delay, action: &str, max_failure_ratio, order: &str| UpdateConfig {
            parallelism,
            delay,
            failure_action: action.into(),
            max_failure_ratio,
            order: order.into(),
            ..UpdateConfig::default()
        };
        #[rustfmt::skip]
        let cases = [
            (config(1, 0, "pause", 0.0, "stop-first"),                   "1 at a time; old task stops first; pauses after the first failure"),
            (config(2, 10_000_000_000, "rollback", 0.1, "start-first"),  "2 at a time, 10 s apart; new task starts first; rolls back above 10 % failed tasks"),
            (config(0, -1, "continue", 0.0, ""),                         "all at once; old task stops first; continues"),
        ];
        for (config, expected) in cases {
            let mut data = sample::updating();
            data.service.spec.update_config = Some(config);
            let texts: Vec<String> = settings(&data, 0).into_iter().map(|(_, text)| text).collect();
            assert_eq!(format!("{}; {}; {}", texts[0], texts[1], texts[3]), expected);
        }
    }

    #[test]
    fn page_contains_the_error_of_a_paused_update_once() {
        let mut data = sample::updating();
        let status = data.explanation.update_status.as_mut().expect("the sample has a status");
        status.state = Some(UpdateState::Paused);
        status.message = "update paused due to failure of task t1: No such image: web:nope".into();
        let count =
            |data: &ServiceData| super::super::page(data, &context()).main().matches("No such").count();
        data.explanation.verdict = sample::failing().explanation.verdict;
        assert_eq!(count(&data), 1);
    }

    #[test]
    fn canary_shows_its_gates_and_accepted_commands() {
        let mut data = sample::updating();
        let gates = vec!["http5xx<1% good".into()];
        data.explanation.rollout =
            Some(RolloutProgress { can_promote: true, gates, ..RolloutProgress::default() });
        let html = super::super::page(&data, &context()).main();
        assert!(html.contains("1% good") && !html.contains("http5xx<"), "{html}");
        for command in ["promote", "abort"] {
            let line = format!("swarm rollout {command} {}", data.name());
            assert!(html.contains(&line) && crate::action::arguments(&line).is_some(), "{line}: {html}");
        }
    }

    #[test]
    fn only_unfinished_updates_are_shown() {
        let html = |state: Option<UpdateState>| {
            let mut data = sample::updating();
            data.explanation.update_status.as_mut().expect("the sample has a status").state = state;
            part(&data, &context()).map(|part| part.to_html())
        };
        let updating = html(Some(UpdateState::Updating)).expect("the update is in progress");
        assert!(updating.contains("Update to 1.5") && updating.contains("<b>3 of 12</b>"), "{updating}");
        assert!(updating.contains(r#"width="25""#) && !updating.contains("held"), "{updating}");
        let paused = html(Some(UpdateState::Paused)).expect("the update is paused");
        assert!(paused.contains("held"), "{paused}");
        assert_eq!(
            (html(Some(UpdateState::Completed)), html(Some(UpdateState::RollbackCompleted)), html(None)),
            (None, None, None)
        );
    }
}
