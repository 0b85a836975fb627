//! Tests of the distribution with fake nodes: each node answers requests for its engine and orders to send an image.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use model::engine_api::image::EngineImage;
use model::limits::{FRAME_BYTES_MAX, IMAGE_SENDER_PAUSE, IMAGE_SENDS_PER_NODE_MAX};
use model::object::image::ImageContent;
use model::object::node::ManagerRecord;
use model::object::{
    Node, NodeAvailability, NodeId, NodeRole, NodeState, Service, ServiceId, ServiceSpec, Task, TaskId,
    TaskSlot, TaskState,
};
use model::time::Timestamp;
use model::wire::images::{ImageRequest, ImageResponse, ImageSendOrder, ImageSendResult};
use store::Tables;
use system::frame::{expect_message, read_message, write_message};
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, timeout};
use transport::{OpenStreamError, StreamKind, TransportStream};

use super::{ImageDistributor, ImageNodes, RefusedImageRequest};

const MANAGER: NodeId = NodeId(1);
const OTHER_MANAGER: NodeId = NodeId(2);
const WORKER: NodeId = NodeId(3);
const CONTENT: ImageContent = ImageContent { config: [0xab; 32], manifest: None, unpacked_bytes: 1_000 };

/// Two managers and any number of workers. Every worker has a task with the image `shop:1@…`.
#[derive(Clone, Default)]
struct FakeNodes {
    tables: Tables,
    tasks: BackgroundTasks,
    /// Managers whose engines have the image.
    with_image: BTreeSet<NodeId>,
    /// `true` if this manager cannot find out whether its state is current.
    lacks_leader: bool,
    shared: Arc<Mutex<SharedState>>,
}

#[derive(Default)]
struct SharedState {
    /// Results of the next transfers of a node. After these, transfers succeed.
    results: BTreeMap<NodeId, VecDeque<ImageSendResult>>,
    /// Nodes whose engines received a request.
    inspected: BTreeSet<NodeId>,
    /// Orders that nodes have received, with the sending node.
    orders: Vec<(NodeId, ImageSendOrder)>,
    uploads: BTreeMap<NodeId, usize>,
    /// Nodes that currently receive the image.
    receiving: BTreeSet<NodeId>,
    /// Number of transfers that receivers will reject.
    rejections: usize,
    /// Nodes that have sent an unusable archive to the receivers.
    excluded: Vec<NodeId>,
}

fn image() -> String {
    format!("shop:1@sha256:{}", "ab".repeat(32))
}

impl FakeNodes {
    fn new(workers: u128) -> Self {
        let mut nodes = Self { with_image: BTreeSet::from([MANAGER]), ..Self::default() };
        let mut spec = ServiceSpec::default();
        spec.task.container.image = image();
        let service = Service::new(ServiceId(1), spec, Timestamp(1));
        nodes.tables.set(service.id, Some(Arc::new(service)));
        for id in 1..=workers + 2 {
            let is_manager = id <= 2;
            let role = if is_manager { NodeRole::Manager } else { NodeRole::Worker };
            let mut node = Node::new(NodeId(id), role, NodeAvailability::Active);
            node.manager = is_manager.then(|| ManagerRecord { raft_id: id as u64, addr: String::new() });
            nodes.tables.set(node.id, Some(Arc::new(node)));
            if !is_manager {
                let slot = TaskSlot::Number(id as u64);
                let mut task = Task::new(TaskId(id), ServiceId(1), slot, 1, TaskState::Running);
                task.node = Some(NodeId(id));
                task.status.state = TaskState::Preparing;
                nodes.tables.set(task.id, Some(Arc::new(task)));
            }
        }
        nodes
    }

    fn fail_next(&self, node: NodeId, results: impl IntoIterator<Item = ImageSendResult>) {
        self.shared.lock().unwrap().results.entry(node).or_default().extend(results);
    }

    /// Sends a request for an image, and returns all responses and the audit record.
    async fn request(
        &self,
        distributor: &ImageDistributor,
        from: NodeId,
        image: &str,
    ) -> (Vec<ImageResponse>, Option<RefusedImageRequest>) {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (mut near, mut far) = (stream(near), stream(far));
        let excluded = self.shared.lock().unwrap().excluded.clone();
        let request = ImageRequest { image: image.into(), ticket: 7, layers: vec![[1; 32]], excluded };
        write_message(&mut near.send, &request).await.expect("the stream is open");
        let serving = async {
            let refused = distributor.serve(self, from, &mut far).await.expect("the request is valid");
            drop(far);
            refused
        };
        let receiving = async {
            let mut responses: Vec<ImageResponse> = Vec::new();
            while let Some(response) =
                read_message(&mut near.recv, FRAME_BYTES_MAX).await.expect("valid messages")
            {
                responses.push(response);
                if responses.last() != Some(&ImageResponse::Sent) {
                    continue;
                }
                let is_rejected = {
                    let rejections = &mut self.shared.lock().unwrap().rejections;
                    let is_rejected = *rejections > 0;
                    *rejections = rejections.saturating_sub(1);
                    is_rejected
                };
                if is_rejected {
                    let repeated = ImageRequest { layers: Vec::new(), ..request.clone() };
                    write_message(&mut near.send, &repeated).await.expect("the stream is open");
                } else {
                    near.send.shutdown().await.expect("the stream is open");
                }
            }
            responses
        };
        let (refused, responses) = tokio::join!(serving, receiving);
        (responses, refused)
    }

    /// Answers a request for the engine of a node.
    async fn inspect(self, node: NodeId, mut stream: DuplexStream) {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("a complete request"));
        }
        self.shared.lock().unwrap().inspected.insert(node);
        let head = String::from_utf8(head).expect("the header is text");
        // The engine only finds images without a registry by their ID.
        let by_id = head.starts_with("GET /images/sha256%3A");
        let image = EngineImage { id: image()[7..].into(), size: 1_000, ..EngineImage::default() };
        let (status, body) = if by_id && self.with_image.contains(&node) {
            ("200 OK", serde_json::to_string(&image).expect("valid JSON"))
        } else {
            ("404 Not Found", r#"{"message":"No such image"}"#.into())
        };
        let response = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let _ = stream.write_all(response.as_bytes()).await;
    }

    /// Handles an order to send an image. A transfer takes one second.
    async fn send(self, node: NodeId, stream_end: DuplexStream) {
        let mut stream = stream(stream_end);
        let order: ImageSendOrder =
            expect_message(&mut stream.recv, FRAME_BYTES_MAX).await.expect("a valid order");
        let receiver = order.to;
        let result = {
            let mut shared = self.shared.lock().unwrap();
            assert!(shared.receiving.insert(receiver), "{receiver} receives the image twice");
            shared.orders.push((node, order));
            let uploads = shared.uploads.entry(node).or_default();
            *uploads += 1;
            assert!(*uploads <= IMAGE_SENDS_PER_NODE_MAX, "{node} sends too many images");
            shared.results.get_mut(&node).and_then(VecDeque::pop_front)
        };
        if result.is_none() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        {
            let mut shared = self.shared.lock().unwrap();
            *shared.uploads.get_mut(&node).expect("counted above") -= 1;
            shared.receiving.remove(&receiver);
        }
        let result = result.unwrap_or(ImageSendResult::Sent { bytes: 1 });
        let _ = write_message(&mut stream.send, &result).await;
    }
}

impl ImageNodes for FakeNodes {
    fn me(&self) -> NodeId {
        MANAGER
    }

    fn tables(&self) -> Tables {
        self.tables.clone()
    }

    fn catch_up(&self) -> BoxFuture<'_, bool> {
        std::future::ready(!self.lacks_leader).boxed()
    }

    fn open(
        &self,
        node: NodeId,
        kind: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let fake = self.clone();
        match kind {
            StreamKind::Engine => drop(self.tasks.spawn(fake.inspect(node, far))),
            StreamKind::ImageSend => drop(self.tasks.spawn(fake.send(node, far))),
            other => panic!("unexpected stream: {other:?}"),
        }
        std::future::ready(Ok(stream(near))).boxed()
    }

    fn background(&self) -> &BackgroundTasks {
        &self.tasks
    }
}

fn stream(io: DuplexStream) -> TransportStream {
    let (recv, send) = tokio::io::split(io);
    TransportStream { send: Box::new(send), recv: Box::new(recv) }
}

fn sending(node: NodeId) -> ImageResponse {
    ImageResponse::Sending { node, hostname: node.to_string(), content: CONTENT }
}

#[tokio::test(start_paused = true)]
async fn next_node_sends_the_image_if_the_first_one_is_busy() {
    let mut nodes = FakeNodes::new(1);
    nodes.with_image.insert(OTHER_MANAGER);
    nodes.fail_next(MANAGER, [ImageSendResult::Busy]);
    let (responses, refused) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    assert_eq!(responses, [sending(MANAGER), sending(OTHER_MANAGER), ImageResponse::Sent]);
    assert_eq!(refused, None);
    let shared = nodes.shared.lock().unwrap();
    let order =
        ImageSendOrder { image: image(), content: CONTENT, to: WORKER, ticket: 7, layers: vec![[1; 32]] };
    assert_eq!(shared.orders.last(), Some(&(OTHER_MANAGER, order)));
    assert_eq!(
        shared.inspected,
        BTreeSet::from([MANAGER, OTHER_MANAGER]),
        "workers must not translate digests"
    );
}

#[tokio::test(start_paused = true)]
async fn busy_nodes_are_asked_again() {
    let nodes = FakeNodes::new(1);
    nodes.fail_next(MANAGER, [ImageSendResult::Busy, ImageSendResult::Busy]);
    let began = Instant::now();
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    assert_eq!(responses, [sending(MANAGER), sending(MANAGER), sending(MANAGER), ImageResponse::Sent]);
    assert!(began.elapsed() >= IMAGE_SENDER_PAUSE * 2, "a busy node is asked again without a pause");
}

#[tokio::test(start_paused = true)]
async fn waiting_ends_when_the_node_closes_its_request() {
    let nodes = FakeNodes::new(1);
    nodes.fail_next(MANAGER, vec![ImageSendResult::Busy; 1_000]);
    let (near, far) = tokio::io::duplex(64 << 10);
    let (mut near, mut far) = (stream(near), stream(far));
    let request = ImageRequest { image: image(), ticket: 7, layers: Vec::new(), excluded: Vec::new() };
    write_message(&mut near.send, &request).await.expect("the stream is open");
    near.send.shutdown().await.expect("the stream is open");
    let distributor = ImageDistributor::default();
    let served = timeout(IMAGE_SENDER_PAUSE * 10, distributor.serve(&nodes, WORKER, &mut far)).await;
    assert!(matches!(served, Ok(Ok(None))), "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn sender_of_a_rejected_image_is_tried_last() {
    let distributor = ImageDistributor::default();
    let mut nodes = FakeNodes::new(1);
    nodes.shared.lock().unwrap().rejections = 1;
    let (responses, _) = nodes.request(&distributor, WORKER, &image()).await;
    let (sent, only) = (ImageResponse::Sent, sending(MANAGER));
    assert_eq!(responses, [only.clone(), sent.clone(), only.clone(), sent.clone()]);
    assert!(nodes.shared.lock().unwrap().orders[1].1.layers.is_empty());

    nodes.with_image.insert(OTHER_MANAGER);
    nodes.shared.lock().unwrap().rejections = 1;
    let (responses, _) = nodes.request(&distributor, WORKER, &image()).await;
    assert_eq!(responses, [only, sent.clone(), sending(OTHER_MANAGER), sent]);
}

#[tokio::test(start_paused = true)]
async fn sender_of_an_unusable_image_is_not_asked_again() {
    let mut nodes = FakeNodes::new(1);
    nodes.shared.lock().unwrap().excluded = vec![MANAGER];
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    let reason = format!("the node could not use what {MANAGER} has sent earlier");
    assert_eq!(responses, [ImageResponse::Unavailable { reason }]);

    nodes.with_image.insert(OTHER_MANAGER);
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    assert_eq!(responses, [sending(OTHER_MANAGER), ImageResponse::Sent]);
}

/// No manager has the image, but the store contains its content, so that other nodes can send it.
#[tokio::test(start_paused = true)]
async fn stored_content_is_used_without_the_image() {
    let mut nodes = FakeNodes { with_image: BTreeSet::new(), ..FakeNodes::new(2) };
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    assert_eq!(responses, [ImageResponse::Unavailable { reason: "no manager has this image".into() }]);

    let mut service = Service::clone(nodes.tables.services.get(ServiceId(1)).expect("it exists"));
    Arc::make_mut(&mut service.current.spec).task.image_content = Some(CONTENT);
    nodes.tables.set(service.id, Some(Arc::new(service)));
    let mut task = Task::clone(nodes.tables.tasks.get(TaskId(4)).expect("it exists"));
    task.status.state = TaskState::Running;
    nodes.tables.set(task.id, Some(Arc::new(task)));
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    assert_eq!(responses, [sending(NodeId(4)), ImageResponse::Sent]);
}

#[tokio::test(start_paused = true)]
async fn nodes_that_are_down_are_not_asked() {
    let mut nodes = FakeNodes::new(1);
    nodes.with_image.insert(OTHER_MANAGER);
    let mut down = Node::new(OTHER_MANAGER, NodeRole::Manager, NodeAvailability::Active);
    down.manager = Some(ManagerRecord { raft_id: 2, addr: String::new() });
    down.status.state = NodeState::Down;
    nodes.tables.set(down.id, Some(Arc::new(down)));
    nodes.fail_next(MANAGER, [ImageSendResult::Missing]);
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    let reason = format!("{MANAGER} no longer has the image");
    assert_eq!(responses, [sending(MANAGER), ImageResponse::Unavailable { reason }]);
    assert_eq!(nodes.shared.lock().unwrap().inspected, BTreeSet::from([MANAGER]));
}

#[tokio::test(start_paused = true)]
async fn a_node_receives_an_image_only_once_at_a_time() {
    let nodes = FakeNodes::new(1);
    let (distributor, image) = (ImageDistributor::default(), image());
    let requests = [(); 2].map(|()| nodes.request(&distributor, WORKER, &image));
    for (responses, _) in join_all(requests).await {
        assert_eq!(responses.last(), Some(&ImageResponse::Sent));
    }
}

#[tokio::test(start_paused = true)]
async fn request_without_a_sender_returns_all_reasons() {
    let mut nodes = FakeNodes::new(1);
    nodes.with_image.insert(OTHER_MANAGER);
    nodes.fail_next(MANAGER, [ImageSendResult::Missing]);
    nodes.fail_next(OTHER_MANAGER, [ImageSendResult::Failed { reason: "the disk is full".into() }]);
    let (responses, _) = nodes.request(&ImageDistributor::default(), WORKER, &image()).await;
    let reason =
        format!("{MANAGER} no longer has the image; {OTHER_MANAGER} cannot send the image: the disk is full");
    assert_eq!(responses.last(), Some(&ImageResponse::Unavailable { reason }));
}

#[tokio::test(start_paused = true)]
async fn a_node_receives_only_images_of_its_tasks() {
    let nodes = FakeNodes::new(1);
    let distributor = ImageDistributor::default();
    let other = format!("secret:1@sha256:{}", "ab".repeat(32));
    for (from, image) in [(WORKER, other.as_str()), (OTHER_MANAGER, &image()), (NodeId(99), &image())] {
        let (responses, refused) = nodes.request(&distributor, from, image).await;
        assert!(matches!(responses[..], [ImageResponse::Unavailable { .. }]), "{responses:?}");
        assert_eq!(refused.expect("the request is recorded").image, image);
    }
    assert!(nodes.shared.lock().unwrap().orders.is_empty());

    let permit = distributor.permit_fetch(WORKER, &other);
    let (responses, refused) = nodes.request(&distributor, WORKER, &other).await;
    assert_eq!((responses.last(), refused), (Some(&ImageResponse::Sent), None));
    drop(permit);
    let (_, refused) = nodes.request(&distributor, WORKER, &other).await;
    assert!(refused.is_some(), "the permit has ended");
}

#[tokio::test(start_paused = true)]
async fn request_for_an_unknown_task_gets_no_response_without_a_leader() {
    let nodes = FakeNodes { lacks_leader: true, ..FakeNodes::new(1) };
    let distributor = ImageDistributor::default();
    let (responses, refused) = nodes.request(&distributor, OTHER_MANAGER, &image()).await;
    assert_eq!((responses, refused), (Vec::new(), None));
    let (responses, _) = nodes.request(&distributor, WORKER, &image()).await;
    assert_eq!(responses.last(), Some(&ImageResponse::Sent));
}

#[tokio::test(start_paused = true)]
async fn nodes_that_received_the_image_send_it_to_others() {
    const WORKERS: u128 = 20;
    let nodes = FakeNodes::new(WORKERS);
    let distributor = ImageDistributor::default();
    let image = image();
    let requests = (3..WORKERS + 3).map(|id| nodes.request(&distributor, NodeId(id), &image));
    for (responses, _) in join_all(requests).await {
        assert_eq!(responses.last(), Some(&ImageResponse::Sent));
    }
    let shared = nodes.shared.lock().unwrap();
    assert_eq!(shared.orders.len() as u128, WORKERS);
    let senders: BTreeSet<NodeId> = shared.orders.iter().map(|(sender, _)| *sender).collect();
    assert!(senders.len() >= 5, "the manager must not send all images itself: {senders:?}");
}
