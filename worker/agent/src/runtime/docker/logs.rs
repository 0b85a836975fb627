//! Reads the log of a container from the Docker Engine.
//!
//! This module sends the HTTP request itself, because the client library buffers each terminal line completely. A
//! program that never ends its line would exhaust the daemon's memory. Each stream has its own connection, which is
//! only read as fast as the log is consumed, and is closed when the stream is dropped.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use http_body_util::Empty;
use hyper::{Request, Response};
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_DOCUMENT_BYTES_MAX};
use model::object::TaskId;
use model::time::Timestamp;
use model::wire::logs::LogLine;
use system::http_client::{self, ResponseBody};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::engine::{EngineCallError, EngineClient};
use super::frames::{ContainerLogMessage, LogFrameError, LogFrameParser};
use crate::runtime::{LogOptions, RunError};

/// The log to read and the requested lines.
pub struct ContainerLogRequest {
    pub task: TaskId,
    pub container: String,
    /// `true` if the container has a terminal. The engine sends its log in another format then.
    pub terminal: bool,
    pub options: LogOptions,
}

/// Opens the log of a container. Fails if the engine rejects the request. If the connection breaks later, the stream
/// ends with an error.
pub async fn open(
    engine: &EngineClient,
    wanted: ContainerLogRequest,
) -> Result<BoxStream<'static, Result<LogLine, RunError>>, RunError> {
    let version = engine.client().await?.client_version();
    let source = ContainerLogSource {
        socket: engine.socket().into(),
        container: format!("/v{version}/containers/{}", wanted.container),
        options: wanted.options,
    };
    let reader = ContainerLogReader {
        task: wanted.task,
        terminal: wanted.terminal,
        exchange: source.open().await?,
        source,
        frames: LogFrameParser::new(wanted.terminal),
        delivered: DeliveredMessages::default(),
    };
    Ok(lines(reader).boxed())
}

/// Where to request a container's log, and which lines to request. Used again to read the end of the log a second time.
struct ContainerLogSource {
    socket: String,
    container: String,
    options: LogOptions,
}

impl ContainerLogSource {
    async fn open(&self) -> Result<ResponseBody, RunError> {
        let path = path(&self.container, &self.options);
        let opened = timeout(ENGINE_CALL_TIME_MAX, open_log(&self.socket, &path)).await;
        opened.map_err(|_| broken("did not send a log in time"))?
    }
}

fn path(container: &str, options: &LogOptions) -> String {
    let mut path = format!(
        "{container}/logs?timestamps=1&stdout={}&stderr={}&follow={}",
        u8::from(options.stdout),
        u8::from(options.stderr),
        u8::from(options.follow),
    );
    let tail = options.tail.map_or_else(|| "all".into(), |lines| lines.to_string());
    path.push_str(&format!("&tail={tail}"));
    for (name, moment) in [("since", options.since), ("until", options.until)] {
        path.extend(moment.map(|moment| format!("&{name}={}", seconds(moment))));
    }
    path
}

/// Formats a time as the engine expects it, such as `1795161600.123456789`.
fn seconds(moment: Timestamp) -> String {
    format!("{}.{:09}", moment.0 / 1_000_000_000, moment.0 % 1_000_000_000)
}

struct ContainerLogReader {
    task: TaskId,
    terminal: bool,
    source: ContainerLogSource,
    exchange: ResponseBody,
    frames: LogFrameParser,
    delivered: DeliveredMessages,
}

/// Tracks which log messages were already delivered. If the end of a log is read a second time, these messages are not
/// delivered again.
#[derive(Default)]
struct DeliveredMessages {
    newest: Option<Timestamp>,
    /// Number of delivered log messages whose timestamp is `newest`.
    of_newest: usize,
    /// Used while the end of the log is read a second time: number of messages with the time `newest` that were already
    /// delivered and must still be skipped.
    to_skip: usize,
}

impl DeliveredMessages {
    fn note(&mut self, message: &ContainerLogMessage) {
        if self.newest == Some(message.at) {
            self.of_newest += 1;
        } else if self.newest < Some(message.at) {
            self.newest = Some(message.at);
            self.of_newest = 1;
        }
    }

    /// Returns `true` if a message from the second read of the log's end was not delivered by the first read.
    fn is_new(&mut self, message: &ContainerLogMessage) -> bool {
        if self.newest == Some(message.at) && self.to_skip > 0 {
            self.to_skip -= 1;
            return false;
        }
        self.newest <= Some(message.at)
    }
}

fn lines(reader: ContainerLogReader) -> impl futures_util::Stream<Item = Result<LogLine, RunError>> {
    let task = reader.task;
    // Handle one batch of messages at a time, so that nothing is read from the engine while the consumer is busy.
    let batches = stream::unfold(Some(reader), |reader| async {
        let mut reader = reader?;
        Some(match reader.next().await.transpose()? {
            Ok(messages) => (Ok(messages), Some(reader)),
            Err(error) => (Err(error), None),
        })
    });
    batches.flat_map(move |batch| {
        let items: Vec<Result<LogLine, RunError>> = match batch {
            Ok(messages) => messages.into_iter().map(|message| Ok(line(task, message))).collect(),
            Err(error) => vec![Err(error)],
        };
        stream::iter(items)
    })
}

fn line(task: TaskId, message: ContainerLogMessage) -> LogLine {
    LogLine { task, at: message.at, stream: message.stream, data: message.data }
}

impl ContainerLogReader {
    /// Returns the next messages, or `None` at the end of the log.
    async fn next(&mut self) -> Result<Option<Vec<ContainerLogMessage>>, RunError> {
        loop {
            let follow = self.source.options.follow;
            let part = if follow {
                self.exchange.chunk().await.transpose()
            } else {
                // Without `follow`, the engine only sends existing lines and never waits for new output. A delay
                // therefore means that the engine does not respond.
                timeout(ENGINE_CALL_TIME_MAX, self.exchange.chunk().map(Result::transpose))
                    .await
                    .map_err(|_| broken("stopped sending a log"))?
            };
            let Some(part) = part else {
                let messages = self.frames.finish();
                let messages = self.new_ones(messages);
                if !messages.is_empty() {
                    // Deliver the remaining log messages before calling `read_end`, which can fail. The next call of
                    // `next` continues here.
                    return Ok(Some(messages));
                }
                if follow && self.read_end().await? {
                    continue;
                }
                return Ok(None);
            };
            self.frames.push(&part.map_err(|error| broken(&format!("interrupted a log: {error}")))?);
            let messages = self.frames.take().map_err(|error| match error {
                LogFrameError::Reported(words) => RunError::Fatal(words.into()),
                LogFrameError::Kind(_) | LogFrameError::TooLong(_) => {
                    RunError::Temporary(error.to_string().into())
                }
            })?;
            let messages = self.new_ones(messages);
            if !messages.is_empty() {
                return Ok(Some(messages));
            }
        }
    }

    fn new_ones(&mut self, mut messages: Vec<ContainerLogMessage>) -> Vec<ContainerLogMessage> {
        if self.source.options.follow {
            messages.iter().for_each(|message| self.delivered.note(message));
        } else {
            messages.retain(|message| self.delivered.is_new(message));
        }
        messages
    }

    /// Starts to read the end of the log a second time, from the last delivered message. Returns `false` if the
    /// container was removed.
    ///
    /// This is necessary because a busy engine can end the stream before the last messages of a container are in the
    /// log. If the container has crashed, these messages are likely to contain the reason.
    async fn read_end(&mut self) -> Result<bool, RunError> {
        self.source.options.follow = false;
        if self.delivered.newest.is_some() {
            self.source.options.since = self.delivered.newest;
            self.source.options.tail = None;
        }
        self.delivered.to_skip = self.delivered.of_newest;
        self.frames = LogFrameParser::new(self.terminal);
        match self.source.open().await {
            Ok(exchange) => self.exchange = exchange,
            // The container was removed in the meantime, together with its log.
            Err(RunError::Fatal(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }
}

fn broken(what: &str) -> RunError {
    EngineCallError::Unavailable(what.into()).into()
}

/// Requests a log from the engine. Data is only transferred while the response is being read.
async fn open_log(socket: &str, path: &str) -> Result<ResponseBody, RunError> {
    let unavailable = |error: &dyn std::fmt::Display| broken(&format!("did not send a log: {error}"));
    let stream = UnixStream::connect(socket).await.map_err(|error| unavailable(&error))?;
    let request = Request::get(path)
        .header("host", "docker")
        .body(Empty::<Bytes>::new())
        .map_err(|error| RunError::Fatal(format!("cannot request a log: {error}").into()))?;
    let response = http_client::send(stream, request).await.map_err(|error| unavailable(&error))?;
    let status = response.status();
    if !status.is_success() {
        return Err(
            EngineCallError::Refused { status: status.as_u16(), message: refusal(response).await }.into()
        );
    }
    Ok(response.into_body())
}

pub(super) async fn refusal(response: Response<ResponseBody>) -> String {
    let status = response.status();
    let bytes =
        http_client::receive(response, ENGINE_DOCUMENT_BYTES_MAX).await.unwrap_or_default().into_body();
    let json: Option<serde_json::Value> = serde_json::from_slice(&bytes).ok();
    let message = json.as_ref().and_then(|json| json.get("message")?.as_str());
    message.map_or_else(|| status.to_string(), |message| message.trim().into())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn second_read_skips_delivered_messages() {
        let message = |at: u64| ContainerLogMessage {
            stream: model::wire::logs::LogStream::Stdout,
            at: Timestamp(at),
            data: Vec::new(),
        };
        #[rustfmt::skip]
        let cases: [(&[u64], &[u64], &[u64]); 5] = [ // columns: delivered, read again, expected as new
            (&[], &[1, 2], &[1, 2]),
            (&[1, 2], &[2], &[]),
            (&[1, 2, 2], &[2, 2, 2, 3], &[2, 3]),
            (&[1, 3, 2], &[3, 4], &[4]),
            (&[5], &[4, 5, 6], &[6]),
        ];
        for (delivered, repeated, new) in cases {
            let mut state = DeliveredMessages::default();
            delivered.iter().for_each(|at| state.note(&message(*at)));
            state.to_skip = state.of_newest;
            let found: Vec<u64> = repeated.iter().copied().filter(|at| state.is_new(&message(*at))).collect();
            assert_eq!(found, new, "{delivered:?}, then {repeated:?}");
        }
    }

    #[tokio::test]
    async fn last_line_is_delivered_if_engine_becomes_unavailable() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let engine = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            drop(listener);
            let response =
                b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n2026-11-20T08:00:01.000000000Z panic";
            stream.write_all(response).await.unwrap();
            stream.shutdown().await.unwrap();
            stream
        };
        let source = ContainerLogSource {
            socket: socket.to_str().unwrap().into(),
            container: "/containers/c".into(),
            options: LogOptions {
                stdout: true,
                stderr: true,
                follow: true,
                since: None,
                until: None,
                tail: None,
            },
        };
        let (exchange, _stream) = tokio::join!(source.open(), engine);
        let reader = ContainerLogReader {
            task: TaskId(1),
            terminal: true,
            exchange: exchange.unwrap(),
            source,
            frames: LogFrameParser::new(true),
            delivered: DeliveredMessages::default(),
        };
        let read: Vec<_> = lines(reader).map(|line| line.map(|line| line.data)).collect().await;
        assert!(matches!(&read[..], [Ok(line), Err(_)] if line == b"panic"), "{read:?}");
    }

    #[test]
    fn log_options_are_converted_to_query() {
        let options =
            |since, until, tail| LogOptions { stdout: true, stderr: false, follow: true, since, until, tail };
        assert_eq!(
            path("/containers/c", &options(None, None, None)),
            "/containers/c/logs?timestamps=1&stdout=1&stderr=0&follow=1&tail=all"
        );
        let (since, until) = (Timestamp(1_500_000_000), Timestamp(2_000_000_007));
        assert_eq!(
            path("/containers/c", &options(Some(since), Some(until), Some(0))),
            "/containers/c/logs?timestamps=1&stdout=1&stderr=0&follow=1&tail=0&since=1.500000000&until=2.000000007"
        );
    }
}
