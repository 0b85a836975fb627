//! Attaches containers that users start on this node (`docker run --network`) to networks of the cluster. The node
//! requests the attachment from a manager and waits until it is ready on this node.

use std::sync::Arc;

use agent::runtime::docker::AttachmentSettings;
use anyhow::anyhow;
use api::{ApiError, ContainerAttachment};
use hyper::StatusCode;
use model::limits::{ATTACH_WAIT, FRAME_BYTES_MAX};
use model::object::TaskId;
use model::wire::attach::{AttachRequest, AttachResponse};
use system::frame::{expect_message, write_message};
use tokio::time::timeout;
use transport::{Peer, StreamKind, StreamOpener};

use super::running::RunningNode;

/// Attaches a container to the requested networks of the cluster, before the Docker Engine creates this container.
/// Returns the settings with which the engine must create the container, or `None` if one of the networks does not
/// exist in the cluster.
pub async fn attach(
    running: &Arc<RunningNode>,
    request: &AttachRequest,
) -> Result<Option<ContainerAttachment>, ApiError> {
    let Some(attachments) = &running.attachments else {
        let message =
            "this node does not run containers, so it cannot attach one to a network of the cluster";
        return Err(ApiError::not_implemented(message));
    };
    let Some(task) = request_from_managers(running, request).await? else { return Ok(None) };
    let failed = |reason: &str| ApiError::internal(format!("attaching to network failed: {reason}"));
    match timeout(ATTACH_WAIT, attachments.wait_for_settings(task)).await {
        Ok(Ok(AttachmentSettings { network, resolver, labels })) => {
            Ok(Some(ContainerAttachment { task, network, resolver, labels }))
        }
        Ok(Err(reason)) => {
            attachments.detach(task);
            Err(failed(&reason.to_string()))
        }
        // The managers have created the attachment, but this node has not received its settings in time. No container
        // will use the attachment, so this node releases it later.
        Err(_) => Err(failed("timed out while waiting for the attachment from the leader: try again")),
    }
}

async fn request_from_managers(
    running: &Arc<RunningNode>,
    request: &AttachRequest,
) -> Result<Option<TaskId>, ApiError> {
    let open = running.opener();
    let mut reason = "no manager is known".to_owned();
    for manager in running.managers() {
        // The timeout is slightly longer than the manager's own timeout, so that the manager can report why the
        // attachment failed.
        let response =
            timeout(ATTACH_WAIT + ATTACH_WAIT / 4, request_from_manager(&open, manager, request)).await;
        match response.unwrap_or_else(|_| Err(anyhow!("the request timed out"))) {
            Ok(AttachResponse::Attached { task }) => return Ok(Some(task)),
            Ok(AttachResponse::Unknown { .. }) => return Ok(None),
            Ok(AttachResponse::NotAttachable { network }) => {
                let message = format!("network {network} not manually attachable");
                return Err(ApiError::new(StatusCode::FORBIDDEN, message));
            }
            Ok(AttachResponse::Refused { reason }) => return Err(ApiError::internal(reason)),
            Ok(AttachResponse::TryAgain { reason: why }) => reason = why,
            Err(error) => reason = format!("{error:#}"),
        }
    }
    let left = request.existing.as_ref().and_then(|container| container.leaves.as_deref());
    let names: Vec<&str> =
        request.networks.iter().map(|network| network.network.as_str()).chain(left).collect();
    Err(ApiError::unavailable(format!(
        "network {} does not exist in the engine of this node, and no manager could check the cluster: {reason}",
        names.join(", ")
    )))
}

async fn request_from_manager(
    open: &StreamOpener,
    manager: Peer,
    request: &AttachRequest,
) -> anyhow::Result<AttachResponse> {
    let mut stream = open(manager, StreamKind::Attach).await?;
    write_message(&mut stream.send, request).await?;
    Ok(expect_message(&mut stream.recv, FRAME_BYTES_MAX).await?)
}
