//! Tests of service validation: which specs and updates are rejected, and the exact text of each error.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::engine_api::convert::service_spec_from_api;
use model::engine_api::service::ServiceSpec as ApiServiceSpec;
use model::limits::{SERVICE_BYTES_MAX, SERVICE_SPEC_BYTES_MAX};
use model::object::service::UpdateCause;
use model::object::{Service, ServiceId, ServiceSpec, Task, TaskId, TaskSlot, TaskState, Version};
use model::time::Timestamp;
use serde_json::{Value, json};
use store::{ClusterStore, ObjectWrite};

use super::*;
use crate::error::ApiError;

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

/// Converts JSON to a spec like the handlers of the API, so that the tables also cover errors from the conversion.
fn read(spec: Value) -> Result<ServiceSpec, ApiError> {
    let spec: ApiServiceSpec = serde_json::from_value(spec).expect("the JSON matches the API type");
    Ok(service_spec_from_api(spec)?)
}

fn create_of(spec: Value) -> Result<(), ApiError> {
    read(spec).and_then(|spec| create(&Tables::default(), ServiceId(1), spec, NOW)).map(drop)
}

fn with(member: &str, value: Value) -> Value {
    let mut spec = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}});
    *spec.pointer_mut(member).unwrap_or(&mut Value::Null) = value.clone();
    let (parent, name) = member.rsplit_once('/').expect("absolute path");
    let parent = if parent.is_empty() { &mut spec } else { spec.pointer_mut(parent).expect("valid path") };
    parent[name] = value;
    spec
}

#[test]
fn invalid_specs_are_rejected_with_dockers_messages() {
    let container = |name: &str, value: Value| with(&format!("/TaskTemplate/ContainerSpec/{name}"), value);
    let task = |name: &str, value: Value| with(&format!("/TaskTemplate/{name}"), value);
    let own = |name: &str, value: Value| with(&format!("/{name}"), value);
    let secret = |name: &str, target: &str| json!({"SecretID": "i", "SecretName": name, "File": {"Name": target, "UID": "0", "GID": "0", "Mode": 292}});
    let config = |name: &str, target: &str| json!({"ConfigID": "i", "ConfigName": name, "File": {"Name": target, "UID": "0", "GID": "0", "Mode": 292}});
    let port = |published: u16, mode: &str| json!({"TargetPort": 80, "PublishedPort": published, "PublishMode": mode});
    #[rustfmt::skip]
    let cases = [ // spec, status, error
        (own("Name", json!("a.b")),             400, "name must be valid as a DNS name component"),
        (own("Name", json!("-a")),              400, "name must be valid as a DNS name component"),
        (own("Name", json!("a".repeat(64))),    400, "name must be 63 characters or fewer"),
        (own("Name", json!("")),                400, "meta: name must be provided"),
        (task("ContainerSpec", json!(null)),    400, "TaskSpec: missing runtime"),
        (task("Runtime", json!("plugin")),      501, "a plugin as a service is not supported in this version yet"),
        (task("Runtime", json!("x")),           400, r#"invalid Runtime: "x""#),
        (container("Image", json!("")),         400, "ContainerSpec: image reference must be provided"),
        (container("Image", json!("A:B:C")),    400, r#"ContainerSpec: "A:B:C" is not a valid repository/tag"#),
        (task("Resources", json!({"Limits": {"NanoCPUs": 999_999}})),             400, "invalid cpu value 0.000999999: Must be at least 0.001"),
        (task("Resources", json!({"Limits": {"NanoCPUs": 1}})),                   400, "invalid cpu value 1e-09: Must be at least 0.001"),
        (task("Resources", json!({"Reservations": {"NanoCPUs": -1_000_000_000}})), 400, "invalid cpu value -1: Must be at least 0.001"),
        (task("Resources", json!({"Reservations": {"MemoryBytes": 4_194_303}})),  400, "invalid memory value 4194303: Must be at least 4MiB"),
        (task("Resources", json!({"Limits": {"MemoryBytes": -1}})),               400, "invalid memory value -1: Must be at least 4MiB"),
        (task("Resources", json!({"SwapBytes": 1_048_576})),                      400, "invalid swap value 1048576: Must be -1 (unlimited), or a size together with a memory limit"),
        (task("Resources", json!({"Limits": {"MemoryBytes": 4_194_304}, "SwapBytes": -2})), 400, "invalid swap value -2: Must be -1 (unlimited), or a size together with a memory limit"),
        (task("RestartPolicy", json!({"Delay": -1})),                             400, "TaskSpec: restart-delay cannot be negative"),
        (task("RestartPolicy", json!({"Window": -1})),                            400, "TaskSpec: restart-window cannot be negative"),
        (task("RestartPolicy", json!({"Condition": "x"})),                        400, r#"invalid RestartCondition: "x""#),
        (own("UpdateConfig", json!({"Delay": -1})),                               400, "TaskSpec: update-delay cannot be negative"),
        (own("RollbackConfig", json!({"Monitor": -1})),                           400, "TaskSpec: update-monitor cannot be negative"),
        (own("UpdateConfig", json!({"MaxFailureRatio": 1.5})),                    400, "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1"),
        (own("UpdateConfig", json!({"FailureAction": "x"})),                      400, "unrecognized update failure action x"),
        (own("UpdateConfig", json!({"Order": "x"})),                              400, "unrecognized update order x"),
        (container("Mounts", json!([{"Type": "volume", "Target": "/x"}, {"Type": "tmpfs", "Target": "/x"}])), 400, "ContainerSpec: duplicate mount point: /x"),
        (container("Mounts", json!([{"Type": "bind", "Source": "/x"}])),          400, r#"invalid mount config for type "bind": field Target must not be empty"#),
        (container("Mounts", json!([{"Type": "cluster", "Target": "/x"}])),       501, "cluster volumes are not supported in this version yet"),
        (container("Healthcheck", json!({"Timeout": 1})),                         400, "ContainerSpec: Timeout in HealthConfig cannot be less than 1ms"),
        (container("Healthcheck", json!({"Retries": -1})),                        400, "ContainerSpec: Retries in HealthConfig cannot be negative"),
        (task("Placement", json!({"Constraints": ["node.role"]})),                400, "constraint expected one operator from ==, !="),
        (task("Placement", json!({"Constraints": ["no de==x"]})),                 400, "key 'no de' is invalid"),
        (task("Placement", json!({"Constraints": ["node.id==a&b"]})),             400, "value 'a&b' is invalid"),
        (own("Labels", json!({"swarm.balance": "x"})),                            400, "invalid label swarm.balance=x: use any or local"),
        (own("EndpointSpec", json!({"Mode": "dnsrr", "Ports": [port(80, "ingress")]})), 400, "EndpointSpec: port published with ingress mode can't be used with dnsrr mode"),
        (own("EndpointSpec", json!({"Ports": [port(80, "ingress"), port(80, "host")]})), 400, "EndpointSpec: duplicate published ports provided"),
        (container("Secrets", json!([{"SecretID": "i"}])),                        400, "malformed secret reference"),
        (container("Secrets", json!([{"SecretID": "i", "SecretName": "n"}])),     400, "malformed secret reference, no target provided"),
        (container("Secrets", json!([secret("a", "")])),                          400, "malformed file secret reference, invalid target file name provided"),
        (container("Secrets", json!([secret("a", "x"), secret("b", "x")])),       400, "secret references 'a' and 'b' have a conflicting target: 'x'"),
        (container("Secrets", json!([secret("a", "x")])),                         400, "secret not found: a"),
        (container("Secrets", json!([secret("a", "x"), secret("b", "y")])),       400, "secrets not found: a, b"),
        (container("Configs", json!([config("a", "")])),                          400, "malformed file config reference, invalid target file name provided"),
        (container("Configs", json!([config("a", "x"), config("b", "x")])),       400, "config references 'a' and 'b' have a conflicting target: 'x'"),
        (container("Configs", json!([config("a", "x")])),                         400, "config not found: a"),
        (task("Networks", json!([{"Target": "mine"}])),                           404, "network mine not found"),
        (task("Networks", json!([{"Target": "ingress"}])),                        400, r#"Service cannot be explicitly attached to the ingress network "ingress""#),
        (own("Mode", json!({"Global": {}, "Replicated": {}})),                    400, "must specify only one service mode"),
        (own("Mode", json!({"Replicated": {"Replicas": 1_000_001}})),             400, "too many tasks for one service: 1000001, at most 1000000 are allowed"),
        (task("ContainerSpec", json!({"Image": "nginx", "Env": ["A={{.Nothing}}"]})), 400, "expanding env failed: "),
        (container("Env", json!(["A=1", "=hunter2"])),                            400, "ContainerSpec: an environment variable has no name"),
        (task("Runtime", json!("process")),                                       400, "ContainerSpec: a process task needs a command"),
    ];
    for (spec, status, sentence) in cases {
        let error = create_of(spec.clone()).expect_err(&spec.to_string());
        assert_eq!(error.status.as_u16(), status, "{spec}: {error}");
        // An expected text that ends with a colon is only the start of the error. The rest comes from the template
        // parser.
        let same = if sentence.ends_with(": ") {
            error.message.starts_with(sentence)
        } else {
            error.message == sentence
        };
        assert!(same, "{spec}:\n  actual   {}\n  expected {sentence}", error.message);
    }
    let mut job = own("Mode", json!({"GlobalJob": {}}));
    job["UpdateConfig"] = json!({"Parallelism": 1});
    assert_eq!(create_of(job).unwrap_err(), ApiError::invalid("Jobs may not have an update config"));
    let huge = container("Env", json!(["x".repeat(SERVICE_SPEC_BYTES_MAX)]));
    assert!(create_of(huge).unwrap_err().message.starts_with("the service spec is too large: "));
}

#[test]
fn unusual_but_valid_specs_are_accepted() {
    let task = |name: &str, value: Value| with(&format!("/TaskTemplate/{name}"), value);
    let specs = [
        with("/EndpointSpec", json!({"Ports": [{"TargetPort": 80}, {"TargetPort": 81}]})),
        with(
            "/EndpointSpec",
            json!({"Ports": [{"TargetPort": 53, "PublishedPort": 53, "Protocol": "udp"}, {"TargetPort": 53, "PublishedPort": 53}]}),
        ),
        with("/EndpointSpec", json!({"Mode": "dnsrr", "Ports": [{"TargetPort": 80, "PublishMode": "host"}]})),
        task("Networks", json!([{"Target": "host"}])),
        task("Placement", json!({"Constraints": ["node.labels.zone != a", "whatever==x"]})),
        task(
            "Resources",
            json!({"Limits": {"NanoCPUs": 1_000_000, "MemoryBytes": 4_194_304}, "SwapBytes": 0}),
        ),
        task("Resources", json!({"SwapBytes": -1})),
        with("/Mode", json!({"Replicated": {"Replicas": 0}})),
        json!({"Name": "p", "TaskTemplate": {"Runtime": "process", "ContainerSpec": {"Command": ["/bin/true"]}}}),
        json!({"Name": "f", "TaskTemplate": {"Runtime": "fake", "ContainerSpec": {}}}),
    ];
    for spec in specs {
        assert_eq!(create_of(spec.clone()), Ok(()), "{spec}");
    }
}

#[test]
fn settings_without_the_expected_effect_cause_warnings() {
    let spec = with("/EndpointSpec", json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}));
    assert!(warnings(&Tables::default(), &read(spec).expect("valid spec")).is_empty());
    let mut spec = json!({"Name": "p", "TaskTemplate": {"Runtime": "process", "ContainerSpec": {"Command": ["/bin/true"]}},
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}});
    let warned = warnings(&Tables::default(), &read(spec.clone()).expect("valid spec"));
    assert!(
        warned.len() == 1 && warned[0].starts_with("port 80/tcp is both target port and published port"),
        "{warned:?}"
    );
    spec["EndpointSpec"]["Ports"][0]["PublishedPort"] = json!(8080);
    assert!(warnings(&Tables::default(), &read(spec).expect("valid spec")).is_empty());
    let preferences = ["rack", "node.labels.rack", "Node.Labels.rack"]
        .map(|text| json!({"Spread": {"SpreadDescriptor": text}}));
    let spread = json!({"Preferences": preferences});
    let warned =
        warnings(&Tables::default(), &read(with("/TaskTemplate/Placement", spread)).expect("valid spec"));
    assert!(warned.len() == 1 && warned[0].contains("spread=rack has no effect"), "{warned:?}");
}

#[test]
fn mail_server_behind_the_routing_mesh_causes_a_warning() {
    for (mode, count) in [("ingress", 1), ("host", 0)] {
        let ports = json!({"Ports": [{"TargetPort": 25, "PublishedPort": 25, "PublishMode": mode}]});
        let warned = warnings(&Tables::default(), &read(with("/EndpointSpec", ports)).expect("valid spec"));
        assert_eq!(warned.iter().filter(|text| text.contains("relays their mail")).count(), count, "{mode}");
    }
}

#[test]
fn unused_settings_cause_warnings() {
    let networks = |network: Value| with("/TaskTemplate/Networks", json!([network]));
    let publishing = |mut spec: Value, published: u16, mode: &str| {
        spec["EndpointSpec"] =
            json!({"Ports": [{"TargetPort": 80, "PublishedPort": published, "PublishMode": mode}]});
        spec
    };
    let on_host = || networks(json!({"Target": "host"}));
    let labelled = || with("/Labels", json!({"swarm.host-ip.80": "127.0.0.1"}));
    let credentials = json!({"CredentialSpec": {"File": "a"}});
    #[rustfmt::skip]
    let cases = [ // spec, start of the warning
        (with("/TaskTemplate/ContainerSpec/Privileges", credentials), Some("the credential spec")),
        (networks(json!({"Target": "n", "DriverOpts": {"a": "1"}})),  Some("driver option a")),
        (publishing(labelled(), 8080, "ingress"),                     Some("label swarm.host-ip.80")),
        (publishing(labelled(), 80, "ingress"),                       None),
        (publishing(on_host(), 8080, "host"),                         Some("published port 8080")),
        (publishing(on_host(), 80, "host"),                           None),
    ];
    for (spec, start) in cases {
        let warned = warnings(&Tables::default(), &read(spec).expect("valid spec"));
        assert_eq!(warned.len(), usize::from(start.is_some()), "{warned:?}");
        assert!(start.is_none_or(|start| warned[0].starts_with(start)), "{warned:?}");
    }
}

#[test]
fn the_number_of_placement_preferences_is_limited() {
    let preferences = vec![json!({"Spread": {"SpreadDescriptor": "node.labels.a"}}); 17];
    let spec = create_of(with("/TaskTemplate/Placement", json!({"Preferences": preferences})));
    assert!(spec.expect_err("too many preferences").to_string().contains("at most 16"));
}

fn put(store: &ClusterStore, index: u64, change: ProposedChange) {
    let proposal = store::Proposal { id: index, at: NOW, changes: vec![change] };
    store.apply(index, proposal).expect("the proposal is valid");
}

#[test]
fn ports_of_other_services_cannot_be_published_again() {
    let service = |number: u128, name: &str, protocol: &str, published: u16, mode: &str| {
        let spec = json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "i"}},
            "EndpointSpec": {"Ports": [{"TargetPort": 1, "PublishedPort": published, "Protocol": protocol, "PublishMode": mode}]}});
        Service::new(ServiceId(number << 100), read(spec).expect("valid spec"), NOW)
    };
    let store = ClusterStore::new();
    put(
        &store,
        1,
        ProposedChange::Service(ObjectWrite::create(service(1, "ingress-80", "tcp", 80, "ingress"))),
    );
    put(&store, 2, ProposedChange::Service(ObjectWrite::create(service(2, "host-81", "tcp", 81, "host"))));
    let mut given = service(3, "given-30000", "tcp", 0, "ingress");
    given.ports = given.spec().endpoint.as_ref().expect("the spec has an endpoint").ports.clone();
    given.ports[0].published = 30000;
    put(&store, 3, ProposedChange::Service(ObjectWrite::create(given)));
    let mut removed = service(4, "removed-82", "tcp", 82, "ingress");
    removed.removed = true;
    put(&store, 4, ProposedChange::Service(ObjectWrite::create(removed)));
    let tables = store.snapshot();
    #[rustfmt::skip]
    let cases = [ // requested port, expected error
        ("tcp", 80,    "ingress", Some("port '80' is already in use by service 'ingress-80' ({1}) as an ingress port")),
        ("tcp", 80,    "host",    Some("port '80' is already in use by service 'ingress-80' ({1}) as an ingress port")),
        ("udp", 80,    "ingress", None),
        ("tcp", 81,    "ingress", Some("port '81' is already in use by service 'host-81' ({2}) as a host-published port")),
        ("tcp", 81,    "host",    None),
        ("tcp", 82,    "ingress", None),
        ("tcp", 30000, "host",    Some("port '30000' is already in use by service 'given-30000' ({3}) as an ingress port")),
        ("tcp", 0,     "ingress", None),
    ];
    for (protocol, published, mode, sentence) in cases {
        let new = service(9, "new", protocol, published, mode);
        let outcome = create(&tables, new.id, ServiceSpec::clone(new.spec()), NOW).map(drop);
        let expected = sentence.map_or(Ok(()), |sentence| {
            let id = |number: u128| ServiceId(number << 100).to_string();
            Err(sentence.replace("{1}", &id(1)).replace("{2}", &id(2)).replace("{3}", &id(3)))
        });
        assert_eq!(outcome.map_err(|error| error.message), expected, "{protocol} {published} {mode}");
    }
    // An update does not conflict with the ports that the service itself already publishes.
    let own = tables.service_by_name("ingress-80").expect("the service exists");
    let mut spec = ServiceSpec::clone(own.spec());
    spec.endpoint.as_mut().expect("the spec has an endpoint").ports[0].target = 9;
    assert!(update(&tables, own, Some(own.meta.version), RequestedSpec::New(spec.into()), NOW).is_ok());
}

#[test]
fn invalid_updates_are_rejected_with_dockers_messages() {
    let mut service = Service::new(ServiceId(1), read(with("/Labels", json!({}))).expect("valid spec"), NOW);
    service.meta.version = Version(7);
    let renamed = read(with("/Name", json!("other"))).expect("valid spec");
    let nameless = read(with("/Name", json!(""))).expect("valid spec");
    let global = read(with("/Mode", json!({"Global": {}}))).expect("valid spec");
    let same = ServiceSpec::clone(service.spec());
    let id = service.id;
    #[rustfmt::skip]
    let cases = [ // requested spec, version that the client has read, status, error
        (RequestedSpec::New(renamed.into()),      7, 501, "renaming services is not supported".to_string()),
        (RequestedSpec::New(nameless.into()),     7, 400, "meta: name must be provided".into()),
        (RequestedSpec::New(global.into()),       7, 501, "service mode change is not allowed".into()),
        (RequestedSpec::New(same.clone().into()), 6, 500, "update out of sequence".into()),
        (RequestedSpec::RollBack,           7, 400, format!("service {id} does not have a previous spec")),
        (RequestedSpec::RollBackTo(1),          7, 400, format!("service {id} already uses spec 1")),
        (RequestedSpec::RollBackTo(2),          7, 400, format!("service {id} has no earlier spec 2; available specs: none")),
    ];
    for (wanted, version, status, sentence) in cases {
        let error =
            update(&Tables::default(), &service, Some(Version(version)), wanted, NOW).expect_err(&sentence);
        assert_eq!((error.status.as_u16(), error.message), (status, sentence));
    }
    assert!(update(&Tables::default(), &service, None, RequestedSpec::New(same.into()), NOW).is_ok());
}

#[test]
fn only_a_pause_by_a_user_outlasts_a_change_that_replaces_no_task() {
    use UpdateState::{Paused, RollbackPaused, Updating};
    let scaled = ("/Mode", json!({"Replicated": {"Replicas": 4}}));
    let labeled = ("/Labels", json!({"a": "b"}));
    let slower = ("/UpdateConfig", json!({"Parallelism": 1, "Delay": 1_000_000_000}));
    let forced = ("/TaskTemplate/ForceUpdate", json!(1));
    let by_user = Some(UpdateCause::User("alice".into()));
    let failed = Some(UpdateCause::NoProgress { seconds: 9 });
    #[rustfmt::skip]
    let cases = [ // state and cause of the update, changed setting, is the update still paused
        (Paused,         &by_user, &scaled,  true),
        (Paused,         &by_user, &labeled, true),
        (Paused,         &by_user, &slower,  true),
        (RollbackPaused, &by_user, &scaled,  true),
        (Paused,         &by_user, &forced,  false),
        (Paused,         &failed,  &scaled,  false),
        (Updating,       &None,    &scaled,  false),
    ];
    for (state, cause, (member, value), expected) in cases {
        let before = read(with("/Labels", json!({}))).expect("valid spec");
        let mut service = Service::new(ServiceId(1), before.clone(), NOW);
        service.replace_spec(before.into(), NOW);
        service.update = Some(UpdateStatus { cause: cause.clone(), ..UpdateStatus::new(state, "", NOW) });
        let wanted = RequestedSpec::New(read(with(member, value.clone())).expect("valid spec").into());
        let change = update(&Tables::default(), &service, None, wanted, NOW);
        let Ok(ProposedChange::Service(ObjectWrite::Update { value: next, .. })) = change else {
            panic!("{change:?}")
        };
        let kept = if expected { (service.update, Some(1)) } else { (None, Some(2)) };
        assert_eq!((next.update.clone(), next.previous), kept, "{cause:?}: {member}");
    }
}

#[test]
fn oldest_unused_specs_are_removed_from_large_services() {
    let large = |marker: &str| {
        let mut spec = read(with("/Labels", json!({}))).expect("valid spec");
        spec.task.container.env = vec![format!("{marker}={}", "x".repeat(SERVICE_SPEC_BYTES_MAX - 4096))];
        spec
    };
    let store = ClusterStore::new();
    put(&store, 1, ProposedChange::Service(ObjectWrite::create(Service::new(ServiceId(1), large("A"), NOW))));
    let task = Task::new(TaskId(1), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
    put(&store, 2, ProposedChange::Task(ObjectWrite::create(task)));
    for index in 3..12 {
        let tables = store.snapshot();
        let service: &Arc<Service> = tables.services.get(ServiceId(1)).expect("the service exists");
        let change =
            update(&tables, service, None, RequestedSpec::New(large("B").into()), NOW).expect("valid update");
        put(&store, index, change);
    }
    let tables = store.snapshot();
    let service = tables.services.get(ServiceId(1)).expect("the service exists");
    assert!(encoded_bytes(&**service) <= SERVICE_BYTES_MAX);
    let kept: BTreeMap<u64, ()> = service.earlier.keys().map(|number| (*number, ())).collect();
    assert!(kept.contains_key(&1), "a spec that a task uses was removed: {kept:?}");
    assert_eq!(service.previous, Some(9));
    assert!(kept.contains_key(&9) && kept.len() < 9, "{kept:?}");
}
