//! Opens connections to a daemon. For a context with several addresses, selects a manager that works.
//!
//! Only a new connection goes to another manager. A request that changes something is never sent twice.

use std::io::{ErrorKind, IsTerminal};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hyper::Method;
use model::engine_api::program::ManagerList;
use model::error_chain::Report;
use system::paths;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use transport::tls::TlsIo;

use super::{ApiClient, ClientError, parse};
use crate::context::endpoint::DaemonEndpoint;
use crate::context::managers::ContextManagers;
use crate::context::ssh::SshPrompts;

pub const MANAGERS_PATH: &str = "/swarm/x/managers";
/// How long a manager may take before the client also tries the next one.
const HEAD_START: Duration = Duration::from_secs(2);
/// How long a connection to the selected manager may take. A new selection causes logins on all managers, which makes an
/// overload worse.
const RECONNECT_WAIT: Duration = Duration::from_secs(8);
/// Maximum time for a login and the first response.
const PROBE_TIME_MAX: Duration = Duration::from_secs(25);

type Connection = Box<dyn TlsIo>;

impl ApiClient {
    /// Logs in and selects a manager. Unlike a request, this function can wait for a user who types a password.
    pub async fn prepare(&self) -> Result<(), ClientError> {
        let context = match &self.endpoint {
            DaemonEndpoint::Socket(_) | DaemonEndpoint::Tcp { .. } => return Ok(()),
            DaemonEndpoint::Ssh(_) => return open(&self.endpoint, SshPrompts::Allowed).await.map(drop),
            DaemonEndpoint::Context(context) => context,
        };
        let Err(error) = select(self, context).await else { return Ok(()) };
        for endpoint in context.managers().iter().filter(|_| std::io::stderr().is_terminal()) {
            if matches!(endpoint, DaemonEndpoint::Ssh(_)) && open(endpoint, SshPrompts::Allowed).await.is_ok()
            {
                return select(self, context).await.map(drop);
            }
        }
        Err(error)
    }

    pub(super) async fn connect(&self) -> Result<Connection, ClientError> {
        self.select_and_connect().await.map(|(_, connection)| connection)
    }

    pub(super) async fn select_and_connect(&self) -> Result<(DaemonEndpoint, Connection), ClientError> {
        let DaemonEndpoint::Context(context) = &self.endpoint else {
            return Ok((self.endpoint.clone(), open(&self.endpoint, SshPrompts::Forbidden).await?));
        };
        if let Some(selected) = context.selected()
            && let Ok(Ok(connection)) = timeout(RECONNECT_WAIT, open(&selected, SshPrompts::Forbidden)).await
        {
            return Ok((selected, connection));
        }
        let selected = select(self, context).await?;
        let connection = open(&selected, SshPrompts::Forbidden).await?;
        Ok((selected, connection))
    }
}

/// Selects the first manager of the cluster that responds and has a leader, or else any of its managers.
async fn select(client: &ApiClient, context: &ContextManagers) -> Result<DaemonEndpoint, ClientError> {
    let endpoints = context.managers();
    let mut waiting = endpoints.iter();
    let mut probes = FuturesUnordered::new();
    let mut fallback = None;
    let mut reasons = String::new();
    loop {
        probes
            .extend(waiting.next().map(|endpoint| async move { (endpoint, probe(client, endpoint).await) }));
        let (endpoint, response) = match timeout(HEAD_START, probes.next()).await {
            Ok(Some(probed)) => probed,
            Err(_) if fallback.is_none() || waiting.len() > 0 => continue,
            Ok(None) | Err(_) => break,
        };
        match response {
            Ok(list) if !context.is_same_cluster(&list) => {
                reasons +=
                    &format!("\n  {endpoint} belongs to another cluster. To use it, create a new context");
            }
            Ok(list) if list.has_leader => {
                context.learn(endpoint, &list);
                return Ok(context.select(endpoint));
            }
            Ok(_) => fallback = fallback.or(Some(endpoint)),
            // Use the only manager despite its error. The user's command then reports the error itself, or works
            // without an active manager, as `swarm unlock` does.
            Err(ClientError::ErrorResponse { .. })
                if endpoints.len() == 1 && !context.needs_cluster_id_from(endpoint) =>
            {
                fallback = Some(endpoint)
            }
            Err(ClientError::ErrorResponse { message, .. }) => {
                reasons += &format!(
                    "\n  {endpoint}: {message}\n    To run a command on this machine, add --host {endpoint}"
                )
            }
            Err(error) if endpoints.len() == 1 => return Err(error),
            Err(error) => reasons += &format!("\n  {}", Report(&error)),
        }
    }
    let selected = fallback.map(|endpoint| context.select(endpoint));
    selected.ok_or_else(|| ClientError::NoManager { context: context.name.clone(), reasons })
}

/// The future is boxed because `exchange` can call this function.
fn probe(
    client: &ApiClient,
    endpoint: &DaemonEndpoint,
) -> BoxFuture<'static, Result<ManagerList, ClientError>> {
    let client = ApiClient { endpoint: endpoint.clone(), ..client.clone() };
    Box::pin(async move {
        let body = timeout(PROBE_TIME_MAX, client.exchange(Method::GET, MANAGERS_PATH, None, None)).await;
        let body = body.map_err(|_| ClientError::Unresponsive { host: client.endpoint.to_string() })?;
        parse(Method::GET, MANAGERS_PATH, &body?)
    })
}

async fn open(endpoint: &DaemonEndpoint, prompts: SshPrompts) -> Result<Connection, ClientError> {
    let text = endpoint.to_string();
    let unreachable = |cause| ClientError::Unreachable { host: text.clone(), cause };
    match endpoint {
        DaemonEndpoint::Socket(host) => {
            let denied = |cause| ClientError::AccessDenied { host: text.clone(), cause };
            paths::check_fallback_socket(host.socket()).map_err(denied)?;
            let stream = UnixStream::connect(host.socket()).await;
            let stream = stream.map_err(|cause| match cause.kind() {
                ErrorKind::PermissionDenied => denied(cause),
                _ => unreachable(cause),
            })?;
            Ok(Box::new(stream))
        }
        DaemonEndpoint::Tcp { host, port, tls, .. } => {
            let stream = TcpStream::connect((host.as_str(), *port)).await.map_err(unreachable)?;
            // Disables Nagle's algorithm, because small requests and responses alternate.
            let _ = stream.set_nodelay(true);
            let secured = tls.connect(host, stream).await;
            secured.map_err(|cause| ClientError::TlsFailed { host: text, cause })
        }
        DaemonEndpoint::Ssh(address) => {
            let stream = address.dial(prompts).await;
            Ok(Box::new(stream.map_err(|cause| ClientError::SshFailed { host: text, cause })?))
        }
        DaemonEndpoint::Context(_) => unreachable!("a context contains only addresses"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hyper::StatusCode;
    use model::engine_api::ApiErrorKind;

    use super::*;

    #[tokio::test]
    async fn manager_is_selected_again_after_its_demotion() {
        let context = Arc::new(ContextManagers::default());
        let client = ApiClient::for_endpoint(DaemonEndpoint::Context(context.clone()));
        context.select(&DaemonEndpoint::Ssh("ssh://m1".parse().unwrap()));
        for (status, kind, stays) in [
            (StatusCode::NOT_FOUND, ApiErrorKind::Other, true),
            (StatusCode::SERVICE_UNAVAILABLE, ApiErrorKind::NotAManager, false),
        ] {
            let error = ClientError::ErrorResponse { status, kind, message: String::new() };
            client.respond_in_time::<()>(Method::GET, "/nodes", async { Err(error) }).await.unwrap_err();
            assert_eq!(context.selected().is_some(), stays, "{status}");
        }
    }
}
