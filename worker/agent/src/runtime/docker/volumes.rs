//! Anonymous volumes of tasks: a container gets the ones of the container that it replaces in its slot, if this container
//! was on the same node. Docker Compose does the same when it creates a container again. Otherwise, every update and
//! restart would start with empty volumes.
//!
//! Two containers never write to the same volume: if the old container runs until the new one is ready, the new one gets
//! new volumes. Managers prevent this as soon as they know the volumes.
//!
//! The volumes can contain a database, so they outlive their containers, unless they belong to a job or a cache.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, Mount as EngineMount, MountPoint, MountType,
};
use bollard::query_parameters::InspectImageOptions;
use bollard::query_parameters::RemoveVolumeOptions;
use model::limits::ENGINE_CALL_TIME_MAX;
use model::object::volume::is_anonymous;
use model::policy::data::discards_anonymous_volumes;
use model::time::Timestamp;

use super::container_state::{ContainerStage, finished_at, stage};
use super::containers::TaskContainers;
use super::engine::{CONFLICT, EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};
use super::{container_list, names};
use crate::runtime::{Predecessor, RunError, TaskSetup};

/// Label of containers whose anonymous volumes are removed with them.
const DISPOSABLE_LABEL: &str = "swarm.volumes.disposable";

/// A container with anonymous volumes that ran an earlier task of the same slot.
#[derive(Clone, Debug)]
struct EarlierContainer {
    is_running: bool,
    /// When the container ended. Zero if it is running or was never started.
    ended_at: Timestamp,
    /// Names of the anonymous volumes, by their path in the container.
    volumes: BTreeMap<String, String>,
}

/// Returns `true` if the anonymous volumes of the task count as data.
pub fn are_kept(setup: &TaskSetup) -> bool {
    setup.predecessor != Predecessor::Unrelated && !discards_anonymous_volumes(&setup.service_labels)
}

/// Returns `true` if the anonymous volumes of the container may be removed with it.
pub fn are_disposable(found: &ContainerInspectResponse) -> bool {
    marks_disposable(found.config.as_ref().and_then(|config| config.labels.as_ref()))
}

/// Like `are_disposable`, for the labels of a container.
pub fn marks_disposable(labels: Option<&HashMap<String, String>>) -> bool {
    labels.is_some_and(|labels| labels.contains_key(DISPOSABLE_LABEL))
}

/// Adds the anonymous volumes of earlier containers in the same slot to the description of a new container.
pub async fn inherit(
    containers: &TaskContainers,
    setup: &TaskSetup,
    body: &mut ContainerCreateBody,
) -> Result<(), RunError> {
    if !are_kept(setup) {
        body.labels.get_or_insert_default().insert(DISPOSABLE_LABEL.into(), String::new());
    }
    if setup.predecessor == Predecessor::Unrelated {
        return Ok(());
    }
    let mut earlier = Vec::new();
    for found in containers_of_slot(containers, body.labels.as_ref()).await? {
        let volumes = anonymous_volumes(found.mounts.as_deref());
        if !volumes.is_empty() {
            let ended_at = finished_at(&found).unwrap_or_default();
            let is_running = stage(&found)? == ContainerStage::Running;
            earlier.push(EarlierContainer { is_running, ended_at, volumes });
        }
    }
    let mut available = available_volumes(earlier, setup.predecessor);
    // The managers also know the volumes of containers that no longer exist.
    let recorded = setup.data.iter().flat_map(|data| data.anonymous.clone());
    available.extend(recorded.filter(|(_, name)| is_anonymous(name)));
    if available.is_empty() {
        return Ok(());
    }
    let image = body.image.clone().unwrap_or_default();
    let image = containers
        .engine
        .call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
            client.inspect_image(&image, None::<InspectImageOptions>).await
        })
        .await?;
    let declared = image.config.and_then(|config| config.volumes).unwrap_or_default();
    let mounts = body.host_config.get_or_insert_default().mounts.get_or_insert_default();
    mount_volumes(mounts, available, &declared);
    Ok(())
}

/// Checks that no other container is running with an anonymous volume that `found` has inherited. Managers start a task
/// although its predecessor is still running, if this takes too long.
pub async fn check_unused(
    containers: &TaskContainers,
    found: &ContainerInspectResponse,
) -> Result<(), RunError> {
    let inherited = inherited_volumes(found);
    if inherited.is_empty() {
        return Ok(());
    }
    let labels = found.config.as_ref().and_then(|config| config.labels.as_ref());
    for other in containers_of_slot(containers, labels).await? {
        let is_shared =
            || anonymous_volumes(other.mounts.as_deref()).values().any(|name| inherited.contains(name));
        if other.id != found.id && stage(&other)? == ContainerStage::Running && is_shared() {
            return Err(RunError::Temporary(
                format!(
                    "the previous container {} is still running and uses the same anonymous volume. If the volume is a \
                     cache, add the label swarm.volume.lost=empty",
                    other.name.unwrap_or_default().trim_start_matches('/')
                )
                .into(),
            ));
        }
    }
    Ok(())
}

/// Returns the anonymous volumes that the container has inherited. The engine does not remove them with the container.
pub fn inherited_volumes(found: &ContainerInspectResponse) -> BTreeSet<String> {
    let mounts = found.host_config.as_ref().and_then(|host| host.mounts.as_ref());
    let sources = mounts.into_iter().flatten().filter_map(|mount| mount.source.clone());
    sources.filter(|source| is_anonymous(source)).collect()
}

/// Removes the anonymous volumes that no container uses any more.
pub async fn remove_unused(engine: &EngineClient, volumes: BTreeSet<String>) -> Result<(), EngineCallError> {
    for name in volumes {
        let removed = engine
            .call(EngineCallKind::Change, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
                client.remove_volume(&name, None::<RemoveVolumeOptions>).await
            })
            .await;
        match removed {
            Err(error) if !error.has_status(NOT_FOUND) && !error.has_status(CONFLICT) => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Returns the containers of this node that belong to the same slot as a container with these labels.
async fn containers_of_slot(
    containers: &TaskContainers,
    labels: Option<&HashMap<String, String>>,
) -> Result<Vec<ContainerInspectResponse>, RunError> {
    let Some(labels) = labels else { return Ok(Vec::new()) };
    let listed = container_list::list_filtered(&containers.engine, names::service_filter(labels)).await?;
    let of_slot = listed.into_iter().filter(|container| {
        let has_volumes = !anonymous_volumes(container.mounts.as_deref()).is_empty();
        has_volumes && container.labels.as_ref().is_some_and(|other| names::is_same_slot(labels, other))
    });
    let mut found = Vec::new();
    for container in of_slot {
        found.extend(containers.inspect(&container.id.unwrap_or_default()).await?);
    }
    Ok(found)
}

/// Returns the names of the anonymous volumes among the mounts, by their path in the container.
pub fn anonymous_volumes(mounts: Option<&[MountPoint]>) -> BTreeMap<String, String> {
    let volumes = mounts.into_iter().flatten().filter_map(|mount| {
        let name = mount.name.clone().filter(|name| is_anonymous(name))?;
        Some((without_slash(mount.destination.as_deref()?).to_owned(), name))
    });
    volumes.collect()
}

fn without_slash(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// Selects a volume for each path: the one that was used last. Excludes the volumes of running containers, unless these
/// containers end before the new one starts.
fn available_volumes(
    mut earlier: Vec<EarlierContainer>,
    predecessor: Predecessor,
) -> BTreeMap<String, String> {
    let mut in_use = BTreeSet::new();
    if predecessor != Predecessor::EndsBefore {
        let running = earlier.iter().filter(|container| container.is_running);
        in_use.extend(running.flat_map(|container| container.volumes.values().cloned()));
    }
    earlier.sort_by_key(|container| (container.is_running, container.ended_at));
    let volumes = earlier.into_iter().flat_map(|container| container.volumes);
    volumes.filter(|(_, name)| !in_use.contains(name)).collect()
}

/// Mounts each available volume, if the spec or the image of the new container has an anonymous volume at its path.
fn mount_volumes(mounts: &mut Vec<EngineMount>, available: BTreeMap<String, String>, declared: &[String]) {
    for (path, name) in available {
        let at_path = |mount: &&mut EngineMount| mount.target.as_deref().map(without_slash) == Some(&path);
        match mounts.iter_mut().find(at_path) {
            Some(mount) => {
                let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
                if mount.typ == Some(MountType::VOLUME) && mount.source.is_none() && driver.is_none() {
                    mount.source = Some(name);
                }
            }
            None if declared.iter().any(|declared| without_slash(declared) == path) => {
                let typ = Some(MountType::VOLUME);
                let source = Some(name);
                let target = Some(path);
                mounts.push(EngineMount { typ, source, target, ..EngineMount::default() });
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(digit: char) -> String {
        digit.to_string().repeat(64)
    }

    #[test]
    fn the_volume_that_was_used_last_is_inherited() {
        let container = |is_running, ended_at, digit| EarlierContainer {
            is_running,
            ended_at: Timestamp(ended_at),
            volumes: BTreeMap::from([("/data".into(), volume(digit))]),
        };
        let (first, last, unused) =
            (container(false, 1, 'a'), container(false, 2, 'b'), container(false, 0, 'c'));
        let (running, sharing) = (container(true, 0, 'd'), container(false, 3, 'd'));
        #[rustfmt::skip]
        let cases = [ // earlier containers, volume if they have ended or run meanwhile, volume if they end before
            (vec![],                                                   None,      None),
            (vec![&last, &first, &unused],                             Some('b'), Some('b')),
            (vec![&unused],                                            Some('c'), Some('c')),
            (vec![&running, &first],                                   Some('a'), Some('d')),
            (vec![&running, &sharing],                                 None,      Some('d')),
        ];
        for (earlier, meanwhile, before) in cases {
            for (predecessor, expected) in
                [(Predecessor::MayRun, meanwhile), (Predecessor::EndsBefore, before)]
            {
                let earlier = earlier.iter().map(|container| (*container).clone()).collect();
                let found = available_volumes(earlier, predecessor).remove("/data");
                assert_eq!(found, expected.map(volume), "{predecessor:?}");
            }
        }
    }

    #[test]
    fn only_anonymous_volumes_of_the_new_container_are_replaced() {
        let mount = |typ, target: &str, source: Option<&str>| EngineMount {
            typ: Some(typ),
            target: Some(target.into()),
            source: source.map(Into::into),
            ..EngineMount::default()
        };
        let mut mounts = vec![
            mount(MountType::VOLUME, "/own/", None),
            mount(MountType::VOLUME, "/named", Some("data")),
            mount(MountType::TMPFS, "/memory", None),
        ];
        let paths = ["/own", "/named", "/memory", "/image", "/gone"];
        let available = paths.map(|path| (path.to_owned(), volume('a'))).into();
        mount_volumes(&mut mounts, available, &["/image/".into(), "/named".into()]);
        let sources: Vec<_> =
            mounts.iter().map(|mount| (mount.target.as_deref().unwrap(), mount.source.as_deref())).collect();
        let name = volume('a');
        let expected = [
            ("/own/", Some(name.as_str())),
            ("/named", Some("data")),
            ("/memory", None),
            ("/image", Some(name.as_str())),
        ];
        assert_eq!(sources, expected);
    }
}
