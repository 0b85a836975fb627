//! Secret drivers: requests the values of secrets that are not in the store from external providers on the manager's
//! host.
//!
//! A provider listens on a Unix socket that is named after its driver. It answers one request of Docker's plugin
//! protocol: see `design/secret-drivers.md`. The leader requests a value separately for each task, and tries again
//! after a pause if it gets none. Values are not stored here, but passed to the session that needs them.
//!
//! Not here: which values to request, and which nodes get them (`dispatch::assignments`, `dispatch::payloads`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use api::{check_data, request_json};
use futures_util::future::{AbortHandle, abortable, pending};
use futures_util::stream::{FuturesUnordered, StreamExt};
use http_body_util::Full;
use hyper::{Method, Request, StatusCode, header};
use model::backoff::Backoff;
use model::engine_api::convert::secret_value_from_api;
use model::engine_api::secret_provider::{GET_SECRET, PLUGIN_MEDIA_TYPE, SecretAnswer, SecretRequest};
use model::error_chain::Report;
use model::foreign_text;
use model::limits::WITHHELD_REASON_CHARS_MAX;
use model::object::PayloadKind;
use model::object::sensitive::SensitiveBytes;
use model::wire::assignment::PayloadKey;
use system::http_client::{self, HttpError};
use tokio::net::UnixStream;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::{debug, warn};
use zeroize::Zeroizing;

use crate::dispatch::assignments::PendingProviderQueries;
use crate::dispatch::payloads::ProviderQuery;

/// Maximum time that a secret provider can take to return one value.
const SECRET_DRIVER_WAIT: Duration = Duration::from_secs(5);
/// Maximum size of the response of a secret provider.
const SECRET_DRIVER_ANSWER_BYTES_MAX: usize = 1 << 20;
/// Maximum number of concurrent requests to one secret provider. Further requests wait.
const SECRET_DRIVER_REQUESTS_MAX: usize = 8;
/// Pause after the first failed request for a secret's value. The pause doubles after each further failure.
const SECRET_DRIVER_RETRY_MIN: Duration = Duration::from_millis(500);
/// Maximum pause between two requests for a secret's value that a provider did not return.
const SECRET_DRIVER_RETRY_MAX: Duration = Duration::from_secs(10);

/// A requested secret, and its value or the reason why the value is not available yet.
pub type SecretDriverResult = (PayloadKey, anyhow::Result<SensitiveBytes>);

/// All secret providers of this manager. Clones are handles to the same state.
#[derive(Clone, Debug, Default)]
pub struct SecretDrivers {
    folder: PathBuf,
    /// Permits for concurrent requests to each driver.
    turns: Arc<Mutex<BTreeMap<String, Arc<Semaphore>>>>,
}

/// Why a provider returned no value.
#[derive(Debug, thiserror::Error)]
enum DriverError {
    #[error("no provider listens at {}", socket.display())]
    Connect { socket: PathBuf, source: std::io::Error },
    #[error("its provider did not respond within {} s", SECRET_DRIVER_WAIT.as_secs())]
    TooLate,
    #[error("the connection to its provider failed: {0}")]
    Exchange(String),
    #[error("its provider's response is larger than {SECRET_DRIVER_ANSWER_BYTES_MAX} bytes")]
    TooLarge,
    /// The response was invalid. This error does not contain the response, because it may contain the secret's value.
    #[error("its provider sent no valid response to SecretProvider.GetSecret (HTTP {0})")]
    Content(StatusCode),
    #[error("{0}")]
    Refused(String),
    #[error("its provider sent an invalid value: {0}")]
    Value(String),
}

/// Returns the text of an error for the node and for users. The provider chooses parts of this text.
pub fn withheld_reason(error: &anyhow::Error) -> String {
    foreign_text::clean(&format!("{error:#}"), WITHHELD_REASON_CHARS_MAX)
}

impl SecretDrivers {
    /// Uses the providers whose sockets are in `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, turns: Arc::default() }
    }

    /// Requests the secret values for all `queries` from their providers, and sends the results to `responses`. Cancels
    /// a request when its query is removed.
    pub async fn answer(
        &self,
        mut queries: watch::Receiver<PendingProviderQueries>,
        responses: mpsc::Sender<SecretDriverResult>,
    ) -> Infallible {
        let mut requests = FuturesUnordered::new();
        let mut begun: BTreeMap<(u64, PayloadKey), AbortHandle> = BTreeMap::new();
        loop {
            let now = queries.borrow_and_update().clone();
            begun.retain(|key, request| {
                let stays = now.contains_key(key);
                if !stays {
                    request.abort();
                }
                stays
            });
            for (key, query) in now {
                // Request each value only once. Its query remains in `queries` until the session has received the
                // value.
                begun.entry(key).or_insert_with(|| {
                    let (request, handle) =
                        abortable(self.request_until_success(key.1, query, responses.clone()));
                    requests.push(request);
                    handle
                });
            }
            loop {
                tokio::select! {
                    changed = queries.changed() => match changed {
                        Ok(()) => break,
                        Err(_) => pending().await, // the session has ended, so this future is dropped
                    },
                    Some(_) = requests.next() => {}
                }
            }
        }
    }

    /// Requests the value of one secret again and again until its provider returns the value. Also sends each error to
    /// `responses`.
    async fn request_until_success(
        &self,
        key: PayloadKey,
        query: ProviderQuery,
        responses: mpsc::Sender<SecretDriverResult>,
    ) {
        let ProviderQuery { driver, request } = &query;
        let secret = &request.secret_name;
        let task = &request.task_id;
        let mut backoff = Backoff::new(SECRET_DRIVER_RETRY_MIN, SECRET_DRIVER_RETRY_MAX);
        loop {
            let failed = match self.request_value(driver, request).await {
                Ok(value) => {
                    debug!(secret, driver, task.id = task, "received secret value from driver");
                    let _ = responses.send((key, Ok(value))).await; // without a session, the value is not needed
                    return;
                }
                Err(error) => error,
            };
            if backoff.is_first() {
                warn!(secret, driver, task.id = task, error = %Report(&failed), "secret driver returned no value, retrying");
            }
            let why = anyhow::Error::new(failed).context(format!("secret {secret}: driver {driver}"));
            if responses.send((key, Err(why))).await.is_err() {
                return;
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    async fn request_value(
        &self,
        driver: &str,
        request: &SecretRequest,
    ) -> Result<SensitiveBytes, DriverError> {
        let turn = self.permits_of(driver);
        let Ok(_turn) = turn.acquire().await else { return Err(DriverError::TooLate) }; // the semaphore is never closed
        // The driver's name was validated when the secret was created. Using only the last part of a path is an
        // additional protection: no name can lead out of the folder.
        let file = Path::new(driver).file_name().unwrap_or_default().to_string_lossy();
        let socket = self.folder.join(format!("{file}.sock"));
        let answer = tokio::time::timeout(SECRET_DRIVER_WAIT, exchange(&socket, request));
        let (status, body) = answer.await.map_err(|_| DriverError::TooLate)??;
        value(status, &body)
    }

    /// Returns the permits for requests to a driver. Requests to different drivers do not wait for each other.
    fn permits_of(&self, driver: &str) -> Arc<Semaphore> {
        let mut turns = self.turns.lock().expect("no holder panics");
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        turns
            .entry(driver.into())
            .or_insert_with(|| Arc::new(Semaphore::new(SECRET_DRIVER_REQUESTS_MAX)))
            .clone()
    }
}

/// Sends a request on a new connection, and returns the response.
async fn exchange(
    socket: &Path,
    request: &SecretRequest,
) -> Result<(StatusCode, Zeroizing<Vec<u8>>), DriverError> {
    let broke_off = |error: &dyn std::fmt::Display| DriverError::Exchange(error.to_string());
    let stream = UnixStream::connect(socket)
        .await
        .map_err(|source| DriverError::Connect { socket: socket.to_path_buf(), source })?;
    let body = serde_json::to_vec(request).map_err(|error| broke_off(&error))?;
    let request = Request::builder()
        .method(Method::POST)
        .uri(GET_SECRET)
        .header(header::HOST, "swarm")
        .header(header::ACCEPT, PLUGIN_MEDIA_TYPE)
        .header(header::CONTENT_TYPE, PLUGIN_MEDIA_TYPE)
        .body(Full::new(bytes::Bytes::from(body)))
        .map_err(|error| broke_off(&error))?;
    let response = http_client::send(stream, request).await.map_err(|error| broke_off(&error))?;
    match http_client::receive(response, SECRET_DRIVER_ANSWER_BYTES_MAX).await {
        Ok(response) => Ok((response.status(), Zeroizing::new(Vec::from(response.into_body())))),
        Err(HttpError::TooLarge) => Err(DriverError::TooLarge),
        Err(HttpError::Connection(error)) => Err(broke_off(&error)),
    }
}

/// Returns the value from a provider's response, if the value is valid for a secret.
fn value(status: StatusCode, body: &[u8]) -> Result<SensitiveBytes, DriverError> {
    let Ok(answer) = request_json::read::<SecretAnswer>(body) else {
        return Err(DriverError::Content(status));
    };
    if !answer.err.is_empty() {
        return Err(DriverError::Refused(answer.err));
    }
    if !status.is_success() {
        return Err(DriverError::Content(status));
    }
    let refused = |error: &dyn std::fmt::Display| DriverError::Value(error.to_string());
    let value =
        answer.value.as_ref().map(secret_value_from_api).transpose().map_err(|error| refused(&error))?;
    let value = value.unwrap_or_else(|| SensitiveBytes::new(Vec::new()));
    check_data(PayloadKind::Secret, &value).map_err(|error| refused(&error))?;
    Ok(value)
}

#[cfg(test)]
mod tests;
