//! `swarm info`: displays information about this node and its cluster.

use std::fmt::Write;
use std::time::Duration;

use model::engine_api::optional_word;
use model::engine_api::swarm::Swarm;
use model::engine_api::system::{LocalNodeState, SwarmInfo};
use serde_json::{Value, json};

use super::cluster_flags::member_or_null;
use super::edit::text;
use crate::client::ApiClient;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{human, note, print, print_text};
use crate::parse::size;

/// Display node and cluster information
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm info
  swarm info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'
  swarm info --format '{{json .Swarm.RemoteManagers}}'")]
pub struct Args {
    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut info: Value = client.get("/info").await?;
    if let Some(format) = &args.format {
        if let InspectFormat::Template(_) = format {
            add_defaults(&mut info)?;
        }
        print(&inspect::show(format, &info)?)?;
        return Ok(());
    }
    let swarm: SwarmInfo =
        serde_json::from_value(member_or_null(&info, &["Swarm"]).clone()).unwrap_or_default();
    let mut out = String::new();
    // Writing to a `String` cannot fail.
    let _ = write_swarm(&mut out, &swarm).and_then(|()| write_node(&mut out, &info));
    print_text(&out)?;
    for warning in swarm.warnings.iter().filter(|warning| !warning.is_empty()) {
        note(&format!("WARNING: {warning}"));
    }
    Ok(())
}

/// Adds the members that the daemon omits, with their defaults, so that templates can refer to them.
fn add_defaults(info: &mut Value) -> Result<(), serde_json::Error> {
    let mut defaults = serde_json::to_value(SwarmInfo::default())?;
    defaults["Nodes"] = 0.into();
    defaults["Managers"] = 0.into();
    defaults["Warnings"] = Value::Null;
    defaults["Cluster"] = match info.pointer("/Swarm/Cluster") {
        Some(Value::Object(_)) => serde_json::to_value(Swarm::default())?,
        _ => Value::Null,
    };
    inspect::fill_defaults(info, &json!({ "Swarm": defaults }));
    Ok(())
}

/// Writes the state of the node and the cluster in the format of `docker info`.
fn write_swarm(out: &mut String, swarm: &SwarmInfo) -> std::fmt::Result {
    writeln!(out, "Swarm: {}", optional_word::text(swarm.local_node_state))?;
    if matches!(swarm.local_node_state, Some(LocalNodeState::Inactive | LocalNodeState::Locked)) {
        return Ok(());
    }
    writeln!(out, " NodeID: {}", swarm.node_id)?;
    if !swarm.error.is_empty() {
        writeln!(out, " Error: {}", swarm.error)?;
    }
    writeln!(out, " Is Manager: {}", swarm.control_available)?;
    let healthy = swarm.control_available
        && swarm.error.is_empty()
        && swarm.local_node_state != Some(LocalNodeState::Error);
    if let Some(cluster) = swarm.cluster.as_ref().filter(|_| healthy) {
        write_cluster(out, swarm, cluster)?;
    }
    writeln!(out, " Node Address: {}", swarm.node_addr)?;
    let mut managers: Vec<&str> = swarm.remote_managers.iter().map(|manager| manager.addr.as_str()).collect();
    managers.sort_unstable();
    if !managers.is_empty() {
        writeln!(out, " Manager Addresses:")?;
    }
    for manager in managers {
        writeln!(out, "  {manager}")?;
    }
    Ok(())
}

fn write_cluster(out: &mut String, swarm: &SwarmInfo, cluster: &Swarm) -> std::fmt::Result {
    writeln!(out, " ClusterID: {}", cluster.id)?;
    writeln!(out, " Managers: {}", swarm.managers)?;
    writeln!(out, " Nodes: {}", swarm.nodes)?;
    if let Some(upgrade) = &swarm.upgrade {
        writeln!(out, " Feature Level: {}", upgrade.level)?;
        upgrade.summary().map_or(Ok(()), |summary| writeln!(out, "  {summary}"))?;
    }
    if !cluster.default_addr_pool.is_empty() {
        writeln!(out, " Default Address Pool: {}", cluster.default_addr_pool.join("  "))?;
        writeln!(out, " SubnetSize: {}", cluster.subnet_size)?;
    }
    let spec = &cluster.spec;
    let task_history = spec.orchestration.task_history_retention_limit.unwrap_or_default();
    writeln!(out, " Orchestration:\n  Task History Retention Limit: {task_history}")?;
    writeln!(out, " Raft:\n  Snapshot Interval: {}", spec.raft.snapshot_interval)?;
    if let Some(count) = spec.raft.keep_old_snapshots {
        writeln!(out, "  Number of Old Snapshots to Retain: {count}")?;
    }
    writeln!(out, "  Heartbeat Tick: {}", spec.raft.heartbeat_tick)?;
    writeln!(out, "  Election Tick: {}", spec.raft.election_tick)?;
    writeln!(out, " Dispatcher:\n  Heartbeat Period: {}", duration_text(spec.dispatcher.heartbeat_period))?;
    if let Some(port) = spec.api_port {
        writeln!(out, " API Port: {port}")?;
    }
    if !spec.liveness.is_empty() {
        writeln!(out, " Liveness: {}", spec.liveness)?;
    }
    writeln!(
        out,
        " CA Configuration:\n  Expiry Duration: {}",
        duration_text(spec.ca_config.node_cert_expiry)
    )?;
    writeln!(out, "  Force Rotate: {}", spec.ca_config.force_rotate)?;
    let certificate = spec.ca_config.signing_ca_cert.trim();
    if !certificate.is_empty() {
        writeln!(out, "  Signing CA Certificate: \n{certificate}\n")?;
    }
    if !spec.ca_config.external_cas.is_empty() {
        writeln!(out, "  External CAs:")?;
    }
    for authority in &spec.ca_config.external_cas {
        writeln!(out, "    {}: {}", authority.protocol, authority.url)?;
    }
    writeln!(out, " Autolock Managers: {}", spec.encryption_config.auto_lock_managers.unwrap_or_default())?;
    writeln!(out, " Root Rotation In Progress: {}", cluster.root_rotation_in_progress)
}

fn duration_text(nanoseconds: i64) -> String {
    human::duration(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or_default()))
}

fn write_node(out: &mut String, info: &Value) -> std::fmt::Result {
    let lines = [
        ("Name", "Name"),
        ("Server Version", "ServerVersion"),
        ("Kernel Version", "KernelVersion"),
        ("Operating System", "OperatingSystem"),
        ("OSType", "OSType"),
        ("Architecture", "Architecture"),
    ];
    for (title, key) in lines {
        match text(info, &[key]) {
            "" => {}
            value => writeln!(out, "{title}: {value}")?,
        }
    }
    if let Some(count) = member_or_null(info, &["NCPU"]).as_u64().filter(|count| *count > 0) {
        writeln!(out, "CPUs: {count}")?;
    }
    if let Some(bytes) = member_or_null(info, &["MemTotal"]).as_i64().filter(|bytes| *bytes > 0) {
        writeln!(out, "Total Memory: {}", size::show(bytes))?;
    }
    Ok(())
}
