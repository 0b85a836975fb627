//! Endpoints `/_ping`, `/version` and `/info`, which describe this node. None of them waits for the cluster.
//!
//! If the node has a Docker Engine, `/info` returns the engine's response, in which the member `Swarm` is replaced.
//! Clients thus also find the containers, drivers and plugins of the engine. Otherwise, `/info` returns a shorter
//! description of this machine.

use std::env::consts::ARCH;
use std::fs;

use hyper::header::{CACHE_CONTROL, HeaderValue, PRAGMA};
use model::engine_api::convert::cluster_to_api;
use model::engine_api::swarm::Swarm;
use model::engine_api::system::{Component, Info, PlatformName, RemoteManager, SwarmInfo, VersionInfo};
use model::engine_api::{API_VERSION_MIN, DOCKER_VERSION};
use model::error_chain::Report;
use model::object::NodeId;
use model::object::node::image_architecture;
use model::time::Clock;
use serde_json::{Map, Value};
use store::Tables;
use system::clock::SystemClock;
use system::platform;

use crate::context::{ApiCall, ApiContext};
use crate::host::{ApiHost, HostStatus, LocalState};
use crate::http::error::NO_LEADER;
use crate::http::response::{self, ApiResult};

pub(crate) const SERVER_NAME: &str = concat!("Swarm/", env!("CARGO_PKG_VERSION"), " (linux)");
const TWO_MANAGERS: &str = "Running Swarm in a two-manager configuration. This configuration provides no fault tolerance, and poses a high risk to lose control over the cluster. Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the Swarm for fault-tolerance.";

pub(crate) async fn ping(context: &ApiContext, _: ApiCall) -> ApiResult {
    let mut response = response::plain("OK");
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store, must-revalidate"));
    headers.insert(PRAGMA, HeaderValue::from_static("no-cache"));
    headers.insert("Swarm", HeaderValue::from_static(swarm_header(&*context.host)));
    if let Some(features) = context.engine.cached_features() {
        headers.extend(features.headers);
    }
    Ok(response)
}

/// Returns the value of the `Swarm` header, by which the Docker CLI decides which commands it shows.
fn swarm_header(host: &dyn ApiHost) -> &'static str {
    match host.status().state {
        LocalState::Inactive => "inactive",
        LocalState::Pending => "pending",
        LocalState::Locked => "locked",
        LocalState::Error(_) => "error",
        LocalState::Active if host.manager().is_some() => "active/manager",
        LocalState::Active => "active/worker",
    }
}

pub(crate) async fn version(context: &ApiContext, _: ApiCall) -> ApiResult {
    let engine: VersionInfo = context.engine.get_json("/version").await.unwrap_or_default();
    let api_version = context.engine.reported_version().to_string();
    let ours = Component {
        name: VersionInfo::SWARM_COMPONENT.into(),
        version: model::program::version().into(),
        details: [
            ("ApiVersion", api_version.as_str()),
            ("MinAPIVersion", API_VERSION_MIN),
            ("Os", std::env::consts::OS),
            ("Arch", image_architecture(ARCH)),
            ("Experimental", "false"),
        ]
        .map(|(name, value)| (name.into(), value.into()))
        .into(),
    };
    let mut components = vec![ours];
    components.extend(engine.components);
    response::json(&VersionInfo {
        platform: PlatformName { name: format!("Swarm {}", model::program::version()) },
        components,
        version: if engine.version.is_empty() { DOCKER_VERSION.into() } else { engine.version },
        api_version,
        min_api_version: API_VERSION_MIN.into(),
        go_version: engine.go_version,
        os: std::env::consts::OS.into(),
        arch: image_architecture(ARCH).into(),
        kernel_version: kernel_version(),
    })
}

pub(crate) async fn info(context: &ApiContext, _: ApiCall) -> ApiResult {
    let status = context.host.status();
    let swarm = swarm_info(&*context.host, &status);
    let mut warnings: Vec<String> =
        swarm.warnings.iter().map(|warning| format!("WARNING: {warning}")).collect();
    if context.engine.is_configured() {
        match context.engine.get_json::<Map<String, Value>>("/info").await {
            Ok(document) => return response::json(&with_swarm(document, &swarm, warnings)),
            Err(error) => warnings.push(format!("WARNING: {}", Report(&error))),
        }
    }
    response::json(&Info { warnings, ..machine(&status, swarm) })
}

/// Replaces the member `Swarm` in the engine's response to `/info`, and adds warnings about the cluster.
fn with_swarm(
    mut document: Map<String, Value>,
    swarm: &SwarmInfo,
    warnings: Vec<String>,
) -> Map<String, Value> {
    document.insert("Swarm".into(), serde_json::to_value(swarm).unwrap_or_default());
    if !warnings.is_empty() {
        let mut all = match document.remove("Warnings") {
            Some(Value::Array(theirs)) => theirs,
            _ => Vec::new(),
        };
        all.extend(warnings.into_iter().map(Value::String));
        document.insert("Warnings".into(), Value::Array(all));
    }
    document
}

fn swarm_info(host: &dyn ApiHost, status: &HostStatus) -> SwarmInfo {
    let control = host.manager();
    let cluster = control.as_ref().map(|control| (control.local_tables(), control.leader()));
    let mut info = SwarmInfo {
        node_id: status.node.map(|node| node.to_string()).unwrap_or_default(),
        node_addr: status.advertise_ip.map(|addr| addr.to_string()).unwrap_or_default(),
        local_node_state: Some(status.state.to_api()),
        control_available: control.is_some(),
        error: match &status.state {
            LocalState::Error(reason) => reason.to_string(),
            LocalState::Inactive | LocalState::Pending | LocalState::Active | LocalState::Locked => {
                String::new()
            }
        },
        remote_managers: status
            .managers
            .iter()
            .map(|manager| RemoteManager { node_id: manager.node.to_string(), addr: manager.addr.clone() })
            .collect(),
        warnings: status.warnings.clone(),
        ..SwarmInfo::default()
    };
    if let Some((tables, leader)) = cluster {
        add_cluster(&mut info, &tables, leader);
    }
    info
}

/// Adds information that only a manager has. It comes from the local state, and may be outdated if there is no leader.
/// A warning then reports this.
fn add_cluster(info: &mut SwarmInfo, tables: &Tables, leader: Option<NodeId>) {
    info.upgrade = Some(control::upgrades::level::upgrade_status(tables));
    info.nodes = tables.nodes.len() as u64;
    info.managers = tables.managers().count() as u64;
    if info.managers == 2 {
        info.warnings.push(TWO_MANAGERS.into());
    }
    if leader.is_none() {
        info.warnings.push(NO_LEADER.into());
        if info.error.is_empty() {
            info.error = NO_LEADER.into();
        }
    }
    let shown: Option<Result<Swarm, _>> = tables.cluster().map(|cluster| cluster_to_api(cluster, false));
    match shown {
        Some(Ok(cluster)) => info.cluster = Some(cluster),
        Some(Err(error)) => info.warnings.push(Report(&error).to_string()),
        None => {}
    }
}

/// Describes this machine for a node without a Docker Engine, or whose engine does not respond. Fills the members that
/// the Docker CLI prints.
fn machine(status: &HostStatus, swarm: SwarmInfo) -> Info {
    let platform = platform::of_this_machine();
    Info {
        id: status.node.map(|node| node.to_string()).unwrap_or_else(|| status.hostname.clone()),
        name: status.hostname.clone(),
        server_version: model::program::version().into(),
        os_type: platform.os,
        architecture: platform.architecture,
        kernel_version: kernel_version(),
        operating_system: operating_system(),
        ncpu: std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
        mem_total: memory_total(&fs::read_to_string("/proc/meminfo").unwrap_or_default()),
        system_time: SystemClock.now().to_rfc3339(),
        swarm,
        ..Info::default()
    }
}

fn kernel_version() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().into()
}

fn operating_system() -> String {
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let pretty = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    pretty.map_or(std::env::consts::OS, |name| name.trim_matches('"')).into()
}

/// Returns the total memory of this machine in bytes from the content of `/proc/meminfo`, or 0 if it is missing there.
fn memory_total(meminfo: &str) -> u64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kibibytes = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0).saturating_mul(1024)
}
