//! State of this node's Docker Engine: whether it responds, and its last description.
//!
//! A busy engine can take many seconds to describe itself (`docker info`). Therefore, this happens in the background,
//! and a node can run containers for as long as its engine responds to a ping, and does not hang. The last description
//! stays valid even if the engine does not respond: without the engine's labels, the managers would stop tasks whose
//! constraints refer to them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use agent::runtime::docker::{EngineHealth, EngineProgress};
use api::{EngineInfo, answers_queries, describe_engine, ping_engine};
use model::error_chain::Report;
use model::limits::{DESCRIBE_PERIOD, ENGINE_DESCRIBE_TIME_MAX, ENGINE_SILENCE_MAX};
use model::object::node::{EngineDescription, NodeProblem, NodeProblemKind};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// Pause before a node queries a Docker Engine again that did not respond.
const ENGINE_DESCRIBE_RETRY: Duration = Duration::from_secs(1);

/// Pause between two pings of an engine that responds.
const ENGINE_PING_PERIOD: Duration = Duration::from_secs(5);
/// An engine that has not responded for this time counts as dead. An orderly restart is faster.
const ENGINE_DEAD_AFTER: Duration = Duration::from_secs(30);

const HANGS: &str = "this node cannot start or stop containers: its Docker Engine answers pings, but completes no operation. \
                     Running tasks continue. Restart the engine with `systemctl restart docker`";

/// Monitors the Docker Engine at a socket. The state is kept when this node leaves a cluster and joins another one.
#[derive(Debug)]
pub struct EngineWatch {
    socket: PathBuf,
    state: watch::Sender<EngineState>,
    progress: Mutex<Arc<EngineProgress>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineState {
    /// Result of the last ping, with the reason if the ping failed. `None` before the first ping.
    ping: Option<PingOutcome>,
    /// Time of the first ping in the current series of failures.
    silent_since: Option<Instant>,
    is_dead: bool,
    /// The engine answers pings, but completes no operation.
    hangs: bool,
    is_in_swarm_mode: bool,
    pub description: Option<EngineDescription>,
    /// Folder with the engine's images, containers and volumes.
    pub data_folder: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PingOutcome {
    Responded,
    Failed { reason: String },
}

impl EngineState {
    pub fn swarm_mode_problem(&self) -> Option<NodeProblem> {
        let text = "its Docker Engine is also in Docker's Swarm mode, so `docker service` can reach the wrong cluster. After the \
                    migration, run `docker --context default swarm leave --force` on the node";
        self.is_in_swarm_mode
            .then(|| NodeProblem { kind: NodeProblemKind::DockerSwarmMode, text: text.into() })
    }

    pub fn is_available(&self) -> bool {
        matches!(self.ping, Some(PingOutcome::Responded)) && !self.hangs
    }

    pub fn health(&self) -> EngineHealth {
        match (self.is_dead, self.hangs) {
            (true, _) => EngineHealth::Dead,
            (false, true) => EngineHealth::Hung,
            (false, false) => EngineHealth::Working,
        }
    }

    /// Returns why this node cannot run containers. Returns `None` if the Docker Engine responds or was not queried
    /// yet.
    pub fn problem(&self) -> Option<String> {
        match self.ping.as_ref()? {
            PingOutcome::Failed { reason } => Some(format!(
                "this node cannot run containers: {reason}. Start the engine, or check it with `docker info`"
            )),
            PingOutcome::Responded => self.hangs.then(|| HANGS.into()),
        }
    }

    fn is_known(&self) -> bool {
        self.description.is_some() || matches!(self.ping, Some(PingOutcome::Failed { .. }))
    }
}

impl EngineWatch {
    pub fn new(socket: PathBuf) -> Self {
        Self { socket, state: watch::Sender::default(), progress: Mutex::default() }
    }

    /// Uses the operations of a new runtime to detect that the engine hangs.
    pub fn observe(&self, progress: Arc<EngineProgress>) {
        *self.progress.lock().expect("no holder panics") = progress;
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    pub fn state(&self) -> watch::Receiver<EngineState> {
        self.state.subscribe()
    }

    /// Waits until the Docker Engine has described itself or failed to respond. Waits at most `ENGINE_SILENCE_MAX`, so
    /// that a slow engine delays the start of the node only for a limited time.
    pub async fn wait_until_known(&self) {
        let mut state = self.state.subscribe();
        let _ = tokio::time::timeout(ENGINE_SILENCE_MAX, state.wait_for(EngineState::is_known)).await;
    }

    /// Queries the state of the Docker Engine periodically, and more often after a failure.
    pub async fn follow(self: Arc<Self>) {
        loop {
            if self.query().await {
                drop(tokio::time::timeout(DESCRIBE_PERIOD, self.wait_for_failed_ping()).await)
            } else {
                tokio::time::sleep(ENGINE_DESCRIBE_RETRY).await
            }
        }
    }

    async fn wait_for_failed_ping(&self) {
        loop {
            tokio::time::sleep(ENGINE_PING_PERIOD).await;
            if ping_engine(&self.socket).await.is_err() {
                return;
            }
        }
    }

    /// Queries the state of the Docker Engine once. Returns `true` if the engine has answered all queries.
    async fn query(&self) -> bool {
        let ping = ping_engine(&self.socket).await;
        let answers = ping.is_ok();
        self.note_ping(ping);
        if !answers {
            return false;
        }
        let began_at = Instant::now();
        let described = describe_engine(&self.socket).await;
        let timed_out = described.is_err()
            && began_at.elapsed() >= ENGINE_DESCRIBE_TIME_MAX
            && !answers_queries(&self.socket).await;
        let hangs = self.progress.lock().expect("no holder panics").hangs(timed_out);
        if self.state.send_if_modified(|state| std::mem::replace(&mut state.hangs, hangs) != hangs) && hangs {
            warn!(socket = %self.socket.display(), "docker engine completes no operation, this node gets no new containers");
        }
        match described {
            Ok(EngineInfo { description, data_folder, is_in_swarm_mode }) => {
                let description = Some(description);
                let data_folder = Some(data_folder);
                self.state.send_if_modified(|state| {
                    let is_changed = state.description != description
                        || state.data_folder != data_folder
                        || state.is_in_swarm_mode != is_in_swarm_mode;
                    state.is_in_swarm_mode = is_in_swarm_mode;
                    state.description = description;
                    state.data_folder = data_folder;
                    is_changed
                });
                true
            }
            Err(error) => {
                debug!(error = %Report(&*error), "docker engine responded to a ping, but did not describe itself");
                false
            }
        }
    }

    fn note_ping(&self, ping: anyhow::Result<()>) {
        let ping = Some(match ping {
            Ok(()) => PingOutcome::Responded,
            Err(error) => PingOutcome::Failed { reason: Report(&*error).to_string() },
        });
        self.state.send_if_modified(|state| {
            let was_available = state.ping.as_ref().map(|ping| *ping == PingOutcome::Responded);
            match &ping {
                Some(PingOutcome::Responded) if was_available != Some(true) => {
                    info!(socket = %self.socket.display(), "docker engine responds, this node can run containers");
                }
                Some(PingOutcome::Failed { reason: error }) if was_available != Some(false) => {
                    warn!(socket = %self.socket.display(), %error, "docker engine does not respond, this node cannot run containers");
                }
                Some(_) | None => {}
            }
            let has_failed = matches!(ping, Some(PingOutcome::Failed { .. }));
            state.silent_since = has_failed.then(|| state.silent_since.unwrap_or_else(Instant::now));
            let is_dead = state.silent_since.is_some_and(|since| since.elapsed() >= ENGINE_DEAD_AFTER);
            let is_changed = state.ping != ping || state.is_dead != is_dead;
            state.ping = ping;
            state.is_dead = is_dead;
            is_changed
        });
    }
}

#[cfg(test)]
mod tests {
    use system::shutdown::BackgroundTasks;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{UnixListener, UnixStream};
    use tokio::sync::mpsc;

    use super::*;

    /// Fake Docker Engine that responds to pings and never to other requests. Reports the path of each request.
    async fn serve_pings(listener: UnixListener, requests: mpsc::UnboundedSender<String>) {
        let mut waiting: Vec<UnixStream> = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                match stream.read_u8().await {
                    Ok(byte) => request.push(byte),
                    Err(_) => break,
                }
            }
            let request = String::from_utf8_lossy(&request).into_owned();
            let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
            if path == "/_ping" {
                let response = b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Length: 2\r\n\r\nOK";
                stream.write_all(response).await.unwrap();
            } else {
                waiting.push(stream);
            }
            let _ = requests.send(path); // the test may have ended
        }
    }

    #[tokio::test]
    async fn slow_docker_info_keeps_container_runtime_available() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        let engine = Arc::new(EngineWatch::new(socket.clone()));
        let known = EngineDescription { version: "20.10.24".into(), ..EngineDescription::default() };
        engine.state.send_modify(|state| state.description = Some(known.clone()));

        let (sender, mut requests) = mpsc::unbounded_channel();
        let tasks = BackgroundTasks::new();
        tasks.spawn_until_stopped(serve_pings(UnixListener::bind(&socket).unwrap(), sender));
        tasks.spawn_until_stopped(engine.clone().follow());
        while !requests.recv().await.unwrap().ends_with("/info") {}
        let expected = EngineState {
            ping: Some(PingOutcome::Responded),
            description: Some(known.clone()),
            ..EngineState::default()
        };
        assert_eq!(*engine.state().borrow(), expected);
        assert!(expected.is_available() && expected.problem().is_none());
        tasks.stop().await;

        // `tasks.stop` has closed the listener, so the engine does not respond any more.
        assert!(!engine.query().await);
        let state = engine.state().borrow().clone();
        assert!(!state.is_available());
        assert_eq!(state.description, Some(known), "tasks can depend on the engine's labels");
        assert!(state.problem().unwrap().contains("docker.sock"), "{state:?}");
    }

    #[test]
    fn a_node_starts_with_the_description_of_its_engine_if_there_is_one() {
        use PingOutcome::*;
        let described = Some(EngineDescription::default());
        let failed = Failed { reason: "no".into() };
        #[rustfmt::skip]
        let cases = [ // last ping, description, is the state sufficient to start the node
            (None,                   None,              false),
            (Some(Responded),        None,              false),
            (Some(Responded),        described.clone(), true),
            (Some(failed),           None,              true),
            (None,                   described,         true),
        ];
        for (ping, description, is_known) in cases {
            let state = EngineState { ping, description, ..EngineState::default() };
            assert_eq!(state.is_known(), is_known, "{state:?}");
        }
    }
}
