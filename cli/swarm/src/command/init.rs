//! `swarm init`: creates a cluster with this node as the first manager.

use std::path::PathBuf;

use model::engine_api::node::Node;
use model::engine_api::swarm::Swarm;
use serde_json::{Value, json};
use system::paths;

use super::AvailabilityArg;
use super::cluster_flags::ClusterFlags;
use super::edit::text;
use crate::client::connect::MANAGERS_PATH;
use crate::client::{ApiClient, ClientError, escape};
use crate::context::ssh::SshAddress;
use crate::context::store::ContextStore;
use crate::output::print;
use crate::parse::address;
use crate::setup::{self, SetupGoal, SetupProgress};
use crate::start::{self, DaemonLaunch};

/// Initialize a cluster
///
/// Starts the daemon if it is not running, and prints the command with which other nodes join the cluster.
///
/// With an SSH address, checks that machine, installs Swarm with its systemd unit, creates the cluster there, and saves a
/// context. Uses sudo if the user is not root. If the machine is a manager already, only saves the context.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm init ssh://root@server1
  swarm init
  swarm init --advertise-addr 10.0.0.1
  swarm init --advertise-addr eth0:2377 --availability drain
  swarm init --force-new-cluster        # on a remaining manager, after a permanent loss of quorum")]
pub struct Args {
    /// Machine on which to install Swarm [default: use this machine, without an installation]
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]", conflicts_with_all = ["listen_addr", "state_dir", "force_new_cluster"])]
    pub machine: Option<SshAddress>,

    /// Install missing packages, such as Docker, and open the ports of the firewall without asking
    #[arg(short, long, requires = "machine")]
    pub yes: bool,

    #[command(flatten)]
    pub place: LocalNodeFlags,

    /// For compatibility with Docker: must be 4789. All traffic uses the port of --listen-addr
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub data_path_port: u32,

    /// Default address pool in CIDR format (can be repeated) [default: 10.0.0.0/8]
    #[arg(long = "default-addr-pool", value_name = "CIDR", value_delimiter = ',')]
    pub default_addr_pools: Vec<String>,

    /// Default address pool subnet mask length
    #[arg(long, value_name = "N", default_value_t = 24)]
    pub default_addr_pool_mask_length: u32,

    /// Enable manager autolocking (requiring an unlock key to start a stopped manager)
    #[arg(long)]
    pub autolock: bool,

    /// Force create a new cluster from current state
    #[arg(long)]
    pub force_new_cluster: bool,

    #[command(flatten)]
    pub cluster: ClusterFlags,
}

/// Options of `swarm init`, `swarm join` and `swarm restore` that configure this node.
#[derive(Clone, Debug, clap::Args)]
pub struct LocalNodeFlags {
    /// Advertised address [default: the address of this machine, if it has only one]
    #[arg(long, value_name = "IP|INTERFACE[:PORT]", default_value = "", hide_default_value = true)]
    pub advertise_addr: String,

    /// Listen address
    #[arg(long, value_name = "IP|INTERFACE[:PORT]", value_parser = address::listen, default_value = address::LISTEN_DEFAULT)]
    pub listen_addr: String,

    /// For compatibility with Docker: must be the advertised address, which all traffic uses
    #[arg(long, value_name = "IP|INTERFACE", default_value = "", hide_default_value = true)]
    pub data_path_addr: String,

    /// Availability of the node [default: active]
    #[arg(long, value_enum)]
    pub availability: Option<AvailabilityArg>,

    /// State directory of the daemon, if this command starts it [default: /var/lib/swarm for root, otherwise
    /// $XDG_STATE_HOME/swarm]
    #[arg(long, value_name = "DIR", env = "SWARM_STATE_DIR", hide_env_values = true)]
    pub state_dir: Option<PathBuf>,
}

impl LocalNodeFlags {
    /// Returns the availability from the command line, or an empty string if the option is missing. The daemon then
    /// uses `active`, or the availability from the backup if the node is part of a restored cluster.
    pub fn availability(&self) -> &'static str {
        self.availability.map_or("", AvailabilityArg::as_str)
    }

    /// Starts the daemon if it is not running. If the daemon is on another machine, only checks that it responds.
    pub async fn ensure_daemon(&self, client: &ApiClient) -> anyhow::Result<()> {
        let Some(host) = client.endpoint().socket() else {
            // The daemon runs on another machine, where this command cannot start it.
            return Ok(client.ping().await?);
        };
        anyhow::ensure!(
            cfg!(target_os = "linux"),
            "nodes need Linux. Use `swarm init ssh://USER@HOST` or `swarm node add`"
        );
        let state_dir = self.state_dir.clone().unwrap_or_else(paths::default_state_dir);
        start::ensure_daemon(client, &DaemonLaunch::this_program(host, &state_dir)?).await
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    args.place.ensure_daemon(client).await?;
    let id: String = client.post_for("/swarm/init", &request(&args)).await?;
    print(&format!("Swarm initialized: current node ({id}) is now a manager.\n\n"))?;
    let swarm = client.get("/swarm").await?;
    print(&join_command(client, swarm, &id, "worker").await?)?;
    print("To add a manager to this swarm, run 'swarm join-token manager' and follow the instructions.\n")?;
    if args.autolock {
        print(&unlock_text(client).await?)?;
    }
    Ok(())
}

pub async fn run_over_ssh(mut args: Args, address: SshAddress) -> anyhow::Result<()> {
    let progress = SetupProgress::new();
    let addresses = std::slice::from_ref(&address);
    let machine = setup::prepare(addresses, SetupGoal::Init, &args.place.advertise_addr, args.yes, &progress)
        .await?
        .remove(0);
    let client = machine.server.client();
    if machine.report.node_id.is_empty() {
        // Advertise the IP address of the SSH connection by default, because the daemon does not choose
        // among several addresses.
        if let Some(ip) =
            machine.server.ssh_ip.filter(|ip| !ip.is_loopback() && args.place.advertise_addr.is_empty())
        {
            args.place.advertise_addr = ip.to_string();
        }
        client.post("/swarm/init", &request(&args)).await?;
        progress.show(&machine, "created the cluster");
    } else {
        progress.show(&machine, "is already a manager, and keeps its settings");
        crate::output::note(&format!(
            "To create a new cluster there instead, first run `swarm uninstall {address}`."
        ));
    }
    let swarm: Value = client.get("/swarm").await?;
    if args.autolock && swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true {
        print(&unlock_text(&client).await?)?;
    }
    let name = ContextStore::of_this_user().use_cluster(&address, &client.get(MANAGERS_PATH).await?)?;
    print(&format!(
        "Commands now use the context {name}. Add machines with `swarm node add ssh://USER@HOST`.\n\
         On the machine itself, `docker context use swarm` lets `docker` reach the cluster.\n"
    ))?;
    for variable in ["SWARM_HOST", "SWARM_ACCESS", "SWARM_CONTEXT"] {
        if std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            crate::output::note(&format!(
                "Warning: the environment variable {variable} overrides this context."
            ));
        }
    }
    Ok(())
}

fn request(args: &Args) -> Value {
    let mut spec = json!({
        "Labels": null,
        "Orchestration": {},
        "Raft": {"ElectionTick": 0, "HeartbeatTick": 0},
        "Dispatcher": {},
        "CAConfig": {},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": args.autolock},
    });
    args.cluster.apply(&mut spec);
    json!({
        "ListenAddr": args.place.listen_addr,
        "AdvertiseAddr": args.place.advertise_addr,
        "DataPathAddr": args.place.data_path_addr,
        "DataPathPort": args.data_path_port,
        "DefaultAddrPool": args.default_addr_pools,
        "SubnetSize": args.default_addr_pool_mask_length,
        "ForceNewCluster": args.force_new_cluster,
        "AutoLockManagers": args.autolock,
        "Availability": args.place.availability(),
        "Spec": spec,
    })
}

/// Returns the `swarm join` command for new nodes with the given `role`, with the address of the manager `id`. The text
/// is empty if that node is not a manager.
pub async fn join_command(
    client: &ApiClient,
    swarm: Swarm,
    id: &str,
    role: &str,
) -> Result<String, ClientError> {
    let node: Node = client.get(&format!("/nodes/{}", escape(id))).await?;
    let tokens = swarm.join_tokens.unwrap_or_default();
    let token = if role == "manager" { tokens.manager } else { tokens.worker };
    Ok(node.manager_status.map_or_else(String::new, |manager| {
        format!(
            "To add a {role} to this swarm, run the following command:\n\n    swarm join --token {token} {}\n\n",
            manager.addr
        )
    }))
}

/// Returns the unlock key of the managers, with instructions in Docker's words.
pub async fn unlock_text(client: &ApiClient) -> anyhow::Result<String> {
    let answer: Value = client.get("/swarm/unlockkey").await?;
    Ok(format!(
        "To unlock a swarm manager after it restarts, run the `swarm unlock`\ncommand and provide the following key:\n\n    \
         {}\n\nRemember to store this key in a password manager, since without it you\nwill not be able to restart the manager.\n",
        text(&answer, &["UnlockKey"])
    ))
}
