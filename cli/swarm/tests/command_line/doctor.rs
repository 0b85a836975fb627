//! Tests of `swarm doctor`: the list of problems, its exit code, and nodes that cannot answer.

use serde_json::json;

use crate::fake_api::{CommandOutput, Routes, swarm};

const PATH: &str = "GET /swarm/x/problems";

#[test]
fn doctor_lists_problems_and_fails_if_there_are_any() {
    Routes::default().on(PATH, 200, "[]").serve().shows(&["doctor"], "No problems found.\n");
    Routes::default().on(PATH, 200, "[]").serve().shows(&["doctor", "--format", "json"], "");

    let problems = json!([
        {
            "Kind": "task-pending", "Severity": "warning", "Object": {"Kind": "service", "ID": "w", "Name": "shop_worker"},
            "Summary": "1 of 4 tasks is pending: insufficient memory on 5 nodes", "Since": "2020-01-01T00:00:00Z",
            "Effect": "With 4 GiB, the task \u{1b}fits on worker3.",
            "Command": {"Label": "Fix", "Line": "swarm service update --reserve-memory 4g shop_worker"},
        },
        {"Kind": "no-leader", "Severity": "error", "Object": {"Kind": "cluster", "ID": "c", "Name": "cluster"}, "Summary": "No leader", "Since": ""},
    ]);
    let fake = Routes::default().on(PATH, 200, problems).serve();
    // The command must also work in a terminal without the variable SWARM_HOST.
    let host = fake.host();
    let ran = fake.run(&["doctor"]);
    let first = ran.stdout.lines().next().unwrap_or_default();
    assert!(first.starts_with("WARNING: service shop_worker, for ") && first.ends_with(" years"), "{first}");
    let expected = format!(
        "
  1 of 4 tasks is pending: insufficient memory on 5 nodes
  With 4 GiB, the task fits on worker3.
  Fix: swarm --host {host} service update --reserve-memory 4g shop_worker

ERROR: cluster
  No leader
"
    );
    assert_eq!(ran.stdout.strip_prefix(first), Some(&*expected));
    assert_eq!((ran.code, ran.stderr.as_str()), (1, "\n2 problems found\n"));

    let ran = fake.run(&["doctor", "--format", "{{.Kind}} {{.Name}} {{.Severity}}"]);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (1, "task-pending shop_worker warning\nno-leader cluster error\n")
    );
}

#[test]
fn doctor_names_the_next_command_if_the_node_is_no_manager() {
    let docker = "This node is not a swarm manager.";
    #[rustfmt::skip]
    let cases = [ // state of the node, exit code, part of the message
        (json!({"LocalNodeState": "inactive"}), 5, "not in a cluster. Create one with `swarm init`"),
        (json!({"LocalNodeState": "locked"}),   5, "Unlock it with `swarm unlock`"),
        (json!({"LocalNodeState": "error", "Error": "a disk is full"}), 5, "cannot take part in the cluster: a disk is full"),
        (json!({"LocalNodeState": "active", "RemoteManagers": [{"NodeID": "m", "Addr": "10.0.0.1:2377"}]}), 5, "on a manager: 10.0.0.1:2377"),
        (json!({"LocalNodeState": "pending"}),  5, docker),
    ];
    for (state, code, text) in cases {
        let info = json!({ "Swarm": state });
        let fake = Routes::default().error(PATH, 503, docker).on("GET /info", 200, &info).serve();
        let ran = fake.run(&["doctor"]);
        let text = text.replace("`swarm ", &format!("`swarm --host {} ", fake.host()));
        assert!(ran.stderr.contains(&text), "{info}: {ran:?}");
        assert_eq!((ran.code, ran.stdout.as_str()), (code, ""), "{info}");
    }

    let managers =
        json!([{"NodeID": "m1", "Addr": "10.0.0.1:2377"}, {"NodeID": "m2", "Addr": "10.0.0.2:2377"}]);
    let info = json!({"Swarm": {"LocalNodeState": "active", "RemoteManagers": managers}});
    #[rustfmt::skip]
    let cases = [ // state of the second manager in gossip, message
        ("alive", "Run the command on a manager: 10.0.0.2:2377\n"),
        ("down",  "No manager responds: 10.0.0.1:2377, 10.0.0.2:2377. Running tasks continue. "),
    ];
    for (state, text) in cases {
        let gossip = json!([{"NodeID": "m1", "State": "down"}, {"NodeID": "m2", "State": state}]);
        let routes = Routes::default().error(PATH, 503, docker).on("GET /info", 200, &info);
        let ran = routes.on("GET /swarm/x/gossip", 200, gossip).serve().run(&["doctor"]);
        assert!(ran.stderr.contains(text), "{state}: {ran:?}");
    }

    let ran = CommandOutput::of(&mut swarm(&["--host", "unix:///nowhere/swarm.sock", "doctor"]));
    assert!(ran.code == 1 && ran.stderr.contains("Start it with: swarm daemon"), "{ran:?}");
}
