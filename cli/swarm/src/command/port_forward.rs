//! `swarm port-forward`: forwards local ports to a service or task. The daemon forwards each connection to a ready task
//! on any node (`/swarm/x/services/{name}/connect`).

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::engine_api::service::Service;
use model::engine_api::task::Task;
use model::error_chain::Report;
use model::object::TaskState;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{note, print_line};
use crate::parse::filter::{FilterOption, with_filters};

/// Time to wait after a listener could not accept a connection, for example because this program has too many open
/// files.
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Forward local ports to a service or task
///
/// The tasks can run on any node, and the service does not need to publish the ports. Each new connection to a service
/// leads to one of its ready tasks. The command runs until you press Ctrl-C.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm port-forward web 8080:80
  swarm port-forward db.1 5432
  swarm port-forward web :80           (selects a free local port)
  swarm port-forward --address 0.0.0.0 web 8080:80 8443:443")]
pub struct Args {
    /// Name or ID of the service or task
    #[arg(value_name = "SERVICE|TASK")]
    pub target: String,

    /// Local port and port of the task. If only one port is given, it is used for both
    #[arg(value_name = "[LOCAL:]REMOTE", required = true)]
    pub ports: Vec<ForwardedPort>,

    /// Local IP addresses to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1", value_delimiter = ',')]
    pub address: Vec<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedPort {
    /// Port on this machine. 0 selects a free port.
    local: u16,
    /// Port on which the task listens.
    remote: u16,
}

impl FromStr for ForwardedPort {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "expected [LOCAL:]REMOTE with ports up to 65535, for example 8080:80";
        let (local, remote) = text.split_once(':').unwrap_or((text, text));
        let local = if local.is_empty() { "0" } else { local };
        let port = |text: &str| text.parse::<u16>().map_err(|_| INVALID);
        match (port(local)?, port(remote)?) {
            (_, 0) => Err(INVALID),
            (local, remote) => Ok(Self { local, remote }),
        }
    }
}

/// Query parameter that requests the state as stored on the connected manager. This state can be outdated, but is
/// available without a quorum.
const LOCAL_CONSISTENCY: &str = "consistency=local";

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let path = find(client, &args.target).await?;
    let mut listeners = Vec::new();
    for port in &args.ports {
        for address in &args.address {
            listeners.push((listen(SocketAddr::new(*address, port.local)).await?, port.remote));
        }
    }
    let mut accepting = Vec::new();
    for (listener, remote) in listeners {
        let destination = format!("{}:{remote}", args.target);
        print_line(&format!("Forwarding from {} -> {destination}", listener.local_addr()?))?;
        let path = format!("{path}/connect?port={remote}");
        accepting.push(accept(client, listener, path, destination));
    }
    futures_util::future::join_all(accepting).await;
    Ok(())
}

/// Returns the API path of the service or task with the name or ID `reference`. Returns an error if the task is not
/// ready, or if the service has no ready task.
async fn find(client: &ApiClient, reference: &str) -> anyhow::Result<String> {
    // Names of services contain no dots, so the service is the text before the first dot. `web.1` is the current task
    // in slot 1 of the service `web`, and `web.1.<id>` is one particular task.
    let service_name = reference.split('.').next().unwrap_or_default();
    let unknown = || {
        let text = format!("no such service or task: {reference}. `swarm service ls` lists the services");
        CommandFailure::new(ExitReason::NotFound, text)
    };
    let service =
        match client.get::<Service>(&format!("/services/{}?{LOCAL_CONSISTENCY}", escape(service_name))).await
        {
            Ok(service) => service,
            Err(error) if error.exit() != ExitReason::NotFound => return Err(error.into()),
            Err(_) if service_name != reference => return Err(unknown().into()),
            Err(_) => {
                return match client
                    .get::<Task>(&format!("/tasks/{}?{LOCAL_CONSISTENCY}", escape(reference)))
                    .await
                {
                    Ok(task) if is_ready(&task) => Ok(format!("/swarm/x/tasks/{}", escape(&task.id))),
                    Ok(task) => Err(not_ready(reference, &task.service_id).into()),
                    Err(error) if error.exit() == ExitReason::NotFound => Err(unknown().into()),
                    Err(error) => Err(error.into()),
                };
            }
        };
    let filter = |key: &str, value: &str| FilterOption { key: key.into(), value: value.into() };
    let filters = [filter("service", &service.id), filter("desired-state", "running")];
    let tasks: Vec<Task> =
        client.get(&format!("{}&{LOCAL_CONSISTENCY}", with_filters("/tasks", &filters))).await?;
    let slot = format!("{reference}.");
    let is_selected =
        |task: &&Task| service_name == reference || task.name == reference || task.name.starts_with(&slot);
    if !tasks.iter().filter(is_selected).any(is_ready) {
        return Err(not_ready(reference, service_name).into());
    }
    let collection = if service_name == reference { "services" } else { "tasks" };
    Ok(format!("/swarm/x/{collection}/{}", escape(reference)))
}

fn is_ready(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.status.ready
}

fn not_ready(reference: &str, service: &str) -> CommandFailure {
    let text = format!("{reference} has no ready task. `swarm service ps {service}` shows the reason");
    CommandFailure::new(ExitReason::Failed, text)
}

async fn listen(address: SocketAddr) -> Result<TcpListener, CommandFailure> {
    let failed = |error: io::Error| {
        let (reason, exit) = match error.kind() {
            ErrorKind::AddrInUse => (
                "the port is in use by another program. Choose another local port".into(),
                ExitReason::Conflict,
            ),
            ErrorKind::PermissionDenied => {
                ("permission denied. Choose a local port above 1023".into(), ExitReason::Failed)
            }
            _ => (error.to_string(), ExitReason::Failed),
        };
        CommandFailure::new(exit, format!("cannot listen on {address}: {reason}"))
    };
    TcpListener::bind(address).await.map_err(failed)
}

/// Accepts connections until the program ends, and forwards all of them at the same time.
async fn accept(client: &ApiClient, listener: TcpListener, path: String, destination: String) {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            local = next_connection(&listener) => connections.push(forward(client, &path, local)),
            Some(result) = connections.next() => {
                if let Err(error) = result {
                    note(&format!("connection to {destination} failed: {}", Report(error.as_ref())));
                }
            }
        }
    }
}

/// Returns the next connection. After an error, tries again.
async fn next_connection(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((local, _)) => return local,
            Err(error) => note(&format!("cannot accept a connection: {error}")),
        }
        tokio::time::sleep(ACCEPT_ERROR_PAUSE).await;
    }
}

/// Forwards one connection until both sides have closed it. If one side has finished sending, the other direction stays
/// open. After an error, resets the connection, so that the local program can detect the failure.
async fn forward(client: &ApiClient, path: &str, mut local: TcpStream) -> anyhow::Result<()> {
    let _ = local.set_nodelay(true); // only affects the speed
    let result = match client.upgrade(path, &json!({})).await {
        Ok(mut task) => match tokio::io::copy_bidirectional(&mut local, &mut task).await {
            Ok(_) => return Ok(()),
            // Do not report this error, because many programs exit without closing their connections cleanly.
            Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
                Ok(())
            }
            Err(error) => Err(error.into()),
        },
        Err(error) => Err(error.into()),
    };
    let _ = local.set_zero_linger(); // fails only if the connection is already closed
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_parsed_like_those_of_kubectl() {
        #[rustfmt::skip]
        let cases = [
            ("8080:80", Some((8080, 80))), ("80", Some((80, 80))), (":80", Some((0, 80))), ("0:80", Some((0, 80))),
            ("0", None), ("80:", None), ("80:0", None), ("", None), (":", None), ("65536", None), ("1:2:3", None),
            ("web", None),
        ];
        for (text, expected) in cases {
            let port = text.parse::<ForwardedPort>().ok();
            assert_eq!(port.map(|port| (port.local, port.remote)), expected, "{text}");
        }
    }

    #[tokio::test]
    async fn a_local_port_in_use_is_reported() {
        let held = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = held.local_addr().unwrap();
        let error = listen(address).await.expect_err("the port is in use");
        assert_eq!(error.exit, ExitReason::Conflict);
        assert!(
            error.text.starts_with(&format!("cannot listen on {address}: the port is in use")),
            "{error}"
        );
    }

    #[tokio::test]
    async fn connections_continue_while_no_new_connection_can_be_accepted() {
        use nix::sys::socket::{Shutdown, shutdown};
        use std::os::fd::{AsFd, AsRawFd};
        use tokio::io::{AsyncReadExt, AsyncWriteExt};

        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let daemon = tokio::net::UnixListener::bind(&socket).expect("listen");
        let echo = async {
            let (mut stream, _) = daemon.accept().await.expect("accept a connection");
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                stream.read_buf(&mut request).await.expect("read the request");
            }
            let response = b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
            stream.write_all(response).await.expect("send the response");
            let (mut reader, mut writer) = stream.split();
            tokio::io::copy(&mut reader, &mut writer).await.expect("send everything back");
        };
        let client = ApiClient::new(system::paths::DaemonSocket::from_socket(&socket));
        let listener = listen(([127, 0, 0, 1], 0).into()).await.expect("a free port");
        let address = listener.local_addr().expect("the listener has an address");
        let same_listener = listener.as_fd().try_clone_to_owned().expect("duplicate the listener");
        let exchange = async {
            let mut local = TcpStream::connect(address).await.expect("connect");
            for _ in 0..50 {
                local.write_all(b"x").await.expect("send a byte");
                local.read_exact(&mut [0]).await.expect("receive the byte");
                // From now on, the listener only returns errors.
                let _ = shutdown(same_listener.as_raw_fd(), Shutdown::Both);
            }
        };
        tokio::select! {
            result = tokio::time::timeout(Duration::from_secs(2), exchange) => result.expect("no delays"),
            () = echo => panic!("the connection has ended"),
            () = accept(&client, listener, "/connect".into(), "web:80".into()) => {}
        }
    }
}
