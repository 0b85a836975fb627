//! The open listeners of the mesh. The daemon opens them, because this can require privileges, and the traffic process
//! serves them.
//!
//! Both processes keep each listener open. If one of them ends, the listener remains, and its successor receives it
//! from the other one. New connections wait in the kernel meanwhile.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use imbl::OrdMap;
use nix::sys::socket::{setsockopt, sockopt};
use tokio::sync::watch;
use traffic::dns;
use traffic::orders::ListenerId;

/// Size of the kernel's buffer for the datagrams of tasks.
const BURST_BUFFER_BYTES: usize = 4 << 20;

pub(super) type ListenerFiles = OrdMap<ListenerId, SharedFiles>;

/// The files of a listener. Only clones are equal.
#[derive(Clone, Default)]
pub(super) struct SharedFiles(pub Arc<Vec<OwnedFd>>);

impl PartialEq for SharedFiles {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Default)]
pub(super) struct Listeners(watch::Sender<ListenerFiles>);

impl Listeners {
    pub fn subscribe(&self) -> watch::Receiver<ListenerFiles> {
        self.0.subscribe()
    }

    /// Replaces all listeners without disturbing the other process that has them open.
    pub fn replace(&self, files: ListenerFiles) {
        self.0.send_replace(files);
    }

    pub fn is_open(&self, id: ListenerId) -> bool {
        self.0.borrow().contains_key(&id)
    }

    /// Calls `bind` and adds its files, unless the listener is open.
    pub fn open(&self, id: ListenerId, bind: impl FnOnce() -> io::Result<Vec<OwnedFd>>) -> io::Result<()> {
        if !self.is_open(id) {
            let files = SharedFiles(Arc::new(bind()?));
            self.0.send_modify(|open| drop(open.insert(id, files)));
        }
        Ok(())
    }

    /// Opens a UDP socket and a TCP listener with the same port, unless they are open. Returns the port.
    pub async fn open_pair(&self, id: ListenerId, address: SocketAddr) -> io::Result<u16> {
        let known = self.0.borrow().get(&id).cloned();
        if let Some(socket) = known.as_ref().and_then(|files| files.0.first()) {
            return Ok(SocketAddr::try_from(rustix::net::getsockname(socket)?)?.port());
        }
        let (socket, listener) = dns::bind_udp_and_tcp(address).await?;
        setsockopt(&listener, sockopt::TcpNoDelay, &true)?;
        // Keepalive ends the connections of containers that no longer exist.
        setsockopt(&listener, sockopt::KeepAlive, &true)?;
        let _ = setsockopt(&socket, sockopt::RcvBufForce, &BURST_BUFFER_BYTES); // needs root
        let port = socket.local_addr()?.port();
        self.open(id, || Ok(vec![socket.into_std()?.into(), listener.into_std()?.into()]))?;
        Ok(port)
    }

    /// Closes the listeners that `is_wanted` rejects.
    pub fn retain(&self, is_wanted: impl Fn(&ListenerId) -> bool) {
        let open = self.0.borrow().clone();
        open.keys().filter(|id| !is_wanted(id)).for_each(|id| self.close(*id));
    }

    /// Closes a listener if it is open. Established connections continue.
    pub fn close(&self, id: ListenerId) {
        self.0.send_if_modified(|open| {
            let Some(files) = open.remove(&id) else { return false };
            // The shutdown frees a TCP port at once, although the traffic process still has the listener.
            if let Some(socket) = files.0.last()
                && rustix::net::sockopt::socket_acceptconn(socket) == Ok(true)
            {
                let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
            }
            true
        });
    }
}
