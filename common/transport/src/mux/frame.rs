//! Frames of a shared connection.
//!
//! Pure. A frame begins with eight bytes: the stream (4), the kind (1) and a number (3). Only `Data` has a body.

const HEADER_BYTES: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// Begins a stream.
    Open,
    /// Bytes of a stream. The number is the length of the body.
    Data,
    /// The sender has no more data for the stream.
    End,
    /// The sender has dropped the stream. Without an earlier `End`, its data is incomplete.
    Reset,
    /// Permits the receiver to send this number of additional bytes on the stream.
    Credit,
    /// The sender continues the stream on the bulk lane, as soon as it has received `Moved`.
    Move,
    /// Confirms that all data before `Move` has arrived, so that data on the bulk lane cannot overtake it.
    Moved,
    /// The sender has a large transfer, and the connection has no bulk lane.
    WantBulk,
    /// The sender opens no more streams. The receiver responds with the same frame.
    Retire,
}

impl FrameKind {
    const ALL: [Self; 9] = [
        Self::Open,
        Self::Data,
        Self::End,
        Self::Reset,
        Self::Credit,
        Self::Move,
        Self::Moved,
        Self::WantBulk,
        Self::Retire,
    ];
}

/// The peer has broken a rule of the protocol. The connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid frame on a shared connection: {0}")]
pub struct FrameError(pub &'static str);

/// A frame, or a part of the body of a `Data` frame.
#[derive(Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    pub stream: u32,
    pub kind: FrameKind,
    pub number: usize,
    pub body: &'a [u8],
}

/// Appends the header of a frame. `number` must be less than 2²⁴.
pub fn write_header(out: &mut Vec<u8>, stream: u32, kind: FrameKind, number: usize) {
    debug_assert!(number < 1 << 24);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(&((kind as u32) << 24 | number as u32).to_be_bytes());
}

/// Splits the bytes of one lane into frames. Returns bodies as they arrive, so that it needs no buffer.
#[derive(Debug, Default)]
pub struct FrameParser {
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// Bytes that are missing from the body of the current `Data` frame.
    body_bytes: usize,
}

impl FrameParser {
    /// Removes the next frame from `bytes`. Returns `None` if more bytes are needed.
    pub fn next<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<Frame<'a>>, FrameError> {
        if self.body_bytes == 0 {
            let part = take(bytes, HEADER_BYTES - self.header_bytes);
            self.header[self.header_bytes..][..part.len()].copy_from_slice(part);
            self.header_bytes = (self.header_bytes + part.len()) % HEADER_BYTES;
            if part.is_empty() || self.header_bytes > 0 {
                return Ok(None);
            }
        } else if bytes.is_empty() {
            return Ok(None);
        }
        let [a, b, c, d, kind, high, middle, low] = self.header;
        let kind = *FrameKind::ALL.get(usize::from(kind)).ok_or(FrameError("unknown kind"))?;
        let number = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind == FrameKind::Data && self.body_bytes == 0 {
            self.body_bytes = number;
        }
        let body = take(bytes, self.body_bytes);
        self.body_bytes -= body.len();
        Ok(Some(Frame { stream: u32::from_be_bytes([a, b, c, d]), kind, number, body }))
    }
}

fn take<'a>(bytes: &mut &'a [u8], count_max: usize) -> &'a [u8] {
    let (part, rest) = bytes.split_at(count_max.min(bytes.len()));
    *bytes = rest;
    part
}
