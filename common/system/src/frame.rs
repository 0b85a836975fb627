//! Reads and writes frames on a stream. A frame consists of its length (four bytes) and its content. The length is
//! checked before memory is allocated.

use std::io;

use model::wire::codec::{self, DecodeError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use zeroize::Zeroizing;

const LENGTH_BYTES: usize = 4;

/// Why a frame or a message could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("cannot read from or write to the stream")]
    Io(#[from] io::Error),
    #[error("a message of {length} bytes exceeds the limit of {max} bytes")]
    TooLarge { length: usize, max: usize },
    #[error("the stream ended before the expected message")]
    Ended,
    #[error("cannot decode a message")]
    Decode(#[from] DecodeError),
}

/// Writes one frame. Does not flush, because the transport sends data as soon as possible.
pub async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> Result<(), MessageError> {
    send(stream, [&[0; LENGTH_BYTES], body].concat()).await
}

/// Fills in the length at the start of `frame`, and writes the frame.
async fn send(stream: &mut (impl AsyncWrite + Unpin), mut frame: Vec<u8>) -> Result<(), MessageError> {
    let length = frame.len() - LENGTH_BYTES;
    let length =
        u32::try_from(length).map_err(|_| MessageError::TooLarge { length, max: u32::MAX as usize })?;
    frame[..LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(stream.write_all(&frame).await?)
}

/// Reads one frame of at most `max` bytes. Returns `None` if the stream ends before another frame starts.
pub async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    max: usize,
) -> Result<Option<Vec<u8>>, MessageError> {
    let mut length = [0; LENGTH_BYTES];
    let mut filled = 0;
    while filled < length.len() {
        match stream.read(&mut length[filled..]).await? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(MessageError::Io(io::ErrorKind::UnexpectedEof.into())),
            read => filled += read,
        }
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > max {
        return Err(MessageError::TooLarge { length, max });
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    Ok(Some(body))
}

/// Encodes a message and writes it as one frame.
pub async fn write_message<T: Serialize>(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &T,
) -> Result<(), MessageError> {
    let mut frame = codec::new_buffer();
    frame.extend([0; LENGTH_BYTES]);
    codec::encode_into(&mut frame, message);
    send(stream, frame).await
}

/// Reads and decodes one message of at most `max` bytes. Returns `None` if the stream ends before another message
/// starts.
pub async fn read_message<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    max: usize,
) -> Result<Option<T>, MessageError> {
    match read_frame(stream, max).await? {
        None => Ok(None),
        Some(body) => {
            // The frame may contain a secret, so it is erased from memory after decoding. Only the message keeps the
            // secret.
            let body = Zeroizing::new(body);
            Ok(Some(codec::decode(&body)?))
        }
    }
}

/// Like `read_message`, but returns an error if the stream ends before another message starts.
pub async fn expect_message<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    max: usize,
) -> Result<T, MessageError> {
    read_message(stream, max).await?.ok_or(MessageError::Ended)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_are_read_until_the_end_of_the_stream() {
        let (mut near, mut far) = tokio::io::duplex(8);
        let writer = async {
            write_message(&mut near, &"hello, far side".to_string()).await.unwrap();
            near.shutdown().await.unwrap();
        };
        let reader = async {
            assert_eq!(expect_message::<String>(&mut far, 64).await.unwrap(), "hello, far side");
            assert!(read_message::<String>(&mut far, 64).await.unwrap().is_none());
        };
        tokio::join!(writer, reader);
    }

    #[tokio::test]
    async fn a_frame_over_the_limit_is_refused_before_it_is_read() {
        let mut bytes: &[u8] = &[0xff, 0xff, 0xff, 0xff, 1, 2, 3];
        assert!(matches!(read_frame(&mut bytes, 1024).await, Err(MessageError::TooLarge { .. })));
    }

    #[tokio::test]
    async fn truncated_frame_is_an_error() {
        for cut in [&[0, 0][..], &[0, 0, 0, 9, 1]] {
            let mut bytes = cut;
            assert!(matches!(read_frame(&mut bytes, 1024).await, Err(MessageError::Io(_))));
        }
    }
}
