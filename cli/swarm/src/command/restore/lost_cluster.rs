//! Restores a cluster whose machines are all lost, from a backup target.
//!
//! The client stores no progress. The cluster knows what remains to be done, so the same command continues.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ArgGroup;
use model::engine_api::recovery::{ClusterRestorePlan, ClusterRestoreRequest, LostVolume};
use model::engine_api::system::LocalNodeState;
use model::engine_api::volume::BackupTargetSpec;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{Args, plan};
use crate::client::connect::MANAGERS_PATH;
use crate::client::{ApiClient, escape};
use crate::command::volume::backup::restore_lost;
use crate::command::volume::job;
use crate::command::volume::target::{BucketFlags, read_key};
use crate::command::{NodeRoleArg, node};
use crate::context::ssh::SshAddress;
use crate::context::store::ContextStore;
use crate::context::{self, DaemonSelection};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::output::problem::printable;
use crate::prompt;
use crate::setup::{self, SetupGoal, SetupProgress};

const RECOVERY_PATH: &str = "/swarm/x/recovery";
/// Maximum time for which the first node can download the state and the images.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long the volumes wait for new nodes that have not reported their engines yet.
const NODES_WAIT: Duration = Duration::from_secs(120);
const MANAGERS: usize = 3;

#[derive(Clone, Debug, clap::Args)]
#[command(group = ArgGroup::new("place").requires("key_file").conflicts_with_all(["availability", "data_path_addr"]))]
pub struct RestoreTargetFlags {
    #[command(flatten)]
    pub bucket: BucketFlags,

    /// Absolute path of the folder of a backup target, on the first new machine
    #[arg(long, value_name = "PATH", group = "place")]
    pub folder: Option<String>,

    /// Name of a backup of the cluster in the target [default: the newest one]
    #[arg(long, value_name = "NAME", requires = "place")]
    pub backup: Option<String>,

    /// Confirm that all machines of the old cluster are turned off
    #[arg(long, requires = "place")]
    pub machines_are_off: bool,

    /// Install missing packages, such as Docker, and open the ports of the firewall without asking
    #[arg(short, long, requires = "place")]
    pub yes: bool,
}

impl RestoreTargetFlags {
    pub fn is_selected(&self) -> bool {
        self.bucket.s3.is_some() || self.folder.is_some()
    }
}

/// Restores the cluster with the connected machine as its only node.
pub async fn run_here(args: &Args, client: &ApiClient) -> anyhow::Result<()> {
    let request = request(args)?;
    args.place.ensure_daemon(client).await?;
    create_cluster(args, request, client).await?;
    restore_volumes(args, client).await
}

pub async fn run_over_ssh(args: &Args) -> anyhow::Result<()> {
    let machines = args.operands.iter().map(|text| text.to_string_lossy().parse::<SshAddress>());
    let machines: Vec<SshAddress> =
        machines.collect::<Result<_, _>>().map_err(|error| CommandFailure::usage(error.to_string()))?;
    let (first, others) = machines.split_at(1);
    let mut request = request(args)?;
    let advertise_addr = &args.place.advertise_addr;
    let progress = SetupProgress::new();
    let server = setup::prepare(first, SetupGoal::Init, advertise_addr, args.target.yes, &progress)
        .await?
        .remove(0)
        .server;
    if let Some(ip) = server.ssh_ip.filter(|ip| !ip.is_loopback() && advertise_addr.is_empty()) {
        request.advertise_addr = ip.to_string();
    }
    create_cluster(args, request, &server.client()).await?;

    let managers = server.client().get(MANAGERS_PATH).await?;
    let name = ContextStore::of_this_user().use_restored_cluster(&server.address, &managers)?;
    note(&format!("Commands now use the context {name}."));
    let selection = DaemonSelection { context: Some(name), ..DaemonSelection::default() };
    let client = ApiClient::for_endpoint(context::endpoint(&selection)?);
    client.prepare().await?;
    // Two managers fail more often than one.
    let (managers, workers) = others.split_at(if machines.len() >= MANAGERS { MANAGERS - 1 } else { 0 });
    let is_ip = advertise_addr.parse::<IpAddr>().is_ok() || advertise_addr.parse::<SocketAddr>().is_ok();
    for (machines, role) in [(managers, NodeRoleArg::Manager), (workers, NodeRoleArg::Worker)] {
        if !machines.is_empty() {
            let advertise_addr = (!is_ip).then(|| advertise_addr.clone());
            let added =
                node::add::Args { machines: machines.into(), role, advertise_addr, yes: args.target.yes };
            node::add::run(added, &client).await?;
        }
    }
    restore_volumes(args, &client).await
}

fn key_file(args: &Args) -> anyhow::Result<&Path> {
    args.key.key_file.as_deref().context("the restore needs --key-file")
}

fn request(args: &Args) -> anyhow::Result<ClusterRestoreRequest> {
    let RestoreTargetFlags { bucket, folder, backup, .. } = args.target.clone();
    let source = BackupTargetSpec {
        cluster_key: Some(read_key(key_file(args)?)?.cluster_key().to_text()),
        folder: folder.unwrap_or_default(),
        ..bucket.into_spec()?
    };
    Ok(ClusterRestoreRequest {
        source,
        backup: backup.unwrap_or_default(),
        listen_addr: args.place.listen_addr.clone(),
        advertise_addr: args.place.advertise_addr.clone(),
    })
}

/// Creates the cluster unless an earlier command has done so, and removes its lost nodes.
async fn create_cluster(
    args: &Args,
    mut request: ClusterRestoreRequest,
    client: &ApiClient,
) -> anyhow::Result<()> {
    let info: Value = client.get("/info").await?;
    let state = info["Swarm"]["LocalNodeState"].as_str().unwrap_or_default();
    if matches!(state.parse(), Ok(LocalNodeState::Inactive | LocalNodeState::Pending)) {
        let client = client.clone().with_request_timeout(DOWNLOAD_TIME_MAX);
        let planned: ClusterRestorePlan = client.post_for("/swarm/x/restore/plan", &request).await?;
        plan::describe(&planned).iter().for_each(|line| note(&printable(line)));
        confirm(args)?;
        note("Loading the images and the state of the cluster.");
        request.backup = planned.backup;
        client.post("/swarm/x/restore/target", &request).await?;
    }
    for node in client.get_with_retries::<ClusterRestorePlan>(RECOVERY_PATH).await?.lost_nodes {
        client.delete(&format!("/nodes/{}?force=true", escape(&node))).await?;
    }
    Ok(())
}

fn confirm(args: &Args) -> anyhow::Result<()> {
    if args.target.machines_are_off {
        return Ok(());
    }
    note(
        "All machines of the old cluster must be turned off. Otherwise, clients can write data there that is then lost.",
    );
    if std::io::stdin().is_terminal() && prompt::confirm()? {
        return Ok(());
    }
    Err(CommandFailure::usage(
        "nothing was restored. Turn the machines off, and confirm this with --machines-are-off",
    )
    .into())
}

/// The volumes of operators come last, and their restores continue while the services start. Otherwise, one operator could keep
/// all stacks from starting.
async fn restore_volumes(args: &Args, client: &ApiClient) -> anyhow::Result<()> {
    wait_for_nodes(client).await?;
    let remaining = restore_each(args, client, false).await?;
    let failed = with_backup(&remaining, false).map(|volume| &*volume.name).collect::<Vec<_>>();
    ensure!(
        failed.is_empty(),
        "these volumes were not restored: {}. No service starts yet. Remove the cause, restore another backup with \
         `swarm volume restore`, or give up the data with `swarm volume release`. Then repeat this command",
        printable(&failed.join(", "))
    );
    let remaining = restore_each(args, client, true).await?;
    client.post_empty(&format!("{RECOVERY_PATH}/finish")).await?;
    note(
        "The cluster is restored, and its services are starting. Point your domains to the new machines, and run `swarm doctor`.",
    );
    plan::describe_missing(&remaining).iter().for_each(|line| note(&printable(line)));
    let settings: Value = client.get("/swarm").await?;
    if settings["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true {
        note("Managers still need the unlock key after a restart. `swarm unlock-key` shows it.");
    }
    wait_for_volumes_of_operators(client, &remaining).await
}

fn with_backup(volumes: &[LostVolume], is_sandboxed: bool) -> impl Iterator<Item = &LostVolume> {
    volumes.iter().filter(move |volume| !volume.backup.is_empty() && volume.is_sandboxed == is_sandboxed)
}

/// Tries each backup of the operators or of the admins once. Returns all volumes that are not restored yet.
async fn restore_each(
    args: &Args,
    client: &ApiClient,
    is_sandboxed: bool,
) -> anyhow::Result<Vec<LostVolume>> {
    let mut tried = BTreeSet::new();
    // One backup can contain several volumes, so each restore changes the plan.
    loop {
        let plan: ClusterRestorePlan = client.get_with_retries(RECOVERY_PATH).await?;
        let next =
            with_backup(&plan.volumes, is_sandboxed).find(|volume| tried.insert(volume.backup.clone()));
        let Some(volume) = next else { return Ok(plan.volumes) };
        has_succeeded(restore_lost(client, volume, &plan.target, key_file(args)?).await)?;
    }
}

async fn wait_for_volumes_of_operators(client: &ApiClient, volumes: &[LostVolume]) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for LostVolume { name, job: id, .. } in with_backup(volumes, true) {
        if id.is_empty() || !has_succeeded(job::wait(client, id, false).await)? {
            failed.push(name.as_str());
        }
    }
    ensure!(
        failed.is_empty(),
        "these volumes of operators were not restored, so their tasks wait: {}. `swarm doctor` lists the ways to continue",
        printable(&failed.join(", "))
    );
    Ok(())
}

/// Prints the error of one volume, so that the other volumes are still restored. Only Ctrl-C ends the command.
fn has_succeeded<T>(result: anyhow::Result<T>) -> anyhow::Result<bool> {
    match result {
        Err(error) if is_interruption(&error) => Err(error),
        other => Ok(other.inspect_err(|error| note(&format!("{error:#}"))).is_ok()),
    }
}

fn is_interruption(error: &anyhow::Error) -> bool {
    error.downcast_ref::<CommandFailure>().is_some_and(|failure| failure.exit == ExitReason::Interrupted)
}

/// Without this wait, the first node would get all volumes.
async fn wait_for_nodes(client: &ApiClient) -> anyhow::Result<()> {
    let deadline = Instant::now() + NODES_WAIT;
    let has_engine = |node: &Value| {
        node["Status"]["State"] == "ready" && node["Description"]["Engine"]["EngineVersion"].is_string()
    };
    while !client.get_with_retries::<Vec<Value>>("/nodes").await?.iter().all(has_engine) {
        ensure!(
            Instant::now() < deadline,
            "a new node is not ready, or has no Docker Engine. Check `swarm node ls`, repair or remove the node, and repeat this command"
        );
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}
