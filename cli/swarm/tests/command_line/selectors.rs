//! Tests of the option `-l`.

use crate::fake_api::{CommandOutput, Routes};
use crate::fixtures::{MANAGER, WORKER};
use crate::service_fixtures::{SERVICE, with_service};

const CHANGES: [&str; 5] = [
    "service rm",
    "service scale -d 3",
    "service scale -d --auto 1..2",
    "service update -d --force",
    "node update --label-add a=b",
];

/// Returns the output and the requests of a command.
fn run(routes: Routes, command: &str, selector: &str) -> (CommandOutput, Vec<String>) {
    let api = routes.on("DELETE /services/sssssssssssssssssssssssss", 200, "").serve();
    let ran = api.run(&Vec::from_iter(command.split(' ').chain(["-l", selector])));
    (ran, api.requests())
}

fn changed_ids(requests: &[String]) -> Vec<&str> {
    requests
        .iter()
        .filter(|request| !request.starts_with("GET"))
        .filter_map(|request| request.split('/').nth(2))
        .collect()
}

#[test]
fn selector_is_sent_as_a_filter() {
    let lists = ["service", "task", "node", "network", "secret", "config", "stack", "job"]
        .map(|kind| format!("{kind} ls"));
    let others = ["service ps web", "service logs", "node ps node2", "stack ps shop", "stack services shop"];
    for command in lists.iter().map(String::as_str).chain(others).chain(CHANGES) {
        let (ran, requests) = run(with_service().on("GET /swarm/x/jobs", 200, "{}"), command, "team");
        let is_sent = requests.iter().any(|request| request.contains("selector%22%3A%7B%22team"));
        assert!(is_sent, "{command}: {requests:?} {ran:?}");
    }
}

#[test]
fn selected_objects_are_listed_and_changed_by_their_ids() {
    for command in CHANGES {
        let (ran, requests) = run(with_service(), command, "team");
        let (list, ids) = if command.starts_with("node") {
            ("Selected nodes: node2, node10\n", vec![MANAGER, WORKER])
        } else {
            ("Selected services: web\n", vec![SERVICE])
        };
        assert!(ran.code == 0 && ran.stderr.starts_with(list), "{command}: {ran:?}");
        assert_eq!(changed_ids(&requests), ids, "{command}");
    }
}

#[test]
fn empty_selector_or_additional_name_changes_nothing() {
    for command in CHANGES {
        for (command, selector) in [(command, ""), (command, " , "), (&format!("{command} web"), "team")] {
            let (ran, requests) = run(with_service(), command, selector);
            assert_eq!((ran.code, requests.len()), (125, 0), "{command} -l '{selector}': {ran:?}");
        }
    }
}

#[test]
fn selector_without_a_match_is_an_error() {
    let (ran, _) = run(Routes::default().on("GET /services", 200, "[]"), "service rm", "team");
    assert!(ran.code != 0 && ran.stderr.contains("no service matches the selector"), "{ran:?}");
}

#[test]
fn update_stops_at_the_first_failure() {
    let (ran, requests) = run(with_service(), "node update --label-rm bare", "team");
    assert!(ran.code == 1 && ran.stderr.contains("Stopped at node2. Not changed: node10"), "{ran:?}");
    assert!(changed_ids(&requests).is_empty());
}
