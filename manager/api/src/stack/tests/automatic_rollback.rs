//! An automatic rollback restores one revision, or pauses and says why. The tasks of `web:2` and `web:3` fail.

use std::time::Duration;

use model::object::{LocalData, NodeId, ServiceMode, ServiceSpec, VolumeCopy, VolumeCopyId};

use super::unit::stack;
use super::*;
use crate::service::rules;

fn deploy_all(requests: impl IntoIterator<Item = Value>) -> StackFixture {
    let mut fixture = StackFixture::with_node();
    for request in requests {
        fixture.deploy(request).unwrap();
        (0..4).for_each(|_| fixture.settle());
    }
    fixture
}

fn image(fixture: &StackFixture, name: &str) -> String {
    fixture.service(name).spec().task.container.image.clone()
}

#[test]
fn rollback_keeps_an_earlier_change_that_has_replaced_no_task() {
    let labelled = |web: &str, label: &str| {
        let mut request = stack("5", &json!({}));
        request["Services"][0] = stack(web, &json!({}))["Services"][0].take();
        request["Services"][1]["Spec"]["Labels"]["team"] = label.into();
        request
    };
    let fixture =
        deploy_all([stack("1", &json!({})), labelled("5", "a"), labelled("6", "b"), labelled("2", "c")]);
    assert_eq!(image(&fixture, "shop_web"), "web:6");
    assert_eq!(fixture.service("shop_other").spec().labels["team"], "b");
}

#[test]
fn scaling_takes_no_service_out_of_its_deployment() {
    let scale = |fixture: &StackFixture, name, replicas| {
        fixture.edit_service(name, |service| {
            let mode = ServiceMode::Replicated { replicas };
            service
                .replace_spec(ServiceSpec { mode, ..ServiceSpec::clone(service.spec()) }.into(), fixture.now);
        });
    };
    for name in ["shop_web", "shop_other"] {
        let mut fixture = deploy_all([stack("1", &json!({}))]);
        fixture.deploy(stack("2", &json!({}))).unwrap();
        scale(&fixture, name, 2);
        (0..2).for_each(|_| fixture.settle());
        assert_eq!(
            [image(&fixture, "shop_web"), image(&fixture, "shop_other")],
            ["web:1", "other:1"],
            "{name}"
        );

        scale(&fixture, "shop_other", 3);
        fixture.settle();
        assert_eq!(fixture.service("shop_other").spec().mode, ServiceMode::Replicated { replicas: 3 });
    }
}

#[test]
fn update_pauses_if_its_deployment_has_removed_a_service() {
    let mut second = stack("2", &json!({}));
    (second["Services"][1], second["Prune"]) = (service("shop_renamed", "other:1"), true.into());
    let fixture = deploy_all([stack("1", &json!({})), second]);
    let obstacle = fixture.service("shop_web").update.unwrap().rollback_obstacle;
    assert_eq!(obstacle.unwrap(), "the service shop_other of revision 1 was removed");
}

#[test]
fn update_pauses_if_a_service_that_stays_has_taken_the_old_port() {
    let with_port = |mut request: Value, index: usize| {
        request["Services"][index]["Spec"]["EndpointSpec"] =
            json!({ "Ports": [{ "TargetPort": 80, "PublishedPort": 8080 }] });
        request
    };
    let mut second = stack("2", &json!({}));
    second["Services"].as_array_mut().unwrap().push(service("shop_proxy", "proxy:1"));
    let cases = [(1, None), (2, Some("the service shop_proxy now publishes port 8080"))];
    for (taker, expected) in cases {
        let fixture = deploy_all([with_port(stack("1", &json!({})), 0), with_port(second.clone(), taker)]);
        assert_eq!(fixture.service("shop_web").update.unwrap().rollback_obstacle.as_deref(), expected);
        assert_eq!(image(&fixture, "shop_web"), if expected.is_some() { "web:2" } else { "web:1" });
    }
}

#[test]
fn revision_with_an_unchanged_broken_service_has_not_worked() {
    let with_broken = |tag| {
        let mut request = stack(tag, &json!({}));
        request["Services"].as_array_mut().unwrap().push(service("shop_broken", "web:2"));
        request
    };
    let mut fixture =
        deploy_all([stack("1", &json!({})), with_broken("5"), with_broken("6"), with_broken("7")]);
    fixture.roll_back(None).unwrap();
    assert_eq!(image(&fixture, "shop_web"), "web:1");
}

#[test]
fn update_pauses_if_a_new_version_has_used_an_anonymous_volume() {
    let mut fixture = deploy_all([stack("1", &json!({}))]);
    let copy = VolumeCopy::new(VolumeCopyId(1), LocalData::anonymous("shop_other", 1), NodeId(1));
    fixture.write(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]);
    fixture.deploy(stack("2", &json!({}))).unwrap();
    fixture.settle();
    let obstacle = fixture.service("shop_web").update.unwrap().rollback_obstacle;
    assert_eq!(obstacle.unwrap(), "the new version of shop_other may have changed data");
}

#[test]
fn rotation_during_a_failing_deployment_causes_no_partial_rollback() {
    let mut fixture = deploy_all([stack("1", &json!({})), stack("5", &json!({}))]);
    fixture.deploy(stack("2", &json!({}))).unwrap();
    fixture.rotate("fresh");
    fixture.settle();
    assert_eq!([image(&fixture, "shop_web"), image(&fixture, "shop_other")], ["web:2", "other:2"]);

    // Version 5 has the old value, and version 2 has never worked.
    fixture.deploy(stack("3", &json!({}))).unwrap();
    fixture.settle();
    assert_eq!(image(&fixture, "shop_web"), "web:3");
}

#[test]
fn rollback_skips_a_revision_of_which_a_user_has_undone_one_service() {
    let mut fixture = deploy_all([stack("1", &json!({})), stack("5", &json!({}))]);
    fixture.roll_back_service(rules::RequestedSpec::RollBack).unwrap();
    (0..4).for_each(|_| fixture.settle());
    fixture.deploy(stack("2", &json!({}))).unwrap();
    (0..4).for_each(|_| fixture.settle());
    assert_eq!([image(&fixture, "shop_web"), image(&fixture, "shop_other")], ["web:1", "other:1"]);
}

#[test]
fn unfinished_revisions_do_not_displace_the_one_that_has_worked() {
    let mut fixture = deploy_all([stack("1", &json!({}))]);
    for tag in 10..25 {
        fixture.deploy(stack(&tag.to_string(), &json!({}))).unwrap();
    }
    fixture.roll_back(None).unwrap();
    assert_eq!(image(&fixture, "shop_web"), "web:1");
}

#[test]
fn update_pauses_if_only_a_deleted_revision_has_changed_another_service() {
    let mut fixture = deploy_all([stack("1", &json!({}))]);
    for tag in (10..25).chain([2]) {
        let mut request = stack(if tag == 10 { "1" } else { "5" }, &json!({}));
        request["Services"][0] = stack(&tag.to_string(), &json!({}))["Services"][0].take();
        fixture.now = fixture.now.plus(Duration::from_secs(1));
        fixture.deploy(request).unwrap();
    }
    fixture.settle();
    let obstacle = fixture.service("shop_web").update.unwrap().rollback_obstacle;
    assert_eq!(obstacle.unwrap(), "the service shop_other cannot return to revision 1");
}

#[test]
fn rollback_keeps_the_change_of_a_command_from_before_the_deployment() {
    let mut fixture = deploy_all([stack("1", &json!({}))]);
    let mut spec = ServiceSpec::clone(fixture.service("shop_web").spec());
    spec.task.container.image = "web:5".into();
    fixture.roll_back_service(rules::RequestedSpec::New(spec.into())).unwrap();
    (0..4).for_each(|_| fixture.settle());
    fixture.deploy(stack("2", &json!({}))).unwrap();
    fixture.settle();
    assert_eq!([image(&fixture, "shop_web"), image(&fixture, "shop_other")], ["web:5", "other:1"]);
}

#[test]
fn update_pauses_if_a_deleted_task_of_a_new_version_has_used_data() {
    let other = |replicas: u64| {
        let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        json!({ "Mounts": mounts, "Mode": { "Replicated": { "Replicas": replicas } } })
    };
    let mut last = stack("2", &other(0));
    last["Services"][0] = stack("3", &other(0))["Services"][0].take();
    let mut fixture = deploy_all([stack("1", &other(1)), stack("2", &other(1))]);
    fixture.deploy(last).unwrap();
    fixture.settle();
    assert_eq!(fixture.store.snapshot().tasks_of_service(fixture.service("shop_other").id).count(), 0);
    let obstacle = fixture.service("shop_web").update.unwrap().rollback_obstacle;
    assert_eq!(obstacle.unwrap(), "the new version of shop_other may have changed data");
}
