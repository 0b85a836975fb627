//! Queries the version, labels and plugins of this node's Docker Engine, which the node reports to the cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::limits::{ENGINE_DESCRIBE_TIME_MAX, ENGINE_SILENCE_MAX};
use model::object::node::EngineDescription;
use serde::Deserialize;
use system::shutdown::BackgroundTasks;

use crate::engine::proxy::{EngineProxy, EngineSettings};

/// Description of a Docker Engine for the cluster, and the folder in which the engine stores its data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineInfo {
    pub description: EngineDescription,
    /// Folder with the images, containers and volumes of the engine.
    pub data_folder: PathBuf,
    pub is_in_swarm_mode: bool,
}

/// The members of the engine's `/info` response that this node uses.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[derive(Default)]
struct EngineInfoResponse {
    server_version: String,
    docker_root_dir: PathBuf,
    labels: Option<Vec<String>>,
    plugins: Plugins,
    swarm: SwarmMode,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SwarmMode {
    local_node_state: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Plugins {
    volume: Option<Vec<String>>,
    network: Option<Vec<String>>,
    log: Option<Vec<String>>,
}

/// Checks that the Docker Engine at `socket` responds. Otherwise, returns the reason.
pub async fn ping_engine(socket: &Path) -> anyhow::Result<()> {
    engine_at(socket).ping(ENGINE_SILENCE_MAX).await.map_err(anyhow::Error::from)
}

/// Queries the description of the Docker Engine at `socket`. Do not use this as a health check: a busy engine responds
/// much faster to `ping_engine`.
pub async fn describe_engine(socket: &Path) -> anyhow::Result<EngineInfo> {
    let info = engine_at(socket).get_json_within(ENGINE_DESCRIBE_TIME_MAX, "/info").await;
    info.map(describe).map_err(anyhow::Error::from)
}

/// Returns `true` if the engine lists its networks, and reports its version, for which it asks containerd. Unlike the
/// description, these requests do not wait for the lookups of registries.
pub async fn answers_queries(socket: &Path) -> bool {
    let engine = engine_at(socket);
    let query = |path| engine.get_json_within::<serde::de::IgnoredAny>(ENGINE_SILENCE_MAX, path);
    tokio::try_join!(query("/version"), query("/networks")).is_ok()
}

fn engine_at(socket: &Path) -> EngineProxy {
    EngineProxy::new(EngineSettings { socket: Some(socket.into()) }, BackgroundTasks::new())
}

fn describe(info: EngineInfoResponse) -> EngineInfo {
    let Plugins { volume, network, log } = info.plugins;
    let mut plugins: Vec<(String, String)> = [("Volume", volume), ("Network", network), ("Log", log)]
        .into_iter()
        .flat_map(|(kind, names)| {
            names.unwrap_or_default().into_iter().map(move |name| (kind.to_string(), name))
        })
        .collect();
    plugins.sort();
    let labels: BTreeMap<String, String> = info
        .labels
        .unwrap_or_default()
        .iter()
        .map(|label| label.split_once('=').unwrap_or((label, "")))
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect();
    let description = EngineDescription { version: info.server_version, labels, plugins };
    let is_in_swarm_mode = !matches!(info.swarm.local_node_state.as_str(), "" | "inactive");
    EngineInfo { description, data_folder: info.docker_root_dir, is_in_swarm_mode }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_info_is_converted_to_a_description() {
        let text = r#"{"ServerVersion":"20.10.24","DockerRootDir":"/var/lib/docker","Labels":["zone=a","ssd"],
            "Plugins":{"Volume":["local"],"Network":["host","bridge"],"Authorization":null,"Log":null}}"#;
        let EngineInfo { description, data_folder, .. } = describe(serde_json::from_str(text).unwrap());
        assert_eq!(data_folder, Path::new("/var/lib/docker"));
        assert_eq!(description.version, "20.10.24");
        assert_eq!(description.labels.get("zone").map(String::as_str), Some("a"));
        let names: Vec<&str> = description.plugins.iter().map(|(_, name)| name.as_str()).collect();
        assert_eq!(names, ["bridge", "host", "local"]);
    }
}
