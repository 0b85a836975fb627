//! Tests of `swarm run` and `swarm cp`.

use serde_json::{Value, json};

use crate::fake_api::{CommandOutput, FakeApi};
use crate::fixtures::healthy;
use crate::service_fixtures::{SERVICE, task, with_service};

/// Returns the API of a cluster with a one-off task that has written `done` and ended with exit code 7.
fn with_ended_task() -> FakeApi {
    let mut task = task("t9", 0, "failed", "task: non-zero exit (7)");
    task["Status"]["ContainerStatus"] = json!({"ContainerID": "c", "PID": 0, "ExitCode": 7});
    let line = "2026-11-20T08:00:00.000000001Z com.docker.swarm.task.id=t9 done\n";
    let log =
        format!("\u{1}\0\0\0\0\0\0{}{line}", char::from(u8::try_from(line.len()).expect("a short line")));
    with_service()
        .without("GET /tasks")
        .on("GET /tasks", 200, json!([task]))
        .on("GET /tasks/t900000000000000000000000", 200, &task)
        .on("GET /tasks/t900000000000000000000000/logs", 200, &log)
        .on("DELETE /services/sssssssssssssssssssssssss", 200, "")
        .serve()
}

#[test]
fn run_like_a_service_returns_the_output_and_the_exit_code() {
    let api = with_ended_task();
    let ran =
        api.run(&["run", "--rm", "--like", "web", "-e", "B=2", "--memory", "1g", "--", "rake", "db:migrate"]);
    assert_eq!(ran, CommandOutput { code: 7, stdout: "done\n".into(), stderr: "be careful\n".into() });

    let requests = api.requests();
    let create = format!("POST /services/create?registryAuthFrom={SERVICE} ");
    let created =
        requests.iter().find_map(|request| request.strip_prefix(&create)).expect("a service is created");
    let spec: Value = serde_json::from_str(created).expect("JSON");
    let container = &spec["TaskTemplate"]["ContainerSpec"];
    assert_eq!(container["Image"], "nginx:1");
    assert_eq!(container["Args"], json!(["rake", "db:migrate"]));
    assert_eq!(container["Env"], json!(["A=1", "B=2"]));
    assert_eq!(spec["TaskTemplate"]["Resources"]["Limits"]["MemoryBytes"], 1 << 30);
    assert_eq!(spec["Mode"], json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}));
    assert_eq!(requests.last(), Some(&format!("DELETE /services/{SERVICE}")));
}

#[test]
fn run_ends_and_removes_the_service_if_nobody_reads_the_output() {
    let api = with_ended_task();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = api.command(&["run", "--rm", "--like", "web", "--", "yes"]);
    let status = command.stdout(writer).status().expect("start the command");
    assert_eq!(status.code(), Some(141));
    assert_eq!(api.requests().last(), Some(&format!("DELETE /services/{SERVICE}")));
}

#[test]
fn invalid_arguments_are_reported() {
    #[rustfmt::skip]
    let cases: [(&[&str], i32, &str); 8] = [
        (&["run"],                                           125, "requires at least 1 argument: the image"),
        (&["run", "--rm", "--detach", "nginx"],              125, "cannot be used with"),
        (&["run", "-it", "nginx"],                           125, "the input device is not a TTY"),
        (&["run", "-i", "--runtime", "process", "sh"],       125, "process tasks have no standard input"),
        (&["run", "--like", "gone", "--", "ls"],             4,   "service gone not found"),
        (&["cp", "a", "b"],                                  125, "must be a path in a task"),
        (&["cp", "web.1:/a", "web.2:/a"],                    125, "Copy to a local path first"),
        (&["cp", "/does/not/exist", "web.1:/a"],             1,   "cannot copy /does/not/exist: No such file"),
    ];
    for (arguments, code, expected) in cases {
        let ran = healthy().error("GET /services/gone", 404, "service gone not found").serve().run(arguments);
        assert!(ran.code == code && ran.stderr.contains(expected), "{arguments:?}: {ran:?}");
    }
}
