//! Tests of requests about images: pinning of images without a registry, and the images of all nodes. The test acts as the
//! Docker Engines and as the part of a node that receives images.

use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use model::engine_api::image::{ImagePushEvent, ImagePushState};
use model::object::image::ImageContent;
use model::object::{NodeId, NodeRole, NodeState};
use serde_json::{Value, json};
use system::shutdown::BackgroundTasks;
use system::tar::{BLOCK_BYTES, TAR_END, TarEntry, TarEntryKind, header};

use super::client::TestApi;
use super::engine::FakeEngineSocket;
use super::fake::{FakeCluster, FakeHost};
use super::work::spec;
use crate::{ImageFetch, TaskContainerServer};

fn id() -> String {
    format!("sha256:{}", "ab".repeat(32))
}

fn image(names: &[&str]) -> Value {
    json!({"Id": id(), "RepoTags": names, "RepoDigests": [], "Size": 1000, "Os": "linux", "Architecture": "amd64"})
}

/// Answers the next requests to an engine, which must be the expected ones.
async fn answer(engine: &FakeEngineSocket, exchanges: &[(&str, u16, Value)]) {
    for (request, status, body) in exchanges {
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), format!("{request} http/1.1"));
        let body = body.to_string();
        asked.respond(&format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    }
}

/// Starts the API of a manager with an engine.
fn manager() -> (Arc<FakeCluster>, FakeEngineSocket, TestApi) {
    let (cluster, engine) = (FakeCluster::new(), FakeEngineSocket::new());
    let api = TestApi::with_engine(FakeHost::manager(&cluster), engine.settings());
    (cluster, engine, api)
}

fn serve_engine(cluster: &FakeCluster, node: NodeId, hostname: &str, engine: &FakeEngineSocket) {
    let server = node_server(hostname, engine);
    cluster.containers.lock().unwrap().insert(node, server);
}

fn node_server(hostname: &str, engine: &FakeEngineSocket) -> TaskContainerServer {
    TaskContainerServer::new(hostname, engine.settings(), Arc::new(|_| false), BackgroundTasks::new())
}

#[tokio::test]
async fn image_without_a_registry_is_pinned_by_its_id() {
    let (_, engine, api) = manager();
    let exchanges = [
        ("get /v1.41/images/shop%3a1/json?manifests=1", 200, image(&["shop:1"])),
        ("get /v1.41/distribution/shop:1/json", 500, json!({"message": "pull access denied"})),
    ];
    let (found, ()) =
        tokio::join!(api.get_as_swarm("/v1.41/distribution/shop:1/json"), answer(&engine, &exchanges));
    assert_eq!(found.status, 200, "{}", found.text);
    let found = found.json();
    assert_eq!(found["Descriptor"]["digest"], id());
    assert_eq!(found["Platforms"], json!([{"architecture": "amd64", "os": "linux"}]));
    // Docker's clients would add the ID to the name of the image, and read back another name than they have sent.
    let (found, ()) =
        tokio::join!(api.get("/v1.41/distribution/shop:1/json"), answer(&engine, &exchanges[1..]));
    assert_eq!(found.status, 500);
}

#[tokio::test]
async fn digest_of_the_registry_has_precedence() {
    let (_, engine, api) = manager();
    let exchanges = [
        ("get /v1.41/images/r%3a5000/shop%3a1/json?manifests=1", 200, image(&["r:5000/shop:1"])),
        ("get /v1.41/distribution/r:5000/shop:1/json", 200, json!({"Descriptor": {"digest": "sha256:cd"}})),
    ];
    let asking = api.get_as_swarm("/v1.41/distribution/r:5000/shop:1/json");
    let (found, ()) = tokio::join!(asking, answer(&engine, &exchanges));
    assert_eq!(found.json()["Descriptor"]["digest"], "sha256:cd");
}

#[tokio::test]
async fn error_of_the_registry_is_returned_for_unknown_images() {
    let (_, engine, api) = manager();
    let exchanges = [
        ("get /v1.41/images/nginx/json?manifests=1", 404, json!({"message": "No such image: nginx"})),
        ("get /v1.41/distribution/nginx/json", 500, json!({"message": "no route to the registry"})),
    ];
    let (found, ()) =
        tokio::join!(api.get_as_swarm("/v1.41/distribution/nginx/json"), answer(&engine, &exchanges));
    assert_eq!(found.error(), (500, "no route to the registry".into()));
}

#[tokio::test]
async fn new_services_use_the_id_of_a_local_image() {
    let (cluster, engine, api) = manager();
    let exchanges = [("get /v1.41/images/shop%3a1/json?manifests=1", 200, image(&["shop:1"]))];
    let body = spec("web", "shop:1").to_string();
    let (created, ()) = tokio::join!(api.post("/services/create", &body), answer(&engine, &exchanges));
    assert_eq!(created.status, 201, "{}", created.text);
    // The spec contains what the client has sent.
    let task = || cluster.service("web").spec().task.clone();
    let content = ImageContent { config: [0xab; 32], manifest: None, unpacked_bytes: 1000 };
    assert_eq!((task().container.image.as_str(), task().image_content), ("shop:1", Some(content)));

    // An update with the same name keeps the version, and warns if the manager has another one.
    let update = |force| {
        let mut body = spec("web", "shop:1");
        body["TaskTemplate"]["ForceUpdate"] = json!(force);
        let version = cluster.service("web").meta.version.0;
        (format!("/services/web/update?version={version}"), body.to_string())
    };
    let mut newer = image(&["shop:1"]);
    newer["Id"] = json!(format!("sha256:{}", "cd".repeat(32)));
    let exchanges = [("get /v1.41/images/shop%3a1/json?manifests=1", 200, newer)];
    let (path, body) = update(0);
    let (updated, ()) = tokio::join!(api.post(&path, &body), answer(&engine, &exchanges));
    assert_eq!((updated.status, task().image_content), (200, Some(content)), "{}", updated.text);
    assert!(updated.text.contains("another version of the image shop:1"), "{}", updated.text);

    // A forced update uses the newest version.
    let (path, body) = update(1);
    let (updated, ()) = tokio::join!(api.post(&path, &body), answer(&engine, &exchanges));
    assert_eq!(updated.status, 200, "{}", updated.text);
    assert_eq!(task().image_content, Some(ImageContent { config: [0xcd; 32], ..content }));
}

/// The containerd image store only reports the digest of the manifest. The digest of the configuration is in the archive.
#[tokio::test]
async fn both_digests_are_stored_for_the_containerd_image_store() {
    let (cluster, engine, api) = manager();
    let mut found = image(&["shop:1"]);
    found["RepoDigests"] = json!([format!("shop@{}", id())]);
    found["Descriptor"] =
        json!({"mediaType": "application/vnd.oci.image.index.v1+json", "digest": id(), "size": 1});
    found["Manifests"] = json!([{"Size": {"Total": 5000}}]);
    let manifest =
        json!([{"Config": format!("blobs/sha256/{}", "cd".repeat(32)), "RepoTags": null, "Layers": []}]);
    let manifest = manifest.to_string();
    let file = TarEntry {
        path: "manifest.json".into(),
        kind: TarEntryKind::RegularFile,
        size: manifest.len() as u64,
    };
    let mut archive = [&header(&file).unwrap()[..], manifest.as_bytes()].concat();
    archive.resize(archive.len().next_multiple_of(BLOCK_BYTES) + TAR_END.len(), 0);
    let serving = async {
        answer(&engine, &[("get /v1.41/images/shop%3a1/json?manifests=1", 200, found)]).await;
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), format!("get /images/sha256%3a{}/get http/1.1", "ab".repeat(32)));
        let archive = String::from_utf8(archive).expect("the archive contains only text");
        asked.respond(&format!("HTTP/1.1 200 X\r\nContent-Length: {}\r\n\r\n{archive}", archive.len())).await;
    };
    let body = spec("web", "shop:1").to_string();
    let (created, ()) = tokio::join!(api.post("/services/create", &body), serving);
    assert_eq!(created.status, 201, "{}", created.text);
    let content = ImageContent { config: [0xcd; 32], manifest: Some([0xab; 32]), unpacked_bytes: 5000 };
    assert_eq!(cluster.service("web").spec().task.image_content, Some(content));
}

#[tokio::test]
async fn images_of_all_nodes_are_combined() {
    let (cluster, _, api) = manager();
    let second = cluster.add(2, NodeRole::Manager, "host-2", NodeState::Ready);
    let third = cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
    cluster.add(4, NodeRole::Worker, "host-4", NodeState::Down);
    let engines = [FakeEngineSocket::new(), FakeEngineSocket::new()];
    serve_engine(&cluster, second, "host-2", &engines[0]);
    serve_engine(&cluster, third, "host-3", &engines[1]);
    let list = |names| [("get /images/json", 200, json!([image(names)]))];
    let (named, nameless) = (list(&["shop:1"]), list(&[]));
    let answers = async { tokio::join!(answer(&engines[0], &named), answer(&engines[1], &nameless)) };
    let (found, _) = tokio::join!(api.get("/swarm/x/images"), answers);
    let found = found.json();
    let expected = json!([{"Id": id(), "Names": ["shop:1"], "Size": 1000, "Nodes": ["host-2", "host-3"]}]);
    assert_eq!(found["Images"], expected);
    let unavailable = found["Unavailable"].as_array().expect("a list");
    assert!(
        unavailable.contains(&json!({"Hostname": "host-4", "Reason": "the node is down"})),
        "{unavailable:?}"
    );

    let conflict = json!({"message": "conflict: container 12 is using it"});
    let remove = [named[0].clone(), ("delete /images/shop%3a1", 200, json!([{"Untagged": "shop:1"}]))];
    let by_id = format!("delete /images/sha256%3a{}", &id()[7..]);
    let keep = [nameless[0].clone(), (by_id.as_str(), 409, conflict)];
    let answers = async { tokio::join!(answer(&engines[0], &remove), answer(&engines[1], &keep)) };
    let (removed, _) = tokio::join!(api.send("DELETE", "/swarm/x/images/shop:1", ""), answers);
    let removed = removed.json();
    assert_eq!(removed[0], json!({"Hostname": "host-2", "Removed": true}));
    let reason = "conflict: container 12 is using it";
    assert_eq!(removed[1], json!({"Hostname": "host-3", "Removed": false, "Reason": reason}));
}

#[tokio::test]
async fn pushed_image_is_fetched_by_the_selected_nodes() {
    let (cluster, engine, api) = manager();
    let second = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let third = cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
    let orders: Arc<Mutex<Vec<(String, NodeId)>>> = Arc::default();
    let received = orders.clone();
    let fetcher = move |order: ImageFetch| {
        received.lock().unwrap().push((order.image.clone(), order.manager));
        let state = ImagePushState::Receiving;
        let event = ImagePushEvent { state, from: "host-1".into(), ..ImagePushEvent::default() };
        async move {
            order.progress.send(event).await.expect("the manager reads the progress");
            Ok(())
        }
        .boxed()
    };
    let server = node_server("host-2", &engine).with_image_fetcher(Arc::new(fetcher));
    cluster.containers.lock().unwrap().insert(second, server);
    serve_engine(&cluster, third, "host-3", &engine);

    let missing = [("get /v1.41/images/x/json", 404, json!({"message": "No such image: x"}))];
    let push = api.post("/swarm/x/images/push?image=x", "");
    let (status, message) = tokio::join!(push, answer(&engine, &missing)).0.error();
    assert!(status == 404 && message.starts_with("no such image on this manager: x. `swarm"), "{message}");

    let exchanges = [("get /v1.41/images/shop/json", 200, image(&["shop:latest"]))];
    let push = api.post("/swarm/x/images/push?image=shop&node=host-2&node=host-3", "");
    let (pushed, ()) = tokio::join!(push, answer(&engine, &exchanges));
    assert_eq!(pushed.status, 200, "{}", pushed.text);
    let mut events: Vec<ImagePushEvent> =
        pushed.text.lines().map(|line| serde_json::from_str(line).expect("a JSON line")).collect();
    events.sort_by(|left, right| left.hostname.cmp(&right.hostname)); // keeps the order of each node
    let states: Vec<_> = events.iter().map(|event| (event.hostname.as_str(), event.state)).collect();
    let expected = [
        ("host-2", ImagePushState::Receiving),
        ("host-2", ImagePushState::Complete),
        ("host-3", ImagePushState::Failed),
    ];
    assert_eq!(states, expected, "{events:?}");
    let manager = cluster.store.snapshot().managers().next().expect("a manager").id;
    assert_eq!(*orders.lock().unwrap(), [(format!("shop:latest@{}", id()), manager)]);
}
