//! `swarm join`: adds this node to a cluster.

use model::engine_api::swarm::JoinRequest;
use serde_json::Value;

use super::cluster_flags::member_or_null;
use super::init::LocalNodeFlags;
use crate::client::ApiClient;
use crate::output::problem::printable;
use crate::output::{note, print_line};

/// Join a cluster as a worker or manager
///
/// The token determines the role. Run `swarm join-token worker` on a manager to display the complete command. If the
/// daemon is not running, it is started.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm join --token SWMTKN-1-… 10.0.0.1:2377
  swarm join --token SWMTKN-1-… --advertise-addr eth1 --availability drain manager1:2377")]
pub struct Args {
    /// Address of a manager
    #[arg(value_name = "HOST:PORT")]
    pub remote: String,

    /// Token for entry into the cluster
    #[arg(long, value_name = "TOKEN", env = "SWARM_JOIN_TOKEN", hide_env_values = true)]
    pub token: String,

    #[command(flatten)]
    pub place: LocalNodeFlags,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    args.place.ensure_daemon(client).await?;
    let request = JoinRequest {
        availability: args.place.availability().into(),
        listen_addr: args.place.listen_addr,
        advertise_addr: args.place.advertise_addr,
        data_path_addr: args.place.data_path_addr,
        remote_addrs: vec![args.remote],
        join_token: args.token,
    };
    client.post("/swarm/join", &request).await?;
    let info: Value = client.get("/info").await?;
    let role = match member_or_null(&info, &["Swarm", "ControlAvailable"]).as_bool() {
        Some(true) => "manager",
        _ => "worker",
    };
    print_line(&format!("This node joined a swarm as a {role}."))?;
    warn_about_way_back(client).await;
    Ok(())
}

/// Prints a warning if the managers cannot connect to a node that has joined.
pub async fn warn_about_way_back(client: &ApiClient) {
    if let Ok(Some(warning)) = client.get::<Option<String>>("/swarm/x/way-back").await {
        note(&format!("Warning: {}", printable(&warning)));
    }
}
