//! Tests of the requests that create containers: specs and the JSON that they are converted to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::object::container::{
    BindOptions, ContainerExtensions, ContainerSpec, DeviceMapping, DnsConfig, DriverConfig, HealthCheck,
    Mount, MountKind, Privileges, Seccomp, Selinux, TmpfsOptions, Ulimit, VolumeOptions,
};
use model::object::lifecycle::{RestartCondition, RestartPolicy};
use model::object::ports::{PortConfig, PortProtocol, PublishMode};
use model::object::resources::{
    GenericGrant, GenericStock, Requirements, ResourceLimits, ResourceReservations,
};
use model::object::service::NetworkAttachment;
use model::object::{NodeId, ServiceId, TaskId, TaskSlot, TaskSpec};
use serde_json::{Value, json};

use super::container;
use crate::runtime::files::FileMount;
use crate::runtime::{Predecessor, RunError, TaskSetup};

fn setup(spec: TaskSpec) -> TaskSetup {
    TaskSetup {
        spec_number: 1,
        task: TaskId(7),
        service: ServiceId(5),
        service_name: "web".into(),
        service_labels: Default::default(),
        slot: TaskSlot::Number(1),
        predecessor: Predecessor::MayRun,
        name: format!("web.1.{}", TaskId(7)),
        node: NodeId(3),
        node_hostname: "n1".into(),
        spec: Arc::new(spec),
        ports: Vec::new(),
        granted: Vec::new(),
        files: Vec::new(),
        variables: Default::default(),
        addresses: Vec::new(),
        data: Vec::new(),
        sandbox: None,
        group: None,
    }
}

fn of(container: ContainerSpec) -> TaskSetup {
    setup(TaskSpec { container, ..TaskSpec::default() })
}

fn sent(setup: &TaskSetup) -> Value {
    serde_json::to_value(container(setup, &[], None).unwrap()).unwrap()
}

fn refused(setup: &TaskSetup) -> String {
    match container(setup, &[], None) {
        Err(RunError::Fatal(words)) => words.to_string(),
        other => panic!("expected a fatal error: {other:?}"),
    }
}

fn texts(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).into()).collect()
}

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
}

/// Each case sets one field of a spec and checks the part of the JSON that depends on it.
#[test]
fn each_spec_field_is_converted_to_json() {
    let default = ContainerSpec::default;
    let mount = |mount: Mount| ContainerSpec { mounts: vec![mount], ..default() };
    let extra = |extra: ContainerExtensions| ContainerSpec { extra, ..default() };
    let privileges = |privileges: Privileges| ContainerSpec { privileges: Some(privileges), ..default() };
    #[rustfmt::skip]
    let cases = [ // columns: spec, path in the JSON, expected value
        (ContainerSpec { image: "nginx:1".into(), ..default() }, "/Image", json!("nginx:1")),
        (ContainerSpec { command: texts(&["a", "b"]), ..default() }, "/Entrypoint", json!(["a", "b"])),
        (ContainerSpec { args: texts(&["a", "b"]), ..default() }, "/Cmd", json!(["a", "b"])),
        (default(), "/Entrypoint", Value::Null),
        (default(), "/Cmd", Value::Null),
        (ContainerSpec { env: texts(&["A=1", "B"]), ..default() }, "/Env", json!(["A=1", "B"])),
        (ContainerSpec { hostname: "h".into(), ..default() }, "/Hostname", json!("h")),
        (ContainerSpec { dir: "/srv".into(), ..default() }, "/WorkingDir", json!("/srv")),
        (ContainerSpec { user: "1:2".into(), ..default() }, "/User", json!("1:2")),
        (ContainerSpec { groups: texts(&["10"]), ..default() }, "/HostConfig/GroupAdd", json!(["10"])),
        (ContainerSpec { tty: true, ..default() }, "/Tty", json!(true)),
        (ContainerSpec { open_stdin: true, ..default() }, "/OpenStdin", json!(true)),
        (ContainerSpec { read_only: true, ..default() }, "/HostConfig/ReadonlyRootfs", json!(true)),
        (ContainerSpec { init: Some(false), ..default() }, "/HostConfig/Init", json!(false)),
        (default(), "/HostConfig/Init", Value::Null),
        (ContainerSpec { stop_signal: "SIGINT".into(), ..default() }, "/StopSignal", json!("SIGINT")),
        (ContainerSpec { stop_grace_period: Some(Duration::from_millis(1500)), ..default() }, "/StopTimeout", json!(2)),
        (ContainerSpec { stop_grace_period: Some(Duration::MAX), ..default() }, "/StopTimeout", json!(i64::MAX)),
        (ContainerSpec { hosts: texts(&["10.0.0.1 a b", "10.0.0.2", ""]), ..default() }, "/HostConfig/ExtraHosts", json!(["a:10.0.0.1", "b:10.0.0.1"])),
        (ContainerSpec { dns: Some(DnsConfig { nameservers: texts(&["1.1.1.1"]), search: texts(&["x"]), options: texts(&["ndots:1"]) }), ..default() }, "/HostConfig/DnsSearch", json!(["x"])),
        (ContainerSpec { sysctls: map(&[("net.a", "1")]), ..default() }, "/HostConfig/Sysctls", json!({"net.a": "1"})),
        (ContainerSpec { capabilities_add: texts(&["CAP_NET_ADMIN"]), ..default() }, "/HostConfig/CapAdd", json!(["CAP_NET_ADMIN"])),
        (ContainerSpec { capabilities_drop: texts(&["ALL"]), ..default() }, "/HostConfig/CapDrop", json!(["ALL"])),
        (ContainerSpec { ulimits: vec![Ulimit { name: "nofile".into(), soft: 1, hard: 2 }], ..default() }, "/HostConfig/Ulimits", json!([{"Name": "nofile", "Soft": 1, "Hard": 2}])),
        (ContainerSpec { oom_score_adj: -5, ..default() }, "/HostConfig/OomScoreAdj", json!(-5)),
        (ContainerSpec { isolation: "default".into(), ..default() }, "/HostConfig/Isolation", json!("default")),
        (ContainerSpec { health: Some(HealthCheck { test: texts(&["CMD", "x"]), interval: Duration::from_secs(1), retries: 3, ..HealthCheck::default() }), ..default() },
            "/Healthcheck", json!({"Test": ["CMD", "x"], "Interval": 1_000_000_000_u64, "Retries": 3, "StartPeriod": 1_000_000_000_u64, "StartInterval": 500_000_000_u64})),
        (ContainerSpec { health: Some(HealthCheck { test: texts(&["CMD", "x"]), start_interval: Duration::from_secs(3), ..HealthCheck::default() }), ..default() },
            "/Healthcheck", json!({"Test": ["CMD", "x"], "StartInterval": 3_000_000_000_u64})),
        (mount(Mount { kind: MountKind::Bind, source: "/a".into(), target: "/b".into(), read_only: true, bind: Some(BindOptions { propagation: "rslave".into(), non_recursive: true, ..BindOptions::default() }), ..Mount::default() }),
            "/HostConfig/Mounts/0", json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true, "BindOptions": {"Propagation": "rslave", "NonRecursive": true}})),
        (mount(Mount { source: "data".into(), target: "/d".into(), volume: Some(VolumeOptions { labels: map(&[("l", "1")]).into(), driver: Some(DriverConfig { name: "local".into(), options: map(&[("type", "tmpfs")]) }), no_copy: true, ..VolumeOptions::default() }), ..Mount::default() }),
            "/HostConfig/Mounts/0", json!({"Type": "volume", "Source": "data", "Target": "/d", "ReadOnly": false, "VolumeOptions": {"NoCopy": true, "Labels": {"l": "1", "com.docker.swarm.node.id": NodeId(3).to_string()}, "DriverConfig": {"Name": "local", "Options": {"type": "tmpfs"}}}})),
        (mount(Mount { kind: MountKind::Bind, source: "/a".into(), target: "/b".into(), volume: Some(VolumeOptions::default()), ..Mount::default() }),
            "/HostConfig/Mounts/0", json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": false})),
        (mount(Mount { target: "/anonymous".into(), ..Mount::default() }), "/HostConfig/Mounts/0", json!({"Type": "volume", "Target": "/anonymous", "ReadOnly": false})),
        (mount(Mount { kind: MountKind::Tmpfs, target: "/t".into(), tmpfs: Some(TmpfsOptions { size_bytes: 4096, mode: 0o700, ..TmpfsOptions::default() }), ..Mount::default() }),
            "/HostConfig/Mounts/0", json!({"Type": "tmpfs", "Target": "/t", "ReadOnly": false, "TmpfsOptions": {"SizeBytes": 4096, "Mode": 0o700}})),
        (mount(Mount { kind: MountKind::Image, source: "i".into(), target: "/i".into(), image_subpath: Some("x".into()), ..Mount::default() }),
            "/HostConfig/Mounts/0/ImageOptions", json!({"Subpath": "x"})),
        (extra(ContainerExtensions { privileged: true, ..ContainerExtensions::default() }), "/HostConfig/Privileged", json!(true)),
        (extra(ContainerExtensions { devices: vec![DeviceMapping { host: "/dev/fuse".into(), ..DeviceMapping::default() }], ..ContainerExtensions::default() }), "/HostConfig/Devices", json!([{"PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm"}])),
        (extra(ContainerExtensions { devices: vec![DeviceMapping { host: "/a".into(), container: "/b".into(), permissions: "r".into() }], ..ContainerExtensions::default() }), "/HostConfig/Devices/0/PathInContainer", json!("/b")),
        (extra(ContainerExtensions { shm_bytes: 64, ..ContainerExtensions::default() }), "/HostConfig/ShmSize", json!(64)),
        (extra(ContainerExtensions { cgroup_parent: "/p".into(), ..ContainerExtensions::default() }), "/HostConfig/CgroupParent", json!("/p")),
        (extra(ContainerExtensions { host_ipc: true, ..ContainerExtensions::default() }), "/HostConfig/IpcMode", json!("host")),
        (extra(ContainerExtensions { exposed_ports: vec!["80/tcp".into()], ..ContainerExtensions::default() }), "/ExposedPorts", json!({"80/tcp": {}})),
        (extra(ContainerExtensions { host_pid: true, ..ContainerExtensions::default() }), "/HostConfig/PidMode", json!("host")),
        (extra(ContainerExtensions { oci_runtime: "runsc".into(), ..ContainerExtensions::default() }), "/HostConfig/Runtime", json!("runsc")),
        (extra(ContainerExtensions { cpuset_cpus: "0-1".into(), ..ContainerExtensions::default() }), "/HostConfig/CpusetCpus", json!("0-1")),
        (extra(ContainerExtensions { security_options: texts(&["label=disable"]), ..ContainerExtensions::default() }), "/HostConfig/SecurityOpt", json!(["label=disable"])),
        (extra(ContainerExtensions { gpus: "all".into(), ..ContainerExtensions::default() }), "/HostConfig/DeviceRequests", json!([{"Count": -1, "Capabilities": [["gpu"]]}])),
        (extra(ContainerExtensions { gpus: "2".into(), ..ContainerExtensions::default() }), "/HostConfig/DeviceRequests/0/Count", json!(2)),
        (extra(ContainerExtensions { gpus: "\"device=0,GPU-1\",capabilities=utility".into(), ..ContainerExtensions::default() }), "/HostConfig/DeviceRequests", json!([{"DeviceIDs": ["0", "GPU-1"], "Capabilities": [["gpu", "utility"]]}])),
        (extra(ContainerExtensions { gpus: "driver=nvidia".into(), ..ContainerExtensions::default() }), "/HostConfig/DeviceRequests", json!([{"Driver": "nvidia", "Count": -1, "Capabilities": [["gpu"]]}])),
        (privileges(Privileges { no_new_privileges: true, apparmor_mode: Some("disabled".into()), ..Privileges::default() }), "/HostConfig/SecurityOpt", json!(["no-new-privileges=true", "apparmor=unconfined"])),
        (privileges(Privileges { seccomp: Some(Seccomp { mode: "custom".into(), profile: b"{}".to_vec() }), ..Privileges::default() }), "/HostConfig/SecurityOpt", json!(["seccomp={}"])),
        (privileges(Privileges { seccomp: Some(Seccomp { mode: "unconfined".into(), ..Seccomp::default() }), ..Privileges::default() }), "/HostConfig/SecurityOpt", json!(["seccomp=unconfined"])),
        (privileges(Privileges { seccomp: Some(Seccomp { mode: "default".into(), ..Seccomp::default() }), apparmor_mode: Some("default".into()), ..Privileges::default() }), "/HostConfig/SecurityOpt", Value::Null),
        (privileges(Privileges { selinux: Some(Selinux { disable: true, kind: "t".into(), ..Selinux::default() }), ..Privileges::default() }), "/HostConfig/SecurityOpt", json!(["label=disable", "label=type:t"])),
    ];
    for (spec, place, wanted) in cases {
        let sent = sent(&of(spec.clone()));
        assert_eq!(sent.pointer(place).unwrap_or(&Value::Null), &wanted, "{place} of {spec:?}");
    }
}

#[test]
fn only_tasks_without_restarts_receive_the_end_of_their_input() {
    for (condition, expected) in [(Some(RestartCondition::None), true), (Some(RestartCondition::Any), false)]
    {
        let container = ContainerSpec { open_stdin: true, ..ContainerSpec::default() };
        let restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
        let sent = sent(&setup(TaskSpec { container, restart, ..TaskSpec::default() }));
        assert_eq!(sent["StdinOnce"], json!(expected), "{condition:?}");
    }
}

#[test]
fn secrets_and_configs_are_mounted_read_only() {
    let setup = of(ContainerSpec {
        mounts: vec![Mount { target: "/data".into(), ..Mount::default() }],
        ..ContainerSpec::default()
    });
    let file =
        FileMount { source: "/run/swarm/tasks/t/secrets/key".into(), target: "/run/secrets/key".into() };
    let sent = serde_json::to_value(container(&setup, &[file], None).unwrap()).unwrap();
    let mount = json!({
        "Type": "bind", "Source": "/run/swarm/tasks/t/secrets/key", "Target": "/run/secrets/key", "ReadOnly": true,
    });
    assert_eq!(sent.pointer("/HostConfig/Mounts/1"), Some(&mount));
}

#[test]
fn unsupported_settings_are_rejected() {
    let default = ContainerSpec::default;
    let extra = |gpus: &str| ContainerSpec {
        extra: ContainerExtensions { gpus: gpus.into(), ..ContainerExtensions::default() },
        ..default()
    };
    let mode = |mode: &str| {
        let seccomp = Some(Seccomp { mode: mode.into(), ..Seccomp::default() });
        ContainerSpec { privileges: Some(Privileges { seccomp, ..Privileges::default() }), ..default() }
    };
    let mount = |mount: Mount| ContainerSpec { mounts: vec![mount], ..default() };
    #[rustfmt::skip]
    let cases = [
        (mount(Mount { kind: MountKind::Cluster, target: "/c".into(), ..Mount::default() }), "mount /c: cluster volumes are not supported"),
        (mount(Mount { kind: MountKind::Bind, bind: Some(BindOptions { propagation: "wide".into(), ..BindOptions::default() }), ..Mount::default() }), "unknown bind propagation 'wide'"),
        (extra("some"), "invalid GPUs 'some': use all, a number, or device=…"),
        (extra("count=-1"), "invalid GPUs 'count=-1': use all, a number, or device=…"),
        (extra("size=1"), "invalid GPUs 'size=1': use all, a number, or device=…"),
        (mode("odd"), "invalid seccomp mode 'odd': use default, unconfined or custom"),
        (ContainerSpec { isolation: "odd".into(), ..default() }, "invalid isolation 'odd': use default, process or hyperv"),
    ];
    for (spec, words) in cases {
        assert_eq!(refused(&of(spec)), words);
    }
}

#[test]
fn networks_are_converted_to_network_mode() {
    let networks = |names: &[&str]| {
        let attach =
            |name: &&str| NetworkAttachment { target: (*name).into(), ..NetworkAttachment::default() };
        setup(TaskSpec { networks: names.iter().map(attach).collect(), ..TaskSpec::default() })
    };
    #[rustfmt::skip]
    let cases: [(&[&str], &str); 4] = [(&[], "default"), (&["bridge"], "bridge"), (&["host"], "host"), (&["none", "none"], "none")];
    for (names, mode) in cases {
        assert_eq!(sent(&networks(names))["HostConfig"]["NetworkMode"], mode, "{names:?}");
    }
    // All cluster networks correspond to a single network of the node's engine.
    let of_cluster = [1, 2].map(|id| model::object::NetworkId(id).to_string());
    let [one, two] = of_cluster.each_ref().map(String::as_str);
    for names in [&[one][..], &[one, two]] {
        let mode = format!("zz-swarm-{}", NodeId(3));
        assert_eq!(sent(&networks(names))["HostConfig"]["NetworkMode"], mode, "{names:?}");
    }
    for other in ["host", "none", "bridge", "mine"] {
        let words = refused(&networks(&[one, other]));
        assert!(words.contains(&format!("and in network {other} of its node")), "{words}");
    }
    let only =
        |name: &str| format!("network {name}: containers can only join the networks bridge, host or none");
    assert_eq!(refused(&networks(&["mine"])), only("mine"));
    assert_eq!(refused(&networks(&["host", "mine"])), only("mine"));
    assert_eq!(
        refused(&networks(&["host", "bridge"])),
        "a container cannot be in both networks host and bridge"
    );
}

#[test]
fn container_uses_dns_server_of_node() {
    let dns = |server: Option<&str>| {
        let server = server.map(|text| text.parse().unwrap());
        let sent = container(&of(ContainerSpec::default()), &[], server).unwrap();
        serde_json::to_value(sent).unwrap()["HostConfig"]["Dns"].clone()
    };
    assert_eq!(dns(Some("172.18.0.1")), json!(["172.18.0.1"]));
    assert_eq!(dns(None), Value::Null);
}

#[test]
fn ports_are_published_except_on_host_network() {
    let port = |target, published, protocol| PortConfig {
        target,
        published,
        protocol,
        mode: PublishMode::Host,
        ..PortConfig::default()
    };
    let mut setup = of(ContainerSpec::default());
    setup.ports = vec![
        port(80, 8080, PortProtocol::Tcp),
        port(80, 8081, PortProtocol::Tcp),
        port(53, 0, PortProtocol::Udp),
    ];
    let json = sent(&setup);
    assert_eq!(json["ExposedPorts"], json!({"80/tcp": {}, "53/udp": {}}));
    let bound = json!({"80/tcp": [{"HostPort": "8080"}, {"HostPort": "8081"}], "53/udp": [{"HostPort": ""}]});
    assert_eq!(json["HostConfig"]["PortBindings"], bound);

    let host = NetworkAttachment { target: "host".into(), ..NetworkAttachment::default() };
    setup.spec = Arc::new(TaskSpec { networks: vec![host], ..TaskSpec::default() });
    assert_eq!(sent(&setup)["HostConfig"].get("PortBindings"), None);
}

#[test]
fn resources_are_converted_for_engine() {
    const MIB: i64 = 1 << 20;
    let resources = |limit: i64, reserved: i64, swap: Option<i64>| Requirements {
        limits: ResourceLimits { nano_cpus: 500_000_000, memory_bytes: limit, pids: 9 },
        reservations: ResourceReservations {
            memory_bytes: reserved,
            nano_cpus: 1,
            ..ResourceReservations::default()
        },
        swap_bytes: swap,
        memory_swappiness: Some(0),
    };
    #[rustfmt::skip]
    let cases = [ // columns: memory limit, reservation, swap; expected memory, reservation, sum of memory and swap
        ((0, 0, None),                       (json!(null), json!(null), json!(null))),
        ((64 * MIB, 32 * MIB, None),         (json!(64 * MIB), json!(32 * MIB), json!(null))),
        ((64 * MIB, 99 * MIB, Some(0)),      (json!(64 * MIB), json!(64 * MIB), json!(64 * MIB))),
        ((64 * MIB, 4 * MIB, Some(8 * MIB)), (json!(64 * MIB), json!(null), json!(72 * MIB))),
        ((0, 32 * MIB, Some(-1)),            (json!(null), json!(32 * MIB), json!(-1))),
        ((i64::MAX, 0, Some(1)),             (json!(i64::MAX), json!(null), json!(i64::MAX))),
    ];
    for ((limit, reserved, swap), wanted) in cases {
        let spec = TaskSpec { resources: resources(limit, reserved, swap), ..TaskSpec::default() };
        let host = sent(&setup(spec))["HostConfig"].take();
        let got = |name: &str| host.get(name).cloned().unwrap_or_default();
        assert_eq!(
            (got("Memory"), got("MemoryReservation"), got("MemorySwap")),
            wanted,
            "{limit} {reserved} {swap:?}"
        );
        assert_eq!(
            (got("NanoCpus"), got("PidsLimit"), got("MemorySwappiness")),
            (json!(500_000_000), json!(9), json!(0))
        );
    }
}

#[test]
fn containers_of_a_stack_have_the_labels_of_compose() {
    let mut setup =
        of(ContainerSpec { labels: map(&[("com.docker.stack.namespace", "shop")]), ..Default::default() });
    setup.service_name = "shop_web".into();
    let labels = crate::runtime::docker::names::labels(&setup);
    assert_eq!(
        [&labels["com.docker.compose.project"], &labels["com.docker.compose.service"]],
        ["shop", "web"]
    );
}

#[test]
fn users_cannot_override_identifying_labels() {
    let labels = map(&[("mine", "1"), ("com.docker.swarm.node.id", "other"), ("com.docker.swarm.task", "x")]);
    let setup = of(ContainerSpec { labels, ..ContainerSpec::default() });
    let wanted = json!({
        "mine": "1",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": setup.task.to_string(),
        "com.docker.swarm.task.name": setup.name,
        "com.docker.swarm.node.id": setup.node.to_string(),
        "com.docker.swarm.service.id": setup.service.to_string(),
        "com.docker.swarm.service.name": "web",
    });
    assert_eq!(sent(&setup)["Labels"], wanted);
}

#[test]
fn generic_resources_and_log_driver_are_passed_on() {
    let driver = DriverConfig { name: "json-file".into(), options: map(&[("max-size", "1m")]) };
    let mut setup = setup(TaskSpec { log_driver: Some(driver), ..TaskSpec::default() });
    let named = GenericStock::Named(["b".to_string(), "a".to_string()].into());
    setup.granted = vec![
        GenericGrant { kind: "gpu".into(), stock: named },
        GenericGrant { kind: "ssd".into(), stock: GenericStock::Count(2) },
    ];
    let json = sent(&setup);
    assert_eq!(json["Env"], json!(["DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=2"]));
    assert_eq!(json["HostConfig"]["LogConfig"], json!({"Type": "json-file", "Config": {"max-size": "1m"}}));
}

#[test]
fn secret_replaces_the_variable_of_the_spec() {
    let mut setup = of(ContainerSpec { env: texts(&["KEY=plain", "A=1"]), ..ContainerSpec::default() });
    setup.variables.insert("KEY".into(), model::object::sensitive::Sensitive::new("hunter2".into()));
    assert_eq!(sent(&setup)["Env"], json!(["A=1", "KEY=hunter2"]));
}
