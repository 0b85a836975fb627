//! `swarm service wait`: waits until services converge.

use super::convergence;
use super::flags::health::non_negative_duration;
use super::flags::wait::WaitFlags;
use crate::client::{ApiClient, escape};
use crate::command::edit::text;
use crate::parse::duration::Nanoseconds;
use crate::progress::WaitPurpose;
use serde_json::Value;

/// Wait until services converge and jobs complete
///
/// A service converges when all of its tasks run, are ready, and have not failed for a while. The exit code is then 0.
/// It is 1 if a service cannot converge, 2 if its last update failed and was rolled back, and 3 after --timeout.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service wait web
  swarm service wait --timeout 2m --quiet web api")]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,

    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,

    /// Stop waiting for a service after this time (ms|s|m|h) [default: until it converges or cannot converge]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub timeout: Option<Nanoseconds>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let flags = WaitFlags { quiet: args.quiet, timeout: args.timeout, ..WaitFlags::default() };
    for reference in &args.services {
        let service: Value = client.get(&format!("/services/{}", escape(reference))).await?;
        convergence::wait(client, &flags, text(&service, &["ID"]), WaitPurpose::Wait).await?;
    }
    Ok(())
}
