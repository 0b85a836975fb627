//! A deployment fails as a unit. The real planner decides, and the test reports the states of tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use control::services::{Ctx, Planner};
use model::object::route_check::{RouteCheck, RouteResponse};
use model::object::service::UpdateState;
use model::object::{Node, NodeAvailability, NodeDescription, NodeId, NodeRole, NodeState};

use super::*;

pub(super) fn stack(tag: &str, other: &Value) -> Value {
    let mut services =
        [service("shop_web", &format!("web:{tag}")), service("shop_other", &format!("other:{tag}"))];
    services[0]["Spec"]["UpdateConfig"] = json!({ "Parallelism": 1, "FailureAction": "rollback" });
    services[1]["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = other["Mounts"].clone();
    services[1]["Spec"]["Mode"] = other["Mode"].clone();
    request("YQ==", &services)
}

fn response(image: &str) -> RouteResponse {
    match image {
        "web:closed" => RouteResponse::Closed,
        "web:500" | "web:501" => RouteResponse::ServerError,
        _ => RouteResponse::Works,
    }
}

impl StackFixture {
    pub(super) fn with_node() -> Self {
        let fixture = Self::new();
        let mut node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
        node.description =
            Some(NodeDescription { runtimes: vec!["docker".into()], ..NodeDescription::default() });
        node.status.state = NodeState::Ready;
        fixture.write(vec![ProposedChange::Node(ObjectWrite::create(node))]);
        fixture
    }

    /// Lets the planner and the node work. Tasks of `shop_web` with a new image fail after all others have started.
    pub(super) fn settle(&mut self) {
        for round in 0..30 {
            self.now = self.now.plus(Duration::from_millis(500));
            let (tables, mut context) =
                (self.store.snapshot(), Ctx { now: self.now, random: &mut self.random, tasks_max: 100 });
            for changes in Planner::new(&tables).decide(&tables, &mut context).proposals {
                self.write(changes);
            }
            control::deployments::decide(&self.store.snapshot(), self.now)
                .into_iter()
                .for_each(|changes| self.write(changes));
            let tables = self.store.snapshot();
            for task in tables.tasks.iter().filter(|task| task.is_on_node()) {
                let spec = tables.services.get(task.service).and_then(|service| service.spec_at(task.spec));
                let fails =
                    spec.is_some_and(|spec| ["web:2", "web:3"].contains(&&*spec.task.container.image));
                let mut next = Task::clone(task);
                next.status.state = match task.desired {
                    TaskState::Running if fails && round < 10 => TaskState::Starting,
                    TaskState::Running | TaskState::Complete if fails => TaskState::Failed,
                    desired => desired.min(TaskState::Shutdown),
                };
                (next.status.ready, next.status.applied_at) = (true, self.now);
                next.record_milestones();
                next.status.route =
                    spec.map(|spec| RouteCheck { response: response(&spec.task.container.image), port: 80 });
                if next.status.state != task.status.state {
                    self.write(vec![ProposedChange::Task(ObjectWrite::update(next))]);
                }
            }
        }
    }
}

#[test]
fn failed_deployment_is_rolled_back_unless_it_may_have_changed_data() {
    let volume = |labels| json!([{ "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": { "Labels": labels } }]);
    #[rustfmt::skip]
    let cases = [ // settings of the other service, is rolled back
        (json!({}),                                                    true),
        (json!({ "Mounts": volume(json!({ "swarm.volume.lost": "empty" })) }), true),
        (json!({ "Mounts": volume(json!({})) }),                       false),
        (json!({ "Mode": { "ReplicatedJob": {} } }),                   false),
    ];
    for (other, is_rolled_back) in cases {
        let mut fixture = StackFixture::with_node();
        for tag in ["1", "2"] {
            fixture.deploy(stack(tag, &other)).unwrap();
            fixture.settle();
        }
        let image = |fixture: &StackFixture, name| fixture.service(name).spec().task.container.image.clone();
        let expected = if is_rolled_back { ["web:1", "other:1"] } else { ["web:2", "other:2"] };
        assert_eq!([image(&fixture, "shop_web"), image(&fixture, "shop_other")], expected, "{other}");
        if !is_rolled_back {
            let update = fixture.service("shop_web").update.unwrap();
            assert_eq!(update.state, UpdateState::Paused);
            assert_eq!(
                update.rollback_obstacle.unwrap(),
                "the new version of shop_other may have changed data"
            );
            // A correction that also fails does not return to the first version either.
            let mut correction = stack("2", &other);
            correction["Services"][0] = stack("3", &other)["Services"][0].clone();
            fixture.deploy(correction).unwrap();
            fixture.settle();
            assert_eq!(image(&fixture, "shop_web"), "web:3");
            fixture.roll_back(None).unwrap();
            assert_eq!(image(&fixture, "shop_web"), "web:1", "a user's rollback skips the paused revision");
            continue;
        }
        assert!(
            fixture
                .service("shop_other")
                .update
                .unwrap()
                .cause
                .unwrap()
                .to_string()
                .contains("failed update of shop_web")
        );
        // A user can return to the new version of one service.
        fixture.edit_service("shop_other", |service| assert!(service.restore_spec(2, fixture.now)));
        fixture.settle();
        assert_eq!(image(&fixture, "shop_other"), "other:2");
        // A rollback from the correction skips the failed revision.
        fixture.deploy(stack("4", &other)).unwrap();
        fixture.settle();
        let rows = history::rows(&fixture.store.snapshot(), "shop", AccessRole::Admin).unwrap();
        assert_eq!(rows.iter().map(|row| row.failure.is_some()).collect::<Vec<_>>(), [false, true, false]);
        fixture.roll_back(None).unwrap();
        assert_eq!(image(&fixture, "shop_web"), "web:1");
    }
}

#[test]
fn rollbacks_skip_a_canary_that_was_never_promoted_and_have_no_steps() {
    let with_canary = |tag: &str| {
        let mut request = stack(tag, &json!({}));
        let labels = &mut request["Services"][0]["Spec"]["Labels"];
        (labels["swarm.rollout.canary"], labels["swarm.rollout.hold"]) = ("1".into(), "manual".into());
        request
    };
    let images = |fixture: &StackFixture| {
        let tables = fixture.store.snapshot();
        let running = tables.tasks.iter().filter(|task| task.should_run());
        let specs = running.filter_map(|task| tables.services.get(task.service)?.spec_at(task.spec));
        specs.map(|spec| spec.task.container.image.clone()).collect::<BTreeSet<_>>()
    };
    let first = BTreeSet::from(["other:1".to_owned(), "web:1".to_owned()]);
    // The tasks of version 3 fail.
    for (last, is_manual) in [("3", false), ("6", true)] {
        let mut fixture = StackFixture::with_node();
        for tag in ["1", "5", last] {
            fixture.deploy(with_canary(tag)).unwrap();
            (0..3).for_each(|_| fixture.settle());
        }
        if is_manual {
            fixture.roll_back(None).unwrap();
            fixture.settle();
        }
        assert_eq!(images(&fixture), first, "{last}");
        let asked = fixture.roll_back(Some(2)).unwrap().questions;
        assert_eq!(asked, ["revision 2 has never worked completely"]);
        fixture.settle();
        assert_eq!(
            images(&fixture),
            ["other:5".to_owned(), "web:5".to_owned()].into(),
            "no canary step waits"
        );
    }
}
