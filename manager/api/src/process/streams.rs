//! Transfers the input and output of a command between its process and its client, in Docker's format.
//!
//! Without a terminal, the output consists of frames: the number of the stream, three zero bytes, the length as four
//! bytes, and the data. At most one piece of each stream is in memory, so a slow client slows down the command.

use std::io::{self, ErrorKind};

use model::limits::{PROCESS_CLIENT_CHECK_PERIOD, PROCESS_SESSION_PIECE_BYTES};
use system::process_tasks::CommandSession;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::engine::exchange::copy_output;

const HEADER_BYTES: usize = 8;

/// The standard streams of a command to which its client is attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttachedStreams {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}

/// Transfers the input and output of a command between its process and its client until the output ends. Returns an
/// error if the client disconnects first.
pub async fn transfer(
    session: &mut CommandSession,
    from_client: &mut (impl AsyncRead + Unpin),
    to_client: &mut (impl AsyncWrite + Unpin),
    attached: AttachedStreams,
) -> io::Result<()> {
    let CommandSession { input, output, errors, .. } = session;
    let has_terminal = errors.is_none();
    let receive = async {
        let closed = std::mem::replace(input, Box::new(tokio::io::sink()));
        copy_input(from_client, attached.stdin.then_some(closed)).await?;
        if has_terminal && attached.stdin {
            // With a terminal, the end of the client's input means that the user has closed the terminal. Return an
            // error, so that the caller kills the command.
            return Err(ErrorKind::ConnectionAborted.into());
        }
        std::future::pending::<io::Result<()>>().await
    };
    let send = async {
        match errors {
            Some(errors) => send_frames(output, errors, to_client, attached).await,
            None if attached.stdout => copy_output(output, to_client).await.map(drop),
            None => copy_output(output, &mut tokio::io::sink()).await.map(drop),
        }
    };
    tokio::select! {
        biased;
        result = send => result,
        result = receive => result,
    }
}

/// Copies the data from the client to the input of the command until the client has sent everything, and then closes
/// the input. Discards the data if the command has closed its input.
async fn copy_input(
    client: &mut (impl AsyncRead + Unpin),
    mut input: Option<Box<dyn AsyncWrite + Send + Unpin>>,
) -> io::Result<()> {
    let mut buffer = vec![0; PROCESS_SESSION_PIECE_BYTES];
    loop {
        let length = client.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        if let Some(open) = &mut input
            && open.write_all(&buffer[..length]).await.is_err()
        {
            input = None;
        }
    }
}

/// Sends the stdout and stderr of a command to the client until both have ended. While the command writes nothing,
/// sends empty frames, which clients ignore. This detects a disconnected client even if the command does not read its
/// input.
async fn send_frames(
    output: &mut (impl AsyncRead + Unpin),
    errors: &mut (impl AsyncRead + Unpin),
    client: &mut (impl AsyncWrite + Unpin),
    attached: AttachedStreams,
) -> io::Result<()> {
    let buffer = || vec![0; HEADER_BYTES + PROCESS_SESSION_PIECE_BYTES];
    let mut stdout = buffer();
    let mut stderr = buffer();
    let mut stdout_open = true;
    let mut stderr_open = true;
    while stdout_open || stderr_open {
        tokio::select! {
            length = output.read(&mut stdout[HEADER_BYTES..]), if stdout_open => {
                let length = length?;
                stdout_open = length > 0;
                if stdout_open && attached.stdout {
                    send_frame(client, 1, &mut stdout, length).await?;
                }
            }
            length = errors.read(&mut stderr[HEADER_BYTES..]), if stderr_open => {
                let length = length?;
                stderr_open = length > 0;
                if stderr_open && attached.stderr {
                    send_frame(client, 2, &mut stderr, length).await?;
                }
            }
            () = tokio::time::sleep(PROCESS_CLIENT_CHECK_PERIOD) => {
                send_frame(client, 1, &mut [0; HEADER_BYTES], 0).await?;
            }
        }
    }
    Ok(())
}

/// Sends one frame to the client. `piece` contains `HEADER_BYTES` unused bytes, which this function replaces by the
/// header, followed by `length` bytes of data.
async fn send_frame(
    client: &mut (impl AsyncWrite + Unpin),
    stream: u8,
    piece: &mut [u8],
    length: usize,
) -> io::Result<()> {
    let size = u32::try_from(length).expect("a piece is much smaller than 4 GB");
    piece[..HEADER_BYTES].fill(0);
    piece[0] = stream;
    piece[4..HEADER_BYTES].copy_from_slice(&size.to_be_bytes());
    client.write_all(&piece[..HEADER_BYTES + length]).await?;
    client.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: AttachedStreams = AttachedStreams { stdin: true, stdout: true, stderr: true };

    fn session(
        input: impl AsyncWrite + Send + Unpin + 'static,
        output: impl AsyncRead + Send + Unpin + 'static,
        errors: Option<&'static [u8]>,
    ) -> CommandSession {
        CommandSession {
            pid: 1,
            input: Box::new(input),
            output: Box::new(output),
            errors: errors.map(|errors| Box::new(errors) as _),
            resize: None,
            exit: Box::pin(std::future::pending()),
        }
    }

    #[tokio::test]
    async fn output_has_the_format_that_the_client_expects() {
        let framed = b"\x01\0\0\0\0\0\0\x02ok\x02\0\0\0\0\0\0\x03bad";
        let without_errors = AttachedStreams { stderr: false, ..ALL };
        #[rustfmt::skip]
        let cases: [(_, Option<&[u8]>, &[u8]); 3] = [ // attached streams, errors, what the client receives
            (ALL,            Some(b"bad"), framed),
            (without_errors, Some(b"bad"), &framed[..10]),
            (ALL,            None,         b"ok"),
        ];
        for (attached, errors, expected) in cases {
            let mut session = session(tokio::io::sink(), &b"ok"[..], errors);
            let (mut client, _open) = tokio::io::duplex(1);
            let mut received = Vec::new();
            transfer(&mut session, &mut client, &mut received, attached).await.expect("the output ends");
            received.sort_unstable(); // both streams are ready, so their order is random
            let mut expected = expected.to_vec();
            expected.sort_unstable();
            assert_eq!(received, expected);
        }
    }

    #[tokio::test]
    async fn the_command_receives_the_end_of_its_input() {
        let (command, input) = tokio::io::duplex(4);
        // The simulated command copies its input to its output, and exits when the input ends.
        let (from_command, mut to_client) = tokio::io::duplex(4);
        let echo = async move {
            let (mut command, _) = tokio::io::split(command);
            tokio::io::copy(&mut command, &mut to_client).await.expect("copied");
        };
        let mut session = session(input, from_command, Some(b""));
        let mut received = Vec::new();
        let mut sent = &b"some input"[..];
        let (result, ()) = tokio::join!(transfer(&mut session, &mut sent, &mut received, ALL), echo);
        result.expect("the output ends");
        let text: Vec<u8> =
            received.into_iter().filter(|byte| byte.is_ascii_graphic() || *byte == b' ').collect();
        assert_eq!(text, b"some input");
    }

    #[tokio::test(start_paused = true)]
    async fn disconnected_clients_are_noticed() {
        #[rustfmt::skip]
        let cases: [(_, &[u8], _); 4] = [ // errors of a command that reads and writes nothing, input from its client
            (Some(&b""[..]), b"",                              ALL),
            (Some(&b""[..]), b"more than the command accepts", ALL),
            (None,           b"",                              ALL),
            (None,           b"",                              AttachedStreams { stdin: false, ..ALL }),
        ];
        for (errors, mut sent, attached) in cases {
            let ((silent, _open), (input, _unread)) = (tokio::io::duplex(1), tokio::io::duplex(1));
            let mut session = session(input, silent, errors);
            let (mut to_client, closed) = tokio::io::duplex(64);
            drop(closed);
            let transfer = transfer(&mut session, &mut sent, &mut to_client, attached);
            let result = tokio::time::timeout(PROCESS_CLIENT_CHECK_PERIOD * 2, transfer).await;
            assert!(result.expect("the disconnected client is detected").is_err());
        }
    }
}
