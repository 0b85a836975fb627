//! Tests of `swarm stack`. The tests of the loader (`cli/swarm/src/stack/`) cover the content of Compose files.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fake_api::{CommandOutput, FakeApi, Routes, swarm};
use crate::service_fixtures::{EXPLAIN, SERVICE, converged, explanation, service};

const FILE: &str = "services:\n  web:\n    image: nginx:${TAG-1}\n    cpu_shares: 5\n";
const WARNING: &str = "\
compose.yaml:4:5: `cpu_shares` has no effect: use `deploy.resources.limits.cpus` to limit the CPU time
  4 |     cpu_shares: 5
    |     ^
";

fn printed(image: &str) -> String {
    format!("name: shop\nservices:\n  web:\n    cpu_shares: 5\n    image: {image}\n")
}

/// Returns a temporary folder, and the folder `shop` in it with a Compose file.
fn shop_folder(file: &str) -> (TempDir, std::path::PathBuf) {
    let folder = tempfile::tempdir().expect("temporary folder");
    let shop = folder.path().join("shop");
    std::fs::create_dir(&shop).expect("create the folder");
    std::fs::write(shop.join("compose.yaml"), file).expect("write the file");
    (folder, shop)
}

#[test]
fn stack_config_prints_the_resolved_file() {
    let (_folder, shop) = shop_folder(FILE);
    let run = |arguments: &[&str]| {
        let arguments = [&["stack", "config"], arguments].concat();
        CommandOutput::of(swarm(&arguments).env("TAG", "2").current_dir(&shop))
    };
    let output = |code, stdout: &str, stderr: &str| CommandOutput {
        code,
        stdout: stdout.into(),
        stderr: stderr.into(),
    };
    let warning = format!("warning: {WARNING}");
    assert_eq!(run(&[]), output(0, &printed("nginx:2"), &warning));
    assert_eq!(
        run(&["-c", "compose.yaml", "--skip-interpolation"]),
        output(0, &printed("\"nginx:${TAG-1}\""), &warning)
    );
    assert_eq!(run(&["--strict"]), output(1, "", WARNING));
    let missing = shop.canonicalize().expect("the folder exists").join("none.yaml");
    assert_eq!(run(&["-c", "none.yaml"]), output(1, "", &format!("{} does not exist\n", missing.display())));
}

#[test]
fn stack_config_reads_standard_input() {
    let mut command = swarm(&["stack", "config", "-c", "-"]);
    let folder = tempfile::tempdir().expect("temporary folder");
    command.current_dir(folder.path()).env("COMPOSE_PROJECT_NAME", "shop");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("swarm runs");
    child.stdin.take().expect("a pipe").write_all(FILE.as_bytes()).expect("write the file");
    let output = CommandOutput::from(child.wait_with_output().expect("swarm runs"));
    assert_eq!((output.code, output.stdout), (0, printed("nginx:1")));
    assert!(output.stderr.starts_with("warning: STDIN:4:5: "), "{}", output.stderr);
}

#[test]
fn stack_config_refuses_what_a_deployment_would_refuse() {
    let folder = tempfile::tempdir().expect("temporary folder");
    for (service, expected) in [
        ("{image: a, deploy: {labels: {swarm.http.hots: a}}}", "swarm.http.hots"),
        ("{image: a, deploy: {placement: {constraints: [nonsense]}}}", "constraint expected"),
    ] {
        std::fs::write(
            folder.path().join("compose.yaml"),
            format!("name: shop\nservices: {{web: {service}}}"),
        )
        .expect("a file");
        let output = swarm(&["stack", "config"]).current_dir(folder.path()).output().expect("swarm runs");
        let output = CommandOutput::from(output);
        assert!(output.code == 1 && output.stderr.contains(expected), "{service}: {}", output.stderr);
    }
}

const SHOP: &str = "services:\n  web:\n    image: nginx:1\n";

fn change(kind: &str, name: &str, action: &str) -> Value {
    json!({"Kind": kind, "Name": name, "ID": SERVICE, "Action": action})
}

/// Returns the responses of a cluster in which a deployment creates the service `shop_web` with this explanation.
fn cluster(revision: u64, explained: Value) -> Routes {
    let mut web = service();
    web["Spec"]["Name"] = json!("shop_web");
    web["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "volume", "Source": "shop_data", "Target": "/data"}]);
    let result = json!({
        "Revision": revision, "LeftoverServices": ["shop_old"],
        "Changes": [change("network", "shop_default", "create"), change("service", "shop_web", "update")],
    });
    let removed = json!({
        "Revision": 0,
        "Changes": [change("service", "shop_web", "remove"), change("network", "shop_default", "remove")],
    });
    Routes::default()
        .on("POST /swarm/x/stacks/shop", 200, result)
        .on("DELETE /swarm/x/stacks/shop", 200, removed)
        .error("DELETE /swarm/x/stacks/gone", 404, "Nothing found in stack: gone")
        .on("GET /services", 200, json!([web]))
        .on("GET /services/sssssssssssssssssssssssss", 200, web)
        .on("GET /swarm/x/stacks/shop/history", 200, history(revision, &explained))
        .on(EXPLAIN, 200, explained)
        .on("GET /tasks/b000000000000000000000000/logs", 200, "\u{2}\0\0\0\0\0\0\u{5}boom\n")
}

fn run(api: &FakeApi, folder: &Path, arguments: &[&str]) -> CommandOutput {
    let arguments = [&["stack"], arguments].concat();
    CommandOutput::of(api.command(&arguments).current_dir(folder))
}

#[test]
fn stack_deploy_sends_one_request() {
    let (_folder, shop) = shop_folder(SHOP);
    let api = cluster(1, converged()).serve();
    let leftover =
        "warning: not in the Compose file, but still running: shop_old. Remove them with --prune\n";
    let stdout = "Creating network shop_default\nUpdating service shop_web\n";
    let ran = run(&api, &shop, &["deploy", "--detach", "--resolve-image", "never", "--prune"]);
    assert_eq!(ran, CommandOutput { code: 0, stdout: stdout.into(), stderr: leftover.into() });
    let stdout = "create network shop_default\nupdate service shop_web\n";
    let ran = run(&api, &shop, &["diff", "--resolve-image", "never"]);
    assert_eq!(ran, CommandOutput { code: 0, stdout: stdout.into(), stderr: leftover.into() });

    let requests = api.requests();
    let [deployment, volumes, comparison] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(volumes, "GET /swarm/x/volumes");
    let body = |request: &str| -> Value {
        let body = request.strip_prefix("POST /swarm/x/stacks/shop ").expect("a request for the stack");
        serde_json::from_str(body).expect("valid JSON")
    };
    let (deployment, comparison) = (body(deployment), body(comparison));
    assert_eq!((&deployment["Prune"], &deployment["DryRun"]), (&json!(true), &Value::Null));
    assert_eq!((&comparison["Prune"], &comparison["DryRun"]), (&Value::Null, &json!(true)));
    assert_eq!(deployment["Services"][0]["Spec"]["Name"], "shop_web");
}

/// Returns the history in which the result of the revision matches the state of its service.
fn history(revision: u64, explained: &Value) -> Value {
    let failure = json!({
        "ServiceID": service()["ID"], "Reason": "service shop_web cannot converge", "TaskID": "b000000000000000000000000",
        "RollbackObstacle": "of data", "WorkingRevision": (revision > 1).then_some(1), "Versions": ["shop_web: no tasks"],
    });
    match explained["Verdict"]["State"].as_str() {
        Some("works") => json!([{"Number": revision, "State": "succeeded"}]),
        Some("paused") => json!([{"Number": revision, "State": "failed", "Failure": failure}]),
        _ => json!([{"Number": revision, "State": "deploying"}]),
    }
}

#[test]
fn stack_deploy_waits_for_the_changed_services() {
    let (_folder, shop) = shop_folder(SHOP);
    let with = |state, tasks: [(&str, &str); 2], kind: &str, summary: &str| {
        let mut explained = explanation(state, &tasks);
        explained["Name"] = json!("shop_web");
        explained["Verdict"]["Causes"] = json!([{
            "Kind": kind, "Summary": summary, "TaskID": "b000000000000000000000000",
            "Command": {"Label": "Logs", "Line": "swarm service logs shop_web"},
        }]);
        explained
    };
    let failed = || {
        with(
            "paused",
            [("running", ""), ("failed", "exit 1")],
            "task-failed",
            "Update paused: too many failures",
        )
    };
    let waiting =
        with("starting", [("new", ""), ("new", "")], "waiting-for-service", "Waiting for db to start");
    let failure = |number: u64, next_step: &str| {
        let logs = if number == 1 { "  Logs: swarm --host HOST service logs shop_web\n" } else { "" };
        format!(
            "shop_web: failed\nLast lines of task b000000000000000000000000:\n    boom\nservice shop_web cannot \
             converge\n{logs}Revision {number} has failed. The stack was not rolled back, because of data:\n    shop_web: no tasks\n{next_step}\n"
        )
    };
    #[rustfmt::skip]
    let cases = [
        (1, converged(), 0, "shop_web: converged, 2/2 running\n".to_owned()),
        (2, failed(), 1, failure(2, "Deploy a correction, or restore revision 1 with `swarm stack rollback shop`.")),
        (1, failed(), 1, failure(1, "Correct the Compose file and deploy it again, or remove the stack with `swarm stack rm shop`.")),
        (1, waiting, 3, "shop_web: 0/2 running, waiting for db to start\nstack shop did not converge within 100ms\nThe deployment continues. `swarm stack history shop` shows its result.\n".into()),
    ];
    for (revision, explained, code, expected) in cases {
        let api = cluster(revision, explained).serve();
        let ran = run(&api, &shop, &["up", "--resolve-image", "never", "--timeout", "100ms"]);
        let (_, progress) = ran.stderr.split_once("--prune\n").expect("a warning about the other service");
        assert_eq!((ran.code, progress), (code, &*expected.replace("HOST", &api.host())));
    }
}

#[test]
fn stack_deploy_shows_all_tasks_of_a_global_service_during_its_update() {
    let (_folder, shop) = shop_folder(SHOP);
    let mut explained = explanation("updating", &[("running", ""), ("running", ""), ("running", "")]);
    explained["UpdateStatus"] = json!({"State": "updating"});
    explained["UpdateProgress"] = json!({"UpdatedTasks": 1, "FailedTasks": 0});
    let ran =
        run(&cluster(1, explained).serve(), &shop, &["up", "--resolve-image", "never", "--timeout", "100ms"]);
    assert!(ran.stderr.contains("shop_web: 1/3 running\n"), "{ran:?}");
}

#[test]
fn file_of_a_secret_must_not_be_generated_and_a_named_container_is_a_service() {
    for (access, is_accepted) in [("rw", false), ("ro", true)] {
        let (_folder, shop) = shop_folder(&format!(
            "services:
  init: {{image: a, container_name: first, volumes: ['./secrets:/s:{access}']}}
  app: {{image: a, network_mode: 'container:first', secrets: [key], depends_on: [init]}}
secrets: {{key: {{file: secrets/key}}}}"
        ));
        std::fs::create_dir(shop.join("secrets")).expect("create the folder");
        std::fs::write(shop.join("secrets/key"), "changeme").expect("write the file");
        let ran = CommandOutput::of(swarm(&["stack", "config"]).current_dir(&shop));
        assert_eq!(ran.stdout.contains("service:init"), is_accepted, "{ran:?}");
        assert_eq!(ran.stderr.contains("shop_app keeps the old value"), !is_accepted, "{ran:?}");
    }
}

#[test]
fn stack_rm_keeps_volumes() {
    let (_folder, shop) = shop_folder(SHOP);
    let api = cluster(1, converged()).serve();
    let ran = run(&api, &shop, &["down"]);
    assert_eq!(ran.stdout, "Removing service shop_web\nRemoving network shop_default\n");
    assert!(ran.stderr.ends_with("`swarm volume rm`: shop_data\n"), "{ran:?}");
    let ran = run(&api, &shop, &["rm", "gone"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, "Nothing found in stack: gone\n"));
}

#[test]
fn stack_commands_need_a_name_or_a_compose_file() {
    let api = cluster(1, converged()).serve();
    let folder = tempfile::tempdir().expect("temporary folder");
    let ran = run(&api, folder.path(), &["services"]);
    assert!(ran.code == 125 && ran.stderr.starts_with("no stack name: pass STACK, "), "{ran:?}");
    let ran = run(&api, folder.path(), &["services", "--format", "{{.Name}}", "shop"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "shop_web\n"));
}
