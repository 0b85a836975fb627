//! Makes the aliases of cluster addresses (`traffic::caller`) local addresses of this machine.

use anyhow::Context;
use nix::net::if_::if_nametoindex;
use tokio::process::Command;
use traffic::caller::ALIASES;

use super::program;

/// Makes all aliases local addresses of this machine, for as long as the bridge `interface` exists.
pub async fn add_route(interface: &str) -> anyhow::Result<()> {
    // Each node on a machine needs a route of its own. Routes with different metrics do not replace each other.
    let metric = if_nametoindex(interface).with_context(|| format!("interface {interface}"))?;
    let mut command = Command::new("ip");
    command.args(["route", "replace", "local", ALIASES, "dev", interface, "metric", &metric.to_string()]);
    program::run(&mut command, "iproute2", "").await.map(drop)
}
