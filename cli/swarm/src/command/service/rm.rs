//! `swarm service rm`: removes services with their tasks.

use crate::client::{ApiClient, escape};
use crate::command::selection::{SelectedObject, SelectionFlags};
use crate::exit::join_errors;
use crate::output::print_line;

/// Remove one or more services
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required_unless_present = "selectors", conflicts_with = "selectors", value_name = "SERVICE")]
    pub services: Vec<String>,

    #[command(flatten)]
    pub selection: SelectionFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for SelectedObject { reference, name } in &args.selection.services(client, &args.services).await? {
        match client.delete(&format!("/services/{}", escape(reference))).await {
            Ok(()) => print_line(name)?,
            Err(error) => errors.push(error.into()),
        }
    }
    join_errors(errors)
}
