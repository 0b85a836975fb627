//! Lets another program, such as `docker build`, use the connections of this client through a local socket.

use std::io;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::{UnixListener, UnixStream};

use super::ApiClient;
use crate::output::note;

impl ApiClient {
    /// Forwards each connection to the daemon. Only returns if the listener fails.
    pub async fn serve_local_socket(&self, listener: UnixListener) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((local, _)) => connections.push(self.forward(local)),
                    Err(error) => return error,
                },
                Some(()) = connections.next() => {}
            }
        }
    }

    async fn forward(&self, mut local: UnixStream) {
        match self.connect().await {
            Ok(mut daemon) => {
                // Ignore errors, because the program that uses the local socket reports a broken connection itself.
                let _ = tokio::io::copy_bidirectional(&mut local, &mut daemon).await;
            }
            Err(error) => note(&error.to_string()),
        }
    }
}
