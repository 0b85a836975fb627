//! Retries after a lost connection, for commands that follow a stream or wait for an operation.

use std::time::Duration;

use model::backoff::Backoff;
use model::time::{Clock, Monotonic};
use serde::de::DeserializeOwned;
use system::clock::SystemClock;

use super::{ApiClient, ClientError};

/// Pause before the CLI reopens a broken stream of logs or events for the first time. The pause doubles after each
/// failure.
const STREAM_RETRY_MIN: Duration = Duration::from_millis(50);
/// Maximum pause between the CLI's attempts to reopen a stream of logs or events.
const STREAM_RETRY_MAX: Duration = Duration::from_secs(2);
/// How long the CLI tries to reopen a stream of logs or events before the command fails.
const STREAM_RETRY_TIME_MAX: Duration = Duration::from_secs(60);

/// Controls when and for how long a command tries to reach the daemon again.
#[derive(Debug)]
pub struct Reconnection {
    /// Time of the first error after the last response. `None` while the daemon responds.
    lost_at: Option<Monotonic>,
    backoff: Backoff,
}

impl Default for Reconnection {
    fn default() -> Self {
        Self { lost_at: None, backoff: Backoff::new(STREAM_RETRY_MIN, STREAM_RETRY_MAX) }
    }
}

impl Reconnection {
    /// Resets the time limit and the pause. The time limit starts again at the next error, and not now, because a stream
    /// can stay open for days before its connection is lost.
    pub fn note_response(&mut self) {
        *self = Self::default();
    }

    /// Waits before the next attempt. Returns `error` if it is permanent, or if the daemon has not responded for
    /// `STREAM_RETRY_TIME_MAX`.
    pub async fn wait_after(&mut self, error: ClientError) -> Result<(), ClientError> {
        if !error.is_transient() || self.is_expired(SystemClock.monotonic()) {
            return Err(error);
        }
        self.pause().await;
        Ok(())
    }

    /// Waits before the next attempt if the daemon has closed a stream without an error.
    pub async fn pause(&mut self) {
        tokio::time::sleep(self.backoff.next_pause()).await;
    }

    fn is_expired(&mut self, now: Monotonic) -> bool {
        now.since(*self.lost_at.get_or_insert(now)) >= STREAM_RETRY_TIME_MAX
    }
}

impl ApiClient {
    /// Sends the same request as `get`, and repeats it while the daemon restarts or the managers elect a leader.
    pub async fn get_with_retries<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        let mut reconnection = Reconnection::default();
        loop {
            match self.get(path).await {
                Err(error) => reconnection.wait_after(error).await?,
                answer => return answer,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use system::paths::DaemonSocket;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    #[test]
    fn time_limit_starts_when_the_connection_is_lost() {
        let start = SystemClock.monotonic();
        let after = |periods| start.plus(STREAM_RETRY_TIME_MAX * periods);
        let mut reconnection = Reconnection::default();
        assert!(!reconnection.is_expired(after(5)), "the stream was open until now");
        assert!(reconnection.is_expired(after(6)));
        reconnection.note_response();
        assert!(!reconnection.is_expired(after(7)), "the daemon has responded since the last error");
    }

    #[tokio::test]
    async fn request_is_repeated_after_a_restart_of_the_daemon() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let listener = UnixListener::bind(&socket).expect("listen");
        let serve = async {
            drop(listener.accept().await.expect("accept a connection"));
            let (mut stream, _) = listener.accept().await.expect("accept a connection");
            let _ = stream.read(&mut [0; 4096]).await;
            let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7";
            stream.write_all(answer).await.expect("send the response");
            std::future::pending::<()>().await;
        };
        let client = ApiClient::new(DaemonSocket::from_socket(&socket));
        let answer = tokio::select! {
            answer = client.get_with_retries::<u64>("/swarm") => answer,
            () = serve => unreachable!("`serve` never completes"),
        };
        assert_eq!(answer.expect("the second request succeeds"), 7);
    }
}
