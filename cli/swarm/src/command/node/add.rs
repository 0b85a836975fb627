//! `swarm node add`: installs Swarm on machines over SSH, and joins them to the cluster.

use std::net::{IpAddr, SocketAddr};

use anyhow::Context;
use model::engine_api::node::Node;
use model::engine_api::swarm::{JoinRequest, Swarm};
use model::engine_api::system::{GossipMember, VersionInfo};
use model::member_state::MemberState;
use model::object::NodeRole;

use crate::client::ApiClient;
use crate::command::NodeRoleArg;
use crate::context::endpoint::DaemonEndpoint;
use crate::context::machines::KnownMachine;
use crate::context::ssh::SshAddress;
use crate::parse::address::LISTEN_DEFAULT;
use crate::setup::{self, CheckedServer, ExistingCluster, SetupGoal, SetupProgress};

/// Add machines over SSH
///
/// Checks each machine, installs the cluster's version of Swarm with its systemd unit, and joins the cluster. Uses sudo
/// if the user is not root. After an interruption, the same command continues.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm node add --role manager ssh://root@server2 ssh://root@server3
  swarm node add --yes ssh://admin@server4:2222")]
pub struct Args {
    /// Machines to add
    #[arg(required = true, value_name = "ssh://[USER@]HOST[:PORT]")]
    pub machines: Vec<SshAddress>,

    /// Role of the new nodes
    #[arg(long, value_enum, default_value = "worker")]
    pub role: NodeRoleArg,

    /// Advertised address [default: the address from which a machine reaches the managers]
    #[arg(long, value_name = "IP|INTERFACE[:PORT]")]
    pub advertise_addr: Option<String>,

    /// Install missing packages, such as Docker, and open the ports of the firewall without asking
    #[arg(short, long)]
    pub yes: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let advertise_addr = args.advertise_addr.as_deref().unwrap_or_default();
    let is_ip = advertise_addr.parse::<IpAddr>().is_ok() || advertise_addr.parse::<SocketAddr>().is_ok();
    anyhow::ensure!(
        !is_ip || args.machines.len() == 1,
        "several machines cannot advertise {advertise_addr}: name an interface, or add one machine at a time"
    );
    let tokens = client.get::<Swarm>("/swarm").await?.join_tokens.unwrap_or_default();
    let token = if args.role == NodeRoleArg::Manager { tokens.manager } else { tokens.worker };
    anyhow::ensure!(!token.is_empty(), "cannot add nodes: this requires the role admin");
    let cluster = describe_cluster(client).await?;
    let progress = SetupProgress::new();
    let machines =
        setup::prepare(&args.machines, SetupGoal::Join(&cluster), advertise_addr, args.yes, &progress)
            .await?;
    // The machines join one after the other, because Raft adds one manager at a time.
    for machine in &machines {
        let host = machine.server.address.to_string();
        // A machine that claims to be a member already could report any node ID, so its address is not
        // stored in the context.
        if let Some(node) = cluster.nodes.iter().find(|node| node.id == machine.report.node_id) {
            progress.show(
                machine,
                if is_manager(node) {
                    "is already a manager"
                } else {
                    "is already a worker, which `swarm node promote` can change"
                },
            );
            continue;
        }
        progress.show(machine, "joining");
        let before: Vec<Node> = client.get("/nodes").await?;
        let node_id = join(machine, &cluster, &token, advertise_addr)
            .await
            .with_context(|| format!("{host} cannot join"))?;
        let after: Vec<Node> = client.get("/nodes").await?;
        let added = KnownMachine { host, node_id, is_manager: args.role == NodeRoleArg::Manager };
        anyhow::ensure!(
            has_joined(&added, &before, &after),
            "the managers do not confirm that {} has joined as a new {}. Check the machine, and `swarm node ls`",
            added.host,
            args.role.as_str()
        );
        progress.show(machine, &format!("joined as a {}", args.role.as_str()));
        if let (DaemonEndpoint::Context(context), Some(_)) = (client.endpoint(), &cluster.manager) {
            context.update(|known| known.add(added.clone()))?;
        }
    }
    Ok(())
}

/// Checks the ID that a machine reports against the nodes that a manager has listed before and after the join. With the ID
/// of a current or future manager, the machine would receive the commands of the context.
fn has_joined(machine: &KnownMachine, before: &[Node], after: &[Node]) -> bool {
    before.iter().all(|node| node.id != machine.node_id)
        && after.iter().any(|node| node.id == machine.node_id && is_manager(node) == machine.is_manager)
}

fn is_manager(node: &Node) -> bool {
    node.spec.role() == Some(NodeRole::Manager)
}

async fn describe_cluster(client: &ApiClient) -> anyhow::Result<ExistingCluster> {
    let version: VersionInfo = client.get("/version").await?;
    let members: Vec<GossipMember> = client.get("/swarm/x/gossip").await?;
    let alive = members.iter().filter(|member| member.state == MemberState::Alive);
    Ok(ExistingCluster {
        version: version.swarm_version().parse().context("the manager has an invalid version")?,
        nodes: client.get("/nodes").await?,
        addresses: alive.filter_map(|member| member.addr.parse().ok()).collect(),
        manager: client.endpoint().ssh_address(),
    })
}

/// Sends the token through the API, so that it appears in no process list. Returns the ID of the new node.
async fn join(
    machine: &CheckedServer,
    cluster: &ExistingCluster,
    token: &str,
    advertise_addr: &str,
) -> anyhow::Result<String> {
    let request = JoinRequest {
        listen_addr: LISTEN_DEFAULT.into(),
        advertise_addr: match machine.report.address {
            Some(ip) if advertise_addr.is_empty() => ip.to_string(),
            Some(_) | None => advertise_addr.into(),
        },
        remote_addrs: cluster.manager_addresses().iter().map(ToString::to_string).collect(),
        join_token: token.into(),
        ..JoinRequest::default()
    };
    let client = machine.server.client();
    client.post("/swarm/join", &request).await?;
    crate::command::join::warn_about_way_back(&client).await;
    super::resolve(&client, "self").await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_cannot_report_the_id_of_a_manager_or_of_an_earlier_node() {
        let nodes =
            [("1", "manager"), ("2", "worker"), ("3", "manager"), ("4", "worker")].map(|(id, role)| {
                serde_json::from_value(serde_json::json!({"ID": id, "Spec": {"Role": role}})).unwrap()
            });
        for id in ["1", "2", "3", "4", "5"] {
            let worker = KnownMachine { node_id: id.into(), ..KnownMachine::default() };
            assert_eq!(has_joined(&worker, &nodes[..2], &nodes), id == "4", "{id}");
        }
    }
}
