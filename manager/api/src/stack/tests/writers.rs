//! Tests of services that write to the volume of a service that is no longer in the file.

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
