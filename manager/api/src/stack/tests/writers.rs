//! Tests of deployments that affect existing data: second writers, unused volumes, and data on different nodes.

use model::object::{LocalData, NodeId, ServiceId, ServiceSpec, VolumeCopy, VolumeCopyId};

use super::*;

/// Returns a request whose services mount the volume `data`. Their names select a read-only mount, or a job.
fn with_services(names: &str, prune: bool) -> Value {
    let service = |name: &str| {
        let mount = json!({"Type": "volume", "Source": "data", "Target": "/d", "ReadOnly": name == "reader"});
        let mode =
            if name == "job" { json!({"ReplicatedJob": {}}) } else { json!({"Replicated": {"Replicas": 1}}) };
        let task = json!({"ContainerSpec": {"Image": "db", "Mounts": [mount]}});
        json!({"Spec": {"Name": format!("shop_{name}"), "Mode": mode, "TaskTemplate": task}})
    };
    json!({"Services": names.split(' ').map(service).collect::<Vec<_>>(), "Prune": prune})
}

#[test]
fn renamed_service_with_data_requires_prune() {
    #[rustfmt::skip]
    let cases = [ // first deployment, second deployment, prune, is accepted
        ("db",     "pg",     false, false),
        ("db",     "pg",     true,  true),
        ("db",     "db pg",  false, true),
        ("db pg",  "pg",     false, true),
        ("db",     "reader", false, true),
        ("reader", "db",     false, true),
        ("db",     "job",    false, true),
        ("job",    "db",     false, true),
    ];
    for (first, second, prune, is_accepted) in cases {
        let mut fixture = StackFixture::new();
        fixture.deploy(with_services(first, false)).unwrap();
        let error = fixture.deploy(with_services(second, prune)).err().map(|error| error.message);
        assert_eq!(error.is_none(), is_accepted, "{first}, then {second}: {error:?}");
        assert!(error.is_none_or(|message| message.contains("shop_db also writes to it")));
    }
}

#[test]
fn rollback_of_a_rename_removes_the_new_service() {
    let mut fixture = StackFixture::new();
    fixture.deploy(with_services("db", false)).unwrap();
    fixture.deploy(with_services("pg", true)).unwrap();
    let result = fixture.roll_back(None).unwrap();
    assert_eq!(changes(&result), ["create service shop_db", "remove service shop_pg"]);
}

/// Records that `service` has used the volume `name` on a node.
fn record(fixture: &StackFixture, name: &str, node: u128, service: &str) {
    let mut copy = VolumeCopy::new(VolumeCopyId(node), LocalData::Volume(name.into()), NodeId(node));
    copy.hostname = format!("n{node}");
    copy.users.insert(service.into(), [1].into());
    fixture.write(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]);
}

fn volumes_of(request: &mut Value, service: usize, names: &[&str]) {
    let mounts =
        names.iter().map(|name| json!({"Type": "volume", "Source": name, "Target": format!("/{name}")}));
    request["Services"][service]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts.collect();
}

#[test]
fn same_server_outside_of_the_stack_requires_a_label() {
    for (image, writers, is_accepted) in [("db:2", "", false), ("db:2", "many", true), ("backup", "", true)] {
        let mut fixture = StackFixture::new();
        fixture.deploy(with_services("db", false)).unwrap();
        let mut spec =
            ServiceSpec { name: "other".into(), ..ServiceSpec::clone(fixture.service("shop_db").spec()) };
        fixture.remove().unwrap();
        spec.task.container.image = image.into();
        spec.labels = [("swarm.volume.writers".into(), writers.into())].into();
        fixture.write(vec![ProposedChange::Service(ObjectWrite::create(Service::new(
            ServiceId(9),
            spec,
            NOW,
        )))]);
        let error = fixture.deploy(with_services("pg", false)).err().map(|error| error.message);
        assert_eq!(error.is_none(), is_accepted, "{image}: {error:?}");
        assert!(error.is_none_or(|message| message.contains("other seems to run the same program")));
    }
}

#[test]
fn volume_that_loses_its_last_service_causes_one_warning() {
    let mut fixture = StackFixture::new();
    let mut warnings = |request: Value| {
        let warnings = fixture.deploy(request).unwrap().warnings;
        if fixture.store.snapshot().volume_copies.is_empty() {
            record(&fixture, "data", 1, "shop_db");
        }
        warnings.iter().filter(|warning| warning.contains("no service uses the volume data")).count()
    };
    assert_eq!(warnings(with_services("db", false)), 0);
    assert_eq!(warnings(with_services("pg", true)), 0);
    let mut renamed = with_services("pg", false);
    volumes_of(&mut renamed, 0, &["pgdata"]);
    assert_eq!(warnings(renamed.clone()), 1);
    assert_eq!(warnings(renamed), 0);
}

#[test]
fn services_with_data_on_different_nodes_cannot_begin_to_share_a_volume() {
    let mut fixture = StackFixture::new();
    let mut request = with_services("db pg", false);
    volumes_of(&mut request, 0, &["one"]);
    volumes_of(&mut request, 1, &["two"]);
    fixture.deploy(request.clone()).unwrap();
    record(&fixture, "one", 1, "shop_db");
    record(&fixture, "two", 2, "shop_pg");
    volumes_of(&mut request, 0, &["one", "dumps"]);
    fixture.deploy(request.clone()).unwrap();
    volumes_of(&mut request, 1, &["two", "dumps"]);
    let error = fixture.deploy(request).unwrap_err().message;
    assert!(error.contains("services that share data must run on one node"), "{error}");
}

#[test]
fn renamed_service_with_a_nested_folder_requires_prune() {
    let with_folder = |name: &str, source: &str| {
        let mut request = with_services(name, false);
        let mounts = json!([{"Type": "bind", "Source": source, "Target": "/d"}]);
        request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts;
        request
    };
    for (source, is_accepted) in [("/srv", false), ("/srv/db/17", false), ("/srv/db2", true)] {
        let mut fixture = StackFixture::new();
        fixture.deploy(with_folder("db", "/srv/db")).unwrap();
        assert_eq!(fixture.deploy(with_folder("pg", source)).is_ok(), is_accepted, "{source}");
    }
}
