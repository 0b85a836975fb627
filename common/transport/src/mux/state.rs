//! The streams of one shared connection, their flow control, and the frames that wait to be sent.
//!
//! This module performs no input or output. `receive` applies the frames of the peer, and checks all rules.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::task::{Poll, Waker};

use tokio::io::ReadBuf;

use super::frame::{Frame, FrameError, FrameKind, write_header};
use super::{MuxLane, MuxRole};

/// Bytes that a peer can send on a stream before the application has read them.
pub const WINDOW_BYTES: usize = 128 << 10;
/// Additional window of a stream on the bulk lane, which keeps a distant peer busy.
const BULK_WINDOW_BYTES: usize = 2 << 20;
/// Maximum number of streams with the additional window.
const BULK_WINDOWS_MAX: usize = 32;
/// A stream moves to the bulk lane after this number of consecutive writes of at least `LARGE_WRITE_BYTES`.
const LARGE_WRITES_MIN: u8 = 16;
const LARGE_WRITE_BYTES: usize = 16 << 10;
/// Writers wait while this number of bytes waits to be sent on their lane.
const UNSENT_BYTES: usize = 128 << 10;
/// Frames without data never wait. If the peer does not read them, the connection is closed at this number of bytes.
const UNSENT_BYTES_MAX: usize = 16 << 20;
/// Maximum number of unread bytes of all streams. Beyond it, the streams that have waited longest are reset.
pub const UNREAD_BYTES_MAX: usize = 256 << 20;
/// Maximum number of open streams. Further streams are reset.
const STREAMS_MAX: usize = 65_536;

#[derive(Default)]
pub struct MuxState {
    streams: HashMap<u32, StreamState>,
    /// ID of the next stream that this side opens. The two sides use odd and even IDs.
    next_stream: u32,
    /// The last stream that the peer has opened.
    peer_stream: u32,
    accepts_streams: bool,
    unaccepted: VecDeque<u32>,
    acceptor: Option<Waker>,
    lanes: [LaneState; 2],
    unread_bytes: usize,
    bulk_windows: usize,
    /// Number of frames that have arrived, which shows whether the peer responds.
    pub received_frames: u64,
    /// `true` after either side has found a large transfer.
    pub wants_bulk: bool,
    pub is_retired: bool,
    pub is_peer_retired: bool,
    pub is_closed: bool,
}

#[derive(Default)]
struct LaneState {
    is_connected: bool,
    unsent: Vec<u8>,
    sender: Option<Waker>,
    /// Streams that wait until `unsent` has room.
    blocked: Vec<u32>,
}

#[derive(Default)]
struct StreamState {
    unread: VecDeque<u8>,
    /// The value of `received_frames` at which `unread` was last read or empty.
    unread_since: u64,
    /// Bytes that the peer can still send.
    window: usize,
    /// Bytes that were read, and that the peer has not received as credit yet.
    uncredited: usize,
    has_bulk_window: bool,
    /// Bytes that this side can still send.
    credit: usize,
    lane: MuxLane,
    is_moving: bool,
    is_blocked: bool,
    large_writes: u8,
    /// Only a part of a large write was accepted. Its rest counts as large, so that it does not reset `large_writes`.
    is_in_large_write: bool,
    has_sent_end: bool,
    has_received_end: bool,
    is_reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl StreamState {
    fn new() -> Self {
        Self { window: WINDOW_BYTES, credit: WINDOW_BYTES, ..Self::default() }
    }

    fn reset(&mut self) {
        self.is_reset = true;
        wake(&mut self.reader);
        wake(&mut self.writer);
    }
}

impl LaneState {
    fn send(&mut self, stream: u32, kind: FrameKind, number: usize) {
        write_header(&mut self.unsent, stream, kind, number);
        wake(&mut self.sender);
    }
}

const MAIN: usize = MuxLane::Main as usize;

impl MuxState {
    pub fn new(role: MuxRole) -> Self {
        let next_stream = if role == MuxRole::Server { 2 } else { 1 };
        Self { next_stream, accepts_streams: role != MuxRole::Client, ..Self::default() }
    }

    /// Returns `None` if the connection takes no more streams.
    pub fn open(&mut self) -> Option<u32> {
        if self.next_stream > u32::MAX - 2 {
            self.retire();
        }
        if self.is_retired || self.is_closed || self.streams.len() >= STREAMS_MAX {
            return None;
        }
        let id = self.next_stream;
        self.next_stream += 2;
        self.streams.insert(id, StreamState::new());
        self.lanes[MAIN].send(id, FrameKind::Open, 0);
        Some(id)
    }

    pub fn poll_accept(&mut self, waker: &Waker) -> Poll<Option<u32>> {
        match self.unaccepted.pop_front() {
            None if !self.is_closed => wait(&mut self.acceptor, waker),
            next => Poll::Ready(next),
        }
    }

    pub fn poll_read(&mut self, id: u32, buffer: &mut ReadBuf<'_>, waker: &Waker) -> Poll<io::Result<()>> {
        let stream = self.streams.get_mut(&id).expect("a stream exists until it is dropped");
        if stream.unread.is_empty() {
            return match (stream.has_received_end, stream.is_reset) {
                (true, _) => Poll::Ready(Ok(())),
                (false, true) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
                (false, false) => wait(&mut stream.reader, waker),
            };
        }
        let count = stream.unread.len().min(buffer.remaining());
        let (first, second) = stream.unread.as_slices();
        buffer.put_slice(&first[..count.min(first.len())]);
        buffer.put_slice(&second[..count.saturating_sub(first.len())]);
        stream.unread.drain(..count);
        if stream.unread.is_empty() && !stream.has_bulk_window {
            stream.unread = VecDeque::new(); // idle streams need no memory
        }
        self.unread_bytes -= count;
        stream.unread_since = self.received_frames;
        stream.uncredited += count;
        if stream.uncredited >= WINDOW_BYTES / 2 && !stream.has_received_end {
            stream.window += stream.uncredited;
            self.lanes[MAIN].send(id, FrameKind::Credit, std::mem::take(&mut stream.uncredited));
        }
        Poll::Ready(Ok(()))
    }

    pub fn poll_write(&mut self, id: u32, bytes: &[u8], waker: &Waker) -> Poll<io::Result<usize>> {
        let stream = self.streams.get_mut(&id).expect("a stream exists until it is dropped");
        if stream.is_reset || stream.has_sent_end {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if stream.large_writes >= LARGE_WRITES_MIN && stream.lane == MuxLane::Main && !stream.is_moving {
            if self.lanes[MuxLane::Bulk as usize].is_connected {
                stream.is_moving = true;
                self.lanes[MAIN].send(id, FrameKind::Move, 0);
            } else if !std::mem::replace(&mut self.wants_bulk, true) {
                self.lanes[MAIN].send(0, FrameKind::WantBulk, 0);
            }
        }
        let lane = &mut self.lanes[stream.lane as usize];
        let is_full = lane.unsent.len() >= UNSENT_BYTES;
        if is_full && !std::mem::replace(&mut stream.is_blocked, true) {
            lane.blocked.push(id);
        }
        if is_full || stream.is_moving || stream.credit == 0 {
            return wait(&mut stream.writer, waker);
        }
        let count = bytes.len().min(stream.credit).min(UNSENT_BYTES);
        stream.credit -= count;
        let is_large = bytes.len() >= LARGE_WRITE_BYTES || stream.is_in_large_write;
        stream.is_in_large_write = is_large && count < bytes.len();
        stream.large_writes = if is_large { stream.large_writes.saturating_add(1) } else { 0 };
        lane.send(id, FrameKind::Data, count);
        lane.unsent.extend_from_slice(&bytes[..count]);
        Poll::Ready(Ok(count))
    }

    /// Sends the end of the stream's data.
    pub fn end(&mut self, id: u32) {
        let stream = self.streams.get_mut(&id).expect("a stream exists until it is dropped");
        if !std::mem::replace(&mut stream.has_sent_end, true) && !stream.is_reset {
            self.lanes[stream.lane as usize].send(id, FrameKind::End, 0);
        }
    }

    /// Removes a stream that the application has dropped.
    pub fn remove(&mut self, id: u32) {
        let Some(stream) = self.streams.remove(&id) else { return };
        self.unread_bytes -= stream.unread.len();
        self.bulk_windows -= usize::from(stream.has_bulk_window);
        let is_complete = stream.has_sent_end && stream.has_received_end;
        if !is_complete && !stream.is_reset {
            // The reset uses the lane of the data, so that it cannot overtake the data.
            self.lanes[stream.lane as usize].send(id, FrameKind::Reset, 0);
        }
        self.wake_if_finished();
    }

    pub fn receive(&mut self, frame: &Frame<'_>) -> Result<(), FrameError> {
        self.received_frames += 1;
        if self.lanes.iter().any(|lane| lane.unsent.len() > UNSENT_BYTES_MAX) {
            return Err(FrameError("the peer does not read"));
        }
        let id = frame.stream;
        match (frame.kind, self.streams.get_mut(&id)) {
            (FrameKind::Open, _) => self.receive_open(id)?,
            (FrameKind::WantBulk, _) => self.wants_bulk = true,
            (FrameKind::Retire, _) => {
                self.is_peer_retired = true;
                self.retire();
                self.wake_if_finished();
            }
            // Frames can cross the reset of their stream.
            (_, None | Some(StreamState { is_reset: true, .. })) => {}
            (FrameKind::Data, Some(stream)) => {
                let left = stream.window.checked_sub(frame.body.len()).filter(|_| !stream.has_received_end);
                stream.window = left.ok_or(FrameError("data exceeds the window of its stream"))?;
                if stream.unread.is_empty() {
                    stream.unread_since = self.received_frames;
                }
                self.unread_bytes += frame.body.len();
                stream.unread.extend(frame.body);
                wake(&mut stream.reader);
                if self.unread_bytes > UNREAD_BYTES_MAX {
                    self.reset_stalled_streams();
                }
            }
            (FrameKind::End, Some(stream)) => {
                stream.has_received_end = true;
                wake(&mut stream.reader);
            }
            (FrameKind::Reset, Some(stream)) => stream.reset(),
            (FrameKind::Credit, Some(stream)) => {
                stream.credit = stream.credit.saturating_add(frame.number);
                wake(&mut stream.writer);
            }
            (FrameKind::Move, Some(stream)) => {
                self.lanes[MAIN].send(id, FrameKind::Moved, 0);
                if !stream.has_bulk_window && self.bulk_windows < BULK_WINDOWS_MAX {
                    self.bulk_windows += 1;
                    stream.has_bulk_window = true;
                    stream.window += BULK_WINDOW_BYTES;
                    self.lanes[MAIN].send(id, FrameKind::Credit, BULK_WINDOW_BYTES);
                }
            }
            (FrameKind::Moved, Some(stream)) => {
                if !std::mem::take(&mut stream.is_moving) {
                    return Err(FrameError("the stream is not moving"));
                }
                stream.lane = MuxLane::Bulk;
                wake(&mut stream.writer);
            }
        }
        Ok(())
    }

    /// Frees a quarter of `UNREAD_BYTES_MAX`, so that clients that do not read cannot harm the others.
    fn reset_stalled_streams(&mut self) {
        let mut stalled: Vec<_> =
            self.streams.iter_mut().filter(|(_, stream)| !stream.unread.is_empty()).collect();
        stalled.sort_unstable_by_key(|(_, stream)| stream.unread_since);
        for (id, stream) in stalled {
            if self.unread_bytes <= UNREAD_BYTES_MAX / 4 * 3 {
                break;
            }
            self.unread_bytes -= std::mem::take(&mut stream.unread).len();
            stream.has_received_end = false; // the data is no longer complete
            stream.reset();
            self.lanes[stream.lane as usize].send(*id, FrameKind::Reset, 0);
        }
    }

    fn receive_open(&mut self, id: u32) -> Result<(), FrameError> {
        let is_valid = id > self.peer_stream && id % 2 != self.next_stream % 2;
        if !is_valid || !self.accepts_streams || self.is_peer_retired {
            return Err(FrameError("unexpected stream"));
        }
        self.peer_stream = id;
        if self.streams.len() >= STREAMS_MAX {
            self.lanes[MAIN].send(id, FrameKind::Reset, 0);
        } else {
            self.streams.insert(id, StreamState::new());
            self.unaccepted.push_back(id);
            wake(&mut self.acceptor);
        }
        Ok(())
    }

    /// Returns `false` if the lane already has a connection.
    pub fn connect(&mut self, lane: MuxLane) -> bool {
        !std::mem::replace(&mut self.lanes[lane as usize].is_connected, true)
    }

    /// Exchanges the empty buffer `sent` for the next bytes to send. Returns `false` if no more bytes will follow.
    pub fn poll_unsent(&mut self, lane: MuxLane, sent: &mut Vec<u8>, waker: &Waker) -> Poll<bool> {
        let is_finished = self.is_finished();
        let lane = &mut self.lanes[lane as usize];
        if lane.unsent.is_empty() {
            return if is_finished { Poll::Ready(false) } else { wait(&mut lane.sender, waker) };
        }
        std::mem::swap(&mut lane.unsent, sent);
        for id in lane.blocked.drain(..) {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.is_blocked = false;
                wake(&mut stream.writer);
            }
        }
        Poll::Ready(true)
    }

    pub fn retire(&mut self) {
        if !std::mem::replace(&mut self.is_retired, true) {
            self.lanes[MAIN].send(0, FrameKind::Retire, 0);
        }
    }

    pub fn close(&mut self) {
        self.is_closed = true;
        self.streams.values_mut().for_each(StreamState::reset);
        wake(&mut self.acceptor);
    }

    pub fn open_streams(&self) -> usize {
        self.streams.len()
    }

    /// Returns `true` if no stream is open, and neither side can open another one.
    fn is_finished(&self) -> bool {
        self.is_retired && self.is_peer_retired && self.streams.is_empty()
    }

    fn wake_if_finished(&mut self) {
        if self.is_finished() {
            self.lanes.iter_mut().for_each(|lane| wake(&mut lane.sender));
        }
    }
}

fn wake(slot: &mut Option<Waker>) {
    if let Some(waker) = slot.take() {
        waker.wake();
    }
}

fn wait<T>(slot: &mut Option<Waker>, waker: &Waker) -> Poll<T> {
    *slot = Some(waker.clone());
    Poll::Pending
}
