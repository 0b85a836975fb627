//! Listener of the API on TCP. The server and the client authenticate with certificates of the cluster. Only a manager
//! knows which client certificates are still valid, so other nodes respond to every client with an error.
//!
//! All resources that an unauthenticated client can use are limited, so that it cannot block others: see
//! `system::handshakes`. New connections from an address are rejected for a while if too many of its handshakes have
//! failed.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use anyhow::Context;
use hyper::StatusCode;
use model::engine_api::access::{AuditOutcome, AuditRecord, AuditWho};
use model::error_chain::Report;
use model::identity::ApiServerNames;
use model::limits::{API_HANDSHAKES_MAX, API_SERVER_CERTIFICATE_TIME};
use model::object::ClientSerial;
use model::object::client::ClientState;
use model::rate_limit::{RateLimiter, client_network};
use model::time::{Clock, Timestamp};
use store::AppliedChange;
use system::clock::SystemClock;
use system::handshakes::{Handshake, Handshakes};
use system::open_files::FileShares;
use system::permits::PermitPool;
use system::shutdown::BackgroundTasks;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};
use transport::tls::{ClientCertificateChain, TlsClientConnection, TlsServer};

use crate::access::caller::ApiCaller;
use crate::certificates::{issue_server, trusted_roots};
use crate::cluster::client_certs::record_use;
use crate::host::ClusterControl;
use crate::http::connection::ApiClientConnection;
use crate::router::{CallerGroup, Router};
use crate::server::access_changes::watch_access;
use crate::server::connection;

/// Maximum number of TCP connections to the API with the same client certificate, so that one client cannot block
/// the others.
const API_CONNECTIONS_PER_CLIENT_MAX: usize = 128;
/// Maximum time for each of the two steps of an API client's TLS handshake: the first byte, and the rest.
const API_HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum number of API handshakes from one address that can fail within `API_FAILURES_PERIOD`. After that,
/// further connections from the address are closed without a response.
const API_FAILURES_PER_ADDRESS_MAX: u32 = 64;
/// Period in which `API_FAILURES_PER_ADDRESS_MAX` handshakes from one address can fail.
const API_FAILURES_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of addresses for which failed API handshakes are counted. The least recently used entries are evicted
/// first.
const API_FAILING_ADDRESSES_MAX: usize = 4_096;

/// Maximum number of addresses of this machine in the server certificate. An address is added when a client connects to
/// it.
const OWN_ADDRESSES_MAX: usize = 64;
/// Maximum number of hosts from the records of clients in the server certificate. Further hosts are omitted.
const CLIENT_HOSTS_MAX: usize = 128;

/// Listener of the API on TCP, with its server certificate and its limits.
pub(crate) struct TcpApiServer {
    router: Arc<Router>,
    tasks: BackgroundTasks,
    /// Additional names and addresses for the server certificate, from the settings of the daemon.
    names: ApiServerNames,
    /// Addresses of this machine to which clients have connected. The server certificate contains them.
    own: Mutex<BTreeSet<IpAddr>>,
    /// The server certificate that clients currently receive. `None` until the first client connects.
    shown: Mutex<Option<ServerCertificate>>,
    handshakes: Arc<Handshakes>,
    /// Permits for connections, limited per client certificate.
    connections: Arc<PermitPool<ClientSerial>>,
    /// Limits the failed handshakes per address.
    failures: Mutex<RateLimiter<IpAddr>>,
    /// Counter that increases when connected clients may have lost their access.
    changes: watch::Sender<u64>,
}

/// The server certificate for API clients, with the data from which it was issued. If the data changes, a new
/// certificate is issued.
struct ServerCertificate {
    tls: TlsServer,
    roots: String,
    issuer: String,
    names: ApiServerNames,
    renew_at: Timestamp,
}

impl TcpApiServer {
    pub fn new(router: Arc<Router>, tasks: BackgroundTasks, names: ApiServerNames) -> Arc<Self> {
        let rate = f64::from(API_FAILURES_PER_ADDRESS_MAX) / API_FAILURES_PERIOD.as_secs_f64();
        let failures = RateLimiter::new(rate, API_FAILURES_PER_ADDRESS_MAX, API_FAILING_ADDRESSES_MAX);
        let connections_max = FileShares::current().api_connections;
        let per_client_max = API_CONNECTIONS_PER_CLIENT_MAX.min(connections_max / 2);
        Arc::new(Self {
            router,
            tasks,
            names,
            own: Mutex::default(),
            shown: Mutex::default(),
            handshakes: Handshakes::new(API_HANDSHAKES_MAX),
            connections: PermitPool::new(connections_max, per_client_max),
            failures: Mutex::new(failures),
            changes: watch::Sender::new(0),
        })
    }

    /// Serves the clients of `listener` until the API stops.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        self.tasks.spawn_until_stopped(watch_access(self.router.clone(), self.changes.clone(), |change| {
            matches!(change, AppliedChange::Cluster { .. })
        }));
        loop {
            let accepted = tokio::select! {
                () = self.tasks.stopping() => return,
                accepted = listener.accept() => accepted,
            };
            let (stream, addr) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(error = %Report(&error), "could not accept API connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let network = client_network(addr.ip());
            if !self
                .failures
                .lock()
                .expect("no holder panics")
                .has_capacity(&network, SystemClock.monotonic())
            {
                debug!(%addr, "rejected API connection, too many failed handshakes");
                continue;
            }
            let handshake = self.handshakes.start(network);
            let door = self.clone();
            self.tasks.spawn(async move {
                // Wait for the first byte separately. A client that sends nothing uses few resources, and must not
                // count as a failed handshake, because other clients may share its address.
                let first = match door.bounded(&handshake, first_byte(&stream)).await {
                    Ok(Some(first)) => first,
                    Ok(None) => return, // port scans and health checks disconnect without sending anything
                    Err(error) => {
                        return debug!(%addr, %error, "closed API connection, the client sent nothing");
                    }
                };
                let admitted = door.bounded(&handshake, door.admit(stream, first, addr)).await;
                drop(handshake);
                match admitted {
                    Ok(Some(caller)) => door.serve_client(caller, addr).await,
                    Ok(None) => {} // rejected, and the reason was already reported
                    Err(_) if door.tasks.is_stopping() => {}
                    Err(error) => door.record_failure(addr, &error.to_string()).await,
                }
            });
        }
    }

    /// Runs one step of a handshake. Fails if the step takes too long, if the API stops, or if the handshake is evicted
    /// because too many clients have not finished theirs.
    async fn bounded<T>(
        &self,
        handshake: &Handshake,
        step: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        tokio::select! {
            () = self.tasks.stopping() => Err(io::ErrorKind::ConnectionAborted.into()),
            () = handshake.evicted.cancelled() => Err(io::Error::other("too many unfinished TLS handshakes")),
            done = tokio::time::timeout(API_HANDSHAKE_TIME_MAX, step) => {
                done.unwrap_or_else(|_| Err(io::Error::other("the TLS handshake took too long")))
            }
        }
    }

    /// Performs the TLS handshake. Returns `None` if the connection was rejected and the reason has already been
    /// reported: the client does not use TLS, or this node is not a manager or has no server certificate.
    async fn admit(
        &self,
        mut stream: TcpStream,
        first: u8,
        addr: SocketAddr,
    ) -> io::Result<Option<TlsClientConnection>> {
        const TLS_HANDSHAKE: u8 = 0x16;
        let Some(control) = self.router.context.host.manager() else {
            let text =
                "this node is not a manager, so it cannot check client certificates: connect to a manager";
            send_plain_error(&mut stream, "503 Service Unavailable", text).await;
            return Ok(None);
        };
        if first != TLS_HANDSHAKE {
            let text =
                "the swarm API requires TLS: use https or `docker --tlsverify` with a client certificate";
            send_plain_error(&mut stream, "400 Bad Request", text).await;
            return Ok(None);
        }
        match self.certificate(&*control, stream.local_addr()?.ip()) {
            Ok(tls) => tls.accept(stream).await.map(Some),
            Err(reason) => {
                warn!(%addr, reason = format!("{reason:#}"), "rejected API connection, no server certificate");
                Ok(None)
            }
        }
    }

    /// Serves a client after the TLS handshake, if it does not have too many connections.
    async fn serve_client(&self, caller: TlsClientConnection, addr: SocketAddr) {
        let TlsClientConnection { stream, chain } = caller;
        let caller = ApiCaller::of_certificate(addr, chain.leaf());
        // Connections are limited per client certificate. Callers with any other certificate, such as a node
        // certificate, share one limit under the serial number 0.
        let key = caller.serial().unwrap_or(ClientSerial(0));
        let Some(place) = self.connections.try_acquire(&key) else {
            warn!(from = caller.from, "rejected API connection, the client has too many");
            return;
        };
        // Record the use of the certificate before serving requests. A later write could conflict with a cluster update
        // by the same client.
        record_use(&self.router.context, key).await;
        let admitted = ApiClientConnection::new(Arc::new(place));
        let caller = Arc::new(caller);
        let held = WatchedConnection {
            place: Arc::downgrade(&admitted.permit),
            cut: admitted.cut.clone(),
            caller: caller.clone(),
        };
        // The stream of an `exec` can outlive this listener, so the watcher belongs to the whole API.
        self.router.context.tasks.spawn_until_stopped(close_on_revocation(
            self.router.clone(),
            held,
            chain,
            self.changes.subscribe(),
        ));
        connection(stream, self.router.clone(), admitted, caller, self.tasks.clone()).await;
    }

    /// Counts a failed handshake against the client's address, and writes an audit record.
    async fn record_failure(&self, addr: SocketAddr, reason: &str) {
        debug!(%addr, reason, "handshake of API client failed");
        let network = client_network(addr.ip());
        self.failures.lock().expect("no holder panics").try_acquire(&network, SystemClock.monotonic());
        // Failed handshakes share one limit for audit records. Its key is the serial number 0, which no client
        // certificate has.
        if !self.router.may_record_refusal(&CallerGroup::Client(ClientSerial(0))) {
            return;
        }
        let record = AuditRecord {
            time: SystemClock.now().to_rfc3339(),
            node: self.router.context.host.node().map(|node| node.to_string()).unwrap_or_default(),
            who: AuditWho { kind: "stranger".into(), ..AuditWho::default() },
            from: SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string(),
            action: "connect".into(),
            outcome: AuditOutcome::Refused,
            status: StatusCode::UNAUTHORIZED.as_u16(),
            error: crate::audit::redact::text(reason),
            ..AuditRecord::default()
        };
        self.router.context.audit.write(record).await;
    }

    /// Returns the TLS server with its current certificate. Issues a new certificate after half of its validity, after
    /// a change of the cluster's root CA, or if this machine has a new name or address. `own` is the address of this
    /// machine to which the client has connected.
    fn certificate(&self, control: &dyn ClusterControl, own: IpAddr) -> anyhow::Result<TlsServer> {
        let tables = control.local_tables();
        let cluster = tables.cluster().context("this manager has not received the cluster state yet")?;
        let roots = trusted_roots(cluster);
        let issuer = &cluster.authority.certificate_pem;
        let mut names = self.names(own);
        let now = control.now();
        let valid = cluster.clients.values().filter(|record| record.state(now) == ClientState::Valid);
        let hosts: BTreeSet<_> = valid.flat_map(|record| &record.hosts).collect();
        for host in hosts.into_iter().take(CLIENT_HOSTS_MAX) {
            match host.parse() {
                Ok(address) => names.addresses.insert(address),
                Err(_) => names.names.insert(host.clone()),
            };
        }
        let mut shown = self.shown.lock().expect("no holder panics");
        if let Some(shown) = &*shown
            && (&shown.roots, &shown.issuer, &shown.names) == (&roots, issuer, &names)
            && now < shown.renew_at
        {
            return Ok(shown.tls.clone());
        }
        let (chain, key) = issue_server(cluster, &names, now)?;
        let tls = TlsServer::new(&chain, &key, &roots)?;
        info!(names = ?names.names, addresses = ?names.addresses, "issued server certificate for API clients");
        let renew_at = now.plus(API_SERVER_CERTIFICATE_TIME / 2);
        *shown = Some(ServerCertificate { tls: tls.clone(), roots, issuer: issuer.clone(), names, renew_at });
        Ok(tls)
    }

    /// Returns the names and addresses for the server certificate, including the address `own` that a client uses.
    fn names(&self, own: IpAddr) -> ApiServerNames {
        let status = self.router.context.host.status();
        let mut names = self.names.clone();
        names.names.extend([status.hostname, "localhost".into()]);
        names.addresses.extend([IpAddr::from([127, 0, 0, 1]), std::net::Ipv6Addr::LOCALHOST.into()]);
        names.addresses.extend(status.advertise_ip);
        let mut known = self.own.lock().expect("no holder panics");
        if known.len() < OWN_ADDRESSES_MAX {
            known.insert(own.to_canonical());
        }
        names.addresses.extend(known.iter().copied());
        names
    }
}

/// Waits until the client sends its first byte, and returns it without consuming it. Returns `None` if the client
/// closes the connection instead.
async fn first_byte(stream: &TcpStream) -> io::Result<Option<u8>> {
    let mut first = [0];
    Ok((stream.peek(&mut first).await? > 0).then_some(first[0]))
}

/// The parts of a client connection that `close_on_revocation` needs. They do not keep the connection open.
struct WatchedConnection {
    place: Weak<dyn Send + Sync>,
    cut: CancellationToken,
    caller: Arc<ApiCaller>,
}

/// Closes a connection when its client loses access: its certificate was revoked or has expired, the root CA of the
/// certificate is no longer trusted, this node is no longer a manager, or the listener has stopped.
async fn close_on_revocation(
    router: Arc<Router>,
    held: WatchedConnection,
    chain: ClientCertificateChain,
    mut changes: watch::Receiver<u64>,
) {
    // If the client has no access from the beginning, keep the connection open. The client then receives an error
    // response to its first request.
    if router.check(&held.caller).is_err() {
        return;
    }
    let mut trusted = None;
    while changes.changed().await.is_ok() {
        if held.place.strong_count() == 0 {
            return;
        }
        let roots = router
            .context
            .host
            .manager()
            .and_then(|control| control.local_tables().cluster().map(|cluster| trusted_roots(cluster)));
        let stands = roots == trusted || roots.as_deref().is_none_or(|roots| chain.leads_to(roots));
        trusted = roots;
        let reason = match router.check(&held.caller) {
            Ok(()) if stands => continue,
            Ok(()) => "the root CA of its certificate is not trusted any more".to_owned(),
            Err(error) => error.message,
        };
        info!(from = held.caller.from, reason, "closed API connection, the client lost its access");
        break;
    }
    held.cut.cancel();
}

/// Sends an error response without TLS, and closes the connection.
async fn send_plain_error(stream: &mut TcpStream, status: &str, text: &str) {
    let body = format!("{{\"message\":\"{text}\"}}\n");
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    let _ = stream.write_all(answer.as_bytes()).await; // the client may have disconnected
    let _ = stream.shutdown().await;
    // Reads what the client has already sent. Otherwise, the kernel would reset the connection and discard the
    // response.
    let mut rest = [0; 4096];
    let _ =
        tokio::time::timeout(Duration::from_millis(200), tokio::io::AsyncReadExt::read(stream, &mut rest))
            .await;
}
