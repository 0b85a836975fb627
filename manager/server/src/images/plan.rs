//! Tells a node which images it must keep. `images` of the state contains the rules.

use model::limits::IMAGE_MESSAGE_WAIT;
use model::object::NodeId;
use model::wire::images::{IMAGE_PLAN_REQUEST_BYTES_MAX, ImagePlanRequest};
use system::frame::{MessageError, expect_message, write_message};
use tokio::time::timeout;
use transport::TransportStream;

use super::ImageNodes;

pub(crate) async fn serve_plan(
    nodes: &dyn ImageNodes,
    from: NodeId,
    stream: &mut TransportStream,
) -> Result<(), MessageError> {
    let exchange = async {
        let request: ImagePlanRequest =
            expect_message(&mut stream.recv, IMAGE_PLAN_REQUEST_BYTES_MAX).await?;
        // With an outdated state, the node would remove the images of the newest deployments.
        if nodes.catch_up().await
            && let Some(plan) = control::images::plan(&nodes.tables(), from, &request.keys)
        {
            write_message(&mut stream.send, &plan).await?;
        }
        Ok(())
    };
    timeout(IMAGE_MESSAGE_WAIT, exchange).await.map_err(|_| MessageError::Ended)?
}
