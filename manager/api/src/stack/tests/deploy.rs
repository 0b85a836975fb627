//! Deployments: which objects change, which settings are kept, and which requests are rejected.

use hyper::StatusCode;
use model::object::node::Platform;

use super::*;

/// Returns the fixture after the first deployment, with running tasks, and the request.
fn deployed() -> (StackFixture, Value) {
    let request = request("YQ==", &[service("shop_web", "nginx:1"), service("shop_db", "redis:7")]);
    let mut stack = StackFixture::new();
    stack.deploy(request.clone()).expect("valid request");
    stack.start_tasks();
    (stack, request)
}

#[test]
fn first_deployment_creates_all_objects_and_a_revision() {
    let mut stack = StackFixture::new();
    let request = request("YQ==", &[service("shop_web", "nginx:1")]);
    let mut preview = request.clone();
    preview["DryRun"] = true.into();
    let preview = stack.deploy(preview).expect("valid request");
    assert!(preview.revision == 0 && preview.changes.iter().all(|change| change.id.is_empty()));
    assert_eq!(stack.store.snapshot().services.len(), 0, "a dry run writes nothing");

    let result = stack.deploy(request).expect("valid request");
    let created = [
        "create network shop_net",
        "create secret shop_key",
        "create config shop_conf",
        "create service shop_web",
    ];
    assert_eq!((result.revision, changes(&result)), (1, created.map(String::from).into()));
    assert_eq!(changes(&preview), created);
    let tables = stack.store.snapshot();
    let web = stack.service("shop_web");
    let task = &web.spec().task;
    assert_eq!(task.container.secrets[0].version, 1);
    assert_eq!(task.cluster_networks().next(), tables.network_by_name("shop_net").map(|network| network.id));
    assert_eq!(web.spec().labels["com.docker.stack.namespace"], "shop");
    assert_eq!(result.changes[3].id, web.id.to_string());
}

#[test]
fn only_differences_from_the_cluster_are_changed() {
    type RequestEdit = fn(&mut Value);
    #[rustfmt::skip]
    let cases: [(RequestEdit, &[&str]); 9] = [ // change of the request, changes of the cluster
        (|_| (), &[]),
        (|request| request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "nginx:2".into(),
            &["update service shop_web: Image nginx:1 -> nginx:2 (replaces tasks)"]),
        (|request| request["Services"][0]["Spec"]["Mode"] = json!({"Replicated": {"Replicas": 3}}),
            &["update service shop_web: Mode.Replicated.Replicas 1 -> 3"]),
        (|request| request["Secrets"][0]["Data"] = "Yg==".into(),
            &["update secret shop_key: Version 1 -> 2",
              "update service shop_web: secret shop_key version 1 -> 2 (replaces tasks)",
              "update service shop_db: secret shop_key version 1 -> 2 (replaces tasks)"]),
        (|request| request["Configs"][0]["Labels"] = json!({"a": "b"}), &["update config shop_conf: Labels changed"]),
        (|request| request["Services"][1]["Spec"]["Name"] = "shop_cache".into(), &["create service shop_cache"]),
        (|request| {
            request["Prune"] = true.into();
            request["Services"][1]["Spec"]["Name"] = "shop_cache".into();
        }, &["create service shop_cache", "remove service shop_db"]),
        (|request| request["Services"][0]["RegistryAuth"] = "dG9rZW4=".into(),
            &["update service shop_web: RegistryAuth changed"]),
        (|request| request["Networks"][0]["Internal"] = true.into(), &[]),
    ];
    for (edit, expected) in cases {
        let (mut stack, mut request) = deployed();
        edit(&mut request);
        let result = stack.deploy(request.clone()).expect("valid request");
        assert_eq!(changes(&result), expected);
        let is_recorded = expected.iter().any(|change| !change.ends_with("RegistryAuth changed"));
        assert_eq!(result.revision, 1 + u64::from(is_recorded), "{expected:?}");
        let version = stack.store.snapshot().version;
        assert_eq!(stack.deploy(request).expect("valid request").changes, []);
        assert_eq!(stack.store.snapshot().version, version, "nothing is written for {expected:?}");
    }
}

#[test]
fn ignored_settings_and_remaining_services_are_reported() {
    let (mut stack, mut request) = deployed();
    request["Networks"][0]["Internal"] = true.into();
    request["Services"].as_array_mut().expect("a list").pop();
    let result = stack.deploy(request).expect("valid request");
    assert_eq!(result.leftover_services, ["shop_db"]);
    assert!(result.warnings[0].starts_with("network shop_net: the new settings are ignored"), "{result:?}");
}

#[test]
fn unchanged_services_that_have_not_converged_are_reported() {
    let (mut stack, request) = deployed();
    let unsettled = |result: StackResult| -> Vec<String> {
        result.unsettled_services.into_iter().map(|service| service.name).collect()
    };
    assert_eq!(unsettled(stack.deploy(request.clone()).expect("valid request")), ["shop_web", "shop_db"]);
    let tables = stack.store.snapshot();
    for task in tables.tasks.iter() {
        let mut task = Task::clone(task);
        (task.status.state, task.status.ready) = (TaskState::Running, true);
        stack.write(vec![ProposedChange::Task(ObjectWrite::update(task))]);
    }
    let mut later = |seconds| {
        stack.now = NOW.plus(std::time::Duration::from_secs(seconds));
        unsettled(stack.deploy(request.clone()).expect("valid request"))
    };
    assert_eq!(later(1), ["shop_web", "shop_db"], "the tasks are not stable yet");
    assert_eq!(later(5), Vec::<String>::new());
}

#[test]
fn settings_that_the_stack_does_not_contain_are_kept() {
    let (mut stack, mut request) = deployed();
    let pinned = |image: &str, digit: &str| format!("{image}@sha256:{}", digit.repeat(64));
    let set_image = |stack: &StackFixture, image: String| {
        stack.edit_service("shop_web", |web| {
            let mut spec = (**web.spec()).clone();
            spec.task.force_update = 3;
            spec.task.registry_auth = Some(Sensitive::new("token".into()));
            spec.task.container.image = image;
            spec.task.placement.platforms = vec![Platform::default()];
            web.replace_spec(spec.into(), NOW);
        });
    };
    set_image(&stack, pinned("nginx:1", "a"));
    assert_eq!(stack.deploy(request.clone()).expect("valid request").changes, []);
    #[rustfmt::skip]
    let cases = [ // current image, requested image
        (pinned("nginx:9", "a"), "nginx:1".to_owned()), // another client has changed the image
        (pinned("nginx:1", "a"), pinned("nginx:1", "b")),
    ];
    for (current, requested) in cases {
        set_image(&stack, current);
        request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = requested.clone().into();
        assert_eq!(stack.deploy(request.clone()).expect("valid request").changes.len(), 1);
        let web = stack.service("shop_web");
        let task = &web.spec().task;
        assert_eq!(task.container.image, requested);
        assert_eq!((task.force_update, &task.registry_auth), (3, &Some(Sensitive::new("token".into()))));
    }
}

#[test]
fn image_without_a_tag_keeps_its_digest_while_the_registry_is_down() {
    let mut stack = StackFixture::new();
    let mut deploy = |image: &str| {
        let mut web = service("shop_web", "nginx");
        web["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
        stack.deploy(request("YQ==", &[web])).expect("valid request").changes.len()
    };
    deploy(&format!("nginx:latest@sha256:{}", "a".repeat(64)));
    assert_eq!([deploy("nginx"), deploy("nginx:latest")], [0, 0]);
}

#[test]
fn deployments_neither_run_a_scheduled_job_nor_wait_for_it() {
    let mut job = service("shop_dump", "dump:1");
    job["Spec"]["Mode"] = json!({"ReplicatedJob": {}});
    job["Spec"]["Labels"]["swarm.schedule"] = "@daily".into();
    let mut stack = StackFixture::new();
    stack.deploy(request("YQ==", std::slice::from_ref(&job))).expect("valid request");
    let created = stack.service("shop_dump");
    let again = stack.deploy(request("YQ==", std::slice::from_ref(&job))).expect("valid request");
    assert!(again.changes.is_empty() && again.unsettled_services.is_empty(), "{again:?}");
    job["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "dump:2".into();
    let result = stack.deploy(request("YQ==", &[job])).expect("valid request");
    assert!(!result.changes[0].replaces_tasks);
    stack.roll_back(None).expect("valid request");
    let restored = stack.service("shop_dump");
    assert_eq!((restored.job, restored.schedule), (created.job, created.schedule));
}

#[test]
fn new_credentials_do_not_run_a_job_again() {
    let mut job = service("shop_migrate", "migrate:1");
    job["Spec"]["Mode"] = json!({"ReplicatedJob": {}});
    let mut stack = StackFixture::new();
    stack.deploy(request("YQ==", std::slice::from_ref(&job))).expect("valid request");
    job["RegistryAuth"] = "dG9rZW4=".into();
    stack.deploy(request("YQ==", std::slice::from_ref(&job))).expect("valid request");
    let migrate = stack.service("shop_migrate");
    assert!(migrate.spec().task.registry_auth.is_some());
    assert_eq!((migrate.job.map(|job| job.iteration), migrate.previous), (Some(0), None));
    job["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = "migrate:2".into();
    let result = stack.deploy(request("YQ==", &[job])).expect("valid request");
    assert!(result.changes[0].replaces_tasks, "the job runs again");
}

#[test]
fn files_that_follow_the_newest_version_cause_no_update() {
    let mut web = service("shop_web", "nginx:1");
    web["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["Refresh"] = "SIGHUP".into();
    let mut stack = StackFixture::new();
    stack.deploy(request("YQ==", std::slice::from_ref(&web))).expect("valid request");
    let result = stack.deploy(request("Yg==", &[web])).expect("valid request");
    assert_eq!(changes(&result), ["update secret shop_key: Version 1 -> 2"]);
}

#[test]
fn published_port_can_move_to_another_service() {
    let publishing = |name: &str, ports: &[u16]| {
        let mut service = service(name, "nginx:1");
        let ports: Vec<Value> =
            ports.iter().map(|port| json!({"TargetPort": 80, "PublishedPort": port})).collect();
        service["Spec"]["EndpointSpec"] = json!({"Ports": ports});
        service
    };
    let mut stack = StackFixture::new();
    let mut deploy = |web: &[u16], proxy: &[u16]| {
        let services = [publishing("shop_web", web), publishing("shop_proxy", proxy)];
        stack.deploy(request("YQ==", &services)).map(|result| result.changes.len())
    };
    assert_eq!(deploy(&[80, 81], &[82]), Ok(5));
    assert_eq!(deploy(&[82], &[80, 81]), Ok(2));
    assert_eq!(deploy(&[], &[80, 81, 82]), Ok(2));
    let taken = deploy(&[80], &[80]).expect_err("both services publish the port").message;
    assert!(
        taken.starts_with("service shop_web: port '80' is already in use by service 'shop_proxy'"),
        "{taken}"
    );
}

#[test]
fn start_order_of_two_services_can_be_reversed() {
    let mut stack = StackFixture::new();
    let mut deploy = |web: &str, db: &str| {
        let mut services = [service("shop_web", "nginx:1"), service("shop_db", "redis:7")];
        for (service, after) in services.iter_mut().zip([web, db]).filter(|(_, after)| !after.is_empty()) {
            service["Spec"]["Labels"]["swarm.after"] = after.into();
        }
        stack.deploy(request("YQ==", &services)).map_err(|error| error.message)
    };
    assert!(deploy("db", "").is_ok());
    assert!(deploy("", "web").is_ok());
    let error = deploy("db", "web").expect_err("a cycle");
    assert!(error.contains("services wait for each other: shop_web -> shop_db -> shop_web"), "{error}");
}

#[test]
fn all_errors_are_reported_with_their_objects() {
    type RequestEdit = fn(&mut Value);
    #[rustfmt::skip]
    let cases: [(RequestEdit, &[&str]); 9] = [ // change of the request, start of each line
        (|request| request["Secrets"][0]["Data"] = "?".into(), // the services that use the secret have no errors
            &["secret shop_key: invalid data of a secret"]),
        (|request| {
            request["Services"][0]["Spec"]["TaskTemplate"]["Resources"] = json!({"Limits": {"NanoCPUs": 1}});
            request["Services"][0]["Spec"]["TaskTemplate"]["Networks"][0]["Target"] = "other".into();
            request["Services"][1]["Spec"]["Mode"] = json!({"Global": {}});
        }, &["service shop_web: invalid cpu value 1e-09: Must be at least 0.001",
             "service shop_web: network other not found",
             "service shop_db: service mode change is not allowed"]),
        (|request| request["Services"][0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"][0]["SecretName"] = "x".into(),
            &["service shop_web: secret not found: x"]),
        (|request| request["Services"][1]["Spec"]["Name"] = "Shop_Web".into(),
            &["service Shop_Web: the request contains several objects with this name"]),
        (|request| request["Services"][1]["Spec"]["Name"] = "other".into(),
            &["service other exists but does not belong to stack shop. "]),
        (|request| request["Configs"][0]["Name"] = "other".into(),
            &["config other exists but does not belong to stack shop. "]),
        (|request| request["Networks"][0]["Name"] = "other_net".into(),
            &["network other_net exists but does not belong to stack shop. "]),
        (|request| request["Networks"][0]["Driver"] = "bridge".into(),
            &["network shop_net: driver \"bridge\" is not supported"]),
        (|request| request["Secrets"][0] = json!({"Name": "shop_key", "Driver": {"Name": "vault"}}),
            &["secret shop_key: the driver and the template format cannot be changed"]),
    ];
    for (edit, expected) in cases {
        let (mut stack, mut request) = deployed();
        let (network, config) = (json!({"Name": "other_net"}), json!({"Name": "other", "Data": "YQ=="}));
        let other = json!({"Spec": {"Name": "other", "TaskTemplate": {"ContainerSpec": {"Image": "x"}}}});
        let other =
            serde_json::from_value(json!({"Networks": [network], "Configs": [config], "Services": [other]}));
        let content = StackContent::from_request("other", other.expect("valid JSON")).expect("valid request");
        let deploy = |tables: &Tables, context: PlanContext| {
            plan::deploy(tables, "other", &content, DeployOptions::default(), context)
        };
        stack.run(deploy).expect("valid request");
        edit(&mut request);
        let before = stack.store.snapshot();
        let error = stack.deploy(request).expect_err("invalid request").message;
        let lines: Vec<&str> = error.lines().collect();
        assert_eq!(lines.len(), expected.len(), "{error}");
        assert!(lines.iter().zip(expected).all(|(line, start)| line.starts_with(start)), "{error}");
        assert_eq!(stack.store.snapshot(), before);
    }
}

#[test]
fn request_for_an_outdated_revision_is_rejected() {
    let (mut stack, mut request) = deployed();
    request["BaseRevision"] = 1.into();
    assert!(stack.deploy(request.clone()).is_ok());
    request["Secrets"][0]["Data"] = "Yg==".into();
    stack.deploy(request.clone()).expect("the revision is still the newest");
    let error = stack.deploy(request).expect_err("the stack has revision 2");
    assert_eq!(error.status, StatusCode::CONFLICT);
    assert_eq!(
        error.message,
        "stack shop has changed since revision 1: alice deployed revision 2 at 2026-11-20T08:00:00Z. Compare the stack again with `swarm stack diff`"
    );
}

#[test]
fn second_of_two_concurrent_deployments_conflicts() {
    let (stack, request) = deployed();
    let plan = |data: &str, seed: u64| {
        let mut request = request.clone();
        request["Configs"] = json!([{"Name": format!("shop_{data}"), "Data": "YQ=="}, request["Configs"][0]]);
        let request = serde_json::from_value(request).expect("valid JSON");
        let content = StackContent::from_request(STACK, request).expect("valid request");
        let mut random = SeededRandom::new(seed, "concurrent");
        let context = PlanContext { role: AccessRole::Admin, author: "bob", now: NOW, random: &mut random };
        plan::deploy(&stack.store.snapshot(), STACK, &content, DeployOptions::default(), context)
    };
    let (first, _) = plan("a", 1).expect("valid request");
    let (second, _) = plan("b", 2).expect("valid request");
    stack.write(first);
    let index = stack.store.snapshot().version.0 + 1;
    let rejected = stack.store.apply(index, Proposal { id: index, at: NOW, changes: second });
    assert!(
        matches!(rejected, Err(Rejection::Conflict { kind: ObjectKind::StackRevision, .. })),
        "{rejected:?}"
    );
}

#[test]
fn stack_that_does_not_fit_into_one_proposal_is_rejected() {
    let mut stack = StackFixture::new();
    let configs = |count: usize, bytes: usize| {
        let data = "YWFh".repeat(bytes / 3);
        let configs: Vec<Value> =
            (0..count).map(|number| json!({"Name": format!("shop_{number}"), "Data": data})).collect();
        json!({"Configs": configs})
    };
    #[rustfmt::skip]
    let cases = [
        (configs(201, 3),     "201 objects, at most 200 are allowed"),
        (configs(200, 3),     "201 changes, at most 200 are allowed"), // the revision is another change
        (configs(5, 900_000), "bytes, at most 4194304 are allowed"),
    ];
    for (request, expected) in cases {
        let error = stack.deploy(request).expect_err("too large").message;
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(changes(&stack.deploy(configs(199, 3)).expect("the largest stack")).len(), 199);
}

#[test]
fn operators_cannot_deploy_privileged_settings() {
    let mut privileged = service("shop_web", "nginx:1");
    privileged["Spec"]["TaskTemplate"]["ContainerSpec"]["Privileged"] = true.into();
    let privileged = request("YQ==", &[privileged]);
    let mut stack = StackFixture::new();
    stack.role = AccessRole::Operator;
    let error = stack.deploy(privileged.clone()).expect_err("an operator");
    assert_eq!(error.status, StatusCode::FORBIDDEN);
    assert!(
        error.message.starts_with("service shop_web: ContainerSpec.Privileged needs the role admin"),
        "{error}"
    );
    stack.role = AccessRole::Admin;
    stack.deploy(privileged).expect("an admin");

    // An operator can neither change the secret of the privileged service, nor replace its spec.
    stack.role = AccessRole::Operator;
    let plain = [service("shop_web", "nginx:1")];
    let error = stack.deploy(request("Yg==", &plain)).expect_err("an operator").message;
    assert!(error.contains("has or had privileged settings"), "{error}");
    stack.deploy(request("YQ==", &plain)).expect_err("the service is privileged");
    stack.role = AccessRole::Admin;
    stack.deploy(request("YQ==", &plain)).expect("an admin");
    stack.role = AccessRole::Operator;
    let error = stack.roll_back(None).expect_err("the revision is privileged");
    assert_eq!(error.status, StatusCode::FORBIDDEN);
}
