//! Opens and closes the TCP port of the API, as the settings of the cluster require, while this node is a manager.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::ApiServer;
use model::error_chain::Report;
use model::identity::ApiServerNames;
use system::shutdown::BackgroundTasks;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::port::{PortUnavailable, listen_tcp};
use super::running::RunningNode;

/// Pause between two attempts to listen on a port that is in use.
const LISTEN_RETRY_PERIOD: Duration = Duration::from_secs(3);

/// A listener that the API serves until the background tasks stop.
type ApiListener = (TcpListener, BackgroundTasks);

/// Selects the TCP port of the API.
#[derive(Clone)]
pub enum ApiPortSource {
    /// The port of `--api-addr`, which overrides the cluster's setting.
    Fixed(u16),
    /// The API port follows the cluster's setting. The channel passes each new listener to `serve`.
    Cluster(mpsc::Sender<ApiListener>),
}

impl ApiPortSource {
    pub fn fixed(&self) -> Option<u16> {
        match self {
            Self::Fixed(port) => Some(*port),
            Self::Cluster(_) => None,
        }
    }
}

/// Serves the API on the listeners that `follow` opens.
pub async fn serve(api: ApiServer, names: ApiServerNames, mut listeners: mpsc::Receiver<ApiListener>) {
    while let Some((listener, tasks)) = listeners.recv().await {
        api.with_tasks(tasks).serve_tcp(listener, names.clone()).await;
    }
}

/// Applies the cluster's setting until the node stops.
pub async fn follow(running: Arc<RunningNode>) {
    let ApiPortSource::Cluster(listeners) = &running.setup.api_port else { return };
    let mut managers = running.watch_manager();
    loop {
        let ports = managers.borrow_and_update().as_ref().map(|manager| manager.api_port());
        let mut ports = ports.unwrap_or_else(|| watch::channel(0).1);
        let port = *ports.borrow_and_update();
        tokio::select! {
            biased;
            _ = managers.changed() => {}
            Ok(()) = ports.changed() => {}
            () = keep_open(&running, port, listeners) => {}
        }
    }
}

/// Keeps `port` open until the future is dropped. With 0, only removes the firewall rule for the previous port.
async fn keep_open(running: &RunningNode, port: u16, listeners: &mpsc::Sender<ApiListener>) {
    let tasks = running.tasks.child();
    let _stop = tasks.token().drop_guard();
    let port = Some(port).filter(|port| *port != 0);
    while let Some(port) = port {
        match listen(running, port).await {
            Ok(listener) => {
                info!(port, "started API listener on TCP");
                let _ = listeners.send((listener, tasks)).await; // fails only if the daemon stops
                break;
            }
            Err(error) => {
                let advice = "Free the port, or choose another port with `swarm update --api-port`";
                report(running, Some(format!("the API {}. {advice}", Report(&error))));
                // Close the API port in the firewall, because an open port would expose the program that occupies it.
                let _ = set_firewall(running, None).await; // the next attempt repeats this
                tokio::time::sleep(LISTEN_RETRY_PERIOD).await;
            }
        }
    }
    let error = set_firewall(running, port).await.err();
    report(running, error.map(|error| format!("cannot change the firewall for the API: {error:#}")));
    pending().await
}

/// Listens on all addresses. A node at a loopback address listens only there, because other nodes share its machine.
async fn listen(running: &RunningNode, port: u16) -> Result<TcpListener, PortUnavailable> {
    let file = running.file();
    let all: IpAddr =
        if file.advertise.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let loopback = [file.listen.ip(), file.advertise.ip()].into_iter().find(IpAddr::is_loopback);
    listen_tcp(&SocketAddr::new(loopback.unwrap_or(all), port).to_string()).await
}

async fn set_firewall(running: &RunningNode, port: Option<u16>) -> anyhow::Result<()> {
    // Serializes firewall changes. A change continues when its future is dropped, and must end before
    // the next one starts.
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    if running.setup.installation.is_none() {
        return Ok(());
    }
    let turn = TURN.lock().await;
    tokio::task::spawn_blocking(move || {
        let _turn = turn;
        install::firewall::set_api_port(port)
    })
    .await?
}

fn report(running: &RunningNode, problem: Option<String>) {
    if running.api_problem.send_replace(problem.clone()) != problem {
        if let Some(problem) = problem {
            warn!(problem, "could not apply the TCP port of the API");
        }
        running.describe();
    }
}
