//! Tests of the tables of an application.

use model::engine_api::application::{ScaledService, WaitingRollout};
use model::engine_api::http::HttpRouteStatus;
use model::engine_api::job::{JobRunStatus, ScheduledJob};
use model::engine_api::volume::{VolumeCopySummary, VolumeNodeState};

use super::*;
use crate::sample::context;

fn html(data: &ApplicationParts, role: AccessRole) -> String {
    let mut page = Page { title: String::new(), crumbs: Vec::new(), rows: Vec::new() };
    insert(&mut page, data, &PageContext { role, ..context() });
    page.main()
}

fn job(states: &[&str]) -> ScheduledJob {
    let runs =
        states.iter().map(|state| JobRunStatus { state: state.parse().unwrap(), ..Default::default() });
    ScheduledJob { name: "dump".into(), runs: runs.collect(), ..Default::default() }
}

#[test]
fn each_part_has_its_actions_except_for_viewers() {
    let volume = |name: &str| VolumeCopySummary {
        name: name.into(),
        hostname: "n1".into(),
        node_state: VolumeNodeState::Ready,
        ..Default::default()
    };
    let data = ApplicationParts {
        rollouts: vec![WaitingRollout { service: "web".into(), ..Default::default() }],
        routes: vec![HttpRouteStatus {
            host: "a.example".into(),
            schemes: "https".into(),
            ..Default::default()
        }],
        volumes: vec![volume("data"), volume("x;reboot")],
        jobs: vec![job(&[])],
        scaling: vec![ScaledService { service: "api".into(), min: 2, max: 10, ..Default::default() }],
        is_partial: false,
    };
    let page = html(&data, AccessRole::Operator);
    let lines = [
        "swarm rollout promote web",
        "swarm rollout abort web",
        "swarm volume backup --node n1 data",
        "swarm job run dump",
        "swarm service update api --label-add swarm.scale=2..10",
    ];
    assert!(lines.iter().all(|line| page.contains(line)), "{page}");
    assert_eq!(page.matches("data-effect").count(), lines.len(), "{page}");
    assert!(page.contains(r#"href="https://a.example" target="_blank" rel="noreferrer""#), "{page}");
    assert!(!html(&data, AccessRole::Viewer).contains("data-effect"));
    assert_eq!(html(&ApplicationParts::default(), AccessRole::Admin), "");
}

#[test]
fn failed_job_has_no_check_mark() {
    #[rustfmt::skip]
    let cases: [(&[&str], &str); 4] = [ // runs, newest first; mark
        (&["complete"],            "i-done"),
        (&["failed"],              "i-bad"),
        (&["running", "failed"],   "i-bad"),
        (&["skipped", "complete"], "i-warn"),
    ];
    for (states, mark) in cases {
        let page =
            html(&ApplicationParts { jobs: vec![job(states)], ..Default::default() }, AccessRole::Viewer);
        assert!(page.contains(mark) && page.matches("class=\"mark").count() == 1, "{states:?}: {page}");
    }
}
