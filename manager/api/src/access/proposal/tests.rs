//! Tests of privileged settings: which settings need the role admin, and how operators may change services that use
//! them.

use hyper::StatusCode;
use model::engine_api::convert::service_spec_from_api;
use model::object::{ServiceId, ServiceSpec};
use model::time::Timestamp;
use serde_json::{Value, json};

use super::*;
use crate::access::privileges::privileged_setting;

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
        (container("HostIpc", json!(true)),                               "ContainerSpec.HostIpc"),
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

#[test]
fn operators_keep_but_cannot_choose_the_settings_of_admins() {
    let log = |name: &str, options: Value| {
        spec(json!({"ContainerSpec": {"Image": "a"}, "LogDriver": {"Name": name, "Options": options}}))
    };
    let dns = |address: &str| spec(json!({"ContainerSpec": {"DNSConfig": {"Nameservers": [address]}}}));
    let grace = |minutes: u64| spec(json!({"ContainerSpec": {"StopGracePeriod": minutes * 60_000_000_000}}));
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
        (grace(15),               ""),
        (grace(16),               "ContainerSpec.StopGracePeriod needs the role admin: "),
    ];
    let plain = spec(json!({"ContainerSpec": {"Image": "a"}}));
    let update = |role, current: &ServiceSpec, next: ServiceSpec| {
        last_update(role, &[current.clone(), next]).map(drop)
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

fn expect(checked: Result<(), ApiError>, start: &str, case: &str) {
    let Err(error) = checked else { return assert_eq!(start, "", "{case}") };
    assert!(!start.is_empty() && error.message.starts_with(start), "{case}: {error}");
    assert_eq!(error.status, StatusCode::FORBIDDEN);
}

/// Checks the update to the last of the specs, and returns the numbers of the specs that an automatic rollback must skip.
fn last_update(role: AccessRole, specs: &[ServiceSpec]) -> Result<Vec<u64>, ApiError> {
    let (mut tables, mut service) = (Tables::default(), Service::new(ServiceId(1), specs[0].clone(), NOW));
    for spec in &specs[1..] {
        tables.set(service.id, Some(Arc::new(service.clone())));
        service.replace_spec(Arc::new(spec.clone()), NOW);
    }
    let mut changes = [ProposedChange::Service(ObjectWrite::update(service))];
    check_settings(role, &tables, &mut changes[0])?;
    let earlier = written_services(&mut changes).flat_map(|service| service.earlier.values());
    Ok(earlier.filter(|version| version.rollback_forbidden).map(|version| version.number).collect())
}

#[test]
fn an_operators_failed_update_cannot_restore_a_setting_that_an_admin_has_removed() {
    for setting in [json!({"Privileged": true}), json!({"CapabilityAdd": ["NET_RAW"]})] {
        let specs = [setting, json!({"Image": "b"}), json!({"Image": "c"})]
            .map(|container| spec(json!({"ContainerSpec": container})));
        assert_eq!(last_update(AccessRole::Operator, &specs).unwrap(), [1]);
        assert!(last_update(AccessRole::Admin, &specs).unwrap().is_empty());
    }
}
