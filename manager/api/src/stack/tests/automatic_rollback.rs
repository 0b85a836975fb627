//! An automatic rollback restores one revision, or pauses and says why. The tasks of `web:2` and `web:3` fail.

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
