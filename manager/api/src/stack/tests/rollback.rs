//! Rollbacks, revisions and the removal of stacks.

use model::object::PayloadKind;

use super::*;

#[test]
fn rollback_restores_all_objects_of_a_revision() {
    let mut stack = StackFixture::new();
    let (web, db) = (service("shop_web", "nginx:1"), service("shop_db", "redis:7"));
    stack.deploy(request("YQ==", &[web, db])).expect("valid request");
    let before = stack.service("shop_web");
    let mut second = request("Yg==", &[service("shop_web", "nginx:2"), service("shop_cache", "redis:8")]);
    second["Prune"] = true.into();
    stack.deploy(second).expect("valid request");

    let result = stack.roll_back(None).expect("revision 1 exists");
    #[rustfmt::skip]
    assert_eq!(changes(&result), [
        "create service shop_db",
        "update service shop_web: secret shop_key version 2 -> 1; Image nginx:2 -> nginx:1",
        "remove service shop_cache",
    ]);
    assert_eq!(stack.service("shop_web").spec(), before.spec());
    let rows = stack.history(AccessRole::Viewer);
    let shown: Vec<_> = rows
        .iter()
        .map(|row| (row.number, row.current, row.restored, row.services, row.changes.join(", ")))
        .collect();
    #[rustfmt::skip]
    assert_eq!(shown, [
        (3, true,  Some(1), 2, "secret shop_key: Version 2 -> 1, service shop_db created, service shop_web: secret shop_key version 2 -> 1, service shop_web: Image nginx:2 -> nginx:1, service shop_cache removed".into()),
        (2, false, None,    2, "secret shop_key: Version 1 -> 2, service shop_cache created, service shop_web: secret shop_key version 1 -> 2, service shop_web: Image nginx:1 -> nginx:2, service shop_db removed".into()),
        (1, false, None,    2, String::new()),
    ]);
    assert_eq!(
        stack.roll_back(Some(1)).expect("revision 1 exists").changes,
        [],
        "nothing is left to restore"
    );
    let error = stack.roll_back(Some(7)).expect_err("no such revision").message;
    assert_eq!(error, "stack shop has no revision 7; available revisions: 1, 2, 3");
}

#[test]
fn rollback_creates_missing_networks_and_names_missing_secrets() {
    let mut stack = StackFixture::new();
    stack.deploy(request("YQ==", &[service("shop_web", "nginx:1")])).expect("valid request");
    stack.deploy(json!({"Prune": true})).expect("valid request");
    let tables = stack.store.snapshot();
    let network = tables.network_by_name("shop_net").expect("networks remain");
    stack.write(vec![ProposedChange::Network(ObjectWrite::Remove {
        id: network.id,
        read_at: network.meta.version,
    })]);
    let result = stack.roll_back(None).expect("revision 1 exists");
    assert_eq!(changes(&result), ["create network shop_net", "create service shop_web"]);

    stack.deploy(json!({"Prune": true})).expect("valid request");
    let tables = stack.store.snapshot();
    let secret = tables.payload_by_name(PayloadKind::Secret, "shop_key").expect("secrets remain");
    stack.write(vec![ProposedChange::Payload(ObjectWrite::Remove {
        id: secret.id,
        read_at: secret.meta.version,
    })]);
    let error = stack.roll_back(None).expect_err("the secret is missing").message;
    assert_eq!(error, "service shop_web: secret not found: shop_key");
}

#[test]
fn newest_revisions_are_kept_with_the_versions_of_their_secrets() {
    let mut stack = StackFixture::new();
    for number in 0..14 {
        let data = format!("{}===", char::from(b'A' + number)).replace("===", "Q==");
        stack.deploy(request(&data, &[service("shop_web", "nginx:1")])).expect("valid request");
        stack.edit_service("shop_web", |web| web.earlier.clear());
    }
    let numbers: Vec<u64> = stack.history(AccessRole::Admin).iter().map(|row| row.number).collect();
    assert_eq!(numbers, (5..=14).rev().collect::<Vec<_>>());
    stack.roll_back(Some(5)).expect("the oldest revision can be restored");
    assert_eq!(stack.service("shop_web").spec().task.container.secrets[0].version, 5);
}

#[test]
fn stack_of_dockers_client_gets_a_revision_without_changes() {
    let mut stack = StackFixture::new();
    let request = request("YQ==", &[service("shop_web", "nginx:1")]);
    stack.deploy(request.clone()).expect("valid request");
    let tables = stack.store.snapshot();
    stack.write(
        tables
            .revisions_of_stack(STACK)
            .into_iter()
            .map(|revision| plan::remove_revision(revision))
            .collect(),
    );
    assert_eq!(stack.history(AccessRole::Viewer), []);
    let result = stack.deploy(request).expect("valid request");
    assert_eq!((result.revision, result.changes), (1, vec![]));
}

#[test]
fn removal_deletes_all_objects_unless_others_use_them() {
    let mut stack = StackFixture::new();
    let unknown = Err(ApiError::not_found("Nothing found in stack: shop"));
    assert_eq!(stack.remove(), unknown);
    assert_eq!(stack.roll_back(None), unknown);
    stack.deploy(request("YQ==", &[service("shop_web", "nginx:1")])).expect("valid request");
    stack.edit_service("shop_web", |web| {
        let mut spec = (**web.spec()).clone();
        spec.labels.clear(); // the service no longer belongs to the stack
        web.replace_spec(spec.into(), NOW);
    });
    #[rustfmt::skip]
    assert_eq!(stack.remove().expect_err("the service uses the objects").message.lines().collect::<Vec<_>>(), [
        "secret shop_key: secret 'shop_key' is in use by the following service: shop_web",
        "config shop_conf: config 'shop_conf' is in use by the following service: shop_web",
        "network shop_net is in use by service shop_web",
    ]);
    stack.edit_service("shop_web", |web| assert!(web.restore_spec(1, NOW)));
    let result = stack.remove().expect("the stack exists");
    let removed = [
        "remove service shop_web",
        "remove secret shop_key",
        "remove config shop_conf",
        "remove network shop_net",
    ];
    assert_eq!(changes(&result), removed);
    let tables = stack.store.snapshot();
    assert!(tables.payloads.is_empty() && tables.networks.is_empty() && tables.stack_revisions.is_empty());
    assert!(tables.services.iter().all(|service| service.removed), "the planner deletes the service later");
    assert_eq!(stack.remove(), unknown);
}

#[test]
fn large_stack_is_removed_in_several_steps() {
    let services: Vec<Value> =
        (0..190).map(|number| service(&format!("shop_s{number}"), "nginx:1")).collect();
    let mut stack = StackFixture::new();
    for number in 1..9 {
        let mut services = services.clone();
        services[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = format!("nginx:{number}").into();
        stack.deploy(request("YQ==", &services)).expect("valid request");
    }
    let (first, is_complete) = stack.remove_step().expect("the stack exists");
    assert_eq!((first.changes.len(), is_complete), (193, false), "the last revision did not fit");
    assert!(stack.remove_step().expect("a revision remains").1);
    assert!(stack.remove_step().is_err(), "nothing remains");
}
