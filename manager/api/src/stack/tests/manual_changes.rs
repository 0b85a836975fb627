//! Deployments and rollbacks do not silently undo what commands have changed.

use model::object::PayloadKind;
use model::object::sensitive::SensitiveBytes;

use super::*;
use crate::payload::rotation::{self, PayloadRotation};
use crate::service::rules::{self, RequestedSpec};

impl StackFixture {
    pub(super) fn rotate(&mut self, value: &str) {
        let tables = self.store.snapshot();
        let secret = tables.payload_by_name(PayloadKind::Secret, "shop_key").expect("the secret exists");
        let data = SensitiveBytes::new(value.into());
        self.write(rotation::step(&tables, secret, &data, &PayloadRotation::default(), self.now).unwrap().0);
    }

    /// Returns the value that new tasks of `shop_web` get.
    fn used_value(&self) -> String {
        let (tables, web) = (self.store.snapshot(), self.service("shop_web"));
        let reference = &web.spec().task.container.secrets[0];
        let secret = tables.payloads.get(reference.payload().unwrap()).unwrap();
        String::from_utf8_lossy(secret.version(reference.version).unwrap().data.reveal()).into()
    }

    pub(super) fn roll_back_service(&mut self, wanted: RequestedSpec) -> Result<(), ApiError> {
        let web = self.service("shop_web");
        let now = self.now;
        self.run(|tables, _| Ok((vec![rules::update(tables, &web, None, wanted, now)?], ())))
    }
}

#[test]
fn the_old_value_of_a_rotated_secret_does_not_return() {
    let (mut stack, web) = (StackFixture::new(), |tag: u32| [service("shop_web", &format!("web:{tag}"))]);
    stack.deploy(request("YQ==", &web(1))).unwrap();
    stack.deploy(request("YQ==", &web(2))).unwrap();
    stack.rotate("fresh");
    let refused = stack.roll_back_service(RequestedSpec::RollBack).unwrap_err();
    assert!(refused.message.contains("swarm secret rotate shop_key"), "{refused}");
    let again = stack.deploy(request("YQ==", &web(2))).unwrap();
    assert!(again.changes.is_empty() && again.warnings[0].contains("Update the file"), "{again:?}");
    stack.roll_back_service(RequestedSpec::RollBackTo(1)).unwrap();
    assert_eq!(stack.used_value(), "fresh");
    stack.roll_back(Some(2)).unwrap();
    assert_eq!(stack.used_value(), "fresh");
    // The old version is deleted after many changes, but the file still contains its value.
    for tag in 3..30 {
        stack.edit_service("shop_web", |web| web.earlier.clear());
        stack.rotate(&format!("fresh {tag}"));
        stack.deploy(request("YQ==", &web(tag))).unwrap();
    }
    assert_eq!(stack.used_value(), "fresh 29");
    stack.deploy(request("Yg==", &web(1))).unwrap();
    assert_eq!(stack.used_value(), "b", "a new value in the file applies");
}

#[test]
fn a_label_of_a_command_is_only_removed_after_a_question() {
    let mut stack = StackFixture::new();
    let deploy = |stack: &mut StackFixture, labels: Value, ask: bool| {
        let mut request = request("YQ==", &[service("shop_web", "web:1")]);
        (request["Services"][0]["Spec"]["Labels"], request["Ask"]) = (labels, ask.into());
        stack.deploy(request).unwrap().questions
    };
    let has_domain =
        |stack: &StackFixture| stack.service("shop_web").spec().labels.contains_key("swarm.http.host");
    deploy(&mut stack, json!({"from-file": ""}), true);
    stack.edit_service("shop_web", |web| {
        Arc::make_mut(&mut web.current.spec).labels.insert("swarm.http.host".into(), "a.test".into());
    });
    let questions = deploy(&mut stack, json!({}), true);
    assert!(
        matches!(&questions[..], [one] if one.contains("swarm.http.host=a.test is removed")),
        "{questions:?}"
    );
    assert!(has_domain(&stack));
    deploy(&mut stack, json!({}), false);
    assert!(!has_domain(&stack));
}

#[test]
fn a_path_that_the_tasks_have_created_does_not_change_the_next_deployment() {
    let mut stack = StackFixture::new();
    let mut web = service("shop_web", "web:1");
    web["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([{"Type": "bind", "Source": "/srv/a", "Target": "/a", "BindOptions": {"CreateMountpoint": true}}]);
    stack.deploy(request("YQ==", std::slice::from_ref(&web))).unwrap();
    // `host_paths::place` adds this constraint as soon as a node has the path.
    web["Spec"]["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.id in (with-host-paths, a)"]});
    assert_eq!(changes(&stack.deploy(request("YQ==", &[web])).unwrap()), [""; 0]);
}

#[test]
fn a_stack_is_checked_without_a_cluster() {
    let check = |request: Value| crate::check_stack(STACK, serde_json::from_value(request).unwrap(), NOW);
    let mut web = service("shop_web", "web:1");
    check(json!({"Services": [web]})).expect("networks, secrets and configs can be external");
    web["Spec"]["Labels"]["swarm.http.hots"] = "a.test".into();
    assert!(check(request("YQ==", &[web])).unwrap_err().message.contains("swarm.http.hots"));
}
