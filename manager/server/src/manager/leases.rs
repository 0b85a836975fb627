//! Answers the requests of nodes for leases. `control::volumes::leases` contains the rules.

use control::volumes::leases::LeaseRefusal;
use model::object::NodeId;
use model::wire::lease::{LEASE_MESSAGE_BYTES_MAX, LEASE_REQUEST_WAIT, LeaseRequest, LeaseResponse};
use system::frame::{MessageError, expect_message, write_message};
use tokio::time::timeout;
use transport::TransportStream;

use super::ManagerHandle;

impl ManagerHandle {
    pub(super) async fn serve_lease(
        &self,
        node: NodeId,
        stream: &mut TransportStream,
    ) -> Result<(), MessageError> {
        let exchange = async {
            let request = expect_message(&mut stream.recv, LEASE_MESSAGE_BYTES_MAX).await?;
            let response = match self.grant_lease(node, request).await {
                Ok(()) => LeaseResponse::Granted,
                Err(reason) => LeaseResponse::Refused { reason: reason.to_string() },
            };
            write_message(&mut stream.send, &response).await
        };
        timeout(LEASE_REQUEST_WAIT, exchange).await.map_err(|_| MessageError::Ended)?
    }

    async fn grant_lease(&self, node: NodeId, request: LeaseRequest) -> Result<(), LeaseRefusal> {
        let raft = &self.forward.raft;
        let store = &self.forward.store;
        // A leader that was replaced without noticing must not extend a lease.
        let version = raft.read_index().await.map_err(|_| LeaseRefusal::NoLeader)?;
        store.feed().wait_for(version).await;
        let term = raft.watch_leadership().borrow().term;
        let now = self.forward.clock.monotonic();
        let mut leases = self.leases.lock().expect("no holder panics");
        leases.lead(term, now);
        leases.request(&store.snapshot(), node, request, now)
    }
}
