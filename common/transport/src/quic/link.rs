//! One open connection to a known peer: its streams, its datagrams, and whether the peer still responds.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use model::limits::{GOSSIP_DATAGRAM_BYTES_MAX, PROOF_WAIT, STREAMS_PER_CONNECTION_MAX};
use model::time::{Clock, Monotonic, Timestamp};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::close::{CloseReason, ConnectFailure, explain};
use crate::{Lane, PeerIdentity, StreamKind, TransportStream};

/// How long before the expiry of a peer's certificate both nodes authenticate again, so that their connections stay
/// open.
const PROOF_LEAD: Duration = Duration::from_secs(120);
/// Maximum number of streams that a peer can have open on a connection other than `Lane::Control`. Each connection
/// through the routing mesh uses one stream.
const RAISED_STREAMS_MAX: u32 = 32_768;
/// How long a node waits to open a stream while the peer allows no further streams.
const STREAM_OPEN_WAIT: Duration = Duration::from_secs(1);
/// Interval at which `responds` checks for a response.
const RESPONSE_CHECK_PERIOD: Duration = Duration::from_millis(2);

/// Number of periodic checks without a packet after which a connection of `Lane::Mesh` without streams is closed. QUIC's
/// own idle time is too long there: a new stream would assume that the peer is still reachable.
const MESH_IDLE_TICKS: u32 = 10;

/// First byte of a datagram with a payload.
const PAYLOAD: u8 = 1;
/// First byte of a probe, a datagram without a payload. It only triggers an acknowledgement, which QUIC sends
/// automatically.
const PROBE: u8 = 2;
/// Minimum time between two writes that are recorded in `LinkActivity`, except on `Lane::Control`. Recording each write
/// would cost too much processor time. The value is much lower than the time after which a peer counts as unresponsive.
const WRITE_NOTE_PAUSE: Duration = Duration::from_millis(20);
/// Error code with which a node resets a stream that is dropped before its sending side was shut down.
const BROKEN_OFF: quinn::VarInt = quinn::VarInt::from_u32(1);

/// An open connection to a peer.
pub(super) struct PeerLink {
    pub connection: quinn::Connection,
    pub peer: PeerIdentity,
    pub lane: Lane,
    /// Set if this node has opened the connection.
    pub dialled: bool,
    /// Time at which the connection was established.
    pub since: Monotonic,
    /// Time until which the last authentication of the peer is valid. If the peer does not authenticate again, the
    /// connection is closed at most `PROOF_WAIT` later.
    expires: AtomicU64,
    /// Set if the certificate of the peer is no longer valid, and the peer was only recognized by its key.
    key_only: AtomicBool,
    /// Determines when the peer must authenticate again.
    proof: Mutex<ProofState>,
    clock: Arc<dyn Clock>,
    /// Number of open streams on the connection.
    streams: AtomicUsize,
    /// Maximum number of streams that this node allows the peer to have open at the same time.
    allowed: AtomicU32,
    /// Set while `probe` waits for a response, so that only one call at a time sends a probe.
    probing: AtomicBool,
    /// Number of received packets, plus one, at the time when the peer was found to be unresponsive. Any further packet
    /// proves that the peer responds again. 0 if the peer has always responded.
    silent_at: AtomicU64,
    /// Except on `Lane::Control`: time of the last write that was recorded in `activity`, in milliseconds after `since`.
    written_ms: AtomicU64,
    activity: Mutex<LinkActivity>,
}

/// Recent traffic of a connection, which shows whether the peer responds. Based on the number of received packets.
#[derive(Default)]
struct LinkActivity {
    /// Time of the first packet that was sent and not answered yet, and the number of packets that had been received by
    /// then.
    unanswered: Option<(Monotonic, u64)>,
    /// Number of received packets at the last periodic check.
    at_tick: u64,
    /// Number of periodic checks in a row that found no new packet.
    quiet_ticks: u32,
    /// Time since which the connection has had no open stream, while another connection to the peer is used for new
    /// streams.
    unused: Option<Monotonic>,
}

/// Determines whether and how urgently a peer must authenticate again.
#[derive(Default)]
struct ProofState {
    /// Set if this node's certificate or its trusted roots have changed since the last authentication.
    requested: bool,
    /// Set if this node no longer trusts a root certificate that it trusted before. The connection is then closed if
    /// the peer cannot authenticate again.
    invalidated: bool,
    /// Time at which the authentication expired, or at which a necessary attempt to repeat it failed. The connection is
    /// closed at most `PROOF_WAIT` later, unless the peer authenticates again.
    missed: Option<Monotonic>,
    /// Set if one of the nodes has rejected the other's certificate, so that waiting for another attempt is pointless.
    refused: bool,
}

/// State of a peer's authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProofStatus {
    /// The authentication is valid.
    Valid,
    /// The peer must authenticate again. The connection remains usable until the state changes to `Expired`.
    NeedsRenewal,
    /// The authentication is no longer valid, and the peer has not authenticated again in time, or was rejected. The
    /// connection must be closed.
    Expired,
}

/// Result of a peer's authentication.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerProof {
    /// Time at which the authentication expires.
    pub until: Timestamp,
    /// Set if the peer's certificate is no longer valid, and the peer was only recognized by its key.
    pub key_only: bool,
}

/// Result of the periodic check whether a peer responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkHealth {
    /// The peer responds, or the connection is unused.
    Responsive,
    /// Streams are open but nothing was received since the last check, so a probe must be sent.
    NeedsProbe,
    /// The peer does not respond, so the connection must be closed.
    Unresponsive,
    /// The peer does not respond, but the streams of tasks wait for its return. New streams must use another connection.
    Interrupted,
    /// The connection is no longer needed.
    Idle,
}

impl PeerLink {
    pub fn new(
        connection: quinn::Connection,
        peer: PeerIdentity,
        lane: Lane,
        dialled: bool,
        proved: PeerProof,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            connection,
            peer,
            lane,
            dialled,
            since: clock.monotonic(),
            expires: AtomicU64::new(proved.until.0),
            key_only: AtomicBool::new(proved.key_only),
            proof: Mutex::default(),
            clock,
            streams: AtomicUsize::new(0),
            allowed: AtomicU32::new(STREAMS_PER_CONNECTION_MAX),
            probing: AtomicBool::new(false),
            silent_at: AtomicU64::new(0),
            written_ms: AtomicU64::new(0),
            activity: Mutex::new(LinkActivity::default()),
        }
    }

    /// Returns the current address of the peer. IPv4 addresses are never returned in IPv6 notation.
    pub fn addr(&self) -> SocketAddr {
        let addr = self.connection.remote_address();
        SocketAddr::new(addr.ip().to_canonical(), addr.port())
    }

    pub fn is_open(&self) -> bool {
        self.connection.close_reason().is_none()
    }

    /// Returns `true` if new streams can use this connection: it is open, and if the peer was found to be unresponsive,
    /// it has sent something since.
    pub fn is_usable(&self) -> bool {
        let silent_at = self.silent_at.load(Ordering::Relaxed);
        self.is_open() && (silent_at == 0 || silent_at != self.received() + 1)
    }

    pub fn has_streams(&self) -> bool {
        self.streams.load(Ordering::Relaxed) > 0
    }

    /// Stops using this connection for new streams, because the peer does not respond. The peer may only be busy
    /// temporarily, so open streams remain. If the peer stays unresponsive, `check` reports it. Without open streams,
    /// the connection is closed immediately, unless it may still have to deliver the last bytes of a task's stream.
    pub fn set_aside(&self) {
        if self.has_streams() || self.lane == Lane::Mesh {
            self.silent_at.store(self.received() + 1, Ordering::Relaxed);
        } else {
            self.close(CloseReason::Unresponsive);
        }
    }

    /// Returns `true` if the peer can open this kind of stream on this connection.
    pub fn allows(&self, kind: StreamKind) -> bool {
        kind.can_be_opened_by(Some(self.peer.role))
            && kind.lane() == self.lane
            && (!self.is_key_only() || is_open_to_key_only(kind))
    }

    /// Returns `true` if the peer's certificate is no longer valid, and the peer was only recognized by its key.
    pub fn is_key_only(&self) -> bool {
        self.key_only.load(Ordering::Relaxed)
    }

    /// Records that the peer has authenticated with a valid certificate on another connection.
    pub fn proof_succeeded(&self, until: Timestamp) {
        self.expires.store(until.0, Ordering::Relaxed);
        self.key_only.store(false, Ordering::Relaxed);
        *self.proof.lock().expect("no holder panics") = ProofState::default();
    }

    /// Requests that the peer authenticates again. The connection stays usable in the meantime. If `invalidated` is
    /// set, it is closed if the peer cannot authenticate again. Otherwise, the previous authentication remains valid
    /// until it expires.
    pub fn request_proof(&self, invalidated: bool) {
        let mut proof = self.proof.lock().expect("no holder panics");
        proof.requested = true;
        proof.invalidated |= invalidated;
    }

    /// Records that an attempt to authenticate the peer again has failed. Has no effect before the previous
    /// authentication expires, unless this node no longer trusts one of its earlier root certificates. `refused` means
    /// that one of the nodes has rejected the other's certificate, so the peer was not only unreachable.
    pub fn proof_failed(&self, refused: bool) {
        let now = self.clock.monotonic();
        let mut proof = self.proof.lock().expect("no holder panics");
        if proof.invalidated {
            proof.missed.get_or_insert(now);
        }
        proof.refused |= refused && proof.missed.is_some();
    }

    /// Returns the state of the peer's authentication.
    pub fn proof_status(&self, now: Monotonic, wall: Timestamp) -> ProofStatus {
        let expires = Timestamp(self.expires.load(Ordering::Relaxed));
        let mut proof = self.proof.lock().expect("no holder panics");
        if wall > expires {
            proof.missed.get_or_insert(now);
        }
        match proof.missed {
            Some(since) if proof.refused || now.since(since) >= PROOF_WAIT => ProofStatus::Expired,
            Some(_) => ProofStatus::NeedsRenewal,
            None if proof.requested || wall.plus(PROOF_LEAD) > expires => ProofStatus::NeedsRenewal,
            None => ProofStatus::Valid,
        }
    }

    pub fn close(&self, close: CloseReason) {
        close.apply(&self.connection);
    }

    /// Opens a stream and sends its kind as the first byte.
    pub async fn open(self: &Arc<Self>, kind: StreamKind) -> Result<TransportStream, ConnectFailure> {
        let opened = timeout(STREAM_OPEN_WAIT, async {
            let (mut send, recv) = self.connection.open_bi().await?;
            // Setting the priority only fails if the connection is lost, which the next call reports.
            let _ = send.set_priority(kind.priority());
            send.write_all(&[kind as u8]).await.map_err(|error| match error {
                quinn::WriteError::ConnectionLost(error) => error,
                _ => quinn::ConnectionError::LocallyClosed,
            })?;
            Ok::<_, quinn::ConnectionError>((send, recv))
        });
        match opened.await {
            Ok(Ok((send, recv))) => {
                self.note_sent();
                Ok(self.stream(send, recv, kind))
            }
            Ok(Err(error)) => Err(explain(&error).reported_by(self.peer.role)),
            Err(_) => Err(ConnectFailure::Unreachable("the peer does not allow another stream yet".into())),
        }
    }

    /// Wraps a stream that this node or the peer has opened, so that it counts as open until it is dropped.
    pub fn stream(
        self: &Arc<Self>,
        send: quinn::SendStream,
        recv: quinn::RecvStream,
        kind: StreamKind,
    ) -> TransportStream {
        let open = self.streams.fetch_add(1, Ordering::Relaxed) + 1;
        if self.lane != Lane::Control {
            self.raise_stream_limit(open);
        }
        Arc::new(StreamGuard(Some(self.clone()))).stream(send, recv, kind)
    }

    /// Doubles the peer's stream limit when half of it is in use. The limit is not at its maximum from the start,
    /// because QUIC allocates memory for each permitted stream.
    fn raise_stream_limit(&self, open: usize) {
        let allowed = self.allowed.load(Ordering::Relaxed);
        if open < allowed as usize / 2 || allowed >= RAISED_STREAMS_MAX {
            return;
        }
        let more = (allowed * 2).min(RAISED_STREAMS_MAX);
        if self.allowed.compare_exchange(allowed, more, Ordering::Relaxed, Ordering::Relaxed).is_ok() {
            self.connection.set_max_concurrent_bi_streams(more.into());
        }
    }

    /// Sends a datagram without waiting. If the send buffer is full, the oldest datagram in it is dropped.
    pub fn send_datagram(&self, payload: &[u8]) {
        debug_assert!(payload.len() <= GOSSIP_DATAGRAM_BYTES_MAX);
        let mut bytes = BytesMut::with_capacity(1 + payload.len());
        bytes.put_u8(PAYLOAD);
        bytes.put_slice(payload);
        let _ = self.connection.send_datagram(bytes.freeze());
        self.note_sent();
    }

    /// Sends a datagram that only triggers an acknowledgement.
    pub fn send_probe(&self) {
        let _ = self.connection.send_datagram(Bytes::from_static(&[PROBE]));
        self.note_sent();
    }

    /// Returns the payload of a received datagram, or `None` for probes and unknown datagrams.
    pub fn payload(mut datagram: Bytes) -> Option<Bytes> {
        match datagram.first() {
            Some(&PAYLOAD) => Some(datagram.split_off(1)),
            _ => None,
        }
    }

    /// Returns `true` if this node has sent something at least `silence` ago and received nothing since.
    pub fn is_silent(&self, silence: Duration) -> bool {
        let received = self.received();
        let marks = self.activity.lock().expect("no holder panics");
        matches!(marks.unanswered, Some((since, count))
            if count == received && self.clock.monotonic().since(since) >= silence)
    }

    /// Sends a probe, and stops using the connection for new streams if the peer does not respond in time.
    pub async fn probe(&self, silence: Duration) {
        if self.probing.swap(true, Ordering::Relaxed) {
            return;
        }
        let received = self.received();
        self.send_probe();
        tokio::time::sleep(silence.max(3 * self.connection.rtt())).await;
        if received == self.received() {
            self.set_aside();
        }
        self.probing.store(false, Ordering::Relaxed);
    }

    /// Returns `true` as soon as the peer responds to a probe. Otherwise, stops using the connection for new streams.
    pub async fn responds(&self, silence: Duration) -> bool {
        let received = self.received();
        self.send_probe();
        let response = async {
            while self.is_open() && self.received() == received {
                tokio::time::sleep(RESPONSE_CHECK_PERIOD).await;
            }
        };
        if timeout(silence.max(3 * self.connection.rtt()), response).await.is_err() {
            self.set_aside();
        }
        self.is_usable()
    }

    /// Returns the number of packets that were received on this connection.
    pub fn received(&self) -> u64 {
        self.connection.stats().udp_rx.datagrams
    }

    /// Checks whether the peer still responds. Must be called periodically.
    pub fn check(&self, silence: Duration) -> LinkHealth {
        let is_silent = self.is_silent(silence);
        let received = self.received();
        let mut marks = self.activity.lock().expect("no holder panics");
        let is_quiet = received == std::mem::replace(&mut marks.at_tick, received);
        marks.quiet_ticks = if is_quiet { marks.quiet_ticks + 1 } else { 0 };
        // After this node was suspended, for example in standby, packets from the peer may still be waiting to be
        // read. The peer therefore only counts as unresponsive after two checks without a new packet.
        let is_unresponsive = is_silent && marks.quiet_ticks > 1;
        let is_mesh = self.lane == Lane::Mesh;
        match () {
            () if is_mesh && !self.has_streams() && marks.quiet_ticks >= MESH_IDLE_TICKS => LinkHealth::Idle,
            () if is_mesh && is_unresponsive => LinkHealth::Interrupted,
            () if is_unresponsive => LinkHealth::Unresponsive,
            () if is_quiet && self.has_streams() => LinkHealth::NeedsProbe,
            () => LinkHealth::Responsive,
        }
    }

    /// Returns how long this connection has had no open stream. Returns zero unless `is_surplus` is set, which means
    /// that new streams use another connection. Must be called periodically, because the time is measured from the
    /// first call that finds no open stream.
    pub fn unused_for(&self, is_surplus: bool) -> Duration {
        let now = self.clock.monotonic();
        let mut marks = self.activity.lock().expect("no holder panics");
        if !is_surplus || self.has_streams() {
            marks.unused = None;
            return Duration::ZERO;
        }
        now.since(*marks.unused.get_or_insert(now))
    }

    /// Records a write to a stream with `note_sent`. Only `Lane::Control` records each write: the others can have
    /// thousands per second, and reading the packet count costs as much as the write. A missing response is then
    /// noticed a few milliseconds later, which does not matter.
    fn note_written(&self) {
        if self.lane != Lane::Control {
            let now = self.clock.monotonic().since(self.since).as_millis() as u64;
            let last = self.written_ms.load(Ordering::Relaxed);
            if last != 0 && now < last + WRITE_NOTE_PAUSE.as_millis() as u64 {
                return;
            }
            self.written_ms.store(now, Ordering::Relaxed);
        }
        self.note_sent();
    }

    /// Records that this node has sent something, so that a missing response is noticed.
    fn note_sent(&self) {
        let received = self.received();
        let mut marks = self.activity.lock().expect("no holder panics");
        match marks.unanswered {
            Some((_, count)) if count == received => {}
            _ => marks.unanswered = Some((self.clock.monotonic(), received)),
        }
    }
}

/// Returns `true` if a peer that was only recognized by its key can open this kind of stream. Such a peer can only
/// renew its certificate. Managers can also use Raft and send requests to other managers, because without a working
/// Raft group, no node could get a certificate.
fn is_open_to_key_only(kind: StreamKind) -> bool {
    match kind {
        StreamKind::Renew
        | StreamKind::Raft
        | StreamKind::RaftAppend
        | StreamKind::RaftSnapshot
        | StreamKind::Manager => true,
        StreamKind::Join
        | StreamKind::Session
        | StreamKind::Logs
        | StreamKind::Mesh
        | StreamKind::Attach
        | StreamKind::Lease
        | StreamKind::Engine
        | StreamKind::ImageRequest
        | StreamKind::ImagePlan
        | StreamKind::ImageSend
        | StreamKind::ImageTransfer
        | StreamKind::VolumeBackup
        | StreamKind::VolumeOrder
        | StreamKind::VolumeTransfer
        | StreamKind::Blob
        | StreamKind::WayBack
        | StreamKind::Api => false,
    }
}

/// Guard that both halves of a stream hold. The stream counts as open until both are dropped.
pub(super) struct StreamGuard(Option<Arc<PeerLink>>);

impl StreamGuard {
    /// Creates a guard that all streams of one client without a certificate share. The caller finds out whether streams
    /// are open by the number of references to the guard.
    pub fn without_certificate() -> Arc<Self> {
        Arc::new(Self(None))
    }

    pub fn stream(
        self: Arc<Self>,
        send: quinn::SendStream,
        recv: quinn::RecvStream,
        kind: StreamKind,
    ) -> TransportStream {
        TransportStream {
            send: Box::new(SendHalf {
                stream: send,
                in_use: self.clone(),
                breaks_off: kind.resets_when_dropped(),
            }),
            recv: Box::new(RecvHalf { stream: recv, _in_use: self }),
        }
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        if let Some(link) = &self.0 {
            link.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

struct SendHalf {
    stream: quinn::SendStream,
    in_use: Arc<StreamGuard>,
    /// Set if dropping the stream must reset it, so that the peer detects the interruption.
    breaks_off: bool,
}

impl Drop for SendHalf {
    fn drop(&mut self) {
        if self.breaks_off {
            let _ = self.stream.reset(BROKEN_OFF); // fails if the stream has already ended
        }
    }
}

impl AsyncWrite for SendHalf {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = AsyncWrite::poll_write(Pin::new(&mut self.stream), context, bytes);
        if let Some(link) = &self.in_use.0 {
            link.note_written();
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ended = Pin::new(&mut self.stream).poll_shutdown(context);
        if matches!(ended, Poll::Ready(Ok(()))) {
            self.breaks_off = false;
        }
        ended
    }
}

struct RecvHalf {
    stream: quinn::RecvStream,
    _in_use: Arc<StreamGuard>,
}

impl AsyncRead for RecvHalf {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.stream), context, buffer)
    }
}
