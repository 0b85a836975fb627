//! An automatic rollback restores one revision, or pauses and says why. The tasks of `web:2` and `web:3` fail.

use common::object::{ServiceMode, ServiceSpec};

use super::unit::stack;
use super::*;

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
