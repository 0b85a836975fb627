//! Connects a manager to a port of a task, through the routing mesh of the task's node.

use std::net::SocketAddr;

use model::limits::{MESH_ANSWER_BYTES_MAX, MESH_ANSWER_WAIT};
use model::object::ports::PortProtocol;
use model::object::{NodeId, Task};
use model::wire::mesh::{MeshAccess, MeshRequest, MeshResponse};
use system::frame::{MessageError, expect_message, write_message};

use crate::{OpenStreamError, TransportStream};

/// Why no connection was opened. The task has received no data, so the caller can try another task.
#[derive(Debug, thiserror::Error)]
pub enum ConnectToTaskError {
    #[error("the task has no node")]
    NoNode,
    #[error(transparent)]
    Open(#[from] OpenStreamError),
    #[error(transparent)]
    Message(#[from] MessageError),
    #[error("{0}")]
    Refused(String),
    #[error("the task's node did not respond in time")]
    Timeout,
}

/// Connects to the port `target` of a task. `open_mesh` must open a stream of the kind `Mesh` to a node.
pub async fn connect<F: Future<Output = Result<TransportStream, OpenStreamError>>>(
    open_mesh: impl FnOnce(NodeId) -> F,
    task: &Task,
    target: u16,
    client: SocketAddr,
) -> Result<TransportStream, ConnectToTaskError> {
    let node = task.node.ok_or(ConnectToTaskError::NoNode)?;
    let request = MeshRequest {
        service: task.service,
        task: task.id,
        target,
        protocol: PortProtocol::Tcp,
        client,
        access: MeshAccess::Manager,
    };
    let exchange = async {
        let mut stream = open_mesh(node).await?;
        write_message(&mut stream.send, &request).await?;
        match expect_message(&mut stream.recv, MESH_ANSWER_BYTES_MAX).await? {
            MeshResponse::Open => Ok(stream),
            MeshResponse::Refused { reason } => Err(ConnectToTaskError::Refused(reason)),
        }
    };
    tokio::time::timeout(MESH_ANSWER_WAIT, exchange).await.unwrap_or(Err(ConnectToTaskError::Timeout))
}
