//! Tests of `/networks` for networks of the cluster.

use std::sync::Arc;

use model::object::attachment::AttachedNetwork;
use model::object::task::ContainerStatus;
use model::object::{Attachment, NodeId, Task, TaskId, TaskSlot, TaskState, TaskStatus};
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, id_of};
use super::work::{create_service, spec, url_encoded};

fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    (TestApi::new(FakeHost::manager(&cluster)), cluster)
}

async fn create_network(api: &TestApi, name: &str, more: Value) -> String {
    let mut body = json!({"Name": name, "Driver": "overlay"});
    for (member, value) in more.as_object().expect("`more` is an object") {
        body[member] = value.clone();
    }
    let answer = api.post("/v1.41/networks/create", &body.to_string()).await;
    assert_eq!(answer.status, 201, "{}", answer.text);
    assert_eq!(answer.json()["Warning"] != "", body["EnableIPv6"] == true, "{}", answer.text);
    answer.json()["Id"].as_str().expect("the response contains an ID").into()
}

#[tokio::test]
async fn network_is_shown_in_docker_format() {
    let (api, _) = served();
    let more = json!({"Attachable": true, "Labels": {"a": "1"}, "Options": {"encrypted": ""}});
    let id = create_network(&api, "front", more).await;
    let mut document = json!({
        "Name": "front", "Id": id, "Created": "2026-11-20T08:00:00Z", "Scope": "swarm", "Driver": "overlay",
        "EnableIPv4": true, "EnableIPv6": false,
        "IPAM": {"Driver": "default", "Options": {}, "Config": [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]},
        "Internal": false, "Attachable": true, "Ingress": false, "ConfigFrom": {"Network": ""}, "ConfigOnly": false,
        "Containers": {}, "Options": {"encrypted": ""}, "Labels": {"a": "1"},
    });
    assert_eq!(api.get("/networks").await.json(), json!([document]));
    document["Addresses"] = json!({"Total": 253, "Used": 0});
    for name in [id.as_str(), "front", "FRONT", &id[..10]] {
        for query in ["", "?scope=swarm", "?verbose=true"] {
            let answer = api.get(&format!("/v1.41/networks/{name}{query}")).await;
            assert_eq!((answer.status, answer.json()), (200, document.clone()), "{name}{query}");
        }
    }
    let config = json!([{"Subnet": "10.9.0.0/16", "IPRange": "10.9.1.0/24", "Gateway": "10.9.0.9", "AuxiliaryAddresses": {"r": "10.9.1.1"}}]);
    create_network(&api, "back", json!({"EnableIPv6": true, "IPAM": {"Config": config}})).await;
    let back = api.get("/networks/back").await.json();
    assert_eq!(back["IPAM"]["Config"][0], config[0]);
    assert!(
        back["IPAM"]["Config"][1]["Subnet"]
            .as_str()
            .expect("the network has an IPv6 subnet")
            .starts_with("fd"),
        "{back}"
    );
    assert_eq!(back["Addresses"]["Total"], 255, "the gateway is outside the address range");

    assert_eq!(api.send("DELETE", "/networks/back", "").await.status, 204);
    assert_eq!(api.get("/networks/back").await.error(), (404, "network back not found".into()));
    assert_eq!(
        api.send("DELETE", "/networks/back", "").await.error(),
        (404, "network back not found".into())
    );
}

#[tokio::test]
async fn networks_are_filtered() {
    let (api, _) = served();
    let id = create_network(&api, "web_front", json!({"Labels": {"a": "1"}})).await;
    create_network(&api, "web_back", json!({"Labels": {"a": "2"}})).await;
    create_network(&api, "ingress", json!({"Ingress": true})).await;
    let mut web = spec("web", "nginx");
    web["TaskTemplate"]["Networks"] = json!([{"Target": "web_back"}]);
    create_service(&api, &web).await;
    #[rustfmt::skip]
    let cases = [ // filters, expected names
        (json!({}),                            vec!["ingress", "web_back", "web_front"]),
        (json!({"name": ["front"]}),           vec!["web_front"]),
        (json!({"name": {"web": true}}),       vec!["web_back", "web_front"]),
        (json!({"id": [&id[..12]]}),           vec!["web_front"]),
        (json!({"selector": ["a", "a!=2"]}),   vec!["web_front"]),
        (json!({"label": ["a=2"]}),            vec!["web_back"]),
        (json!({"driver": ["bridge"]}),        vec![]),
        (json!({"driver": ["overlay"], "scope": ["swarm"], "type": ["custom"]}), vec!["ingress", "web_back", "web_front"]),
        (json!({"scope": ["local"]}),          vec![]),
        (json!({"type": ["builtin"]}),         vec![]),
        (json!({"dangling": ["true"]}),        vec!["web_front"]),
        (json!({"dangling": ["0"]}),           vec!["ingress", "web_back"]),
    ];
    for (filters, names) in cases {
        let list = api.get(&format!("/networks?filters={}", url_encoded(&filters.to_string()))).await.json();
        let mut found: Vec<&str> = list
            .as_array()
            .expect("the response is a list")
            .iter()
            .filter_map(|one| one["Name"].as_str())
            .collect();
        found.sort();
        assert_eq!(found, names, "{filters}");
    }
    for (filters, sentence) in [
        (json!({"size": ["1"]}), "invalid filter 'size'"),
        (json!({"type": ["big"]}), "invalid filter: 'type'='big'"),
        (json!({"dangling": ["maybe"]}), "invalid filter 'dangling=maybe'"),
    ] {
        let answer = api.get(&format!("/networks?filters={}", url_encoded(&filters.to_string()))).await;
        assert_eq!(answer.error(), (400, sentence.into()));
    }
}

#[tokio::test]
async fn invalid_networks_have_docker_messages() {
    let (api, _) = served();
    create_network(&api, "front", json!({})).await;
    let config = |config: Value| json!({"Name": "n", "Driver": "overlay", "IPAM": {"Config": [config]}});
    #[rustfmt::skip]
    let cases = [
        (json!({"Name": "front", "Driver": "overlay"}), 409, "network with name front already exists"),
        (json!({"Name": "front", "Driver": "bridge"}),  409, "network with name front already exists"),
        (json!({"Name": "x", "Driver": "macvlan", "Scope": "swarm"}), 501, "driver \"macvlan\" is not supported for a network of the cluster: use overlay"),
        (json!({"Name": "x", "Driver": "bridge", "Ingress": true}),   501, "only overlay driver is currently supported for ingress network"),
        (config(json!({"Subnet": "10.0.0.300/24"})),   400, "ipam configuration: invalid subnet 10.0.0.300/24"),
        (config(json!({"Subnet": "10.0.0.1/24"})),     400, "ipam configuration: invalid subnet 10.0.0.1/24: it should be 10.0.0.0/24"),
        (config(json!({"Subnet": "10.0.0.0/16"})),     403, "Pool overlaps with other one on this address space: 10.0.0.0/16 and 10.0.1.0/24 of network front"),
        (config(json!({"Subnet": "10.7.0.0/24", "Gateway": "10.8.0.1"})), 400, "ipam configuration: subnet 10.7.0.0/24 does not contain gateway 10.8.0.1"),
        (config(json!({"Subnet": "fd00::/64"})),       400, "the IP version of subnet fd00::/64 is not enabled for the network"),
    ];
    for (body, status, sentence) in cases {
        let answer = api.post("/networks/create", &body.to_string()).await;
        assert_eq!(answer.error(), (status, sentence.into()), "{body}");
    }
    assert_eq!(api.post("/networks/create", "").await.error().0, 400);
    let engine = api.post("/networks/create", r#"{"Name":"mine","Driver":"bridge"}"#).await.error();
    assert_eq!(
        engine,
        (501, "this node has no Docker Engine, so POST /networks/create is not supported".into())
    );
}

#[tokio::test]
async fn services_reference_networks_by_id() {
    let (api, cluster) = served();
    let id = create_network(&api, "front", json!({})).await;
    create_network(&api, "ingress", json!({"Ingress": true})).await;
    let on = |target: &str| {
        let mut web = spec("web", "nginx");
        web["TaskTemplate"]["Networks"] = json!([{"Target": target, "Aliases": ["www"]}]);
        web.to_string()
    };
    let refused = async |target: &str| api.post("/services/create", &on(target)).await.error();
    assert_eq!(refused("mine").await, (404, "network mine not found".into()));
    let ingress = "Service cannot be explicitly attached to the ingress network \"ingress\"";
    assert_eq!(refused("ingress").await, (400, ingress.into()));

    let answer = api.post("/services/create", &on("front")).await;
    assert_eq!(answer.status, 201, "{}", answer.text);
    let service = api.get("/services/web").await.json();
    assert_eq!(service["Spec"]["TaskTemplate"]["Networks"], json!([{"Target": id, "Aliases": ["www"]}]));
    let in_use = (400, "network front is in use by service web".to_string());
    assert_eq!(api.send("DELETE", "/networks/front", "").await.error(), in_use);

    // The API shows the addresses that the leader assigned, in the same format as Docker.
    let stored = cluster.service("web");
    let network = id.parse().expect("valid ID");
    let mut with_address = model::object::Service::clone(&stored);
    with_address.virtual_ips = vec![(network, [10, 0, 1, 2].into())];
    let mut task =
        Task::new(TaskId(1 << 127), stored.id, model::object::TaskSlot::Number(1), 1, TaskState::Running);
    task.status.state = TaskState::Running;
    task.addresses = Some([(network, [10, 0, 1, 3].into())].into());
    let mut waiting = Task::new(
        TaskId((1 << 127) + 1),
        stored.id,
        model::object::TaskSlot::Number(2),
        1,
        TaskState::Running,
    );
    waiting.status.error = "network front has no free address: all 253 are given out".into();
    let changes = vec![
        ProposedChange::Service(ObjectWrite::update(with_address)),
        ProposedChange::Task(ObjectWrite::create(task)),
        ProposedChange::Task(ObjectWrite::create(waiting)),
    ];
    cluster.apply(changes).expect("the store accepts the changes");
    let service = api.get("/services/web").await.json();
    assert_eq!(service["Endpoint"]["VirtualIPs"], json!([{"NetworkID": id, "Addr": "10.0.1.2/24"}]));
    let task = api.get(&format!("/tasks/{}", TaskId(1 << 127))).await.json();
    let attachment = &task["NetworksAttachments"][0];
    assert_eq!(attachment["Addresses"], json!(["10.0.1.3/24"]));
    assert_eq!(
        (&attachment["Network"]["ID"], &attachment["Network"]["Spec"]["Name"]),
        (&json!(id), &json!("front"))
    );
    let shown = api.get("/networks/front?verbose=true").await.json();
    let reason = "network front has no free address: all 253 are given out";
    assert_eq!(shown["Addresses"], json!({"Total": 253, "Used": 2, "Waiting": [reason]}));
    let web = &shown["Services"]["web"];
    assert_eq!((&web["VIP"], &web["Tasks"][0]["EndpointIP"]), (&json!("10.0.1.2"), &json!("10.0.1.3")));
}

#[tokio::test]
async fn network_lists_the_containers_of_this_node() {
    let (api, cluster) = served();
    let network = create_network(&api, "front", json!({})).await.parse().expect("valid ID");
    create_service(&api, &spec("web", "nginx")).await;
    let running = |id: char| TaskStatus {
        state: TaskState::Running,
        container: Some(ContainerStatus { id: id.to_string().repeat(64), ..Default::default() }.into()),
        ..TaskStatus::default()
    };
    for (node, id) in [(1, 'a'), (2, 'b')] {
        let task = cluster.task("web", node, TaskSlot::Number(1), Some(node), TaskState::Running);
        cluster.change_task(task.id, |task| {
            task.status = running(id);
            task.addresses = Some([(network, [10, 0, 1, node].into())].into());
        });
    }
    let address = AttachedNetwork { network, address: [10, 0, 1, 3].into(), aliases: Vec::new() };
    let mut attachment = Attachment::new(TaskId(id_of(3)), NodeId(id_of(1)), vec![address]);
    (attachment.container, attachment.status) = ("shell".into(), running('c'));
    let change = ProposedChange::Attachment(ObjectWrite::create(attachment));
    cluster.apply(vec![change]).expect("the store accepts the attachment");

    let shown = api.get("/networks/front").await.json();
    let containers = shown["Containers"].as_object().expect("the containers are an object").iter();
    let found: Vec<_> = containers
        .map(|(id, container)| format!("{} {} {}", &id[..2], container["Name"], container["IPv4Address"]))
        .collect();
    let web = format!("aa \"web.1.{}\" \"10.0.1.1/24\"", TaskId(id_of(1)));
    assert_eq!(found, [web, "cc \"shell\" \"10.0.1.3/24\"".into()]);
}
