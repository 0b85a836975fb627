//! Tests of requests for images with a fake Docker Engine, which has another image store than the engine that has pinned
//! the image. The test takes the part of the manager and of the sending node.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use model::limits::FRAME_BYTES_MAX;
use model::object::NodeId;
use model::object::image::{ImageContent, format_digest};
use model::wire::images::{ImageRequest, ImageResponse, ImageTransferStart};
use serde_json::json;
use system::frame::{read_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use transport::{Peer, StreamKind, TransportStream};

use crate::runtime::docker::engine::EngineClient;
use crate::runtime::docker::images::test_archive::{archive, config, gzip, hex, sha256};
use crate::runtime::docker::images::{FetchError, ImageExchange, ImageNodes};

const MANAGER: NodeId = NodeId(1);
const SENDER: NodeId = NodeId(2);

/// An engine that assigns the ID `LOCAL` to every image that it loads.
#[derive(Default)]
struct FakeEngine {
    images: Mutex<BTreeSet<String>>,
}

const LOCAL: [u8; 32] = [0x10; 32];

impl FakeEngine {
    async fn answer(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let path = request.uri().path().replace("%3A", ":").replace("%40", "@");
        let path = path.split_once("/images/").map_or(path.as_str(), |(_, path)| path).to_owned();
        let (status, body) = match path.as_str() {
            "json" => (StatusCode::OK, json!([])),
            "load" => match request.into_body().collect().await {
                Ok(_) => {
                    self.images.lock().unwrap().insert(format_digest(&LOCAL));
                    let text = format!("Loaded image ID: {}\n", format_digest(&LOCAL));
                    (StatusCode::OK, json!({"stream": text}))
                }
                Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, json!({"message": error.to_string()})),
            },
            name if name.ends_with("/json") => {
                let id = name.trim_end_matches("/json");
                if self.images.lock().unwrap().contains(id) {
                    (StatusCode::OK, json!({"Id": id}))
                } else {
                    (StatusCode::NOT_FOUND, json!({"message": "No such image"}))
                }
            }
            _ => (StatusCode::OK, json!({"ApiVersion": "1.44", "Os": "linux", "Arch": "amd64"})),
        };
        let response = Response::builder().status(status).header("content-type", "application/json");
        response.body(Full::new(body.to_string().into())).unwrap()
    }
}

struct TestExchange {
    exchange: Arc<ImageExchange>,
    engine: Arc<FakeEngine>,
    /// Requests that the manager has received.
    requests: Arc<Mutex<Vec<ImageRequest>>>,
    tasks: BackgroundTasks,
    _folder: tempfile::TempDir,
}

impl TestExchange {
    /// Connects a node to a manager that has pinned the image with this content, and to a node that sends `archive`.
    fn new(content: ImageContent, archive: Vec<u8>) -> Self {
        let (tasks, engine) = (BackgroundTasks::new(), Arc::new(FakeEngine::default()));
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (served, connections) = (engine.clone(), tasks.clone());
        tasks.spawn_until_stopped(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let engine = served.clone();
                connections.spawn_until_stopped(async move {
                    let answer =
                        service_fn(async |request| Ok::<_, Infallible>(engine.answer(request).await));
                    let server = hyper::server::conn::http1::Builder::new();
                    let _ = server.serve_connection(TokioIo::new(stream), answer).await; // the client disconnects
                });
            }
        });
        let exchange = Arc::new(ImageExchange::new(Arc::new(EngineClient::at(&socket)), None));
        let requests: Arc<Mutex<Vec<ImageRequest>>> = Arc::default();
        let (receiver, received, spawner) = (Arc::downgrade(&exchange), requests.clone(), tasks.clone());
        let archive: Arc<[u8]> = archive.into();
        exchange.connect(ImageNodes {
            managers: Arc::new(|| vec![Peer { node: MANAGER, addr: "127.0.0.1:1".parse().unwrap() }]),
            find: Arc::new(|_| None),
            open: Arc::new(move |_, kind| {
                assert_eq!(kind, StreamKind::ImageRequest);
                let (near, far) = stream_pair();
                let exchange = receiver.upgrade().unwrap();
                let (received, archive, tasks) = (received.clone(), archive.clone(), spawner.clone());
                spawner.spawn_until_stopped(async move {
                    serve(&exchange, far, content, &archive, &received, &tasks).await;
                });
                Box::pin(async { Ok(near) })
            }),
        });
        Self { exchange, engine, requests, tasks, _folder: folder }
    }

    async fn fetch(&self, image: &str) -> Result<String, FetchError> {
        self.exchange.fetch(image, None, &|_| ()).await
    }
}

fn stream_pair() -> (TransportStream, TransportStream) {
    let (near, far) = tokio::io::duplex(64 << 10);
    let [near, far] = [near, far].map(|end| {
        let (recv, send) = tokio::io::split(end);
        TransportStream { send: Box::new(send), recv: Box::new(recv) }
    });
    (near, far)
}

/// Handles the request of a node. The manager knows only one node that has the image.
async fn serve(
    exchange: &Arc<ImageExchange>,
    mut stream: TransportStream,
    content: ImageContent,
    archive: &[u8],
    received: &Mutex<Vec<ImageRequest>>,
    tasks: &BackgroundTasks,
) {
    while let Ok(Some(request)) = read_message::<ImageRequest>(&mut stream.recv, FRAME_BYTES_MAX).await {
        received.lock().unwrap().push(request.clone());
        if request.excluded.contains(&SENDER) {
            let unavailable = ImageResponse::Unavailable { reason: "no other node has it".into() };
            let _ = write_message(&mut stream.send, &unavailable).await; // the request may have ended
            return;
        }
        let offer = ImageResponse::Sending { node: SENDER, hostname: "n2".into(), content };
        write_message(&mut stream.send, &offer).await.unwrap();
        let (mut near, far) = stream_pair();
        let receiver = exchange.clone();
        tasks.spawn_until_stopped(async move { receiver.serve_transfer(SENDER, far).await });
        let start = ImageTransferStart {
            ticket: request.ticket,
            image_bytes: 1,
            os: "linux".into(),
            architecture: "amd64".into(),
        };
        write_message(&mut near.send, &start).await.unwrap();
        let _ = near.send.write_all(archive).await; // the receiver closes the stream if the archive is invalid
        let _ = near.send.shutdown().await;
        let _ = write_message(&mut stream.send, &ImageResponse::Sent).await; // the request may have ended
    }
}

/// Returns the archive of an image from the containerd image store, and the digests of its configuration and manifest.
fn containerd_archive(layer: &[u8]) -> (Vec<u8>, [u8; 32], [u8; 32]) {
    let (packed, config) = (gzip(layer), config(&[layer]));
    let oci_manifest = json!({"schemaVersion": 2, "config": {"digest": format!("sha256:{}", hex(&config))}});
    let oci_manifest = oci_manifest.to_string().into_bytes();
    let blob = |content: &[u8]| format!("blobs/sha256/{}", hex(content));
    let descriptor = json!({"mediaType": "m", "digest": format_digest(&sha256(&oci_manifest)), "size": 1});
    let index = json!({"schemaVersion": 2, "manifests": [descriptor]}).to_string();
    let manifest =
        json!([{"Config": blob(&config), "RepoTags": ["nginx:latest"], "Layers": [blob(&packed)]}]);
    let manifest = manifest.to_string();
    let files: [(&str, &[u8]); 5] = [
        (&blob(&config), &config),
        (&blob(&oci_manifest), &oci_manifest),
        (&blob(&packed), &packed),
        ("index.json", index.as_bytes()),
        ("manifest.json", manifest.as_bytes()),
    ];
    (archive(&files), sha256(&config), sha256(&oci_manifest))
}

#[tokio::test]
async fn image_has_another_id_in_another_image_store() {
    let (archive, config, manifest) = containerd_archive(&archive(&[("file", b"content")]));
    let content = ImageContent { config, manifest: Some(manifest), unpacked_bytes: 7 };
    let node = TestExchange::new(content, archive);
    // References to the same image: from a manager with the containerd image store, from a manager with the classic one,
    // and from a registry.
    for digest in [manifest, config, [9; 32]] {
        let image = format!("shop:1@{}", format_digest(&digest));
        for _ in 0..2 {
            assert_eq!(node.fetch(&image).await.unwrap(), format_digest(&LOCAL));
        }
    }
    assert_eq!(node.requests.lock().unwrap().len(), 2, "the image was only unknown by the registry's digest");
    node.tasks.stop().await;
}

#[tokio::test]
async fn node_that_has_sent_too_much_is_excluded() {
    let (archive, config, _) = containerd_archive(&archive(&[("file", &vec![0; 8 << 20])]));
    assert!(archive.len() < 100_000, "the archive is small");
    let node = TestExchange::new(ImageContent { config, manifest: None, unpacked_bytes: 7 }, archive);
    let image = format!("shop:1@{}", format_digest(&config));
    let error = node.fetch(&image).await.unwrap_err();
    assert!(matches!(&error, FetchError::Transfer { hostname, .. } if hostname == "n2"), "{error:?}");
    assert!(matches!(node.fetch(&image).await, Err(FetchError::Unavailable(_))));
    let requests = node.requests.lock().unwrap().clone();
    assert_eq!(requests.first().map(|request| request.excluded.clone()), Some(Vec::new()));
    assert!(requests[1..].iter().all(|request| request.excluded == [SENDER]), "{requests:?}");
    assert!(node.engine.images.lock().unwrap().is_empty(), "the engine must not load the image");
    node.tasks.stop().await;
}
