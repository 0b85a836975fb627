//! Checks that this node has the data of a task, before the engine creates or starts its container. The engine would
//! replace a missing volume with an empty one.
//!
//! Not here: the rule (`model::object::data_stamp`), and waiting for the data (`agent::runner::data`).

use model::error_chain::Report;
use model::object::LocalData;
use model::object::container::{Mount, MountKind};
use model::object::data_stamp::{AssignedData, DataFault, DataRequirement, ExpectedData, TaskData};
use model::object::task_error::{TaskCause, TaskError};

use super::inspected_data::InspectedData;
use super::named_volumes::NamedVolumes;
use crate::runtime::{RunError, TaskSetup};

/// Returns an error with the cause `UnusableData` if the task must not start. Changes nothing.
pub async fn check(volumes: &NamedVolumes, setup: &TaskSetup) -> Result<(), RunError> {
    for assigned in &setup.data {
        let checked = match (assigned.requirement, &assigned.data) {
            (DataRequirement::Any, _) => Ok(()),
            (DataRequirement::Elsewhere, _) => Err(DataFault::Superseded),
            (DataRequirement::Expected(_), LocalData::Anonymous(_)) => {
                check_anonymous(volumes, setup, assigned).await?
            }
            (DataRequirement::Expected(expected), data) => {
                expected.check_start(inspect(volumes, data).await?.found, owning_slot(setup, assigned))
            }
        };
        checked.map_err(|fault| unusable(describe(&assigned.data, fault, &setup.node_hostname)))?;
    }
    Ok(())
}

/// Stamps the checked data of a task whose container exists.
pub async fn take_into_use(volumes: &NamedVolumes, setup: &TaskSetup) -> Result<TaskData, RunError> {
    let mut used = TaskData::default();
    for assigned @ AssignedData { data, requirement, .. } in &setup.data {
        let expected = match requirement {
            DataRequirement::Expected(expected) => *expected,
            DataRequirement::Any | DataRequirement::Elsewhere => ExpectedData::default(),
        };
        let stamped =
            inspect(volumes, data).await?.take_into_use(&expected, owning_slot(setup, assigned)).await;
        used.stamps.extend(stamped.map_err(|error| failed(data, &error))?.map(|stamp| (data.clone(), stamp)));
    }
    Ok(used)
}

/// Returns the slot of the task if no other replica may use its data.
fn owning_slot(setup: &TaskSetup, assigned: &AssignedData) -> Option<u64> {
    assigned.is_exclusive.then(|| setup.slot.number())
}

/// The random name of an anonymous volume is its identity, so it only has to exist.
async fn check_anonymous(
    volumes: &NamedVolumes,
    setup: &TaskSetup,
    assigned: &AssignedData,
) -> Result<Result<(), DataFault>, RunError> {
    for (path, name) in &assigned.anonymous {
        let is_at_path = |mount: &&Mount| mount.target.trim_end_matches('/') == path;
        let mount = setup.spec.container.mounts.iter().find(is_at_path);
        match mount.filter(|mount| mount.kind != MountKind::Volume || !mount.source.is_empty()) {
            None if volumes.find(name).await?.is_none() => return Ok(Err(DataFault::Missing)),
            None => {}
            Some(mount) => {
                let Some(new) = LocalData::of_mount(mount) else { continue };
                let old = inspect(volumes, &LocalData::Volume(name.clone())).await?;
                let is_left_behind = inspect(volumes, &new).await?.lacks_content_of(&old).await;
                if is_left_behind.map_err(|error| failed(&new, &error))? {
                    // The old task can still write, and the new one would start as soon as the first file has arrived.
                    return Err(unusable(format!(
                        "the {new} lacks the data of {path}, which is in an anonymous volume. First stop the service with \
                         `swarm service scale {}=0`. Then copy the data on {} with `docker run --rm -v {name}:/old -v {}:/new \
                         busybox cp -a /old/. /new`, or give it up with `swarm volume release {}`. Then start the service again",
                        setup.service_name,
                        setup.node_hostname,
                        new.name_in_command(),
                        assigned.data.name_in_command(),
                    )));
                }
            }
        }
    }
    Ok(Ok(()))
}

async fn inspect(volumes: &NamedVolumes, data: &LocalData) -> Result<InspectedData, RunError> {
    InspectedData::of(volumes, data).await.map_err(|error| failed(data, &error))
}

fn describe(data: &LocalData, fault: DataFault, hostname: &str) -> String {
    let name = data.name_in_command();
    let remedy = match fault {
        DataFault::Missing => format!("start without data with `swarm volume release {name}`"),
        DataFault::Unconfirmed => {
            return format!(
                "the {data} on {hostname} {fault}. Start these nodes, remove them with `swarm node rm`, or use this content \
                 with `swarm volume accept {name}`"
            );
        }
        DataFault::Different | DataFault::Older | DataFault::Superseded | DataFault::OfSlot(_) => {
            format!("use this content with `swarm volume accept {name}`")
        }
    };
    format!(
        "the {data} on {hostname} {fault}. Use another copy with `swarm volume recover {name}`, restore a backup, or {remedy}"
    )
}

fn unusable(text: String) -> RunError {
    RunError::Temporary(TaskError::new(TaskCause::UnusableData, text))
}

fn failed(data: &LocalData, error: &(dyn std::error::Error + 'static)) -> RunError {
    RunError::Temporary(format!("cannot check the {data}: {}", Report(error)).into())
}
