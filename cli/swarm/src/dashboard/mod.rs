//! Server of the dashboard: requests data from the daemon, and serves pages to the browser on this machine.
//!
//! - `guard`: rejects requests of other users and of other websites. `respond`: selects the response.
//! - `actions`: runs the commands of buttons. `shell`: runs a shell in a task.
//! - `pages`: requests the data of a page. `service`: the data of the page of a service.
//! - `logs`: sends log lines to the browser. `live`: sends changes to the browser. `changes`: detects changes of the
//!   cluster.
//! - `browser`: opens the browser.
//!
//! The crate `dashboard` creates the HTML.

mod actions;
pub mod browser;
mod changes;
mod guard;
mod live;
mod logs;
mod pages;
mod respond;
mod service;
mod shell;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use dashboard::cluster_options::ClusterOptions;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use model::engine_api::access::AuditWho;
use model::limits::{DASHBOARD_STOP_TIME_MAX, DASHBOARD_UNTRUSTED_CONNECTIONS_MAX};
use model::object::AccessRole;
use model::random::{Random, SystemRandom};
use system::handshakes::{Handshake, Handshakes};
use system::shutdown::BackgroundTasks;
use tokio::net::{TcpListener, TcpStream};

use self::changes::ClusterChanges;
use self::shell::ShellSessions;
use crate::client::{ApiClient, ClientError};
use crate::output::note;

/// Maximum size of the request line and the headers of a request to the dashboard.
const DASHBOARD_HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum time that a browser can take to send the headers of a request. Idle connections are closed after the same
/// time.
const DASHBOARD_HEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// Pause before the next attempt if a connection cannot be accepted, for example because this program has too many open
/// files.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// State that all requests of the browser share.
struct Dashboard {
    client: ApiClient,
    /// Name that the pages show for the cluster: the context, the lab, or the host name of the connected node.
    cluster: String,
    /// Options such as `--host` that the pages add to the commands that they display, so that the commands use the same
    /// cluster.
    options: ClusterOptions,
    /// Last known role of the user, for the content of the pages. The daemon checks the permissions of each request
    /// itself.
    role: Mutex<AccessRole>,
    address: SocketAddr,
    /// Secret first segment of each path. It protects the dashboard from other users of this machine.
    token: String,
    /// Code in the address that this program opens in the browser. The address only works for programs of the same
    /// user, and redirects them to the address with the token.
    opening_code: String,
    /// Random ID that each update contains. Open pages ignore updates with another ID, which come from another program
    /// that now uses the same port.
    server_id: String,
    changes: ClusterChanges,
    shells: ShellSessions,
    tasks: BackgroundTasks,
}

impl Dashboard {
    fn role(&self) -> AccessRole {
        *self.role.lock().expect("no holder panics")
    }

    /// Requests the role of the user again, because an admin can change it at any time.
    async fn refresh_role(&self) {
        if let Ok(role) = request_role(&self.client).await {
            *self.role.lock().expect("no holder panics") = role;
        }
    }
}

/// Returns the role of this user in the cluster. Fails if the daemon is not part of a cluster or gives no access to it.
pub async fn request_role(client: &ApiClient) -> Result<AccessRole, ClientError> {
    let caller: AuditWho = client.get("/swarm/x/caller").await?;
    Ok(caller.role.unwrap_or(AccessRole::Viewer))
}

/// Returns 128 random bits as text.
fn random_code() -> String {
    let mut bytes = [0; 16];
    SystemRandom.fill(&mut bytes);
    format!("{:032x}", u128::from_le_bytes(bytes))
}

pub struct DashboardServer {
    listener: TcpListener,
    dashboard: Arc<Dashboard>,
}

impl DashboardServer {
    /// Starts to listen on the loopback interface. Port 0 selects a free port.
    pub async fn start(
        client: ApiClient,
        cluster: String,
        options: ClusterOptions,
        role: AccessRole,
        port: u16,
    ) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))
            .await
            .with_context(|| format!("cannot listen on port {port}. Choose another one with --port"))?;
        let tasks = BackgroundTasks::new();
        let dashboard = Dashboard {
            cluster,
            options,
            role: Mutex::new(role),
            address: listener.local_addr()?,
            token: random_code(),
            opening_code: random_code(),
            server_id: random_code(),
            changes: ClusterChanges::watch(client.clone(), &tasks),
            shells: ShellSessions::default(),
            client,
            tasks,
        };
        Ok(Self { listener, dashboard: Arc::new(dashboard) })
    }

    /// Returns the address for the browser, including the secret token.
    pub fn address(&self) -> String {
        format!("http://{}/{}/", self.dashboard.address, self.dashboard.token)
    }

    /// Returns an address that redirects programs of this user to `address`. Other users can see this address on the
    /// command line of the browser, but are not redirected.
    pub fn opening_address(&self) -> String {
        format!("http://{}/open/{}", self.dashboard.address, self.dashboard.opening_code)
    }

    /// Serves requests until the future is dropped.
    pub async fn run(&self) {
        let handshakes = Handshakes::new(DASHBOARD_UNTRUSTED_CONNECTIONS_MAX);
        loop {
            match self.listener.accept().await {
                Ok((stream, client)) => {
                    let connection = BrowserConnection {
                        client,
                        handshake: Mutex::new(Some(handshakes.start(client.ip()))),
                    };
                    let serve = serve_connection(stream, connection, self.dashboard.clone());
                    self.dashboard.tasks.spawn_until_stopped(serve);
                }
                Err(error) => {
                    note(&format!("cannot accept a connection: {error}"));
                    tokio::time::sleep(ACCEPT_ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Closes all connections, and ends the shells in tasks.
    pub async fn stop(&self) {
        // Stops waiting after the time limit, so that a daemon that does not respond cannot prevent this program from
        // exiting. The exit closes all connections, which also ends the shells of process tasks.
        let _ = tokio::time::timeout(DASHBOARD_STOP_TIME_MAX, self.dashboard.tasks.stop()).await;
    }
}

struct BrowserConnection {
    client: SocketAddr,
    /// `None` after a request with the correct token. Only the number of connections without such a request is limited,
    /// so that other users cannot lock out the browser.
    handshake: Mutex<Option<Handshake>>,
}

impl BrowserConnection {
    fn trust(&self) {
        self.handshake.lock().expect("no holder panics").take();
    }
}

async fn serve_connection(stream: TcpStream, connection: BrowserConnection, dashboard: Arc<Dashboard>) {
    let evicted = match &*connection.handshake.lock().expect("no holder panics") {
        Some(handshake) => handshake.evicted.clone(),
        None => return,
    };
    let service = service_fn(|request| {
        let response = respond::respond(dashboard.clone(), &connection, request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(DASHBOARD_HEAD_TIME_MAX)
        .max_buf_size(DASHBOARD_HEAD_BYTES_MAX);
    tokio::select! {
        // Ignores errors: the browser has closed the connection, and reconnects if necessary.
        _ = builder.serve_connection(TokioIo::new(stream), service) => {}
        () = evicted.cancelled() => {}
    }
}
