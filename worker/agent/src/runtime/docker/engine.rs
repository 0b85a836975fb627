//! Calls to the Docker Engine, with limits for their number and duration, and the meaning of its errors.
//!
//! The API version is negotiated with the first call, and again after the engine was unavailable, because it may have
//! been updated.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bollard::errors::Error as ClientError;
use model::error_chain::Report;
use model::limits::ENGINE_CALL_TIME_MAX;
use model::object::task_error::{TaskCause, TaskError};
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::images::DISK_FULL;
use super::progress::EngineProgress;
use crate::runtime::RunError;

// A call only counts for the following limits during its `turn_time_max`. Calls that hang can therefore exceed them.

/// Maximum number of containers that are created at the same time. More would not speed up the Docker Engine, only
/// delay its responses.
const ENGINE_CREATES_MAX: usize = 4;
/// Maximum number of containers that are started or removed at the same time. More would not speed up the Docker
/// Engine, only delay its responses.
const ENGINE_STEPS_MAX: usize = 8;
/// Maximum number of concurrent short calls to the Docker Engine.
const ENGINE_CALLS_MAX: usize = 16;
/// Maximum number of containers that are stopped at the same time. Most of them only wait for the end of their
/// grace period.
const ENGINE_STOPS_MAX: usize = 256;
/// Maximum number of commands that the daemon runs inside containers at the same time, for example for readiness
/// checks.
const ENGINE_COMMANDS_MAX: usize = 32;
/// How long a call to the Docker Engine waits while the maximum number of calls is in progress. After that, the call
/// fails, because the engine is overloaded.
const ENGINE_TURN_WAIT: Duration = Duration::from_secs(600);

/// Client for the node's Docker Engine that limits the number of concurrent calls.
pub struct EngineClient {
    socket: String,
    client: Mutex<Option<bollard::Docker>>,
    /// Folder in which the engine stores its data, once it was queried.
    pub folder: OnceCell<PathBuf>,
    pub progress: Arc<EngineProgress>,
    queries: Semaphore,
    creates: Semaphore,
    changes: Semaphore,
    stops: Semaphore,
    commands: Semaphore,
}

/// Kind of a call to the Docker Engine. Each kind has its own limit for concurrent calls, so that queries never wait
/// for slow operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineCallKind {
    /// Queries and other calls that the Docker Engine answers quickly.
    Query,
    /// Calls that create containers. If they shared a limit with calls that start containers, the first of many
    /// containers would only start after the last one was created.
    Create,
    /// Other changes, such as starting or removing a container.
    Change,
    Stop,
    /// Calls that run commands inside containers.
    Command,
}

/// Why a call to the engine failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineCallError {
    /// The engine is not running, is overloaded, does not respond in time, or its response is incomplete or invalid.
    #[error("the Docker Engine of this node {0}")]
    Unavailable(String),
    /// The engine returned an error, with this message.
    #[error("{message}")]
    Refused { status: u16, message: String },
}

/// HTTP status for an object that does not exist.
pub const NOT_FOUND: u16 = 404;
/// HTTP status if the state of an object does not permit the request. For example, a name is already in use, a
/// container that should receive a signal is not running, or a container is already being removed.
pub const CONFLICT: u16 = 409;

impl EngineClient {
    pub fn at(socket: &Path) -> Self {
        Self {
            socket: socket.to_string_lossy().into_owned(),
            client: Mutex::default(),
            folder: OnceCell::new(),
            progress: Arc::default(),
            queries: Semaphore::new(ENGINE_CALLS_MAX),
            creates: Semaphore::new(ENGINE_CREATES_MAX),
            changes: Semaphore::new(ENGINE_STEPS_MAX),
            stops: Semaphore::new(ENGINE_STOPS_MAX),
            commands: Semaphore::new(ENGINE_COMMANDS_MAX),
        }
    }

    pub fn socket(&self) -> &str {
        &self.socket
    }

    /// Calls the engine. If too many calls of this kind are in progress, first waits until one of them has ended, but
    /// at most for `ENGINE_TURN_WAIT`. `limit` is the maximum duration of the call itself.
    pub async fn call<T, Response>(
        &self,
        work: EngineCallKind,
        limit: Duration,
        request: impl FnOnce(bollard::Docker) -> Response,
    ) -> Result<T, EngineCallError>
    where
        Response: Future<Output = Result<T, ClientError>>,
    {
        let turn = timeout(ENGINE_TURN_WAIT, self.turns(work).acquire()).await;
        let turn = turn
            .map_err(|_| EngineCallError::Unavailable("is overloaded".into()))?
            .expect("the semaphore is never closed");
        let response = async {
            let client = self.client().await?;
            Ok(request(client).await?)
        };
        let answer = timeout(limit, release_if_slow(turn, work.turn_time_max(), response)).await;
        match (work, &answer) {
            (EngineCallKind::Create | EngineCallKind::Change | EngineCallKind::Stop, Ok(Ok(_))) => {
                self.progress.record_completion()
            }
            (EngineCallKind::Create, Err(_)) => self.progress.record_creation_timeout(),
            _ => {}
        }
        let answer = answer.unwrap_or_else(|_| Err(silent(limit)));
        if let Err(EngineCallError::Unavailable(_)) = &answer {
            self.reset_client();
        }
        answer
    }

    /// Returns a client that uses the engine's API version. The client has no timeout of its own, so callers must set
    /// one.
    pub async fn client(&self) -> Result<bollard::Docker, EngineCallError> {
        let known = self.client.lock().expect("no holder panics").clone();
        if let Some(client) = known {
            return Ok(client);
        }
        let unlimited = u64::from(u32::MAX);
        let client =
            bollard::Docker::connect_with_unix(&self.socket, unlimited, bollard::API_DEFAULT_VERSION)?;
        let client = timeout(ENGINE_CALL_TIME_MAX, client.negotiate_version())
            .await
            .map_err(|_| silent(ENGINE_CALL_TIME_MAX))??;
        *self.client.lock().expect("no holder panics") = Some(client.clone());
        Ok(client)
    }

    /// Drops the client, so that the next call negotiates the API version again.
    pub fn reset_client(&self) {
        *self.client.lock().expect("no holder panics") = None;
    }

    fn turns(&self, work: EngineCallKind) -> &Semaphore {
        match work {
            EngineCallKind::Query => &self.queries,
            EngineCallKind::Create => &self.creates,
            EngineCallKind::Change => &self.changes,
            EngineCallKind::Stop => &self.stops,
            EngineCallKind::Command => &self.commands,
        }
    }
}

impl EngineCallKind {
    /// Returns how long a call counts for its limit. The owner of a container can make calls hang, with an endless command or
    /// an unfinished `cp`, and must not block the calls for all other containers.
    fn turn_time_max(self) -> Duration {
        match self {
            Self::Query | Self::Command => Duration::from_millis(300),
            Self::Change | Self::Stop => Duration::from_secs(15),
            Self::Create => ENGINE_TURN_WAIT,
        }
    }
}

/// Waits for a call, and holds `turn` for at most `time_max`.
async fn release_if_slow<T>(
    turn: SemaphorePermit<'_>,
    time_max: Duration,
    call: impl Future<Output = T>,
) -> T {
    let mut call = std::pin::pin!(call);
    if let Ok(result) = timeout(time_max, &mut call).await {
        return result;
    }
    drop(turn);
    call.await
}

impl EngineCallError {
    pub fn has_status(&self, wanted: u16) -> bool {
        matches!(self, EngineCallError::Refused { status, .. } if *status == wanted)
    }
}

impl From<ClientError> for EngineCallError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::DockerResponseServerError { status_code, message } => {
                let message = message.trim();
                let message =
                    if message.is_empty() { format!("status {status_code}") } else { message.into() };
                EngineCallError::Refused { status: status_code, message }
            }
            // The engine reported an error after it had already sent the status 200. This happens when it pulls or
            // loads an image.
            ClientError::DockerStreamError { error } => {
                EngineCallError::Refused { status: 500, message: error.trim().into() }
            }
            ClientError::SocketNotFoundError(path) => {
                EngineCallError::Unavailable(format!("is down: no socket {path}"))
            }
            ClientError::JsonDataError { message, .. } => {
                EngineCallError::Unavailable(format!("sent an invalid response: {message}"))
            }
            other => EngineCallError::Unavailable(format!("did not respond: {}", Report(&other))),
        }
    }
}

impl From<EngineCallError> for RunError {
    fn from(error: EngineCallError) -> Self {
        match &error {
            EngineCallError::Refused { status, message } if is_final(*status, message) => {
                RunError::Fatal(TaskError::new(cause_of(message), error.to_string()))
            }
            EngineCallError::Refused { message, .. } => {
                RunError::Temporary(TaskError::new(cause_of(message), error.to_string()))
            }
            EngineCallError::Unavailable(_) => RunError::Temporary(error.to_string().into()),
        }
    }
}

fn silent(limit: Duration) -> EngineCallError {
    EngineCallError::Unavailable(format!("did not respond within {limit:?}"))
}

/// Parts of error messages that the engine returns with status 5xx, although the task causes the error.
///
/// Repeating the call on this node cannot succeed, but another node or a changed service may work. The task must
/// therefore fail, so that its restart policy replaces it. Otherwise, this node would retry the call forever.
const FINAL_WORDS: [&str; 14] = [
    "OCI runtime",
    "port is already allocated",
    "address already in use",
    "failed programming external connectivity",
    "could not select device driver",
    "error gathering device information",
    "error while creating mount source path",
    "error while mounting volume",
    "failed to mount local volume",
    "exec format error",
    "linux spec",
    "logging driver",
    "unable to find user",
    "unable to find group",
];

/// Determines the cause of an error that the engine returns, which has no code for it. This is the only place that reads
/// the engine's messages about tasks, except for errors of image pulls.
fn cause_of(message: &str) -> TaskCause {
    let contains = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
    match () {
        () if message.starts_with("No such image") => TaskCause::ImageNotFound,
        () if contains(&["port is already allocated", "address already in use"]) => TaskCause::PortInUse,
        () if contains(&[DISK_FULL]) => TaskCause::DiskFull,
        () => TaskCause::Other,
    }
}

/// Returns `true` if the engine would return the same error again, so that a retry of the call is useless.
fn is_final(status: u16, message: &str) -> bool {
    match status {
        400..=499 => true,
        _ => FINAL_WORDS.iter().any(|words| message.contains(words)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_caused_by_task_are_final() {
        #[rustfmt::skip]
        let cases = [ // columns: status, message of the engine, whether the error is final
            (400, "invalid mount config for type \"bind\": bind source path does not exist: /x", true),
            (400, "OCI runtime create failed: exec: \"nope\": executable file not found in $PATH: unknown", true),
            (404, "No such image: nope:latest", true),
            (500, "driver failed programming external connectivity on endpoint web: Bind for 0.0.0.0:80 failed: port is already allocated", true),
            (500, "could not select device driver \"\" with capabilities: [[gpu]]", true),
            (500, "error while creating mount source path '/x': mkdir /x: read-only file system", true),
            (500, "unable to find user web: no matching entries in passwd file", true),
            (500, "failed to create shim: context deadline exceeded", false),
            (500, "mkdir /var/lib/docker/overlay2/1: no space left on device", false),
            (503, "", false),
        ];
        for (status, message, is_final) in cases {
            let error = RunError::from(EngineCallError::Refused { status, message: message.into() });
            assert_eq!(matches!(error, RunError::Fatal(_)), is_final, "{status} {message}");
        }
        let away = RunError::from(EngineCallError::Unavailable("is down".into()));
        assert_eq!(away, RunError::Temporary("the Docker Engine of this node is down".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_calls_do_not_block_other_calls() {
        for kind in [EngineCallKind::Query, EngineCallKind::Command] {
            let engine = EngineClient::at(Path::new("/"));
            *engine.client.lock().unwrap() =
                bollard::Docker::connect_with_unix("/", 1, bollard::API_DEFAULT_VERSION).ok();
            let hanging =
                (0..40).map(|_| engine.call::<(), _>(kind, ENGINE_TURN_WAIT, |_| std::future::pending()));
            let quick =
                timeout(Duration::from_secs(1), engine.call(kind, ENGINE_TURN_WAIT, async |_| Ok(())));
            let (_, result) = tokio::join!(futures_util::future::join_all(hanging), async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                quick.await
            });
            assert_eq!(result, Ok(Ok(())), "{kind:?}");
        }
    }
}
