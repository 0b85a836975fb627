//! The cells and the buttons of one rollout, route, volume, job or scaled service.

use model::engine_api::application::{ScaledService, WaitingRollout};
use model::engine_api::http::{HttpRouteState, HttpRouteStatus};
use model::engine_api::job::{JobRunStatus, ScheduledJob};
use model::engine_api::volume::{VolumeCopySummary, VolumeNodeState};
use model::object::job_run::JobRunState;
use model::policy::scaling::SCALE_LABEL;
use model::time::Timestamp;

use super::{Cell, PartRow, RowAction};
use crate::component::{Mark, Shape, Tone};
use crate::{action, link, text};

pub fn rollout(rollout: &WaitingRollout, now: Timestamp) -> PartRow {
    let name = &rollout.service;
    PartRow {
        cells: vec![
            service(name),
            state(Shape::Bars, Tone::Busy, text::capitalized(&rollout.message)),
            Cell::Text(text::age(&rollout.since, now)),
        ],
        website: None,
        actions: vec![
            button("Promote", format!("swarm rollout promote {name}"), action::PROMOTE_EFFECT),
            button("Abort", format!("swarm rollout abort {name}"), action::ABORT_EFFECT),
        ],
    }
}

pub fn route(route: &HttpRouteStatus, now: Timestamp) -> PartRow {
    let has_tls = route.schemes.ends_with("https");
    let address = format!("{}{}", route.host, route.path.trim_end_matches('/'));
    let problem = text::capitalized(&route.problem.replace('`', ""));
    let condition = match route.state {
        HttpRouteState::Ready => state(Shape::Circle, Tone::Plain, "Ready".into()),
        HttpRouteState::Closed => state(Shape::CrossedSquare, Tone::Bad, problem),
        HttpRouteState::Impaired => state(Shape::Triangle, Tone::Warn, problem),
    };
    let certificate = match Timestamp::from_rfc3339(&route.expires_at) {
        Some(end) if end > now => format!("valid for {}", text::duration(end.since(now))),
        Some(_) => "expired".into(),
        None => if has_tls { "none" } else { "not needed" }.into(),
    };
    PartRow {
        website: (!route.host.contains('*'))
            .then(|| format!("{}://{address}", if has_tls { "https" } else { "http" })),
        cells: vec![Cell::Text(address), service(&route.service), condition, Cell::Text(certificate)],
        actions: Vec::new(),
    }
}

pub fn volume(copy: &VolumeCopySummary, now: Timestamp) -> PartRow {
    let age = if copy.copied_at.is_empty() {
        String::new()
    } else {
        format!(", from {}", ago(&copy.copied_at, now))
    };
    let kind = match (copy.outdated, copy.standby) {
        (false, _) => "Current".into(),
        (true, true) => format!("Standby{age}"),
        (true, false) => format!("Outdated{age}"),
    };
    let condition = match (copy.node_state, copy.outdated) {
        (VolumeNodeState::Ready, false) => state(Shape::Circle, Tone::Plain, kind),
        (VolumeNodeState::Ready, true) => state(Shape::Bars, Tone::Plain, kind),
        (node, false) => state(Shape::CrossedSquare, Tone::Bad, format!("{kind}, but the node is {node}")),
        (node, true) => state(Shape::Triangle, Tone::Warn, format!("{kind}; the node is {node}")),
    };
    let backup = match (&*copy.backup_error, &*copy.last_backup_at) {
        _ if copy.outdated => Cell::Text(text::or_dash(None)),
        ("", "") => Cell::Text("none".into()),
        ("", at) => state(Shape::Check, Tone::Plain, ago(at, now)),
        (error, _) => state(Shape::CrossedSquare, Tone::Bad, format!("Failed: {}", error.replace('`', ""))),
    };
    let node = action::node_reference(&copy.hostname, &copy.node_id);
    let back_up = button(
        "Back up",
        format!("swarm volume backup --node {node} {}", copy.name),
        "Starts a backup. Depending on its mode, the tasks pause or stop while the last changes are copied.",
    );
    let can_back_up = !copy.outdated && copy.kind != "folder" && copy.node_state == VolumeNodeState::Ready;
    PartRow {
        cells: vec![
            Cell::Text(copy.name.clone()),
            Cell::Link(copy.hostname.clone(), link::node(&copy.node_id)),
            condition,
            Cell::Sentence(text::or_dash((!copy.outdated).then(|| copy.used_by.join(", ")))),
            backup,
        ],
        website: None,
        actions: can_back_up.then_some(back_up).into_iter().collect(),
    }
}

pub fn job(job: &ScheduledJob, now: Timestamp) -> PartRow {
    let next =
        Timestamp::from_rfc3339(&job.next_run).map(|at| format!("in {}", text::duration(at.since(now))));
    let effect = "Starts a run now. The rule of the job for overlapping runs applies.";
    PartRow {
        cells: vec![
            service(&job.name),
            Cell::Text(format!("{} ({})", job.schedule, job.time_zone)),
            last_run(&job.runs, now),
            Cell::Text(text::or_dash(next)),
        ],
        website: None,
        actions: vec![button("Run now", format!("swarm job run {}", job.name), effect)],
    }
}

/// A failure stays visible until a later run has completed, even while the next run is in progress or skipped.
fn last_run(runs: &[JobRunStatus], now: Timestamp) -> Cell {
    let failed = runs.iter().find(|run| run.state == JobRunState::Failed);
    let Some(run) = failed.or(runs.first()) else { return Cell::Text("none yet".into()) };
    let number = run.number;
    let reason = &run.reason;
    let started = ago(&run.started_at, now);
    let ended = ago(&run.ended_at, now);
    match run.state {
        JobRunState::Running => {
            state(Shape::HalfCircle, Tone::Busy, format!("Run {number} started {started}"))
        }
        JobRunState::Complete => state(Shape::Check, Tone::Plain, format!("Run {number} completed {ended}")),
        JobRunState::Failed => {
            state(Shape::CrossedSquare, Tone::Bad, format!("Run {number} failed {ended}: {reason}"))
        }
        JobRunState::Replaced | JobRunState::Skipped | JobRunState::Missed => {
            state(Shape::Triangle, Tone::Warn, format!("Run {number} was {}: {reason}", run.state))
        }
    }
}

pub fn scaled(scaled: &ScaledService, now: Timestamp) -> PartRow {
    let ScaledService { service: name, replicas, min, max, decision, decided_at } = scaled;
    let change =
        (!decision.is_empty()).then(|| format!("{}, {}", text::capitalized(decision), ago(decided_at, now)));
    let line = format!("swarm service update {name} --label-add {SCALE_LABEL}={min}..{max}");
    let maximum =
        button("Change the maximum", line, "Changes the highest number of tasks. The targets stay the same.");
    PartRow {
        cells: vec![
            service(name),
            Cell::Text(replicas.to_string()),
            Cell::Text(format!("{min} to {max}")),
            Cell::Sentence(text::or_dash(change)),
        ],
        website: None,
        actions: vec![RowAction { number: Some(*max), ..maximum }],
    }
}

fn service(name: &str) -> Cell {
    Cell::Link(name.into(), link::service(name))
}

fn state(shape: Shape, tone: Tone, text: String) -> Cell {
    Cell::State(Mark::new(shape, tone), text)
}

fn button(title: &'static str, line: String, effect: &str) -> RowAction {
    RowAction { title, line, effect: effect.into(), number: None }
}

fn ago(time: &str, now: Timestamp) -> String {
    format!("{} ago", text::age(time, now))
}
