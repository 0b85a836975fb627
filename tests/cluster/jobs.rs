//! Scheduled jobs with real daemons and process tasks.

use harness::cluster::{SOON, TestCluster};
use harness::commands::run_swarm;
use harness::run;
use harness::wait::wait_until;

#[tokio::test]
async fn job_runs_on_its_schedule_and_on_request_and_its_failure_is_reported() {
    let cluster = TestCluster::new(1, 1).await.unwrap();
    let swarm = async |arguments: &[&str]| {
        let output = run_swarm(&cluster.nodes[0], arguments, "").await.unwrap();
        let text = output.stdout + &output.stderr;
        eprintln!("$ swarm {}\n{text}", arguments.join(" "));
        (output.code.unwrap_or(-1), text)
    };
    let expect = async |line: &str, code: i32, part: &str| {
        let output = swarm(&line.split(' ').collect::<Vec<_>>()).await;
        assert!(output.0 == code && output.1.contains(part), "{line}: {output:?}");
    };
    let marker = run::folder().join("repaired");
    let script = format!("echo checked; test -e {} || exit 7", marker.display());
    let create =
        ["service", "create", "--name=check", "--runtime=process", "--schedule=off", "sh", "-c", &script];
    assert_eq!(swarm(&create).await.0, 0);
    expect("job run check", 7, "Run 1 of check failed").await;
    expect("doctor", 1, "Run 1 has failed: non-zero exit (7)").await;
    // A failed run does not make an update fail.
    expect("service update --schedule=@yearly --schedule-timezone=Asia/Tokyo check", 0, "-12-31T15:00:00Z")
        .await;
    expect("job ls", 0, "Asia/Tokyo").await;

    std::fs::write(&marker, "").unwrap();
    assert_eq!(swarm(&["service", "update", "--schedule=@every 1s", "check"]).await.0, 0);
    let has_run_twice = async || {
        let (_, states) = swarm(&["job", "history", "--format={{.State}}", "check"]).await;
        if states.matches("complete").count() >= 2 { Ok(()) } else { Err(states) }
    };
    wait_until("two scheduled runs", SOON, has_run_twice).await.unwrap();
    expect("service update --schedule=off --schedule-overlap=replace check", 0, "only on request").await;
    expect("job run check", 0, "    checked").await;
    expect("job history check", 0, "non-zero exit (7)").await;
    let (_, verdict) = swarm(&["service", "explain", "check"]).await;
    assert!(verdict.starts_with("check: scheduled") && !verdict.contains("failed"), "{verdict}");
}

#[tokio::test]
async fn run_is_stopped_at_its_time_limit_and_output_survives_its_node() {
    let mut cluster = TestCluster::new(1, 1).await.unwrap();
    let swarm = async |cluster: &TestCluster, line: &str, last: &[&str]| {
        let arguments = Vec::from_iter(line.split(' ').chain(last.iter().copied()));
        let output = run_swarm(&cluster.nodes[0], &arguments, "").await.unwrap();
        (output.code.unwrap_or(-1), output.stdout + &output.stderr)
    };
    let create = "service create --detach --runtime=process --constraint=node.role==worker";
    let counter = run::folder().join("runs");
    let script = format!("echo >>{0}; echo run $(wc -l <{0})", counter.display());
    for (options, script) in [
        ("--name=crash --restart-condition=none", "echo last words; exit 3"),
        ("--name=count --schedule=off", &script),
        ("--name=hang --schedule=off --schedule-timeout=1s", "exec sleep 100000"),
    ] {
        assert_eq!(swarm(&cluster, &format!("{create} {options} sh -c"), &[script]).await.0, 0);
    }
    let (code, text) = swarm(&cluster, "job run hang", &[]).await;
    assert!(code == 1 && text.contains("stopped at the time limit of 1 s"), "{text}");
    for _ in 0..2 {
        assert_eq!(swarm(&cluster, "job run count", &[]).await.0, 0);
    }
    for (service, state) in [("hang", "Shutdown"), ("crash", "Failed")] {
        let has_ended = async || {
            let (_, states) = swarm(&cluster, "service ps --format={{.CurrentState}}", &[service]).await;
            if states.starts_with(state) { Ok(()) } else { Err(states) }
        };
        wait_until("the task has ended", SOON, has_ended).await.unwrap();
    }
    let events = "events --since=1h --until=0s --filter=type=job --format={{.Actor.Attributes.run}}:{{.Action}} --filter";
    assert_eq!(swarm(&cluster, events, &["service=hang"]).await.1, "1:start\n1:failed\n");

    cluster.nodes[1].kill();
    assert_eq!(swarm(&cluster, "job logs --raw count", &[]).await, (0, "run 2\n".into()));
    assert_eq!(swarm(&cluster, "service logs --raw crash", &[]).await, (0, "last words\n".into()));
}
