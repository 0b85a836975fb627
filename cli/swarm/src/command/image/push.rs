//! `swarm image push`: copies an image of the connected manager to other nodes, and shows the progress of each node.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write, stderr};

use model::engine_api::image::{ImagePushEvent, ImagePushState};
use model::limits::IMAGE_PUSH_LINE_BYTES_MAX;

use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::fit::truncate;
use crate::output::{note, print_line, terminal_width};

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name or ID of the image on the connected manager
    pub image: String,

    /// Node that receives the image (can be repeated) [default: all nodes]
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let nodes: String = args.nodes.iter().map(|node| format!("&node={}", escape(node))).collect();
    let mut stream =
        client.post_stream(&format!("/swarm/x/images/push?image={}{nodes}", escape(&args.image))).await?;
    let mut progress = PushProgress::default();
    let mut received: Vec<u8> = Vec::new();
    while let Some(bytes) = stream.chunk().await? {
        received.extend_from_slice(&bytes);
        while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = received.drain(..=end).collect();
            progress.add(serde_json::from_slice(&line)?)?;
        }
        anyhow::ensure!(
            received.len() <= IMAGE_PUSH_LINE_BYTES_MAX,
            "invalid progress: the line is too long"
        );
    }
    progress.finish(&args.image)
}

/// Progress of a push: the latest event of each node, by hostname.
#[derive(Default)]
struct PushProgress {
    nodes: BTreeMap<String, ImagePushEvent>,
}

impl PushProgress {
    /// Stores the event of a node, and prints the result if the transfer to this node is complete or has failed. On a
    /// terminal, the last line shows all transfers in progress.
    fn add(&mut self, event: ImagePushEvent) -> anyhow::Result<()> {
        let width = terminal_width().filter(|_| stderr().is_terminal());
        if width.is_some() {
            let _ = write!(stderr(), "\r\x1b[K"); // not essential
        }
        match event.state {
            ImagePushState::Complete => print_line(&format!("{}: complete", event.hostname))?,
            ImagePushState::Failed => note(&format!("{}: {}", event.hostname, event.error)),
            ImagePushState::Waiting | ImagePushState::Receiving => {}
        }
        self.nodes.insert(event.hostname.clone(), event);
        if let Some(width) = width {
            let _ = write!(stderr(), "{}", truncate(&self.in_progress(), width.saturating_sub(1)));
        }
        Ok(())
    }

    /// Describes the transfers in progress, such as `n2 45% from n1, n3 waiting`.
    fn in_progress(&self) -> String {
        let state = |event: &ImagePushEvent| match event.state {
            ImagePushState::Waiting => Some(format!("{} waiting", event.hostname)),
            ImagePushState::Receiving => {
                let percent = event.received_bytes.saturating_mul(100) / event.image_bytes.max(1);
                Some(format!("{} {}% from {}", event.hostname, percent.min(100), event.from))
            }
            ImagePushState::Complete | ImagePushState::Failed => None,
        };
        self.nodes.values().filter_map(state).collect::<Vec<_>>().join(", ")
    }

    /// Returns an error if a node did not receive the image.
    fn finish(self, image: &str) -> anyhow::Result<()> {
        if self.nodes.is_empty() {
            note("no other node can run containers");
        }
        let is_missing = |event: &&ImagePushEvent| event.state != ImagePushState::Complete;
        match self.nodes.values().filter(is_missing).count() {
            0 => Ok(()),
            missing => {
                let text = format!("{missing} of {} nodes did not receive {image}", self.nodes.len());
                Err(CommandFailure::new(ExitReason::Failed, text).into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_contains_unfinished_nodes() {
        let event = |hostname: &str, state, received_bytes| ImagePushEvent {
            hostname: hostname.into(),
            state,
            from: "n1".into(),
            received_bytes,
            image_bytes: 200,
            ..ImagePushEvent::default()
        };
        let mut progress = PushProgress::default();
        for event in [
            event("n2", ImagePushState::Receiving, 90),
            event("n3", ImagePushState::Waiting, 0),
            event("n4", ImagePushState::Receiving, 10),
            event("n4", ImagePushState::Complete, 0),
        ] {
            progress.nodes.insert(event.hostname.clone(), event);
        }
        assert_eq!(progress.in_progress(), "n2 45% from n1, n3 waiting");
        assert!(progress.finish("shop:1").is_err());
    }
}
