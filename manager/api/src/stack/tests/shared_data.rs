//! Services that mount the same volume get the same copy, or their deployment is refused (G5).

use model::object::{Node, NodeId};

use super::*;

fn with_volume(name: &str, mode: Value, labels: Value) -> Value {
    let mut service = service(name, name);
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] =
        json!([{"Type": "volume", "Source": "media", "Target": "/m"}]);
    (service["Spec"]["Mode"], service["Spec"]["Labels"]) = (mode, labels);
    service
}

fn with_three_nodes(services: &[Value]) -> StackFixture {
    let mut fixture = StackFixture::with_node();
    let first = Node::clone(fixture.store.snapshot().nodes.get(NodeId(1)).unwrap());
    fixture.write(
        [2, 3]
            .map(|id| ProposedChange::Node(ObjectWrite::create(Node { id: NodeId(id), ..first.clone() })))
            .into(),
    );
    fixture.deploy(request("YQ==", services)).unwrap();
    fixture.settle();
    fixture
}

#[test]
fn replicas_with_their_own_copies_cannot_begin_to_share_them() {
    let app = |labels| with_volume("shop_app", json!({"Replicated": {"Replicas": 2}}), labels);
    let mut fixture = with_three_nodes(&[app(json!({}))]);
    let cases = [
        (
            vec![app(json!({})), with_volume("shop_web", Value::Null, json!({}))],
            "`swarm.volume.writers: many`",
        ),
        (vec![app(json!({"swarm.volume.writers": "many"}))], "has different files"),
    ];
    for (services, expected) in cases {
        let message = fixture.deploy(request("YQ==", &services)).unwrap_err().message;
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn job_gets_the_copy_of_the_replica_and_not_one_of_a_global_service() {
    let services = [
        ("shop_app", Value::Null),
        ("shop_agent", json!({"Global": {}})),
        ("shop_export", json!({"ReplicatedJob": {}})),
    ];
    let services = services.map(|(name, mode)| with_volume(name, mode, json!({})));
    let mut fixture = with_three_nodes(&services[..2]);
    fixture.deploy(request("YQ==", &services)).unwrap();
    fixture.settle();
    let node = |name| {
        fixture.store.snapshot().tasks_of_service(fixture.service(name).id).next().unwrap().node.unwrap()
    };
    assert_eq!(node("shop_export"), node("shop_app"));
}
