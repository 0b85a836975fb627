//! Tests the transfer of images between two nodes without a registry. The test takes the part of the manager.

use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Weak};

use agent::runtime::RunError;
use agent::runtime::docker::ImageNodes;
use model::object::container::ContainerSpec;
use model::object::image::{ImageContent, parse_digest};
use model::wire::images::{ImageRequest, ImageResponse, ImageSendOrder, ImageSendResult, ImageTransferStart};
use system::frame::{expect_message, read_message, write_message};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::timeout;
use transport::{Peer, StreamKind, TransportStream};

use crate::separate_engine::SeparateEngine;
use crate::support::{DockerTestNode, IMAGE, SOON, docker, engine, try_docker};

const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Where the requested image comes from.
#[derive(Clone)]
enum Sender {
    Node(Weak<DockerTestNode>),
    /// A compromised node, which sends this archive for every request. The manager has ordered the image with this
    /// content.
    Archive(Arc<Vec<u8>>, ImageContent),
}

/// Results of all orders to send an image.
type SendResults = watch::Sender<Vec<ImageSendResult>>;

/// Waits until the manager has this number of results, and returns the number of bytes that the last transfer had.
async fn bytes_sent(results: &SendResults, count: usize) -> u64 {
    let mut results = results.subscribe();
    let results = timeout(SOON, results.wait_for(|results| results.len() >= count)).await.unwrap().unwrap();
    match results.as_slice() {
        [.., ImageSendResult::Sent { bytes }] if results.len() == count => *bytes,
        other => panic!("expected {count} transfers: {other:?}"),
    }
}

/// Connects `receiver` to a manager that tells `sender` to send each requested image.
fn connect(receiver: &Arc<DockerTestNode>, sender: Sender) -> SendResults {
    let results = SendResults::default();
    let addr = "127.0.0.1:1".parse().unwrap();
    if let Sender::Node(node) = &sender {
        let node = node.upgrade().unwrap();
        let (receiver, id) = (Arc::downgrade(receiver), node.id);
        node.images.connect(ImageNodes {
            managers: Arc::new(Vec::new),
            find: Arc::new(move |node| Some((Peer { node, addr }, true))),
            open: Arc::new(move |peer, kind| {
                let receiver = receiver.upgrade().unwrap();
                assert_eq!((peer.node, kind), (receiver.id, StreamKind::ImageTransfer));
                let (near, far) = stream_pair();
                let images = receiver.images.clone();
                receiver.tasks.spawn_until_stopped(async move { images.serve_transfer(id, far).await });
                Box::pin(async { Ok(near) })
            }),
        });
    }
    let (node, reported) = (Arc::downgrade(receiver), results.clone());
    receiver.images.connect(ImageNodes {
        managers: Arc::new(move || vec![Peer { node: model::object::NodeId::default(), addr }]),
        find: Arc::new(|_| None),
        open: Arc::new(move |_, kind| {
            assert_eq!(kind, StreamKind::ImageRequest);
            let (near, far) = stream_pair();
            let receiver = node.upgrade().unwrap();
            let served = serve_request(receiver.clone(), sender.clone(), far, reported.clone());
            receiver.tasks.spawn_until_stopped(served);
            Box::pin(async { Ok(near) })
        }),
    });
    results
}

fn stream_pair() -> (TransportStream, TransportStream) {
    let (near, far) = tokio::io::duplex(64 << 10);
    let [near, far] = [near, far].map(|end| {
        let (recv, send) = tokio::io::split(end);
        TransportStream { send: Box::new(send), recv: Box::new(recv) }
    });
    (near, far)
}

async fn serve_request(
    receiver: Arc<DockerTestNode>,
    sender: Sender,
    mut stream: TransportStream,
    results: SendResults,
) {
    let request: ImageRequest = expect_message(&mut stream.recv, MESSAGE_BYTES_MAX).await.unwrap();
    let (node, content) = match &sender {
        Sender::Node(node) => (node.upgrade().unwrap().id, content(request.image.split_once('@').unwrap().1)),
        Sender::Archive(_, content) => (receiver.id, *content),
    };
    let offer = ImageResponse::Sending { node, hostname: "n1".into(), content };
    write_message(&mut stream.send, &offer).await.unwrap();
    let (mut near, far) = stream_pair();
    let result = match sender {
        Sender::Node(node) => {
            let node = node.upgrade().unwrap();
            let images = node.images.clone();
            node.tasks.spawn_until_stopped(async move { images.serve_order(far).await });
            let ImageRequest { image, ticket, layers, excluded: _ } = request;
            let order = ImageSendOrder { image, content, to: receiver.id, ticket, layers };
            write_message(&mut near.send, &order).await.unwrap();
            expect_message(&mut near.recv, MESSAGE_BYTES_MAX).await.unwrap()
        }
        Sender::Archive(archive, _) => {
            let (images, from) = (receiver.images.clone(), receiver.id);
            receiver.tasks.spawn_until_stopped(async move { images.serve_transfer(from, far).await });
            let ticket = request.ticket;
            let start =
                ImageTransferStart { ticket, image_bytes: 1, os: String::new(), architecture: String::new() };
            write_message(&mut near.send, &start).await.unwrap();
            let _ = near.send.write_all(&archive).await; // the receiver closes the stream when it detects the problem
            let _ = near.send.shutdown().await;
            ImageSendResult::Sent { bytes: archive.len() as u64 }
        }
    };
    results.send_modify(|results| results.push(result));
    let _ = write_message(&mut stream.send, &ImageResponse::Sent).await; // the request may be complete
    if let Ok(Some(ImageRequest { .. })) = read_message(&mut stream.recv, MESSAGE_BYTES_MAX).await {
        let unavailable = ImageResponse::Unavailable { reason: "no other node has it".into() };
        let _ = write_message(&mut stream.send, &unavailable).await; // the test may have ended
    }
}

/// Returns the content of a small image, which the manager has pinned by this ID.
fn content(id: &str) -> ImageContent {
    ImageContent { config: parse_digest(id).unwrap(), manifest: None, unpacked_bytes: 100 << 20 }
}

/// Removes the images with these names from the engine when it is dropped.
struct TestImages<'a>(&'a Path, Vec<String>);

impl TestImages<'_> {
    /// Adds a layer to an image, and returns the ID of the new image `name`.
    fn add_layer(&mut self, base: &str, command: &str, name: &str) -> String {
        let container = docker(self.0, &["create", base, "sh", "-c", command]);
        docker(self.0, &["start", "-a", &container]);
        let id = docker(self.0, &["commit", &container, name]);
        docker(self.0, &["rm", &container]);
        self.1.push(name.into());
        id
    }
}

impl Drop for TestImages<'_> {
    fn drop(&mut self) {
        for name in &self.1 {
            let _ = try_docker(self.0, &["rmi", "-f", name]);
        }
    }
}

fn image_id(engine: &Path, name: &str) -> String {
    docker(engine, &["image", "inspect", "-f", "{{.Id}}", name])
}

fn task_image(image: String) -> ContainerSpec {
    ContainerSpec { image, ..ContainerSpec::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn image_is_sent_without_the_layers_that_the_receiver_has() {
    let engine = engine();
    let other = SeparateEngine::start(500);
    let sender = Arc::new(DockerTestNode::on(&engine, &engine));
    let receiver = Arc::new(DockerTestNode::on(&other.socket, &other.socket));
    let results = connect(&receiver, Sender::Node(Arc::downgrade(&sender)));
    let name = format!("swarm-tests-{}", sender.id);
    let [first, second] = [1, 2].map(|version| format!("{name}:{version}"));
    let mut images = TestImages(&engine, Vec::new());
    let first_id = images.add_layer(IMAGE, "head -c 3000000 /dev/urandom >/large", &first);
    let second_id = images.add_layer(&first, "echo 2 >/version", &second);

    // Two tasks that start at the same time share one transfer.
    let reference = format!("{first}@{first_id}");
    let [one, two] = [(); 2].map(|()| receiver.task(task_image(reference.clone())));
    let (one_prepared, two_prepared) = tokio::join!(receiver.prepare(&one), receiver.prepare(&two));
    assert_eq!((one_prepared, two_prepared), (Ok(()), Ok(())));
    assert_eq!(image_id(&other.socket, &first_id), first_id);
    assert!(try_docker(&other.socket, &["image", "inspect", &first]).is_err(), "a task has named an image");
    let bytes = bytes_sent(&results, 1).await;
    assert!(bytes > 3_000_000, "{bytes}");

    // The receiver already has another image with this name.
    docker(&other.socket, &["tag", &first_id, &second]);
    let task = receiver.task(task_image(format!("{second}@{second_id}")));
    receiver.prepare(&task).await.unwrap();
    assert_eq!(receiver.docker(&["inspect", "-f", "{{.Image}}", &task.name]), second_id);
    assert_eq!(image_id(&other.socket, &second), first_id, "an existing name must not change");
    let bytes = bytes_sent(&results, 2).await;
    assert!(bytes < 50_000, "{bytes}");

    // After that, the receiver has the image.
    receiver.prepare(&receiver.task(task_image(format!("{second}@{second_id}")))).await.unwrap();
    assert_eq!(results.borrow().len(), 2);

    // An admin pushes the image, which therefore gets its name.
    receiver.images.fetch(&format!("{second}@{second_id}"), Some(sender.id), &|_| ()).await.unwrap();
    assert_eq!(image_id(&other.socket, &second), second_id);
}

#[tokio::test(flavor = "multi_thread")]
async fn task_waits_for_its_image_while_no_manager_responds() {
    let engine = engine();
    let node = DockerTestNode::on(&engine, &engine);
    node.images.connect(ImageNodes {
        managers: Arc::new(Vec::new),
        find: Arc::new(|_| None),
        open: Arc::new(|_, _| unreachable!("no node is known")),
    });
    // No registry listens on this port.
    let image = format!("127.0.0.1:1/swarm-tests:1@sha256:{}", "0b".repeat(32));
    let prepared = node.prepare(&node.task(task_image(image))).await;
    assert!(matches!(prepared, Err(RunError::Temporary(_))), "{prepared:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_is_reported_and_nothing_remains() {
    let engine = engine();
    let other = SeparateEngine::start(10);
    let sender = Arc::new(DockerTestNode::on(&engine, &engine));
    let receiver = Arc::new(DockerTestNode::on(&other.socket, &other.socket));
    let results = connect(&receiver, Sender::Node(Arc::downgrade(&sender)));
    let name = format!("swarm-tests-{}:1", sender.id);
    let mut images = TestImages(&engine, Vec::new());
    let id = images.add_layer(IMAGE, "head -c 20000000 /dev/urandom >/large", &name);
    for _ in 0..2 {
        let Err(RunError::Fatal(error)) =
            receiver.prepare(&receiver.task(task_image(format!("{name}@{id}")))).await
        else {
            panic!("expected an error")
        };
        assert!(error.contains("no space left on device") && error.contains("Free disk space"), "{error}");
    }
    assert!(results.borrow().len() <= 1, "the image is not transferred again");
    assert_eq!(docker(&other.socket, &["images", "-aq"]), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn manipulated_archives_are_refused() {
    let engine = engine();
    let save = |name: &str| {
        let host = format!("unix://{}", engine.display());
        let saved = Command::new("docker").args(["-H", &host, "save", name]).output().unwrap();
        assert!(saved.status.success());
        Arc::new(saved.stdout)
    };
    let node = || Arc::new(DockerTestNode::on(&engine, &engine));
    let receiver = node();
    // No registry listens on this port.
    let name = format!("127.0.0.1:1/swarm-tests-{}:1", receiver.id);
    let mut images = TestImages(&engine, Vec::new());
    let id = images.add_layer(IMAGE, &format!("echo {} >/id", receiver.id), &name);
    let archive = save(&name);
    docker(&engine, &["rmi", &name]);
    assert!(try_docker(&engine, &["image", "inspect", &id]).is_err());

    // The archive contains another image than requested.
    let other_id = format!("sha256:{}", "0a".repeat(32));
    connect(&receiver, Sender::Archive(archive.clone(), content(&other_id)));
    let Err(RunError::Fatal(error)) =
        receiver.prepare(&receiver.task(task_image(format!("{name}@{other_id}")))).await
    else {
        panic!("expected an error")
    };
    assert!(
        error.contains("the transfer from n1 failed") && error.contains("another image than requested"),
        "{error}"
    );
    assert!(try_docker(&engine, &["image", "inspect", &id]).is_err(), "the other image was loaded");

    // The archive contains the name of an image on the receiving node. The task refers to the image by the digest of a
    // registry, and the manager has named its ID.
    docker(&engine, &["tag", IMAGE, &name]);
    let receiver = node();
    let results = connect(&receiver, Sender::Archive(archive, content(&id)));
    let tasks = [(); 2].map(|()| receiver.task(task_image(format!("other@{other_id}"))));
    for task in &tasks {
        receiver.prepare(task).await.unwrap();
        assert_eq!(receiver.docker(&["inspect", "-f", "{{.Image}}", &task.name]), id);
    }
    bytes_sent(&results, 1).await; // the second task has used the received image
    assert_eq!(image_id(&engine, &name), image_id(&engine, IMAGE), "the archive has changed a name");
    for task in tasks {
        receiver.runtime.remove(task.task).await.unwrap();
    }
    docker(&engine, &["rmi", "-f", &id]);
}
