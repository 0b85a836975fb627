//! Tests of privileged settings: which settings need the role admin, and how operators may change services that use
//! them.

use cluster_state::store::{ClusterStore, Proposal};
use hyper::StatusCode;
use model::engine_api::convert::service_spec_from_api;
use model::object::cluster::Authority;
use model::object::container::FileReference;
use model::object::payload::PayloadSpec;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::{
    Cluster, ClusterId, Network, NetworkId, NetworkSpec, Payload, PayloadId, PayloadKind, Service, ServiceId,
    ServiceMode, ServiceSpec, Task, TaskId, TaskSlot, TaskState,
};
use model::policy::access::OPERATORS_LABEL;
use model::time::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::access::privileges::{authorize_connection, privileged_setting};

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

fn spec(task: Value) -> ServiceSpec {
    let document = json!({"Name": "web", "TaskTemplate": task});
    service_spec_from_api(serde_json::from_value(document).expect("valid JSON")).expect("valid spec")
}

#[test]
fn settings_that_can_give_root_on_a_node_are_privileged() {
    let container = |name: &str, value: Value| json!({"ContainerSpec": {"Image": "nginx", name: value}});
    let mount = |mount: Value| container("Mounts", json!([{"Type": "tmpfs", "Target": "/tmp"}, mount]));
    let volume = |driver: Value| {
        mount(
            json!({"Type": "volume", "Source": "data", "Target": "/x", "VolumeOptions": {"DriverConfig": driver}}),
        )
    };
    let process = |spec: Value| json!({"Runtime": "process", "ContainerSpec": spec});
    let privileges = |name: &str, value: Value| container("Privileges", json!({name: value}));
    let networks = |name: &str| json!({"ContainerSpec": {}, "Networks": [{"Target": name}]});
    #[rustfmt::skip]
    let cases = [ // task, field that needs the role admin
        (container("Image", json!("nginx")),                              ""),
        (mount(json!({"Type": "bind", "Source": "/", "Target": "/x"})),   "ContainerSpec.Mounts"),
        (mount(json!({"Type": "bind", "Source": "/etc", "Target": "/x", "ReadOnly": true})), "ContainerSpec.Mounts"),
        (mount(json!({"Source": "/etc", "Target": "/x"})),                "ContainerSpec.Mounts"), // without a type, it is a bind mount
        (mount(json!({"Type": "npipe", "Source": "p", "Target": "/x"})),  "ContainerSpec.Mounts"),
        (mount(json!({"Type": "image", "Source": "i", "Target": "/x"})),  ""),
        (mount(json!({"Type": "volume", "Source": "data", "Target": "/x"})), ""),
        (volume(json!({"Name": "local"})),                                ""),
        (volume(json!({"Name": "local", "Options": {"type": "none", "o": "bind", "device": "/etc"}})), "ContainerSpec.Mounts"),
        (volume(json!({"Options": {"type": "ext4", "device": "/dev/sda1"}})), "ContainerSpec.Mounts"),
        (volume(json!({"Name": "local-persist"})),                        "ContainerSpec.Mounts"),
        (container("Privileged", json!(true)),                            "ContainerSpec.Privileged"),
        (container("Devices", json!([{"PathOnHost": "/dev/sda"}])),       "ContainerSpec.Devices"),
        (container("Gpus", json!("all")),                                 "ContainerSpec.Gpus"),
        (container("CapabilityAdd", json!(["CAP_SYS_ADMIN"])),            "ContainerSpec.CapabilityAdd"),
        (container("CapabilityAdd", json!(["chown", "ALL"])),             "ContainerSpec.CapabilityAdd"),
        (container("CapabilityAdd", json!(["CAP_NET_BIND_SERVICE", "chown"])), ""),
        (container("CapabilityDrop", json!(["ALL"])),                     ""),
        (privileges("Seccomp", json!({"Mode": "unconfined"})),            "ContainerSpec.Privileges"),
        (privileges("Seccomp", json!({"Mode": "custom", "Profile": "e30="})), "ContainerSpec.Privileges"),
        (privileges("Seccomp", json!({"Mode": "default"})),               ""),
        (privileges("AppArmor", json!({"Mode": "disabled"})),             "ContainerSpec.Privileges"),
        (privileges("SELinuxContext", json!({"Disable": true})),          "ContainerSpec.Privileges"),
        (privileges("SELinuxContext", json!({"Type": "spc_t"})),          "ContainerSpec.Privileges"),
        (privileges("CredentialSpec", json!({"File": "x.json"})),         "ContainerSpec.Privileges"),
        (privileges("NoNewPrivileges", json!(true)),                      ""),
        (container("SecurityOpt", json!(["systempaths=unconfined"])),     "ContainerSpec.SecurityOpt"),
        (container("SecurityOpt", json!(["no-new-privileges=false"])),    "ContainerSpec.SecurityOpt"),
        (container("SecurityOpt", json!(["no-new-privileges"])),          ""),
        (container("HostPid", json!(true)),                               "ContainerSpec.HostPid"),
        (container("OciRuntime", json!("nvidia")),                        "ContainerSpec.OciRuntime"),
        (container("CgroupParent", json!("/")),                           "ContainerSpec.CgroupParent"),
        (networks("host"),                                                "TaskTemplate.Networks"),
        (networks("bridge"),                                              ""),
        (container("User", json!("root")),                                ""), // root only inside the container
        (container("Sysctls", json!({"net.core.somaxconn": "1024"})),     ""),
        (container("Ulimits", json!([{"Name": "nofile", "Soft": 1, "Hard": 1}])), ""),
        (process(json!({"Command": ["id"]})),                             "TaskTemplate.Runtime"),
        (process(json!({"Command": ["id"], "User": "nobody"})),           "TaskTemplate.Runtime"),
    ];
    for (task, field) in cases {
        let found = privileged_setting(&spec(task.clone()).task).map_or("", |privilege| privilege.field);
        assert_eq!(found, field, "{task}");
    }
}

/// Returns the tables of a cluster with one service and the config `settings`, which `with_config` adds to a spec.
fn tables(privileged_operators: bool, service: &ServiceSpec) -> Tables {
    let none = || Sensitive::new(String::new());
    let mut cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()));
    cluster.spec.privileged_operators = privileged_operators;
    let store = ClusterStore::new();
    let changes = vec![
        ProposedChange::Cluster(ObjectWrite::create(cluster)),
        ProposedChange::Payload(ObjectWrite::create(config())),
        ProposedChange::Service(ObjectWrite::create(Service::new(ServiceId(1), service.clone(), NOW))),
    ];
    store.apply(1, Proposal { id: 1, at: NOW, changes }).expect("an empty store");
    store.snapshot()
}

fn config() -> Payload {
    let spec = PayloadSpec { name: "settings".into(), ..PayloadSpec::default() };
    Payload::new(PayloadId(1), PayloadKind::Config, spec, SensitiveBytes::new(b"a".to_vec()), NOW)
}

fn with_config(mut spec: ServiceSpec) -> ServiceSpec {
    let reference = FileReference { id: PayloadId(1).to_string(), version: 1, ..FileReference::default() };
    spec.task.container.configs = vec![reference];
    spec
}

#[test]
fn operators_decide_how_much_of_an_admins_service_runs_but_not_what() {
    let bind = json!([{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/docker.sock"}]);
    let privileged = with_config(spec(json!({"ContainerSpec": {"Image": "proxy:1", "Mounts": bind}})));
    let plain = with_config(spec(json!({"ContainerSpec": {"Image": "proxy:1"}})));
    let changed = |change: fn(&mut ServiceSpec)| {
        let mut spec = privileged.clone();
        change(&mut spec);
        spec
    };
    use AccessRole::{Admin, Operator};
    #[rustfmt::skip]
    let cases = [ // role, setting of the cluster, current spec, next spec, start of the error
        (Operator, false, &plain,      privileged.clone(),                                           "ContainerSpec.Mounts needs the role admin: "),
        (Operator, true,  &plain,      privileged.clone(),                                           ""),
        (Admin,    false, &plain,      privileged.clone(),                                           ""),
        (Operator, false, &plain,      changed(|spec| spec.task.container.mounts.clear()),           ""),
        (Operator, false, &privileged, privileged.clone(),                                           ""),
        (Operator, false, &privileged, changed(|spec| spec.mode = ServiceMode::Replicated { replicas: 9 }), ""),
        (Operator, false, &privileged, changed(|spec| spec.task.force_update += 1),                  ""),
        (Operator, false, &privileged, changed(|spec| spec.update = Some(Default::default())),       "service web uses ContainerSpec.Mounts, so "),
        (Operator, false, &privileged, changed(|spec| spec.task.container.mounts.clear()),           ""),
        (Operator, false, &privileged, changed(|spec| spec.task.container.image = "evil:1".into()),  "service web uses ContainerSpec.Mounts, so "),
        (Operator, false, &privileged, changed(|spec| spec.task.container.args = vec!["sh".into()]), "service web uses ContainerSpec.Mounts, so "),
        (Operator, false, &privileged, changed(|spec| drop(spec.labels.insert("a".into(), "b".into()))), "service web uses ContainerSpec.Mounts, so "),
        (Operator, false, &privileged, changed(|spec| spec.endpoint = Some(Default::default())),     "service web uses ContainerSpec.Mounts, so "),
        (Admin,    false, &privileged, changed(|spec| spec.task.container.image = "proxy:2".into()), ""),
    ];
    for (role, allowed, current, next, start) in cases {
        let tables = tables(allowed, current);
        let mut service = Service::clone(tables.services.get(ServiceId(1)).expect("made above"));
        service.replace_spec(Arc::new(next), NOW);
        let checked =
            authorize(role, &tables, &mut [ProposedChange::Service(ObjectWrite::update(service.clone()))]);
        expect(checked, start, &format!("{role} {allowed} {:?}", service.spec()));
    }
}

#[test]
fn operators_cannot_make_programs_of_the_node_connect_to_an_address() {
    let log = |name: &str, options: Value| {
        spec(json!({"ContainerSpec": {"Image": "a"}, "LogDriver": {"Name": name, "Options": options}}))
    };
    let dns = |address: &str| spec(json!({"ContainerSpec": {"DNSConfig": {"Nameservers": [address]}}}));
    let (driver, server) =
        ("TaskTemplate.LogDriver needs the role admin: ", "ContainerSpec.DNSConfig needs the role admin: ");
    #[rustfmt::skip]
    let cases = [ // spec, start of the error
        (log("json-file", json!({"max-size": "10m", "max-file": "3", "labels": "team"})), ""),
        (log("journald",  json!({"tag": "{{.ImageName}}/{{ .Name }}"})),      ""),
        (log("none",      json!({})),                                         ""),
        (log("syslog",    json!({"tag": "web"})),                             ""),
        (log("syslog",    json!({"syslog-address": "tcp://127.0.0.1:6379"})), driver),
        (log("syslog",    json!({"syslog-tls-ca-cert": "/etc/shadow"})),      driver),
        (log("syslog",    json!({"tag": "x\r\nSAVE"})),                       driver),
        (log("syslog",    json!({"tag": r#"{{"\r\n"}}SAVE"#})),               driver),
        (log("syslog",    json!({"tag": "{{.Command}}"})),                    driver),
        (log("syslog",    json!({"tag": "{{.Name"})),                         driver),
        (log("fluentd",   json!({})),                                         driver), // connects to 127.0.0.1:24224
        (log("gelf",      json!({"gelf-address": "udp://10.0.0.1:12201"})),   driver),
        (log("plugin:1",  json!({})),                                         driver),
        (dns("10.0.0.53"),        ""),
        (dns("127.0.0.1"),        server),
        (dns("::ffff:127.0.0.1"), server),
        (dns("0.0.0.0"),          server),
    ];
    let plain = spec(json!({"ContainerSpec": {"Image": "a"}}));
    let update = |role, current: &ServiceSpec, next: ServiceSpec| {
        let tables = tables(false, current);
        let mut service = Service::clone(tables.services.get(ServiceId(1)).expect("made above"));
        service.replace_spec(Arc::new(next), NOW);
        authorize(role, &tables, &mut [ProposedChange::Service(ObjectWrite::update(service))])
    };
    for (next, start) in cases {
        let case = format!("{:?}", next.task);
        expect(update(AccessRole::Operator, &plain, next.clone()), start, &case);
        expect(update(AccessRole::Admin, &plain, next.clone()), "", &case);
        // Operators may change everything else of a service for which an admin has chosen the setting.
        let mut image = next.clone();
        image.task.container.image = "b".into();
        expect(update(AccessRole::Operator, &next, image), "", &case);
    }
}

#[test]
fn an_operators_failed_update_cannot_restore_a_privileged_spec_that_an_admin_has_replaced() {
    let image = |image: &str| spec(json!({"ContainerSpec": {"Image": image}}));
    let privileged = |image: &str| spec(json!({"ContainerSpec": {"Image": image, "Privileged": true}}));
    use AccessRole::{Admin, Operator};
    #[rustfmt::skip]
    let cases = [ // role, setting of the cluster, specs so far, next spec, specs that a rollback skips
        (Operator, false, vec![privileged("a"), image("b")],             image("c"),      vec![1]),
        (Operator, true,  vec![privileged("a"), image("b")],             image("c"),      vec![]),
        (Admin,    false, vec![privileged("a"), image("b")],             image("c"),      vec![]),
        (Operator, false, vec![privileged("a"), privileged("b")],        privileged("b"), vec![1]),
        (Operator, false, vec![image("a"), privileged("b")],             image("b"),      vec![]), // the rollback restores the spec that ran until now
        (Operator, false, vec![image("a"), privileged("b"), image("a")], image("b"),      vec![2]),
    ];
    for (role, allowed, specs, next, skipped) in cases {
        let tables = tables(allowed, specs.last().expect("not empty"));
        let mut service = Service::new(ServiceId(1), specs[0].clone(), NOW);
        for spec in specs.into_iter().skip(1).chain([next]) {
            service.replace_spec(Arc::new(spec), NOW);
        }
        let mut changes = [ProposedChange::Service(ObjectWrite::update(service))];
        authorize(role, &tables, &mut changes).expect("allowed");
        let [ProposedChange::Service(ObjectWrite::Update { value, .. })] = &changes else {
            panic!("{changes:?}")
        };
        let forbidden = value.earlier.values().filter(|version| version.rollback_forbidden);
        assert_eq!(forbidden.map(|version| version.number).collect::<Vec<_>>(), skipped, "{role} {allowed}");
    }
}

#[test]
fn operators_cannot_replace_the_config_of_a_privileged_service() {
    let privileged = with_config(spec(json!({"ContainerSpec": {"Image": "cron", "Privileged": true}})));
    let plain = with_config(spec(json!({"ContainerSpec": {"Image": "cron"}})));
    let error = "service web uses config settings together with ContainerSpec.Privileged, so ";
    use AccessRole::{Admin, Operator};
    #[rustfmt::skip]
    let cases = [ // role, service, new version, start of the error
        (Operator, &plain,      true,  ""),
        (Operator, &privileged, true,  error),
        (Operator, &privileged, false, ""), // only the labels change
        (Admin,    &privileged, true,  ""),
    ];
    for (role, service, is_rotated, start) in cases {
        let tables = tables(false, service);
        let mut next = Payload::clone(tables.payloads.get(PayloadId(1)).expect("made above"));
        if is_rotated {
            let version = next.newest().clone();
            next.versions.push(model::object::payload::PayloadVersion { number: 2, ..version });
        }
        let checked = authorize(role, &tables, &mut [ProposedChange::Payload(ObjectWrite::update(next))]);
        expect(checked, start, &format!("{role} {is_rotated}"));
    }
}

#[test]
fn only_admins_decide_whether_operators_may_use_a_network() {
    let network = |label: &str| {
        let labels = [(OPERATORS_LABEL.to_owned(), label.to_owned())];
        let labels = labels.into_iter().filter(|_| !label.is_empty()).collect();
        let spec = NetworkSpec { name: "front".into(), labels, ..NetworkSpec::default() };
        Network::new(NetworkId(1), spec, Vec::new())
    };
    let label = "setting the label swarm.operators of network front needs the role admin";
    let removal = "removing network front, which only admins may use, needs the role admin";
    #[rustfmt::skip]
    let cases = [ // label before, label after (`None`: the network is removed), start of the error
        ("",      Some(""),      ""),
        ("",      Some("allow"), label),
        ("allow", Some("deny"),  label),
        ("deny",  Some("deny"),  ""),
        ("deny",  Some(""),      label),
        ("deny",  None,          removal),
        ("allow", None,          ""),
    ];
    for (before, after, start) in cases {
        let mut tables = tables(false, &spec(json!({"ContainerSpec": {}})));
        tables.set(NetworkId(1), Some(Arc::new(network(before))));
        let write = match after {
            Some(after) => ObjectWrite::update(network(after)),
            None => ObjectWrite::Remove { id: NetworkId(1), read_at: Default::default() },
        };
        for (role, start) in [(AccessRole::Operator, start), (AccessRole::Admin, "")] {
            let checked = authorize(role, &tables, &mut [ProposedChange::Network(write.clone())]);
            expect(checked, start, &format!("{role} {before} {after:?}"));
        }
    }
}

#[test]
fn operators_cannot_connect_to_the_ports_of_privileged_tasks() {
    let image = json!({"Image": "proxy"});
    let plain = spec(json!({"ContainerSpec": image}));
    let privileged = spec(json!({"ContainerSpec": image, "Networks": [{"Target": "host"}]}));
    let error = "service web uses TaskTemplate.Networks, so ";
    use AccessRole::{Admin, Operator};
    #[rustfmt::skip]
    let cases = [ // role, setting of the cluster, service, start of the error
        (Operator, false, &plain,      ""),
        (Operator, false, &privileged, error),
        (Operator, true,  &privileged, ""),
        (Admin,    false, &privileged, ""),
    ];
    for (role, allowed, service, start) in cases {
        let task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
        let checked = authorize_connection(role, &tables(allowed, service), &task);
        expect(checked, start, &format!("{role} {allowed}"));
    }
}

fn expect(checked: Result<(), ApiError>, start: &str, case: &str) {
    let Err(error) = checked else { return assert_eq!(start, "", "{case}") };
    assert!(!start.is_empty() && error.message.starts_with(start), "{case}: {error}");
    assert_eq!(error.status, StatusCode::FORBIDDEN);
    assert!(error.message.contains("swarm update --privileged-operators"), "{error}");
}

#[test]
fn operators_cannot_set_the_passwords_of_a_privileged_route() {
    let mut spec = spec(json!({"ContainerSpec": {"Image": "portainer"}}));
    let labels = [
        ("swarm.http.host", "a"),
        ("swarm.http.auth", "secret:users"),
        ("com.docker.stack.namespace", "ops"),
    ];
    spec.labels.extend(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
    for (is_privileged, name, is_allowed) in
        [(true, "users", false), (true, "ops_users", false), (true, "other", true), (false, "users", true)]
    {
        let (mut tables, mut service) = (Tables::default(), Service::new(ServiceId(1), spec.clone(), NOW));
        service.current.privileged = is_privileged;
        tables.set(service.id, Some(Arc::new(service)));
        let (spec, value) =
            (PayloadSpec { name: name.into(), ..PayloadSpec::default() }, SensitiveBytes::new(vec![1]));
        let secret = Payload::new(PayloadId(1), PayloadKind::Secret, spec, value, NOW);
        let changes = &mut [ProposedChange::Payload(ObjectWrite::create(secret))];
        assert_eq!(authorize(AccessRole::Operator, &tables, changes).is_ok(), is_allowed, "{name}");
    }
}
