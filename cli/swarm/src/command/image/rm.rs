//! `swarm image rm`: removes images from all nodes.

use model::engine_api::image::ImageRemoval;

use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::{note, print_line};

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names or IDs of the images
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for image in &args.images {
        match client.delete_for::<Vec<ImageRemoval>>(&format!("/swarm/x/images/{}", escape(image))).await {
            Ok(removals) => errors.extend(show(image, &removals)?),
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}

/// Prints the result of each node. Returns `Some` with an error for the user if no node has removed the image.
fn show(image: &str, removals: &[ImageRemoval]) -> anyhow::Result<Option<anyhow::Error>> {
    for removal in removals {
        if removal.removed {
            print_line(&format!("{}: removed {image}", removal.hostname))?
        } else {
            note(&format!("{}: kept {image}: {}", removal.hostname, removal.reason))
        }
    }
    let is_removed = removals.iter().any(|removal| removal.removed);
    let text = format!("no node has removed {image}");
    Ok((!is_removed).then(|| CommandFailure::new(ExitReason::Conflict, text).into()))
}
