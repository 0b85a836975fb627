//! Problems of services. All faults are injected into one cluster at the same time, because they do not affect each
//! other. `faults` contains further ones.

use std::collections::BTreeMap;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::services::{TestRuntime, TestSpec};
use model::time::{Clock, Timestamp};
use serde_json::json;
use system::clock::SystemClock;
use tokio::net::TcpListener;

use super::doctor;

/// Published port that another program uses on one of the nodes.
const TAKEN: u16 = 28_093;
const MILLISECOND: u64 = 1_000_000;

fn service(name: &str) -> TestSpec {
    TestRuntime::Process.service(name, 1)
}

/// Returns services with a fault: the type of the problem, and a part of its description.
fn broken_services() -> Vec<(TestSpec, &'static str, &'static str)> {
    let too_large = json!({ "Reservations": { "MemoryBytes": 1_u64 << 60 } });
    let port = json!({ "Ports": [{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": TAKEN }] });
    vec![
        (
            service("large").with("TaskTemplate.Resources", too_large),
            "task-pending",
            "insufficient memory on 2 nodes",
        ),
        (service("published").with("EndpointSpec", port), "port-conflict", "1 of 2 nodes"),
        (
            service("over")
                .shell("exit 3")
                .with("TaskTemplate.RestartPolicy", json!({ "Condition": "none" })),
            "task-failed",
            "non-zero exit (3)",
        ),
    ]
}

#[tokio::test]
async fn doctor_reports_exactly_the_injected_faults_of_services() {
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    let client = cluster.client(0);
    assert_eq!(doctor(&cluster, 0).await, BTreeMap::new(), "an empty cluster");

    // Successful deployments and updates cause no problem at any time.
    for name in ["paused", "returned", "healthy"] {
        client.create_service(&service(name).with("Mode.Replicated.Replicas", json!(2))).await.unwrap();
    }
    for name in ["paused", "returned", "healthy"] {
        cluster.wait_for_running(name, 2, SOON).await.unwrap();
    }
    assert_eq!(doctor(&cluster, 0).await, BTreeMap::new(), "new services");
    let quick =
        |action: &str| json!({ "Parallelism": 1, "FailureAction": action, "Monitor": 500 * MILLISECOND });
    let change = |spec: TestSpec| spec.env(&["VERSION=2"]).update(quick("pause"));
    client.change_service("healthy", change).await.unwrap();
    let updated = cluster.wait_until("the update completes without a problem", SOON, async || {
        assert_eq!(doctor(&cluster, 0).await, BTreeMap::new(), "during an update");
        let service = client.service("healthy").await.map_err(|error| format!("{error:#}"))?;
        let status = &service["UpdateStatus"];
        if status["State"] == "completed" { Ok(()) } else { Err(status.to_string()) }
    });
    updated.await.unwrap();

    let began = SystemClock.now();
    let address = std::net::SocketAddr::new(cluster.nodes[1].addr().ip(), TAKEN);
    let _holder = TcpListener::bind(address).await.unwrap();
    let mut expected: BTreeMap<(String, String), &str> = BTreeMap::new();
    for (spec, kind, text) in broken_services() {
        client.create_service(&spec).await.unwrap();
        expected.insert((spec.0["Name"].as_str().unwrap().into(), kind.into()), text);
    }
    for (name, action, kind) in
        [("paused", "pause", "update-paused"), ("returned", "rollback", "update-rolled-back")]
    {
        client.change_service(name, |spec| spec.shell("exit 4").update(quick(action))).await.unwrap();
        expected.insert((name.into(), kind.into()), "non-zero exit (4)");
    }

    let found = cluster.wait_until("the doctor reports all faults and nothing else", SOON, async || {
        let found = doctor(&cluster, 0).await;
        let as_expected = found.len() == expected.len()
            && expected.iter().all(|(key, text)| {
                found.get(key).is_some_and(|problem| problem["Problem"].as_str().unwrap().contains(text))
            });
        if as_expected { Ok(found) } else { Err(format!("{found:#?}")) }
    });
    let found = found.await.unwrap();
    let program = format!("swarm --host unix://{} ", cluster.nodes[0].socket().display());
    for (key, problem) in &found {
        let since = Timestamp::from_rfc3339(problem["Since"].as_str().unwrap()).unwrap();
        assert!(since >= began && since <= SystemClock.now(), "{key:?} began at {since:?}");
        // Each command is valid, and can be copied as it is. `run_swarm` selects the same daemon.
        let line = problem["Command"].as_str().unwrap();
        let words: Vec<&str> = line.strip_prefix(&*program).expect(line).split(' ').collect();
        if !line.contains(" rollback ") && !line.contains(" update ") {
            let ran = run_swarm(&cluster.nodes[0], &words, "").await.unwrap();
            assert_eq!(ran.code, Some(0), "{line}: {ran:?}");
        }
    }

    // The command for the paused update solves the problem.
    let line = found[&("paused".into(), "update-paused".into())]["Command"].as_str().unwrap();
    assert_eq!(line, format!("{program}service rollback paused"));
    let ran = run_swarm(&cluster.nodes[0], &["service", "rollback", "--detach", "paused"], "").await.unwrap();
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let solved = cluster.wait_until("the problem is solved", SOON, async || {
        let found = doctor(&cluster, 0).await;
        if found.keys().any(|(name, _)| name == "paused") { Err(format!("{found:#?}")) } else { Ok(()) }
    });
    solved.await.unwrap();
}
