//! Tests of the container runtime with a real Docker Engine.
//!
//! Each test simulates its own node on the engine of this machine. The tests can therefore run in parallel, and next to
//! other users of the engine.

mod addresses;
mod bridge;
mod faults;
mod images;
mod names;
mod registry;
mod restart;
mod sandbox;
mod secrets;
mod separate_engine;
mod support;
mod volumes;

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use agent::machine::port_owner::PortOwners;
use agent::runtime::{LogOptions, ObservedTask, RunError, TaskHealth};
use futures_util::StreamExt;
use model::object::TaskSpec;
use model::object::container::{
    ContainerExtensions, ContainerSpec, DnsConfig, HealthCheck, Mount, MountKind, TmpfsOptions, Ulimit,
    VolumeOptions,
};
use model::object::ports::{PortConfig, PublishMode};
use model::object::resources::{Requirements, ResourceLimits, ResourceReservations};
use model::object::service::NetworkAttachment;
use model::time::Timestamp;
use model::wire::logs::LogStream;
use tokio::time::timeout;
use traffic::task_port::{self, TaskAddresses, TaskPortError};

use support::{DockerTestNode, SOON, everything, shell, texts};

#[tokio::test]
async fn task_runs_from_prepare_to_remove() {
    let node = DockerTestNode::new();
    let task = node.task(shell("trap 'exit 3' TERM; echo up; while :; do sleep 0.1; done"));
    assert_eq!(node.look(&task).await, ObservedTask::Absent);
    node.prepare(&task).await.unwrap();
    assert_eq!(node.look(&task).await, ObservedTask::Prepared);
    assert_eq!(node.runtime.addresses(task.task).await, Ok(TaskAddresses::default()));
    node.runtime.start(&task).await.unwrap();
    let ObservedTask::Running { container, ports, health } = node.look(&task).await else {
        panic!("expected a running task")
    };
    assert!(container.pid > 1 && container.id.len() == 64 && container.exit_code.is_none(), "{container:?}");
    assert!(ports.is_empty() && health == TaskHealth::Unchecked);
    assert_eq!(node.docker(&["inspect", "-f", "{{.Name}}", &container.id]), format!("/{}", task.name));
    assert!(!node.runtime.addresses(task.task).await.unwrap().addresses.is_empty());

    // Wait for the first line of the log, because the shell sets its trap before it writes this line.
    let mut options = everything();
    options.follow = true;
    let first = node.runtime.logs(task.task, options).await.unwrap().next().await.unwrap().unwrap();
    assert_eq!(first.data, b"up\n");
    node.runtime.stop(&task).await.unwrap();
    let ObservedTask::Ended(exit) = node.look(&task).await else { panic!("expected an ended task") };
    assert_eq!((exit.code, exit.container.exit_code, &*exit.reason), (3, Some(3), ""));
    node.runtime.stop(&task).await.unwrap();
    node.runtime.remove(task.task).await.unwrap();
    assert_eq!(node.look(&task).await, ObservedTask::Absent);
    node.runtime.remove(task.task).await.unwrap();
    node.runtime.stop(&task).await.unwrap();
}

#[tokio::test]
async fn repeated_steps_are_idempotent() {
    let node = DockerTestNode::new();
    let task = node.task(shell("exit 7"));
    assert!(
        matches!(node.runtime.start(&task).await, Err(RunError::Fatal(_))),
        "an unprepared task cannot start"
    );
    node.prepare(&task).await.unwrap();
    node.prepare(&task).await.unwrap();
    node.runtime.start(&task).await.unwrap();
    let exit = node.ended(&task).await;
    assert_eq!(exit.code, 7);
    // A task that has ended is neither created nor started again.
    node.prepare(&task).await.unwrap();
    node.runtime.start(&task).await.unwrap();
    assert_eq!(node.look(&task).await, ObservedTask::Ended(exit));
}

#[tokio::test]
async fn node_only_sees_its_own_tasks() {
    let node = DockerTestNode::new();
    let other = DockerTestNode::new();
    let (mine, theirs) = (node.task(ContainerSpec::default()), other.task(ContainerSpec::default()));
    let seen = node.run(&mine).await;
    other.run(&theirs).await;
    let again = node.again();
    assert_eq!(again.runtime.existing_tasks().await, Ok(vec![mine.task]));
    assert_eq!(again.look(&mine).await, seen);
    assert_eq!(again.look(&theirs).await, ObservedTask::Absent);
    assert_eq!(other.runtime.existing_tasks().await, Ok(vec![theirs.task]));

    // A container of another node with the same name is not mistaken for this node's.
    let mut stranger = again.task(ContainerSpec::default());
    stranger.name = theirs.name.clone();
    let Err(RunError::Fatal(words)) = again.prepare(&stranger).await else {
        panic!("expected an error: the name is in use")
    };
    assert!(words.contains(&theirs.name) && words.contains("another owner"), "{words}");
}

#[tokio::test]
async fn end_is_reported_with_its_reason() {
    let node = DockerTestNode::new();
    let task = node.task(ContainerSpec::default());
    let running = node.run(&task).await;
    let ObservedTask::Running { container, .. } = &running else { panic!("expected a running task") };
    let changed = node.first_change(&task, &running);
    let killed = async {
        let id = container.id.clone();
        tokio::task::spawn_blocking(move || id).await.map(|id| node.docker(&["kill", &id])).unwrap();
    };
    // This is much shorter than the interval at which all containers are listed, so an event must have reported the
    // change.
    let (seen, ()) = timeout(SOON / 2, async { tokio::join!(changed, killed) }).await.unwrap();
    let ObservedTask::Ended(exit) = seen else { panic!("expected an ended task: {seen:?}") };
    assert_eq!(exit.code, 137);

    // Another program removes the container.
    let ended = node.look(&task).await;
    let changed = node.runtime.wait_until_changed(task.task, &ended);
    let removed = async { drop(node.docker(&["rm", &container.id])) };
    let (seen, ()) = timeout(SOON / 2, async { tokio::join!(changed, removed) }).await.unwrap();
    assert_eq!(seen, Ok(ObservedTask::Absent));

    let limits = ResourceLimits { memory_bytes: 8 << 20, ..ResourceLimits::default() };
    // The shell outlives the killed process for a second. If a container ends at the moment of the kill, the engine can
    // receive the exit event first, and then never reports that memory was the cause.
    let hungry = node.task_of(TaskSpec {
        container: shell("tail /dev/zero; sleep 1; exit 137"),
        resources: Requirements { limits, swap_bytes: Some(0), ..Requirements::default() },
        ..TaskSpec::default()
    });
    node.run(&hungry).await;
    let exit = node.ended(&hungry).await;
    assert_eq!((exit.code, &*exit.reason), (137, "out of memory"));
}

#[tokio::test]
async fn stop_uses_signal_and_grace_period() {
    let node = DockerTestNode::new();
    let deaf = ContainerSpec {
        stop_grace_period: Some(Duration::from_secs(1)),
        ..shell("trap '' TERM; echo up; while :; do sleep 0.1; done")
    };
    let listens = ContainerSpec {
        stop_signal: "SIGINT".into(),
        ..shell("trap 'exit 5' INT; trap '' TERM; echo up; while :; do sleep 0.1; done")
    };
    for (spec, code) in [(deaf, 137), (listens, 5)] {
        let task = node.task(spec);
        node.run(&task).await;
        let options = LogOptions { follow: true, ..everything() };
        node.runtime.logs(task.task, options).await.unwrap().next().await.unwrap().unwrap();
        timeout(SOON, node.runtime.stop(&task)).await.unwrap().unwrap();
        assert_eq!(node.ended(&task).await.code, code);
    }
}

#[tokio::test]
async fn health_is_observed() {
    let node = DockerTestNode::new();
    let check = HealthCheck {
        test: ["CMD-SHELL", "cat /tmp/well || { echo not well; exit 1; }"].map(String::from).into(),
        interval: Duration::from_millis(100),
        timeout: Duration::from_secs(10),
        retries: 1,
        ..HealthCheck::default()
    };
    let task = node.task(ContainerSpec { health: Some(check), ..shell("touch /tmp/well; sleep 1000") });
    node.run(&task).await;
    node.until(&task, |seen| matches!(seen, ObservedTask::Running { health: TaskHealth::Healthy, .. })).await;
    node.inside(&task, "rm /tmp/well").await;
    let well = |seen: &ObservedTask| {
        matches!(seen, ObservedTask::Running { health: TaskHealth::Unhealthy { .. }, .. })
    };
    let ObservedTask::Running { health: TaskHealth::Unhealthy { reason }, .. } =
        node.until(&task, well).await
    else {
        panic!("expected an unhealthy task")
    };
    assert!(reason.contains("not well"), "{reason}");
}

#[tokio::test]
async fn errors_name_their_cause() {
    let node = DockerTestNode::new();
    let mount =
        |kind, source: &str| Mount { kind, source: source.into(), target: "/m".into(), ..Mount::default() };
    let bound = ContainerSpec { mounts: vec![mount(MountKind::Bind, "/x-none")], ..ContainerSpec::default() };
    let wired = TaskSpec {
        networks: vec![NetworkAttachment { target: "mine".into(), ..NetworkAttachment::default() }],
        ..TaskSpec::default()
    };
    let scarce = Requirements {
        limits: ResourceLimits { memory_bytes: 4096, ..ResourceLimits::default() },
        ..Requirements::default()
    };
    let prepared = [
        (
            node.task(bound),
            "invalid mount config for type \"bind\": bind source path does not exist: /x-none",
        ),
        (node.task_of(wired), "network mine: containers can only join the networks bridge, host or none"),
        (
            node.task_of(TaskSpec { resources: scarce, ..TaskSpec::default() }),
            "Minimum memory limit allowed is",
        ),
        (
            node.task(ContainerSpec { image: "UPPER CASE".into(), ..ContainerSpec::default() }),
            "invalid reference format",
        ),
    ];
    for (task, wanted) in prepared {
        match node.prepare(&task).await {
            Err(RunError::Fatal(words)) => assert!(words.contains(wanted), "{words}"),
            other => panic!("{wanted}: {other:?}"),
        }
    }
    let gpus = ContainerSpec {
        extra: ContainerExtensions { gpus: "all".into(), ..ContainerExtensions::default() },
        ..ContainerSpec::default()
    };
    let started = [
        (
            ContainerSpec { command: vec!["/nope".into()], ..ContainerSpec::default() },
            "no such file or directory",
        ),
        (
            ContainerSpec { command: vec!["/etc/passwd".into()], ..ContainerSpec::default() },
            "permission denied",
        ),
        (gpus, "could not select device driver"),
        (
            ContainerSpec { user: "nosuchuser".into(), ..ContainerSpec::default() },
            "unable to find user nosuchuser",
        ),
    ];
    for (spec, wanted) in started {
        let task = node.task(spec);
        node.prepare(&task).await.unwrap();
        match node.runtime.start(&task).await {
            Err(RunError::Fatal(words)) => assert!(words.contains(wanted), "{words}"),
            other => panic!("{wanted}: {other:?}"),
        }
        assert_eq!(node.look(&task).await, ObservedTask::Prepared);
    }
}

#[tokio::test]
async fn container_matches_its_spec() {
    let node = DockerTestNode::new();
    let texts = |words: &[&str]| -> Vec<String> { words.iter().map(|word| (*word).into()).collect() };
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("file"), "from the host").unwrap();
    let bind = Mount {
        kind: MountKind::Bind,
        source: folder.path().to_string_lossy().into(),
        target: "/bound".into(),
        read_only: true,
        ..Mount::default()
    };
    let tmpfs = Mount {
        kind: MountKind::Tmpfs,
        target: "/small".into(),
        tmpfs: Some(TmpfsOptions { size_bytes: 1 << 20, mode: 0o700, ..TmpfsOptions::default() }),
        ..Mount::default()
    };
    let volume_name = format!("swarm-tests-{}", node.id);
    let volume = Mount {
        source: volume_name.clone(),
        target: "/kept".into(),
        volume: Some(VolumeOptions {
            labels: BTreeMap::from([("mine".into(), "1".into())]).into(),
            ..VolumeOptions::default()
        }),
        ..Mount::default()
    };
    let container = ContainerSpec {
        hostname: "somewhere".into(),
        env: texts(&["A=1 2"]),
        dir: "/tmp".into(),
        user: "12:34".into(),
        groups: texts(&["56"]),
        hosts: texts(&["10.1.2.3 far.example away"]),
        dns: Some(DnsConfig { nameservers: texts(&["10.9.9.9"]), ..DnsConfig::default() }),
        ulimits: vec![Ulimit { name: "nofile".into(), soft: 77, hard: 88 }],
        sysctls: BTreeMap::from([("net.ipv4.ip_unprivileged_port_start".into(), "70".into())]),
        capabilities_drop: texts(&["ALL"]),
        init: Some(true),
        read_only: true,
        mounts: vec![bind, tmpfs, volume],
        oom_score_adj: 99,
        extra: ContainerExtensions {
            shm_bytes: 1 << 20,
            cpuset_cpus: "0".into(),
            ..ContainerExtensions::default()
        },
        ..ContainerSpec::default()
    };
    let resources = Requirements {
        limits: ResourceLimits { nano_cpus: 500_000_000, memory_bytes: 64 << 20, pids: 50 },
        reservations: ResourceReservations { memory_bytes: 32 << 20, ..ResourceReservations::default() },
        ..Requirements::default()
    };
    let task = node.task_of(TaskSpec { container, resources, ..TaskSpec::default() });
    let ObservedTask::Running { container, .. } = node.run(&task).await else {
        panic!("expected a running task")
    };
    #[rustfmt::skip]
    let cases = [
        ("hostname", "somewhere"),
        ("echo $A", "1 2"),
        ("pwd", "/tmp"),
        ("id -u; id -g; id -G", "12\n34\n34 56"),
        ("grep -c -e '10.1.2.3.far.example' -e '10.1.2.3.away' /etc/hosts", "2"),
        ("grep ^nameserver /etc/resolv.conf", "nameserver 10.9.9.9"),
        // Do not use `ulimit -n`, because commands in a running container sometimes get the hard limit
        // (opencontainers/runc#4195).
        ("awk '/open files/ {print $4, $5}' /proc/1/limits", "77 88"),
        ("cat /proc/sys/net/ipv4/ip_unprivileged_port_start", "70"),
        ("grep CapBnd /proc/self/status | cut -f2", "0000000000000000"),
        ("tr '\\0' ' ' </proc/1/cmdline | cut -d' ' -f1 | sed 's/.*-//'", "init"),
        ("touch /x 2>&1 | grep -o 'Read-only file system'", "Read-only file system"),
        ("cat /bound/file", "from the host"),
        ("touch /bound/x 2>&1 | grep -o 'Read-only file system'", "Read-only file system"),
        ("grep ' /small ' /proc/mounts | grep -o size=1024k", "size=1024k"),
        ("df -k /dev/shm | tail -1 | awk '{print $2}'", "1024"),
        ("cat /proc/1/oom_score_adj", "99"),
        ("grep Cpus_allowed_list /proc/self/status | cut -f2", "0"),
    ];
    for (line, wanted) in cases {
        assert_eq!(node.inside(&task, line).await, wanted, "{line}");
    }
    let engines = "{{.HostConfig.NanoCpus}} {{.HostConfig.Memory}} {{.HostConfig.PidsLimit}} {{.HostConfig.MemoryReservation}}";
    assert_eq!(node.docker(&["inspect", "-f", engines, &container.id]), "500000000 67108864 50 33554432");
    let labels = node.docker(&["volume", "inspect", "-f", "{{.Labels}}", &volume_name]);
    assert_eq!(labels, format!("map[com.docker.swarm.node.id:{} mine:1]", node.id));
    // A named volume is not removed with its task.
    node.runtime.remove(task.task).await.unwrap();
    node.docker(&["volume", "rm", &volume_name]);
}

#[tokio::test]
async fn commands_run_inside() {
    let node = DockerTestNode::new();
    let task = node.task(ContainerSpec::default());
    let command = |line: &str| ["sh", "-c", line].map(String::from);
    let run = async |line: &str, limit| node.runtime.exec(task.task, &command(line), limit).await;
    assert!(matches!(run("true", SOON).await, Err(RunError::Fatal(_))), "the container does not exist yet");
    node.run(&task).await;
    let result = run("echo out; echo err >&2; exit 4", SOON).await.unwrap();
    // The engine reads stdout and stderr independently, so the order of their lines is random.
    let mut lines: Vec<&str> = result.output.lines().collect();
    lines.sort_unstable();
    assert_eq!((result.code, lines), (4, vec!["err", "out"]));
    let result = run("yes | head -c 1000000; echo end", SOON).await.unwrap();
    assert!(result.code == 0 && result.output.len() <= 4096 && result.output.ends_with("y\nend\n"));
    let Err(RunError::Temporary(words)) = run("exec sleep 999", Duration::from_millis(300)).await else {
        panic!("expected a timeout")
    };
    assert_eq!(&*words, "the command did not exit within 300ms");
    let left = run("ps | grep -c '[s]leep 999'", SOON).await.unwrap();
    assert_eq!(left.output.trim(), "0", "the command must be killed");
}

#[tokio::test]
async fn ports_are_published_on_the_node() {
    let node = DockerTestNode::new();
    let mut task = node.task(shell("echo hello >/tmp/index.html; exec httpd -f -p 8000 -h /tmp"));
    task.ports = vec![PortConfig { target: 8000, mode: PublishMode::Host, ..PortConfig::default() }];
    let ObservedTask::Running { ports, .. } = node.run(&task).await else {
        panic!("expected a running task")
    };
    assert!(ports.len() == 1 && ports[0].target == 8000 && ports[0].published > 0, "{ports:?}");
    let address = node.runtime.addresses(task.task).await.unwrap().addresses[0];
    for to in [SocketAddr::new([127, 0, 0, 1].into(), ports[0].published), SocketAddr::new(address, 8000)] {
        let page = tokio::task::spawn_blocking(move || page(to)).await.unwrap();
        assert!(page.ends_with("hello\n"), "{to}: {page}");
    }

    // A task whose port is already in use fails permanently.
    let mut second = node.task(ContainerSpec::default());
    second.ports = vec![PortConfig { published: ports[0].published, ..task.ports[0].clone() }];
    node.prepare(&second).await.unwrap();
    let Err(RunError::Fatal(words)) = node.runtime.start(&second).await else {
        panic!("expected an error: the port is in use")
    };
    assert!(words.contains("port is already allocated"), "{words}");
    assert!(words.starts_with(&format!("port {} is in use by ", ports[0].published)), "{words}");

    let none = NetworkAttachment { target: "none".into(), ..NetworkAttachment::default() };
    let alone = node.task_of(TaskSpec { networks: vec![none], ..TaskSpec::default() });
    node.run(&alone).await;
    assert_eq!(node.runtime.addresses(alone.task).await, Ok(TaskAddresses::default()));
}

#[tokio::test]
async fn a_container_on_the_host_network_does_not_expose_other_programs() {
    let node = DockerTestNode::new();
    let of_host = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
    let host = NetworkAttachment { target: "host".into(), ..NetworkAttachment::default() };
    let container = shell(&format!("httpd -f -p 127.0.0.1:{free} & wait"));
    let web = node.task_of(TaskSpec { container, networks: vec![host], ..TaskSpec::default() });
    let ObservedTask::Running { container, .. } = node.run(&web).await else {
        panic!("expected a running task")
    };
    let addresses = node.runtime.addresses(web.task).await.unwrap();
    assert_eq!(addresses.addresses, [IpAddr::from(Ipv4Addr::LOCALHOST)]);
    assert_eq!(addresses.host_process.map(i64::from), Some(container.pid));

    let owners = PortOwners::default();
    let reached = async {
        while task_port::connect(&owners, web.task, &addresses, free).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, reached).await.expect("the container's own port must be reachable");
    let port = of_host.local_addr().unwrap().port();
    let error = task_port::connect(&owners, web.task, &addresses, port).await.unwrap_err();
    assert!(matches!(error, TaskPortError::OtherProgram { .. }), "{error}");
}

/// Requests the index page of a web server that may still be starting.
fn page(to: SocketAddr) -> String {
    for _ in 0..500 {
        if let Ok(mut stream) = TcpStream::connect(to)
            && stream.write_all(b"GET /index.html HTTP/1.0\r\n\r\n").is_ok()
        {
            let mut page = String::new();
            if stream.read_to_string(&mut page).is_ok() && !page.is_empty() {
                return page;
            }
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("no response from {to}");
}

#[tokio::test]
async fn logs_are_read_by_line() {
    use LogStream::{Stderr, Stdout};
    let node = DockerTestNode::new();
    let begun = Timestamp(model::time::Clock::now(&system::clock::SystemClock).0 - 1);
    let line = "echo one; echo two >&2; until [ -e /tmp/go ]; do sleep 0.05; done; printf three";
    let task = node.task(shell(line));
    node.run(&task).await;
    // The log stream ends when the task ends.
    let follow = LogOptions { follow: true, ..everything() };
    let mut following = node.runtime.logs(task.task, follow).await.unwrap();
    let mut lines = Vec::new();
    while let Some(line) =
        timeout(SOON, following.next()).await.expect("the log must continue until the task ends")
    {
        lines.push(line.unwrap());
        if lines.len() == 2 {
            node.inside(&task, "touch /tmp/go").await;
        }
    }
    let wanted = [(Stdout, "one\n"), (Stderr, "two\n"), (Stdout, "three")]
        .map(|(stream, text)| (stream, text.to_string()));
    // The engine reads both streams independently, so the order of the first two lines is random.
    let mut sorted = lines.clone();
    sorted[..2].sort_by_key(|line| line.stream);
    assert_eq!(texts(&sorted), wanted);
    assert!(lines.iter().all(|line| line.task == task.task && line.at > begun), "{lines:?}");

    assert_eq!(node.logs(&task, everything()).await, lines);
    let of_stderr = LogOptions { stdout: false, ..everything() };
    assert_eq!(texts(&node.logs(&task, of_stderr).await), [wanted[1].clone()]);
    let last = LogOptions { tail: Some(1), ..everything() };
    assert_eq!(texts(&node.logs(&task, last).await), [wanted[2].clone()]);
    let since = LogOptions { since: Some(sorted[2].at), ..everything() };
    assert_eq!(texts(&node.logs(&task, since).await), [wanted[2].clone()]);
    let until = LogOptions { until: Some(Timestamp(sorted[2].at.0 - 1)), ..everything() };
    assert_eq!(node.logs(&task, until).await.len(), 2);

    let nothing = LogOptions { stdout: false, stderr: false, ..everything() };
    assert!(matches!(node.runtime.logs(task.task, nothing).await, Err(RunError::Fatal(_))));
    let gone = node.task(ContainerSpec::default());
    assert!(matches!(node.runtime.logs(gone.task, everything()).await, Err(RunError::Fatal(_))));
}

#[tokio::test]
async fn terminal_logs_and_long_lines_are_complete() {
    let node = DockerTestNode::new();
    for tty in [false, true] {
        let line = "echo begin; head -c 50000 /dev/zero | tr '\\0' x; echo; echo end";
        let task = node.task(ContainerSpec { tty, ..shell(line) });
        node.run(&task).await;
        node.ended(&task).await;
        let lines = node.logs(&task, everything()).await;
        assert!(lines.iter().all(|line| line.stream == LogStream::Stdout && line.at > Timestamp(0)));
        assert!(lines.iter().all(|line| line.data.len() <= 16 << 10), "long lines must be split");
        let text: String = texts(&lines).into_iter().map(|(_, text)| text).collect();
        let whole = format!("begin\n{}\nend\n", "x".repeat(50_000));
        assert!(text.replace('\r', "") == whole, "terminal: {tty}: {} bytes", text.len());
    }
}
