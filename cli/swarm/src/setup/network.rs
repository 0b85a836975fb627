//! Tests the port of the cluster before the installation: from each new machine to all others, and from a manager back.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use install::ports::NODE_PORT;
use model::engine_api::node::ManagerReachability;
use tokio::io::AsyncReadExt;

use super::server::announced;
use super::{CheckedServer, ExistingCluster};
use crate::context::ssh::{SshPrompts, SshStream};

impl ExistingCluster {
    /// Returns the addresses of the managers that work.
    pub fn manager_addresses(&self) -> Vec<SocketAddr> {
        let managers = self.nodes.iter().filter_map(|node| node.manager_status.as_ref());
        let reachable = managers.filter(|manager| manager.reachability == ManagerReachability::Reachable);
        reachable.filter_map(|manager| manager.addr.parse().ok()).collect()
    }
}

pub async fn check(
    new: &[&CheckedServer],
    cluster: &ExistingCluster,
    advertise_addr: &str,
) -> anyhow::Result<()> {
    let responders = try_join_all(new.iter().map(|machine| start_responder(machine))).await?;
    // Behind NAT, other machines connect to the advertised address, and not to the address of the responder.
    let with_port = advertise_addr.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, NODE_PORT));
    let advertised = with_port.or_else(|_| advertise_addr.parse::<SocketAddr>()).ok();
    let of_new: Vec<SocketAddr> =
        responders.iter().map(|(address, _)| advertised.unwrap_or(*address)).collect();
    let others = |own: &SocketAddr| {
        let peers = cluster.addresses.iter().chain(of_new.iter().filter(|peer| *peer != own));
        probe_arguments(&peers.copied().collect::<Vec<_>>())
    };
    let probes: Vec<String> = of_new.iter().map(others).collect();
    let outputs =
        try_join_all(new.iter().zip(&probes).map(|(machine, probe)| machine.server.swarm(probe))).await?;
    let mut closed: Vec<_> = new.iter().map(|machine| &machine.server.address).zip(outputs).collect();
    if let Some(manager) = &cluster.manager {
        let script = announced(&format!("exec swarm {}", probe_arguments(&of_new)));
        closed.push((manager, manager.start(&script, SshPrompts::Forbidden).await?.finish().await?));
    }
    // Stop the processes that respond to the network probes, because the daemons will listen on the same port.
    try_join_all(responders.into_iter().map(|(_, responder)| responder.finish())).await?;
    let mut problems = String::new();
    for (from, ports) in closed {
        problems.extend(ports.lines().map(|port| format!("{} cannot reach {port}\n", from.host)));
    }
    ensure!(
        problems.is_empty(),
        "{problems}Check these addresses, and permit the connections in the firewalls of the machines and of their provider"
    );
    Ok(())
}

async fn start_responder(
    CheckedServer { server, report }: &CheckedServer,
) -> anyhow::Result<(SocketAddr, SshStream)> {
    let ip = report.address.with_context(|| {
        format!("{} has no route to the managers. Connect it to their network", server.address)
    })?;
    let address = SocketAddr::new(ip, NODE_PORT);
    let mut responder = server.start(&server.swarm_line(&format!("machine respond '{address}'"))).await?;
    if let Err(error) = responder.read_u8().await {
        let reason = responder.finish().await.err().unwrap_or(error);
        return Err(reason).with_context(|| format!("{}: cannot listen on {address}", server.address));
    }
    Ok((address, responder))
}

fn probe_arguments(peers: &[SocketAddr]) -> String {
    peers.iter().fold("machine probe".into(), |line, peer| format!("{line} '{peer}'"))
}
