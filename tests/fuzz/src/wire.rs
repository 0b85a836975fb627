//! Fuzz target for messages between nodes. The first byte of the input selects the message type, and the rest is the
//! data from the peer.

use std::io::Cursor;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use model::identity::ValueDecryptionKey;
use model::limits::JOIN_FRAME_BYTES_MAX;
use model::object::cluster::EncryptionAtRest;
use model::object::ports::PortProtocol;
use model::object::project_archive::ProjectArchive;
use model::object::sensitive::SensitiveBytes;
use model::object::{
    AccessRole, Cluster, ClusterId, LivenessPreset, NetworkId, Node, NodeAvailability, NodeDescription,
    NodeId, NodeRole, PayloadId, PayloadKind, ServiceId, TaskId, TaskSlot, TaskState, TaskStatus,
};
use model::random::SeededRandom;
use model::time::Timestamp;
use model::wire::assignment::{AssignedPayload, AssignedTask, AssignmentUpdate, TaskReport};
use model::wire::blobs::{BlobRequest, BlobResponse};
use model::wire::codec;
use model::wire::images::{ImagePlan, ImagePlanRequest};
use model::wire::join::{
    CertificateRequest, IssuedCertificate, KnownManager, NodeJoinRequest, NodeJoinResponse, RenewRequest,
};
use model::wire::lease::{LeaseRequest, LeaseResponse};
use model::wire::load::{LoadReport, LoadSample};
use model::wire::logs::{LogLine, LogMessage, LogRequest, LogStream};
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse, MeshUpdate};
use model::wire::session::{ClusterMembership, ManagerMessage, NodeMessage};
use model::wire::volumes::{BaseRecord, VolumeOrder, VolumeRecord, VolumeReport, VolumeTransferStart};
use serde::Serialize;
use serde::de::DeserializeOwned;
use system::frame::read_message;

use crate::take_byte;

const READERS: [fn(&[u8]); 25] = [
    read::<NodeJoinRequest>,
    read::<NodeJoinResponse>,
    read::<RenewRequest>,
    read::<NodeMessage>,
    read_manager_message,
    read::<Cluster>,
    read::<Node>,
    read::<LogRequest>,
    read::<LogMessage>,
    read::<MeshUpdate>,
    open_payload,
    read::<MeshRequest>,
    read::<MeshResponse>,
    read::<LeaseRequest>,
    read::<LeaseResponse>,
    read::<VolumeOrder>,
    read::<VolumeReport>,
    read::<VolumeRecord>,
    read::<BaseRecord>,
    read::<BlobRequest>,
    read::<BlobResponse>,
    read_project_archive,
    read::<VolumeTransferStart>,
    read::<ImagePlanRequest>,
    read::<ImagePlan>,
];

pub fn run(mut data: &[u8]) {
    let kind = usize::from(take_byte(&mut data));
    READERS[kind % READERS.len()](data);
}

fn read<T: Serialize + DeserializeOwned>(data: &[u8]) {
    let value = codec::decode::<T>(data);
    if let Ok(value) = &value {
        let bytes = codec::encode(value);
        let again = codec::decode::<T>(&bytes).expect("an encoded message can be decoded");
        assert_eq!(codec::encode(&again), bytes, "encoding a decoded message changes it");
    }
    // Read the same bytes as a stream of messages, with length prefixes that may not match the actual length.
    let mut stream = Cursor::new(data);
    while let Poll::Ready(Ok(Some(message))) = poll(read_message::<T>(&mut stream, JOIN_FRAME_BYTES_MAX)) {
        codec::encode(&message);
    }
}

/// Decodes a message from a manager and decrypts the payloads in it, as a node does in its session.
fn read_manager_message(data: &[u8]) {
    read::<ManagerMessage>(data);
    if let Ok(ManagerMessage::Assignments(update)) = codec::decode(data) {
        update.payloads.iter().for_each(|payload| open_payload(payload.data.reveal()));
    }
}

fn read_project_archive(data: &[u8]) {
    if let Ok(ProjectArchive { blobs: Some(blobs), .. }) = ProjectArchive::decode(data) {
        blobs.decrypt(0, data.to_vec());
    }
}

/// Decrypts a payload that was encrypted for this node or another one, or consists of arbitrary bytes.
fn open_payload(data: &[u8]) {
    if let Ok(value) = opening_key().decrypt(data) {
        assert!(value.len() < data.len(), "encryption always adds bytes");
    }
}

/// Returns the node's decryption key. The key is the same in all runs, so that it can decrypt the payloads in seeds.
fn opening_key() -> ValueDecryptionKey {
    ValueDecryptionKey::generate(&mut SeededRandom::new(1, "session"))
}

/// Polls a future that reads from memory and therefore never waits.
fn poll<T>(future: impl Future<Output = T>) -> Poll<T> {
    let polled = pin!(future).poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_ready(), "reading from memory must not wait");
    polled
}

pub fn seeds() -> Vec<Vec<u8>> {
    let known = KnownManager { node: NodeId(7), addr: "10.0.0.1:2377".into() };
    let issued = IssuedCertificate {
        certificate_pem: "certificate".into(),
        root_pem: "root".into(),
        node: NodeId(5),
        cluster: ClusterId(6),
        role: NodeRole::Manager,
        managers: vec![known.clone()],
        liveness: LivenessPreset::default(),
        at_rest: Some(EncryptionAtRest::default()),
    };
    let request = CertificateRequest {
        level_max: Default::default(),
        csr: vec![1, 2],
        token: "SWMTKN-1-a-b".into(),
        availability: NodeAvailability::Active,
    };
    let description = Box::new(NodeDescription::default());
    let membership = ClusterMembership {
        level: Default::default(),
        role: NodeRole::Worker,
        raft_id: Some(3),
        managers: vec![known.clone()],
        liveness: LivenessPreset::default(),
        trust_pem: "root".into(),
        issuer_public_key: vec![4],
        access: Some(AccessRole::Viewer),
        entry: Default::default(),
        boot_to_end: None,
    };
    let mesh = MeshRequest {
        service: ServiceId(1),
        task: TaskId(2),
        target: 80,
        protocol: PortProtocol::Tcp,
        client: ([10, 0, 0, 1], 40_000).into(),
        access: MeshAccess::Network {
            network: NetworkId(5),
            service: ServiceId(3),
            caller: TaskId(4),
            accepts_unready: true,
        },
    };
    let seal = opening_key().public();
    let value = seal.encrypt(b"value", &mut SeededRandom::new(2, "seal")).expect("encrypt the payload");
    let task = AssignedTask {
        id: TaskId(1),
        service: ServiceId(2),
        slot: TaskSlot::Number(1),
        spec: 1,
        desired: TaskState::Running,
        granted: None,
        job_iteration: None,
        group: None,
        sandbox: None,
        data: Vec::new(),
    };
    let payload = AssignedPayload {
        id: PayloadId(3),
        version: 1,
        kind: PayloadKind::Secret,
        templated: false,
        data: SensitiveBytes::new(value.clone()),
    };
    let update = AssignmentUpdate {
        results_in: 1,
        tasks: vec![task],
        payloads: vec![payload],
        payloads_removed: vec![(PayloadId(4), 2)],
        ..AssignmentUpdate::default()
    };
    let sample = LoadSample { cpu_millis: Some(1_500), open_connections: 3, ..LoadSample::default() };
    let load = LoadReport {
        node: sample,
        tasks: vec![(TaskId(1), sample)],
        sent_at: Timestamp(5),
        ..LoadReport::default()
    };
    let report = TaskReport { task: TaskId(1), status: TaskStatus::default() };
    let line = LogLine { task: TaskId(1), at: Timestamp(5), stream: LogStream::Stderr, data: vec![b'x'] };
    vec![
        seed(0, &NodeJoinRequest::RootCertificate),
        seed(0, &NodeJoinRequest::Certificate(request)),
        seed(1, &NodeJoinResponse::Certificate(issued)),
        seed(1, &NodeJoinResponse::Refused { reason: "no".into() }),
        seed(2, &RenewRequest { csr: vec![1, 2, 3] }),
        seed(3, &NodeMessage::Describe { description, addr: "10.0.0.1:2377".into(), seal }),
        seed(3, &NodeMessage::Pong),
        seed(3, &NodeMessage::Reports { number: 1, reports: vec![report] }),
        seed(3, &NodeMessage::Load(load)),
        seed(4, &ManagerMessage::Welcome),
        seed(4, &ManagerMessage::NotLeader { leader: Some(known) }),
        seed(4, &ManagerMessage::Membership(membership)),
        seed(4, &ManagerMessage::Assignments(update)),
        seed(7, &LogRequest { tasks: [(TaskId(1), None)].into(), stdout: true, ..LogRequest::default() }),
        seed(8, &LogMessage::Line(line)),
        seed(9, &MeshUpdate::default()),
        [&[10], &value[..]].concat(),
        seed(11, &mesh),
        seed(18, &BlobRequest::Keep { digests: [[1; 32]].into() }),
        seed(12, &MeshResponse::Open),
        seed(12, &MeshResponse::Refused { reason: "no".into() }),
    ]
}

fn seed<T: Serialize>(kind: u8, message: &T) -> Vec<u8> {
    [vec![kind], codec::encode(message)].concat()
}
