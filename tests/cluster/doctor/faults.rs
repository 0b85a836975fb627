//! Ten faults that users often meet. For each of them, `service create`, `stack deploy`, `service ps`, `service explain`,
//! `doctor` and the dashboard show the same cause and the same next command.
//!
//! All faults exist in one cluster at the same time, except for the lost quorum, which comes last.

use std::net::SocketAddr;

use futures_util::future::join_all;
use harness::browser::dashboard::DashboardProcess;
use harness::cluster::{SOON, TestCluster, options};
use harness::commands::{TestShell, row, run_swarm};
use harness::docker::DockerCommand;
use harness::run;
use harness::services::{IMAGE, TEST_LABEL, TestRuntime};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::doctor;

/// Published ports that another program uses on all nodes: one for a single service, and one for a stack.
const TAKEN: [u16; 2] = [28_094, 28_095];

struct Fault {
    /// Name of the service, and of the stack with the service `app`.
    name: &'static str,
    /// Options and image for `service create`.
    options: &'static str,
    /// The same settings in a Compose file.
    compose: &'static str,
    /// Shell script that the tasks run.
    script: &'static str,
    /// Placement constraint. Only one fault uses the worker, because its disk is full.
    constraint: &'static str,
    mode: &'static str,
    kind: &'static str,
    /// Part of the description of the problem.
    cause: &'static str,
    /// The next command without `swarm`. `$name` stands for the service.
    command: &'static str,
}

const WORKING: Fault = Fault {
    name: "working",
    options: "$image",
    compose: "image: $image",
    script: "sleep 100000",
    constraint: "node.role==manager",
    mode: "replicated",
    kind: "",
    cause: "",
    command: "",
};

const FAULTS: [Fault; 9] = [
    Fault {
        name: "image",
        options: "$registry/missing:1",
        compose: "image: '$registry/missing:1'",
        kind: "image-unavailable",
        cause: "/missing:1: manifest unknown",
        command: "service update --image IMAGE $name",
        ..WORKING
    },
    Fault {
        name: "credentials",
        options: "$registry/private:1",
        compose: "image: '$registry/private:1'",
        kind: "image-unavailable",
        cause: "/private:1: unauthorized",
        command: "service update --with-registry-auth $name",
        ..WORKING
    },
    Fault {
        name: "port",
        options: "--publish 28094:80 $image",
        compose: "image: $image, ports: ['28095:80']",
        kind: "port-conflict",
        cause: "does not work on 3 of 3 nodes",
        command: "service update --publish-rm 80 --publish-add PORT:80 $name",
        ..WORKING
    },
    Fault {
        name: "memory",
        options: "--limit-memory 32m $image",
        compose: "image: $image, mem_limit: 32m",
        // The Docker Engine can miss the kernel's report if the container ends at the same moment, so the shell waits.
        script: "dd if=/dev/zero of=/dev/null bs=2000M count=1; sleep 2; exit 137",
        kind: "out-of-memory",
        cause: "1 of 1 task runs out of memory",
        command: "service update --limit-memory 64m $name",
        ..WORKING
    },
    Fault {
        name: "health",
        options: "--health-cmd 'echo no database; exit 1' --health-interval 200ms --health-retries 1 $image",
        compose: "image: $image, healthcheck: {test: 'echo no database; exit 1', interval: 200ms, retries: 1}",
        kind: "health-check-failing",
        cause: "1 of 1 task fails its health check",
        command: "service logs --tail 20 $name",
        ..WORKING
    },
    Fault {
        name: "crash",
        script: "echo invalid setting; exit 78",
        kind: "crash-loop",
        cause: "1 of 1 task keeps failing: non-zero exit (78)",
        command: "service logs --tail 20 $name",
        ..WORKING
    },
    Fault {
        name: "secret",
        options: "--secret key $image",
        compose: "image: $image, secrets: [key]",
        kind: "secret-missing",
        cause: "secret key: driver vault: no provider listens",
        command: "secret inspect --pretty key",
        ..WORKING
    },
    Fault {
        name: "constraint",
        constraint: "node.labels.disk==ssd",
        kind: "task-pending",
        cause: "scheduling constraints not satisfied on 3 nodes",
        command: "node update --label-add disk=ssd NODE",
        ..WORKING
    },
    Fault {
        name: "disk",
        // The node must store a spec that does not fit into the blocks that its files already have.
        options: "--env LARGE=$large $image",
        compose: "image: $image, environment: [LARGE=$large]",
        constraint: "node.role==worker",
        // Other tasks avoid the node as soon as it has reported its disk.
        mode: "global",
        kind: "disk-full",
        cause: "No space left on device",
        command: "node inspect --pretty w1",
        ..WORKING
    },
];

/// The programs with which a user looks at the cluster.
struct UserSession {
    shell: TestShell,
    dashboard: DashboardProcess,
    registry: SocketAddr,
}

#[tokio::test]
async fn all_commands_show_the_same_cause_and_next_command() {
    TestRuntime::Docker.prepare();
    let mut nodes = options(2, 1);
    nodes[2] = nodes[2].clone().on_a_disk_of(24 << 20).with_argument("--node-name=w1");
    let mut cluster = TestCluster::with_slow_failure_detection(2, nodes).await.unwrap();
    let socket = cluster.nodes[0].socket();
    let docker = DockerCommand::at(&socket);
    let registry = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let user = UserSession {
        shell: TestShell::new(docker, &socket),
        dashboard: DashboardProcess::start(&socket).await.unwrap(),
        registry: registry.local_addr().unwrap(),
    };

    let addresses = cluster.nodes.iter().flat_map(|node| TAKEN.map(|port| (node.addr().ip(), port)));
    let _holders: Vec<_> = addresses.map(|address| std::net::TcpListener::bind(address).unwrap()).collect();
    let secret = json!({ "Name": "key", "Driver": { "Name": "vault" } });
    cluster.client(0).post("/secrets/create", &secret).await.unwrap().ok().unwrap();
    cluster.nodes[2].disk().unwrap().fill(0).unwrap();
    let checks =
        FAULTS.iter().flat_map(|fault| [false, true].map(|is_stack| check(&cluster, &user, fault, is_stack)));
    tokio::select! {
        _ = join_all(checks) => {}
        () = serve_registry(registry) => {}
    }
    let metrics = cluster.client(0).get("/swarm/x/metrics").await.unwrap().ok().unwrap();
    let metrics = String::from_utf8_lossy(&metrics.body);
    for line in [
        "swarm_service_states{state=\"failing\"} 18",
        "swarm_problems{problem=\"crash-loop\",severity=\"error\"} 2",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}\n{metrics}");
    }
    check_timeline(&cluster, &user).await;
    check_forecast(&cluster, &user).await;
    check_rollback(&cluster, &user).await;

    cluster.nodes[1].kill();
    check_lost_quorum(&cluster, &user).await;
}

/// Creates a service with the fault, and compares what the user sees in all places.
async fn check(cluster: &TestCluster, user: &UserSession, fault: &Fault, is_stack: bool) {
    let (name, created) = if is_stack {
        (format!("{}_app", fault.name), user.deploy(cluster, fault, 1).await)
    } else {
        (fault.name.into(), user.create(fault, 1).await)
    };
    // A command only gives up if the problem is lasting, so all other places must show it immediately.
    let problems = doctor(cluster, 0).await;
    let problem = problems.get(&(name.clone(), fault.kind.into()));
    let problem = problem.unwrap_or_else(|| panic!("{name}: {created}\n{problems:#?}"));
    let shown = [
        created,
        user.run(&format!("swarm service explain {name}"), 0).await,
        user.run(&format!("swarm service ps {name}"), 0).await,
        user.run("swarm doctor", 1).await,
        user.dashboard.text(&format!("service?name={name}")).await.unwrap(),
    ];
    let overview = user.dashboard.text("").await.unwrap();
    let command = fault.command.replace("$name", &name);
    expect_everywhere(cluster, problem, fault.cause, &command, shown.iter().chain([&overview]));
    match fault.name {
        "health" => shown.iter().for_each(|text| assert!(text.contains("check: no database"), "{text}")),
        "port" => shown.iter().for_each(|text| assert!(text.contains("is in use by "), "{text}")),
        "crash" => assert!(shown[0].contains("    invalid setting"), "{}", shown[0]),
        _ => {}
    }
    // A command without placeholders that only reads can be copied as it is.
    if !command.contains(" update ") {
        user.run(&format!("swarm {command}"), 0).await;
    }
}

async fn check_timeline(cluster: &TestCluster, user: &UserSession) {
    let problem = &doctor(cluster, 0).await[&("constraint".into(), "task-pending".into())];
    let tasks = cluster.client(0).tasks(problem["ID"].as_str().unwrap()).await.unwrap();
    let mut shell = user.shell.clone();
    shell.set("task", &tasks[0].id);
    let pending = "ID: $task*TIME (UTC) AFTER EVENT\n* Created\n* Waiting for a node: no suitable node*";
    shell.table([row("swarm task inspect --pretty $task", 0, pending)]).await;
    let page = user.dashboard.text("service?name=crash").await.unwrap();
    assert!(page.contains("Failed: non-zero exit (78)") && page.contains("Created as restart"), "{page}");
}

async fn check_forecast(cluster: &TestCluster, user: &UserSession) {
    let large = Fault {
        name: "large",
        options: "--reserve-memory 400000g $image",
        compose: "image: $image, mem_reservation: 400000g",
        ..WORKING
    };
    let created = user.create(&large, 1).await;
    assert!(created.contains("service update --reserve-memory BYTES large"), "{created}");
    let dry_run = user.stack(cluster, &["deploy", "--dry-run"], &large, 0).await;
    for text in [created, dry_run, user.stack(cluster, &["diff"], &large, 0).await] {
        let warning =
            "its tasks fit on no node: insufficient resources on 3 nodes (memory: 400000 GiB requested, ";
        assert!(text.contains(warning), "{text}");
    }
}

async fn check_rollback(cluster: &TestCluster, user: &UserSession) {
    let compose = "image: $image, healthcheck: {test: 'true', interval: 200ms}";
    user.deploy(cluster, &Fault { name: "back", compose, ..WORKING }, 0).await;
    let unhealthy = FAULTS.iter().find(|fault| fault.name == "health").unwrap();
    let text = user.deploy(cluster, &Fault { name: "back", ..*unhealthy }, 2).await;
    assert!(
        text.contains("has failed: its health check fails") && text.contains("check: no database"),
        "{text}"
    );
}

async fn check_lost_quorum(cluster: &TestCluster, user: &UserSession) {
    let lost = cluster.wait_until("the quorum is lost", SOON, async || {
        let mut problems = doctor(cluster, 0).await;
        problems.remove(&("managers".into(), "quorum-lost".into())).ok_or_else(|| format!("{problems:#?}"))
    });
    let problem = lost.await.unwrap();
    let (created, deployed, explained, listed, page, overview) = tokio::join!(
        user.create(&WORKING, 5),
        user.deploy(cluster, &WORKING, 5),
        user.run("swarm service explain crash", 5),
        user.run("swarm doctor", 1),
        user.dashboard.text("service?name=crash"),
        user.dashboard.text(""),
    );
    assert!(explained.starts_with("crash: unknown, "), "{explained}");
    let shown = [created, deployed, explained, listed, page.unwrap(), overview.unwrap()];
    expect_everywhere(cluster, &problem, "1 of 2 managers can be reached", "help operating", &shown);
}

/// Checks that `swarm doctor` has reported this cause and command in `problem`, and that all texts contain both.
fn expect_everywhere<'a>(
    cluster: &TestCluster,
    problem: &Value,
    cause: &str,
    command: &str,
    texts: impl IntoIterator<Item = &'a String>,
) {
    let summary = problem["Problem"].as_str().unwrap();
    let command = format!("swarm --host unix://{} {command}", cluster.nodes[0].socket().display());
    assert!(summary.contains(cause) && problem["Command"] == command, "{cause}, {command}: {problem:#}");
    for text in texts {
        assert!(text.contains(summary) && text.contains(&command), "{summary}\n{command}\nnot in:\n{text}");
    }
}

impl UserSession {
    /// Runs a command line, checks its exit code, and returns its output.
    async fn run(&self, line: &str, code: i32) -> String {
        let ran = self.shell.run(&self.complete(line)).await.unwrap();
        let text = format!("{}{}", ran.stdout, ran.stderr);
        assert_eq!(ran.code, Some(code), "{line}\n{text}");
        println!("$ {line}\n{text}");
        text
    }

    async fn create(
        &self,
        Fault { name, options, script, constraint, mode, .. }: &Fault,
        code: i32,
    ) -> String {
        let line = format!(
            "swarm service create --name {name} --mode {mode} --constraint {constraint} --restart-delay 1s --stop-signal KILL \
             --update-monitor 60s --container-label $label --no-resolve-image {options} sh -c '{script}'"
        );
        self.run(&line, code).await
    }

    async fn deploy(&self, cluster: &TestCluster, fault: &Fault, code: i32) -> String {
        self.stack(cluster, &["deploy"], fault, code).await
    }

    async fn stack(&self, cluster: &TestCluster, command: &[&str], fault: &Fault, code: i32) -> String {
        let Fault { name, compose, script, constraint, mode, .. } = fault;
        // On a busy machine, a program can run for longer than the default time before it fails.
        let monitor = if code == 0 { "0s" } else { "60s" };
        let file = format!(
            "secrets: {{key: {{external: true}}}}\n\
             services: {{app: {{{compose}, command: [sh, -c, '{script}'], stop_signal: KILL, labels: [$label], deploy: {{\
             mode: {mode}, restart_policy: {{delay: 1s}}, update_config: {{failure_action: rollback, monitor: {monitor}}}, placement: {{constraints: [{constraint}]}}}}}}}}"
        );
        let arguments = [&["stack"], command, &["--resolve-image", "never", "-c", "-", name]].concat();
        let ran = run_swarm(&cluster.nodes[0], &arguments, &self.complete(&file)).await.unwrap();
        let text = format!("{}{}", ran.stdout, ran.stderr);
        assert_eq!(ran.code, Some(code), "{file}\n{text}");
        println!("$ swarm stack {command:?} {name}\n{text}");
        text
    }

    fn complete(&self, text: &str) -> String {
        let text = text.replace("$label", &format!("{TEST_LABEL}={}", run::label()));
        text.replace("$large", &"x".repeat(32 << 10))
            .replace("$image", IMAGE)
            .replace("$registry", &self.registry.to_string())
    }
}

/// Serves a registry without images, which requires credentials for the image `private`.
async fn serve_registry(listener: TcpListener) {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = [0; 8192];
        let length = stream.read(&mut request).await.unwrap_or_default();
        let (status, code, message) = match String::from_utf8_lossy(&request[..length]).split(' ').nth(1) {
            Some("/v2/") => ("200 OK", "", ""),
            Some(path) if path.starts_with("/v2/private/") => {
                ("401 Unauthorized", "UNAUTHORIZED", "authentication required")
            }
            _ => ("404 Not Found", "MANIFEST_UNKNOWN", "manifest unknown"),
        };
        let body = json!({ "errors": [{ "code": code, "message": message }] }).to_string();
        let head =
            format!("Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        // The engine first tries TLS, and closes that connection.
        let _ = stream.write_all(format!("HTTP/1.1 {status}\r\n{head}\r\n\r\n{body}").as_bytes()).await;
    }
}
