//! Checks that the ports of this node are free, and names the program that uses a port.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use agent::machine::holder::port_holder;
use api::ApiError;
use model::error_chain::Report;
use model::object::ports::PortProtocol;
use tokio::net::TcpListener;

/// How long `init` and `join` wait for a UDP port that the node still uses for the cluster that it has just left.
const PORT_RELEASE_WAIT: Duration = Duration::from_secs(2);
/// Interval at which `init` and `join` check whether their UDP port is free.
const PORT_RELEASE_POLL: Duration = Duration::from_millis(20);

/// Why this node cannot listen on an address.
#[derive(Debug, thiserror::Error)]
pub enum PortUnavailable {
    #[error("cannot listen on {address}: the port is in use by {program}")]
    InUse { address: String, program: String },
    #[error("cannot listen on {address}")]
    Failed {
        address: String,
        #[source]
        source: io::Error,
    },
}

impl PortUnavailable {
    /// `bound` is the parsed `address`, or `None` if `address` is a hostname.
    async fn new(
        source: io::Error,
        protocol: PortProtocol,
        address: String,
        bound: Option<SocketAddr>,
    ) -> Self {
        if source.kind() != io::ErrorKind::AddrInUse {
            return Self::Failed { address, source };
        }
        let search = move || {
            let ip = bound?.ip();
            port_holder(protocol, Some(ip).filter(|ip| !ip.is_unspecified()), bound?.port())
        };
        let program = tokio::task::spawn_blocking(search).await.ok().flatten();
        Self::InUse { address, program: program.unwrap_or_default().to_string() }
    }
}

/// Adds the next step for a user who creates, joins or restores a cluster.
impl From<PortUnavailable> for ApiError {
    fn from(error: PortUnavailable) -> Self {
        let advice = match &error {
            PortUnavailable::InUse { .. } => {
                ". Stop that program, or choose another port with --listen-addr IP:PORT"
            }
            PortUnavailable::Failed { .. } => "",
        };
        Self::invalid(format!("{}{advice}", Report(&error)))
    }
}

/// Checks that this node can listen on a UDP address. Waits up to `PORT_RELEASE_WAIT` for a port in use, because a node
/// that leaves a cluster keeps its port until it has notified the other nodes.
pub async fn check_free(address: SocketAddr) -> Result<(), PortUnavailable> {
    let listen = || UdpSocket::bind(address).map(drop);
    let released = async {
        loop {
            match listen() {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    tokio::time::sleep(PORT_RELEASE_POLL).await;
                }
                other => return other,
            }
        }
    };
    let waited = tokio::time::timeout(PORT_RELEASE_WAIT, released).await;
    match waited.unwrap_or_else(|_| listen()) {
        Ok(()) => Ok(()),
        Err(error) => {
            let text = format!("UDP address {address}");
            Err(PortUnavailable::new(error, PortProtocol::Udp, text, Some(address)).await)
        }
    }
}

/// Listens on a TCP address in the format `HOST:PORT`.
pub async fn listen_tcp(address: &str) -> Result<TcpListener, PortUnavailable> {
    match TcpListener::bind(address).await {
        Ok(listener) => Ok(listener),
        Err(error) => {
            let bound = address.parse().ok();
            Err(PortUnavailable::new(error, PortProtocol::Tcp, address.into(), bound).await)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn check_free_waits_for_port_in_use() {
        let held = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = held.local_addr().unwrap();
        let refused = check_free(address).await.unwrap_err();
        let this_program = format!("cannot listen on UDP address {address}: the port is in use by ");
        let text = refused.to_string();
        assert!(text.starts_with(&this_program), "{text}");
        assert!(text.ends_with(&format!(" (pid {})", std::process::id())), "{text}");
        let (free, ()) = tokio::join!(check_free(address), async {
            tokio::time::sleep(PORT_RELEASE_POLL).await;
            drop(held);
        });
        free.unwrap();
    }

    #[tokio::test]
    async fn tcp_address_in_use_is_reported_with_its_program() {
        let holder = listen_tcp("127.0.0.1:0").await.unwrap();
        let address = holder.local_addr().unwrap().to_string();
        let text = listen_tcp(&address).await.unwrap_err().to_string();
        assert!(text.starts_with(&format!("cannot listen on {address}: the port is in use by ")), "{text}");
        assert!(text.ends_with(&format!(" (pid {})", std::process::id())), "{text}");
    }
}
