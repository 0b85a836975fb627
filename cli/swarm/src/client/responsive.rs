//! Limits how long a command waits for a response.
//!
//! A request can take many seconds. A daemon that works normally responds to other requests in the meantime. If it does
//! not, for example because its process is frozen, the command fails early, so that the user can connect to another
//! node.

use std::future::Future;
use std::time::Duration;

use hyper::Method;
use tokio::time::{sleep, timeout};

use super::{ApiClient, ClientError};
use crate::context::endpoint::DaemonEndpoint;

/// How often the CLI checks that the daemon still responds, while it waits for the response to a request.
const CLIENT_PING_PERIOD: Duration = Duration::from_secs(5);
/// How long the CLI waits for the response to such a check. Also sufficient for a very busy machine.
const CLIENT_PING_TIME_MAX: Duration = Duration::from_secs(10);

impl ApiClient {
    /// Returns the result of `exchange`, which sends a request and waits for the response. Returns an error if there is
    /// no response within the timeout of the client, or if the daemon does not respond to any request.
    pub(super) async fn respond_in_time<T>(
        &self,
        method: Method,
        path: &str,
        exchange: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let result = tokio::select! {
            answer = timeout(self.request_timeout, exchange) => match answer {
                Ok(answer) => answer,
                Err(_) => Err(ClientError::TimedOut { method, path: path.into(), waited: self.request_timeout }),
            },
            () = self.wait_until_unresponsive() => Err(ClientError::Unresponsive { host: self.endpoint.to_string() }),
        };
        // A manager that is frozen, cut off, locked or demoted still accepts connections.
        if let DaemonEndpoint::Context(context) = &self.endpoint
            && result.as_ref().is_err_and(|error| {
                error.is_transient()
                    || matches!(error, ClientError::ErrorResponse { status, .. } if status.is_server_error())
            })
        {
            context.deselect();
        }
        result
    }

    /// Pings the daemon regularly, and returns when it does not respond in time.
    async fn wait_until_unresponsive(&self) {
        loop {
            sleep(CLIENT_PING_PERIOD).await;
            let ping = self.exchange(Method::GET, "/_ping", None, None);
            if timeout(CLIENT_PING_TIME_MAX, ping).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use system::paths::DaemonSocket;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    /// Sends a request that takes longer than a ping to a fake daemon.
    async fn send(is_frozen: bool) -> Result<serde_json::Value, ClientError> {
        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let listener = UnixListener::bind(&socket).expect("listen");
        let serve = async {
            let mut connections = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await.expect("accept a connection");
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.expect("read the request");
                if !is_frozen && request[..length].starts_with(b"GET /_ping") {
                    let ok = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nOK";
                    stream.write_all(ok).await.expect("write the response");
                }
                connections.push(stream);
            }
        };
        let client = ApiClient::new(DaemonSocket::from_socket(&socket));
        tokio::select! {
            answer = client.get("/swarm") => answer,
            () = serve => pending().await,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_daemon_is_detected_before_the_request_times_out() {
        let error = send(true).await.expect_err("the daemon is frozen").to_string();
        assert!(error.contains("does not respond") && error.contains("--host"), "{error}");
        let error = send(false).await.expect_err("the request takes too long").to_string();
        assert_eq!(error, "GET /swarm: no response from the daemon within 30s");
    }
}
