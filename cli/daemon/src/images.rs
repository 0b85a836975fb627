//! Gives the image exchange access to the other nodes, and carries out `swarm image push` on this node.

use std::sync::Arc;

use agent::runtime::docker::{ImageExchange, ImageNodes, ImageProgress};
use api::{ImageFetch, ImageFetcher};
use model::engine_api::image::{ImagePushEvent, ImagePushState};

use super::running::RunningNode;

/// Returns the functions with which the image exchange finds and contacts other nodes. The list of managers starts with
/// the leader. A manager provides an image only if it knows a task of this node that needs the image, and the leader is
/// the first to store a new task.
pub fn image_nodes(running: &Arc<RunningNode>) -> ImageNodes {
    let known = Arc::downgrade(running);
    let gossip = running.gossip.clone();
    let leader = gossip.leader();
    ImageNodes {
        open: running.opener(),
        managers: Arc::new(move || {
            let mut managers = known.upgrade().map(|running| running.managers()).unwrap_or_default();
            let leader = leader.borrow().map(|hint| hint.node);
            managers.sort_by_key(|manager| Some(manager.node) != leader);
            managers
        }),
        find: Arc::new(move |node| {
            gossip.member(node).map(|member| (member.id.peer(), member.state.is_active()))
        }),
    }
}

/// Returns the function that receives an image on this node when a user runs `swarm image push` on a manager.
pub fn image_fetcher(images: Arc<ImageExchange>) -> ImageFetcher {
    Arc::new(move |ImageFetch { image, manager, progress }| {
        let images = images.clone();
        Box::pin(async move {
            // Drops the event if the channel is full, so that a manager that reads slowly does not delay the transfer.
            let report = |now: ImageProgress| drop(progress.try_send(push_event(now)));
            let fetched = images.fetch(&image, Some(manager), &report).await;
            fetched.map(drop).map_err(anyhow::Error::from)
        })
    })
}

fn push_event(progress: ImageProgress) -> ImagePushEvent {
    let receiving = ImagePushEvent { state: ImagePushState::Receiving, ..ImagePushEvent::default() };
    match progress {
        ImageProgress::Waiting => ImagePushEvent::default(),
        ImageProgress::Receiving { hostname, received_bytes, image_bytes } => {
            ImagePushEvent { from: hostname, received_bytes, image_bytes, ..receiving }
        }
        ImageProgress::Loading => receiving,
    }
}
