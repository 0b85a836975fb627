//! A deployment has one result, and nothing continues after a failure (G18). The tasks of `web:2` fail.

use std::time::Duration;

use model::engine_api::stack::RevisionState::{self, Deploying, Failed, Succeeded, Unfinished};
use model::object::image::{ImageContent, digest_of};
use model::object::service::{ServiceMode, ServiceSpec};

use super::*;
use crate::image::newest_build::newest_build;
use crate::service::rules::RequestedSpec;

fn labelled(name: &str, image: &str, labels: Value) -> Value {
    let mut service = service(name, image);
    service["Spec"]["Labels"] = labels;
    service
}

fn routed(image: &str) -> Value {
    labelled("shop_web", image, json!({"swarm.http.host": "shop.test"}))
}

fn with_migration(web: &str, job: &str, job_labels: Value) -> [Value; 2] {
    let mut job = labelled("shop_migrate", job, job_labels);
    job["Spec"]["Mode"] = json!({"ReplicatedJob": {}});
    [
        labelled(
            "shop_web",
            web,
            json!({"swarm.http.host": "shop.test", "swarm.after": "migrate:completed"}),
        ),
        job,
    ]
}

impl StackFixture {
    /// Deploys the services, and returns the state of the revision two minutes later.
    fn release(&mut self, services: &[Value]) -> RevisionState {
        self.deploy(request("YQ==", services)).unwrap();
        self.wait()
    }

    fn wait(&mut self) -> RevisionState {
        (0..8).for_each(|_| self.settle());
        self.history(AccessRole::Admin)[0].state
    }

    /// Returns the IDs and images of the tasks that should run.
    fn wanted(&self, name: &str) -> Vec<(TaskId, String)> {
        let (tables, service) = (self.store.snapshot(), self.service(name));
        let tasks = tables.tasks_of_service(service.id).filter(|task| task.should_run());
        tasks
            .map(|task| (task.id, service.spec_at(task.spec).unwrap().task.container.image.clone()))
            .collect()
    }
}

#[test]
fn old_task_stays_unless_the_new_version_responds_as_well() {
    #[rustfmt::skip]
    let cases = [
        ("web:1",   "web:5",      Succeeded),
        ("web:1",   "web:2",      Failed),
        ("web:1",   "web:closed", Failed),
        ("web:1",   "web:500",    Failed),
        ("web:500", "web:501",    Succeeded),
    ];
    for (old, new, expected) in cases {
        let mut fixture = StackFixture::with_node();
        assert_eq!(fixture.release(&[routed(old)]), Succeeded);
        let before = fixture.wanted("shop_web");
        assert_eq!(fixture.release(&[routed(new)]), expected, "{new}");
        assert_eq!(fixture.wanted("shop_web") == before, expected == Failed, "{new}");
        assert_eq!(fixture.history(AccessRole::Admin)[1].current, expected == Failed, "{new}");
    }
}

#[test]
fn failed_first_deployment_keeps_its_services() {
    for image in ["web:2", "web:closed"] {
        let mut fixture = StackFixture::with_node();
        assert_eq!(fixture.release(&[routed(image)]), Failed);
        assert_eq!(fixture.wanted("shop_web").len(), 1);
        assert_eq!(fixture.release(&[routed(image)]), Failed, "a repetition is no success");
        assert_eq!(fixture.release(&[routed("web:1")]), Succeeded);
    }
}

#[test]
fn failed_job_only_starts_again_with_the_next_deployment() {
    let mut fixture = StackFixture::with_node();
    fixture.release(&with_migration("web:1", "job:1", json!({})));
    let before = fixture.wanted("shop_web");
    for _ in 0..2 {
        assert_eq!(fixture.release(&with_migration("web:5", "web:2", json!({}))), Failed);
        let (tables, job) = (fixture.store.snapshot(), fixture.service("shop_migrate"));
        assert_eq!(tables.tasks_of_service(job.id).filter(|task| task.spec == job.current.number).count(), 3);
        assert_eq!(
            (fixture.wanted("shop_web"), fixture.wanted("shop_migrate")),
            (before.clone(), Vec::new())
        );
        let versions = fixture.history(AccessRole::Admin).remove(0).failure.unwrap().versions;
        assert_eq!(versions[1], "shop_web: revision 1 (1/1 running)");
    }
    assert_eq!(fixture.release(&with_migration("web:5", "job:5", json!({}))), Succeeded);
    assert_eq!(fixture.wanted("shop_web")[0].1, "web:5");
}

#[test]
fn label_permits_a_rollback_after_a_job_and_the_old_job_does_not_run() {
    for (web, job) in [("web:2", "job:5"), ("web:5", "web:2")] {
        let (mut fixture, safe) = (StackFixture::with_node(), || json!({"swarm.rollback": "safe"}));
        fixture.release(&with_migration("web:1", "job:1", safe()));
        assert_eq!(fixture.release(&with_migration(web, job, safe())), Failed);
        assert!(fixture.history(AccessRole::Admin)[1].current);
        assert_eq!(fixture.service("shop_web").waiting, None);
        assert!(fixture.wanted("shop_migrate").iter().all(|(_, image)| image == "job:5"));
        assert_eq!(fixture.release(&with_migration("web:1", "job:1", safe())), Succeeded);
    }
}

#[test]
fn halted_service_is_scaled_with_its_old_version() {
    let mut fixture = StackFixture::with_node();
    fixture.release(&with_migration("web:1", "job:1", json!({})));
    assert_eq!(fixture.release(&with_migration("web:2", "job:5", json!({}))), Failed);
    let mut scaled = fixture.service("shop_web").current.spec;
    Arc::make_mut(&mut scaled).mode = ServiceMode::Replicated { replicas: 2 };
    fixture.roll_back_service(RequestedSpec::New(scaled)).unwrap();
    fixture.wait();
    assert_eq!(
        Vec::from_iter(fixture.wanted("shop_web").into_iter().map(|(_, image)| image)),
        ["web:1", "web:1"]
    );
}

#[test]
fn idle_service_starts_one_task_for_a_new_version() {
    for (image, expected) in [("web:2", Failed), ("web:500", Failed), ("web:5", Succeeded)] {
        let idle = |image| {
            [labelled("shop_web", image, json!({"swarm.http.host": "shop.test", "swarm.scale": "0..1"}))]
        };
        let mut fixture = StackFixture::with_node();
        fixture.release(&idle("web:1"));
        fixture.edit_service("shop_web", |web| {
            Arc::make_mut(&mut web.current.spec).mode = ServiceMode::Replicated { replicas: 0 }
        });
        fixture.settle();
        assert_eq!(fixture.release(&idle(image)), expected);
        assert_eq!(fixture.wanted("shop_web")[0].1, if expected == Failed { "web:1" } else { image });
    }
}

#[test]
fn missing_node_is_no_failure_if_the_client_waits_for_nodes() {
    for (waits, expected) in [(false, Failed), (true, Deploying)] {
        let (mut fixture, mut request) = (StackFixture::with_node(), request("YQ==", &[routed("web:1")]));
        request["Services"][0]["Spec"]["TaskTemplate"]["Placement"] =
            json!({"Constraints": ["node.labels.a==b"]});
        request["WaitForNodes"] = waits.into();
        fixture.deploy(request).unwrap();
        assert_eq!(fixture.wait(), expected);
    }
}

#[test]
fn deployment_that_a_command_undoes_is_no_success() {
    let mut fixture = StackFixture::with_node();
    fixture.release(&[routed("web:1")]);
    fixture.deploy(request("YQ==", &[routed("web:5")])).unwrap();
    fixture.roll_back_service(RequestedSpec::RollBack).unwrap();
    assert_eq!(fixture.wait(), Unfinished);
}

#[test]
fn rollback_keeps_the_waiting_canary_of_an_earlier_deployment() {
    let canary = |image| {
        labelled("shop_other", image, json!({"swarm.rollout.canary": "1", "swarm.rollout.hold": "manual"}))
    };
    let mut fixture = StackFixture::with_node();
    for (web, other) in [
        ("web:1", "other:1"),
        ("web:1", "other:5"),
        ("web:6", "other:5"),
        ("web:2", "other:5"),
        ("web:7", "other:5"),
    ] {
        fixture.release(&[routed(web), canary(other)]);
    }
    fixture.roll_back(None).unwrap();
    fixture.wait();
    assert_eq!((&*fixture.wanted("shop_web")[0].1, fixture.wanted("shop_other").len()), ("web:6", 2));
}

#[test]
fn stated_person_does_not_replace_the_author_and_a_rollback_restores_the_commit() {
    let mut fixture = StackFixture::new();
    for (image, hash) in [("web:1", "1111111111"), ("web:5", "5555555555")] {
        let mut request = request("YQ==", &[routed(image)]);
        request["Release"] =
            json!({"Person": "Bob", "Commit": {"Hash": hash, "Title": "Fix", "HasUncommittedChanges": true}});
        fixture.deploy(request).unwrap();
    }
    fixture.roll_back(None).unwrap();
    let rows = fixture.history(AccessRole::Viewer).into_iter();
    let shown =
        Vec::from_iter(rows.map(|row| format!("{}: {}", row.release.person_with(&row.author), row.release)));
    assert_eq!(shown[..2], ["alice: 1111111-dirty Fix", "Bob (as alice): 5555555-dirty Fix"]);
}

#[test]
fn rollback_replaces_old_tasks_that_have_seen_new_shared_files() {
    for labels in [json!({}), json!({"swarm.rollback": "safe"})] {
        let mut fixture = StackFixture::with_node();
        let mut deploy = |job, files: &str| {
            let mut request = request("YQ==", &with_migration("web:1", job, labels.clone()));
            let options = json!({"Labels": {"swarm.project.path": "./src"}});
            for service in request["Services"].as_array_mut().unwrap() {
                service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] =
                    json!([{"Type": "volume", "Source": "src", "Target": "/conf", "VolumeOptions": options}]);
            }
            request["Configs"][0]["Data"] = files.into();
            fixture.deploy(request).unwrap();
            fixture.wait();
            fixture.wanted("shop_web")
        };
        let (before, after) = (deploy("job:1", "YQ=="), deploy("web:2", "Yg=="));
        assert_ne!(before, after);
        fixture.roll_back(None).unwrap();
        assert_eq!(fixture.wait(), Succeeded);
        assert_eq!(fixture.wanted("shop_web"), after);
    }
}

#[test]
fn jobs_and_services_with_restart_follow_their_dependencies() {
    let stack = |image: &str| {
        let mut init = labelled("shop_init", "init:1", json!({"swarm.after": "db:healthy"}));
        init["Spec"]["Mode"] = json!({"ReplicatedJob": {}});
        [
            labelled("shop_app", "web:1", json!({"swarm.after": "init:completed:restart"})),
            labelled("shop_other", "web:1", json!({"swarm.after": "db:healthy,init:completed"})),
            init,
            service("shop_db", image),
        ]
    };
    let mut fixture = StackFixture::with_node();
    assert_eq!(fixture.release(&stack("web:1")), Succeeded);
    let tasks = |fixture: &StackFixture| ["shop_app", "shop_other"].map(|name| fixture.wanted(name));
    let [app, other] = tasks(&fixture);
    assert_eq!(fixture.release(&stack("web:5")), Succeeded);
    let [new_app, new_other] = tasks(&fixture);
    assert_ne!(new_app, app);
    assert_eq!(new_other, other);
    // Nothing follows a version that does not start.
    assert_eq!(fixture.release(&stack("web:2")), Failed);
    assert_eq!(tasks(&fixture), [new_app, new_other]);
}

#[test]
fn name_of_an_image_refers_to_the_build_that_runs() {
    let mut fixture = StackFixture::new();
    let first = fixture.now;
    let later = |seconds| first.plus(Duration::from_secs(seconds));
    #[rustfmt::skip]
    let cases = [ // digit of the digest, built by the stack, digit of the ID, in the sandbox, expected time of the name
        ('1', true,  '1', false, Some(later(0))),
        ('2', true,  '2', false, Some(later(1))),
        ('3', false, '4', false, None),           // from a registry
        ('5', false, '5', false, Some(later(3))), // from `docker build`
        ('6', false, '6', false, Some(later(4))),
        ('5', false, '5', false, Some(later(3))), // as after a rollback
        ('7', false, '7', true,  None),
    ];
    for (seconds, (digit, is_built, id, is_sandboxed, expected)) in (0..).zip(cases) {
        let image_with = |digit: char| format!("app:latest@sha256:{}", digit.to_string().repeat(64));
        let image = image_with(digit);
        let mut request = request("YQ==", &[service("shop_web", &image)]);
        request["Release"] = json!({"BuiltImages": if is_built { vec![&image] } else { vec![] }});
        fixture.now = later(seconds);
        fixture.deploy(request).unwrap();
        fixture.edit_service("shop_web", |service| {
            let mut spec = ServiceSpec::clone(service.spec());
            let config = digest_of(&image_with(id)).unwrap();
            spec.task.image_content = Some(ImageContent { config, manifest: None, unpacked_bytes: 1 });
            service.replace_spec(spec.into(), later(seconds));
            service.first_sandboxed_spec = is_sandboxed.then_some(1);
        });
        let tables = fixture.store.snapshot();
        let found =
            newest_build(&tables, "app").map(|build| (&build.spec.task.container.image, build.named_at));
        assert_eq!(found, expected.map(|at| (&image, at)), "deployment {seconds}");
    }
}

#[test]
fn rollback_keeps_a_safe_migration_and_never_undoes_itself_by_accident() {
    let mut fixture = StackFixture::with_node();
    let safe = || json!({"swarm.rollback": "safe"});
    fixture.release(&with_migration("web:1", "job:1", safe()));
    fixture.release(&with_migration("web:5", "job:5", safe()));
    fixture.roll_back(None).unwrap();
    assert_eq!(fixture.wait(), Succeeded);
    let image = |name| fixture.service(name).spec().task.container.image.clone();
    assert_eq!(["shop_web", "shop_migrate"].map(image), ["web:1", "job:5"]);

    assert_eq!(fixture.release(&with_migration("web:1", "web:2", json!({}))), Failed);
    assert_eq!(fixture.release(&with_migration("web:5", "job:5", json!({}))), Succeeded);
    fixture.roll_back(Some(4)).unwrap();
    assert_eq!(fixture.wait(), Failed);
    let message = fixture.roll_back(None).unwrap_err().message;
    assert!(message.ends_with("Repeat it with `--to 4`, or undo it with `--to 5`"), "{message}");
}
