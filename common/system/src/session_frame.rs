//! Reads and writes the messages of a session, in which both sides skip the messages of newer versions.

use model::limits::FRAME_BYTES_MAX;
use model::object::trial::TrialMessage;
use model::program;
use model::wire::codec;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tracing::{debug, info};
use zeroize::Zeroizing;

use crate::frame::{MessageError, read_frame, write_message};

/// Reads the next message of a session that this program knows. Returns `None` if the stream ends before another message
/// starts.
pub async fn read_known_message<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<Option<T>, MessageError> {
    while let Some(frame) = read_frame(stream, FRAME_BYTES_MAX).await? {
        let frame = Zeroizing::new(frame); // can contain secrets
        let error = match codec::decode(&frame) {
            Ok(message) => return Ok(Some(message)),
            Err(error) => error,
        };
        let kind = codec::unknown_variant::<T>(&frame).ok_or(error)?;
        if program::simulates_next_version() && codec::decode::<TrialMessage>(&frame).is_ok() {
            info!("received the message of the next version");
        } else {
            debug!(kind, "skipped a message of a newer version");
        }
    }
    Ok(None)
}

/// Sends the additional message of the next version, if this process simulates that version.
pub async fn send_trial_message(stream: &mut (impl AsyncWrite + Unpin)) -> Result<(), MessageError> {
    if !program::simulates_next_version() {
        return Ok(());
    }
    write_message(stream, &TrialMessage::Trial { greeting: program::version().into() }).await
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;
    use model::wire::session::NodeMessage;

    #[tokio::test]
    async fn unknown_message_is_skipped_but_an_unknown_part_of_a_known_one_is_an_error() {
        #[derive(Serialize)]
        enum NewerMessage {
            Trial { greeting: u8 },
            Pong,
            Goodbye(&'static str),
        }
        let mut bytes = Vec::new();
        for message in
            [NewerMessage::Trial { greeting: 1 }, NewerMessage::Pong, NewerMessage::Goodbye("Sleeps")]
        {
            write_message(&mut bytes, &message).await.unwrap();
        }
        let mut stream = &bytes[..];
        assert!(matches!(read_known_message(&mut stream).await, Ok(Some(NodeMessage::Pong))));
        assert!(matches!(read_known_message::<NodeMessage>(&mut stream).await, Err(MessageError::Decode(_))));
    }
}
