//! API of a daemon with prepared responses: for pictures that are always the same, and for measurements with more nodes
//! than this machine can run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::run;

/// JSON response for each path, such as `/swarm/x/overview`. Other paths return an empty object.
pub type Responses = BTreeMap<&'static str, String>;

/// Running API. Dropping it closes the socket.
pub struct PreparedApi {
    socket: PathBuf,
    responses: watch::Sender<Arc<Responses>>,
    tasks: BackgroundTasks,
}

impl PreparedApi {
    /// Starts the API. The response of `/events` is a list of events, and continues with one event for each call of
    /// `change`.
    pub fn start(responses: Responses) -> anyhow::Result<Self> {
        let socket = run::folder().join("api.sock");
        let listener = UnixListener::bind(&socket)?;
        let (sender, receiver) = watch::channel(Arc::new(responses));
        let tasks = BackgroundTasks::new();
        let connections = tasks.clone();
        tasks.spawn_until_stopped(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let responses = receiver.clone();
                // An error means that the client has disconnected.
                connections.spawn_until_stopped(async move { drop(respond(stream, responses).await) });
            }
        });
        Ok(Self { socket, responses: sender, tasks })
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Replaces the responses, and notifies clients with an event.
    pub fn change(&self, responses: Responses) {
        self.responses.send_replace(Arc::new(responses));
    }
}

impl Drop for PreparedApi {
    fn drop(&mut self) {
        self.tasks.token().cancel();
    }
}

/// Responds to one request, and closes the connection.
async fn respond(stream: UnixStream, mut responses: watch::Receiver<Arc<Responses>>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut first = String::new();
    stream.read_line(&mut first).await?;
    let mut line = String::new();
    while stream.read_line(&mut line).await? > 2 {
        line.clear();
    }
    let target = first.split(' ').nth(1).unwrap_or_default();
    let path = target.split('?').next().unwrap_or_default();
    let body = responses.borrow_and_update().get(path).cloned().unwrap_or_else(|| "{}".into());
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
    if path != "/swarm/x/events" {
        return stream.write_all(format!("{head}{body}").as_bytes()).await;
    }
    stream.write_all(format!("{head}{}", if body == "{}" { "" } else { &body }).as_bytes()).await?;
    // A history ends at the requested time. Without this time, new events follow.
    while !target.contains("until=") && responses.changed().await.is_ok() {
        stream.write_all(b"{\"Type\":\"node\",\"Action\":\"update\",\"scope\":\"swarm\"}\n").await?;
    }
    Ok(())
}
