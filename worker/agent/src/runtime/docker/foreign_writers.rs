//! Looks in the engine for containers that write to the data of a task, and that this node does not manage (G3): those of
//! Docker Compose, of `docker run`, or of an earlier node on this machine.
//!
//! Not here: other tasks of this node (`task::writers`).

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, ContainerSummary, MountPoint};
use model::object::mount_groups::{host_folder, paths_overlap};
use model::object::task::ForeignWriter;
use model::object::writers::repository_of;
use model::object::{LocalData, NodeId};
use model::policy::data::{Writers, setting_of_mount};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::containers::TaskContainers;
use super::data_runs::DataRuns;
use super::engine::EngineClient;
use super::{container_list, names};
use crate::runtime::{RunError, TaskSetup};

/// Interval at which a node looks for containers that have started next to its tasks with data.
const WATCH_PERIOD: Duration = Duration::from_secs(15);

/// The IDs of the active containers that this node does not manage. All tasks share one request for each period.
pub struct OtherContainers {
    node: NodeId,
    listed: Mutex<(Instant, Vec<String>)>,
}

/// A writable volume or folder of a container.
pub struct WritableMount<'a> {
    pub data: LocalData,
    /// The folder of the machine. Empty for the volumes of some plugins.
    source: &'a str,
    target: &'a Path,
}

impl OtherContainers {
    pub fn new(node: NodeId) -> Self {
        Self { node, listed: Mutex::new((Instant::now(), Vec::new())) }
    }

    pub async fn wait_for_change(&self, engine: &EngineClient, seen: &mut Option<Vec<String>>) {
        loop {
            sleep(WATCH_PERIOD).await;
            let (listed_at, ids) = &mut *self.listed.lock().await;
            if listed_at.elapsed() >= WATCH_PERIOD {
                *listed_at = Instant::now();
                if let Ok(others) = list_others(engine, self.node).await {
                    *ids = others.into_iter().filter_map(|other| other.id).collect();
                }
            }
            if seen.as_ref() != Some(ids) {
                *seen = Some(ids.clone());
                return;
            }
        }
    }
}

async fn list_others(engine: &EngineClient, node: NodeId) -> Result<Vec<ContainerSummary>, RunError> {
    let active =
        HashMap::from([("status".into(), ["running", "paused", "restarting"].map(String::from).into())]);
    let mut listed = container_list::list_filtered(engine, active).await?;
    listed.retain(|container| names::task_of(container.labels.as_ref(), node).is_none());
    Ok(listed)
}

pub async fn find(
    containers: &TaskContainers,
    runs: &DataRuns,
    setup: &TaskSetup,
) -> Result<Option<ForeignWriter>, RunError> {
    if setup.data.is_empty() && setup.spec.container.mounts.iter().all(|mount| mount.read_only) {
        return Ok(None);
    }
    let Some(own) = containers.find(setup.task).await? else { return Ok(None) };
    let mounts: Vec<_> = data_mounts(&own).filter(|mount| !has_many_writers(setup, mount)).collect();

    let mut found = Vec::new();
    for listed in list_others(&containers.engine, setup.node).await? {
        let shares = writable_mounts(listed.mounts.as_deref())
            .any(|other| mounts.iter().any(|own| own.overlaps(&other)));
        if shares && let Some(other) = containers.inspect(&listed.id.unwrap_or_default()).await? {
            let image = other.config.as_ref().and_then(|config| config.image.as_deref()).unwrap_or_default();
            let has_same_image =
                other.image == own.image || is_same_repository(image, &setup.spec.container.image);
            let writers = mounts.iter().filter_map(|mount| {
                classify(mount, &other, has_same_image, runs.was_neighbour(&mount.data, &other))
            });
            found.extend(writers);
        }
    }
    Ok(found.into_iter().max_by_key(|writer| writer.is_server))
}

/// Returns the writable mounts of a task, without sockets and system folders.
pub fn data_mounts(task: &ContainerInspectResponse) -> impl Iterator<Item = WritableMount<'_>> {
    writable_mounts(task.mounts.as_deref())
        .filter(|mount| matches!(mount.data, LocalData::Volume(_)) || host_folder(mount.source).is_some())
}

fn writable_mounts(mounts: Option<&[MountPoint]>) -> impl Iterator<Item = WritableMount<'_>> {
    mounts.into_iter().flatten().filter(|mount| mount.rw == Some(true)).filter_map(|mount| {
        let source = mount.source.as_deref().unwrap_or_default();
        let data = match mount.name.as_deref().unwrap_or_default() {
            "" if source.is_empty() => return None,
            "" => LocalData::Folder(source.into()),
            name => LocalData::Volume(name.into()),
        };
        Some(WritableMount { data, source, target: Path::new(mount.destination.as_deref()?) })
    })
}

impl WritableMount<'_> {
    fn overlaps(&self, other: &Self) -> bool {
        self.data == other.data
            || !self.source.is_empty() && !other.source.is_empty() && paths_overlap(self.source, other.source)
    }
}

/// A container with another image that has already run next to the previous task is a tool, for example for backups.
fn classify(
    own: &WritableMount<'_>,
    other: &ContainerInspectResponse,
    has_same_image: bool,
    was_neighbour: bool,
) -> Option<ForeignWriter> {
    let shared = writable_mounts(other.mounts.as_deref()).filter(|mount| own.overlaps(mount));
    let has_same_target = shared.map(|mount| mount.target == own.target).max()?;
    Some(ForeignWriter {
        container: other.name.as_deref().unwrap_or_default().trim_start_matches('/').into(),
        data: own.data.clone(),
        is_server: has_same_image || has_same_target && !was_neighbour,
    })
}

fn has_many_writers(setup: &TaskSetup, own: &WritableMount<'_>) -> bool {
    let mount = setup.spec.container.mounts.iter().find(|mount| Path::new(&mount.target) == own.target);
    let of_mount =
        mount.and_then(|mount| setting_of_mount(mount, &setup.service_labels, |policy| policy.data.writers));
    of_mount.or(setup.service_labels.policy().data.writers) == Some(Writers::Many)
}

fn is_same_repository(one: &str, other: &str) -> bool {
    let [one, other] = [one, other]
        .map(|image| repository_of(image).trim_start_matches("docker.io/").trim_start_matches("library/"));
    one == other && one != "sha256"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn container(volume: &str, source: &str, target: &str, is_writable: bool) -> ContainerInspectResponse {
        let mount = json!({ "Name": volume, "Source": source, "Destination": target, "RW": is_writable });
        serde_json::from_value(json!({ "Name": "/other", "Mounts": [mount] })).unwrap()
    }

    #[test]
    fn same_image_or_target_makes_a_writer_a_server() {
        let own = container("db", "/srv/volumes/db", "/data", true);
        let own = writable_mounts(own.mounts.as_deref()).next().unwrap();
        #[rustfmt::skip]
        let cases = [ // the other container, same image, ran next to the previous task, is a server
            (container("db",  "/srv/volumes/db",  "/data/",  true),  false, false, Some(true)),
            (container("db",  "/srv/volumes/db",  "/data",   true),  false, true,  Some(false)),
            (container("db",  "/srv/volumes/db",  "/backup", true),  false, false, Some(false)),
            (container("db",  "/srv/volumes/db",  "/backup", true),  true,  true,  Some(true)),
            (container("",    "/srv/volumes",     "/all",    true),  true,  false, Some(true)),
            (container("db",  "/srv/volumes/db",  "/data",   false), true,  false, None),
            (container("db2", "/srv/volumes/db2", "/data",   true),  true,  false, None),
            (container("",    "",                 "/data",   true),  true,  false, None),
        ];
        for (other, has_same_image, was_neighbour, expected) in cases {
            let found = classify(&own, &other, has_same_image, was_neighbour);
            assert_eq!(found.map(|writer| writer.is_server), expected, "{:?}", other.mounts);
        }
        assert!(is_same_repository("docker.io/library/postgres:15", "postgres:16@sha256:12"));
    }
}
