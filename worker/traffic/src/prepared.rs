//! Connects to a task before the kernel accepts the connection of its caller, so that `connect` only succeeds if the port is
//! open. The caller then gets this connection, and the task sees no additional one.
//!
//! Not here: holding the first packet of the caller meanwhile (`mesh::connect_check` of the crate `agent`).

use std::collections::HashMap;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use model::object::ports::PortProtocol;
use tokio::time::Instant;

use crate::connect::TaskConnection;
use crate::orders::ConnectVerdict;
use crate::progress::Progress;
use crate::shares::ResourceShare;
use crate::table::MeshRoute;
use crate::{TrafficState, inlet};

/// How long a connection waits for its caller, which may have given up.
const CALLER_WAIT: Duration = Duration::from_secs(2);

/// The connections that wait for their callers, by the caller's address on the bridge.
#[derive(Default)]
pub struct PreparedConnections(Mutex<HashMap<SocketAddr, PreparedConnection>>);

struct PreparedConnection {
    way: MeshRoute,
    connection: TaskConnection,
    share: ResourceShare,
    at: Instant,
}

impl TrafficState {
    pub(crate) async fn prepare_connection(
        self: &Arc<Self>,
        caller: SocketAddrV4,
        wanted: SocketAddrV4,
    ) -> ConnectVerdict {
        let arrived = Instant::now();
        let Some((way, seen)) = inlet::redirected(self, None, PortProtocol::Tcp, wanted, caller.into()).await
        else {
            return ConnectVerdict::NoHost;
        };
        let Some(share) = self.admit(way, seen, Progress::new()) else { return ConnectVerdict::Refused };
        let Some(connection) = self.connect(way, seen, arrived, &share).await else {
            return ConnectVerdict::Refused;
        };
        let prepared = PreparedConnection { way, connection, share, at: Instant::now() };
        let replaced = self.prepared.lock().insert(caller.into(), prepared);
        drop(replaced); // takes other locks
        ConnectVerdict::Open
    }
}

impl PreparedConnections {
    pub fn take(&self, caller: SocketAddr, way: MeshRoute) -> Option<(TaskConnection, ResourceShare)> {
        let prepared = self.lock().remove(&caller)?;
        (prepared.way == way).then_some((prepared.connection, prepared.share))
    }

    pub fn close_expired(&self) {
        let expired =
            Vec::from_iter(self.lock().extract_if(|_, prepared| prepared.at.elapsed() > CALLER_WAIT));
        drop(expired); // takes other locks
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, PreparedConnection>> {
        self.0.lock().expect("no holder panics")
    }
}
