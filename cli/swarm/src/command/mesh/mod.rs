//! `swarm mesh`: displays the service connections that one node forwards. Every node can respond, even if no manager is
//! available.

mod inspect;
mod ls;
mod pick;
mod top;

use clap::Subcommand;
use model::engine_api::mesh::{MeshService, MeshView};
use model::wire::mesh::EndpointState;

use crate::client::{ApiClient, ClientError};

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// List services that are reachable from the node
    ///
    /// Each node counts the connections that it accepts, since the start of its daemon. To see the connections of
    /// another node, connect to its daemon. Problems of the node, such as a port in use by another program, are printed
    /// to STDERR.
    #[command(
        visible_alias = "list",
        after_help = "\
Filters:
  id, name (substring), network (name or ID)

Columns for --format:
  .ID .Name .Ports .Networks .Endpoints .Open .Connections .Retries .Failures .BytesToTasks .BytesFromTasks

Examples:
  swarm mesh ls
  swarm -c worker1 mesh ls --filter network=front
  swarm mesh ls --format '{{.Name}} {{.Failures}}'"
    )]
    Ls(ls::Args),

    /// Display detailed connection statistics of one or more services
    #[command(after_help = "\
Examples:
  swarm mesh inspect --pretty web
  swarm mesh inspect --format '{{.Connections.LastRetry}}' web")]
    Inspect(inspect::Args),

    /// Display a live stream of connection statistics
    #[command(after_help = "\
ENDPOINTS and OPEN are current values. The other columns are averages of the last period.

Columns for --format:
  .ID .Name .Endpoints .Open .Connections .Latency .ToTasks .FromTasks .Retries .Failures

Examples:
  swarm mesh top
  swarm mesh top --period 10s web api
  swarm mesh top --no-stream --format json")]
    Top(top::Args),
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    match command {
        Command::Ls(args) => ls::run(args, client).await,
        Command::Inspect(args) => inspect::run(args, client).await,
        Command::Top(args) => top::run(args, client).await,
    }
}

/// Requests the mesh's services, endpoints and connection counters that are stored on the connected node.
async fn request_view(client: &ApiClient) -> Result<MeshView, ClientError> {
    client.get("/swarm/x/mesh").await
}

/// Returns the number of endpoints that accept connections and the number of all endpoints, for example `1/2`.
fn endpoints(service: &MeshService) -> String {
    let serving =
        service.endpoints.iter().filter(|endpoint| endpoint.state == EndpointState::Serving).count();
    format!("{serving}/{}", service.endpoints.len())
}
