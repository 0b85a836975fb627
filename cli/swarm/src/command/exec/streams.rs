//! Transfers the standard input and the output of a command in a task.

use std::io::{self, ErrorKind, Read, Write};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::command::service::frames::{LogOutput, LogStreamDecoder};

const PIECE_BYTES: usize = 32 << 10;
/// Maximum number of pieces of the input that wait to be sent.
const PIECES_WAITING_MAX: usize = 4;

/// Starts a thread that reads standard input, and returns the data through a channel. The thread can run until the
/// program exits, because a read from a terminal cannot be cancelled.
pub fn read_input() -> mpsc::Receiver<Vec<u8>> {
    let (sender, pieces) = mpsc::channel(PIECES_WAITING_MAX);
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            match stdin.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    if sender.blocking_send(buffer[..length].to_vec()).is_err() {
                        return;
                    }
                }
            }
        }
    });
    pieces
}

/// Writes a piece of the output. Uses another thread, so that the input continues while the reader of the output is
/// slow.
pub async fn write_output(kind: LogOutput, bytes: Vec<u8>) -> io::Result<()> {
    let write = move || match kind {
        LogOutput::Stdout => {
            let mut stdout = io::stdout().lock();
            stdout.write_all(&bytes).and_then(|()| stdout.flush())
        }
        LogOutput::Stderr => io::stderr().write_all(&bytes),
    };
    tokio::task::spawn_blocking(write).await?
}

/// Sends the input and writes the output until the output ends. After the last piece of the input, closes the sending
/// direction, so that the command also receives the end of its input.
pub async fn transfer(
    stream: impl AsyncRead + AsyncWrite,
    input: Option<mpsc::Receiver<Vec<u8>>>,
    output: impl AsyncFnMut(LogOutput, Vec<u8>) -> io::Result<()>,
    tty: bool,
) -> io::Result<()> {
    let (received, mut sent) = tokio::io::split(stream);
    let send = async {
        if let Some(mut pieces) = input {
            while let Some(piece) = pieces.recv().await {
                sent.write_all(&piece).await?;
                sent.flush().await?;
            }
        }
        sent.shutdown().await
    };
    let mut print = std::pin::pin!(print_output(received, output, tty));
    tokio::select! {
        result = &mut print => return result,
        // Ignore errors of `send`: they mean that the command reads no more input, but its output can still continue.
        _ = send => {}
    }
    print.await
}

/// Writes the output of the command. Without a terminal (`tty`), each part of the stream has a header that says whether
/// it belongs to standard output or standard error.
async fn print_output(
    mut stream: impl AsyncRead + Unpin,
    mut output: impl AsyncFnMut(LogOutput, Vec<u8>) -> io::Result<()>,
    tty: bool,
) -> io::Result<()> {
    let mut frames = LogStreamDecoder::default();
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let length = stream.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        if tty {
            output(LogOutput::Stdout, buffer[..length].to_vec()).await?;
            continue;
        }
        frames.push(&buffer[..length]);
        while let Some((kind, bytes)) = frames.next_raw().map_err(io::Error::other)? {
            output(kind, bytes).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_continues_after_the_end_of_the_input() {
        let framed = b"\x01\0\0\0\0\0\0\x02ok\x02\0\0\0\0\0\0\x03bad".as_slice();
        for (tty, sent, expected) in [(false, framed, ("ok", "bad")), (true, b"ok".as_slice(), ("ok", ""))] {
            let (client, mut engine) = tokio::io::duplex(16);
            let (sender, pieces) = mpsc::channel(2);
            sender.send(b"some ".to_vec()).await.expect("the channel is open");
            sender.send(b"input".to_vec()).await.expect("the channel is open");
            drop(sender);
            let command = async {
                let mut input = String::new();
                engine.read_to_string(&mut input).await.expect("read until the end of the input");
                engine.write_all(sent).await.expect("write the output");
                drop(engine);
                input
            };
            let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
            let output = async |kind, bytes: Vec<u8>| {
                if kind == LogOutput::Stdout { &mut stdout } else { &mut stderr }.extend(bytes);
                Ok(())
            };
            let (result, input) = tokio::join!(transfer(client, Some(pieces), output, tty), command);
            result.expect("the transfer succeeds");
            assert_eq!(input, "some input");
            assert_eq!(
                (stdout.as_slice(), stderr.as_slice()),
                (expected.0.as_bytes(), expected.1.as_bytes())
            );
        }
    }
}
