//! Builds and changes the specs of services, independently of where the settings come from.
//!
//! - A new spec starts with `new_spec` and is sent to the daemon as it is.
//! - `edit` changes the spec of an existing service.
//! - `one_off` creates the spec of a single run of a task, also in the environment of another service.
//! - The other modules change the parts of a spec that need more than an assignment: `mode`, `ports`, `networks`,
//!   `references` (secrets and configs), `placement`, `capabilities`, and `lists` for other lists and maps.
//!
//! **Unknown members.** The daemon can be newer than this program, so its specs can have members that `ServiceSpec` does
//! not have. An update must not remove them. `edit` therefore keeps the daemon's JSON document, and only writes the
//! members that the typed change has changed (`unknown_members`). The alternative, a map of unknown members in each type
//! of the API, would also apply to the daemon, which shares these types and must ignore members that it does not know.
//!
//! Not here: command-line options (`command::service::flags`), and requests to the daemon, for example for the IDs of
//! secrets and networks (`command::service::lookups`).

pub mod capabilities;
pub mod lists;
pub mod mode;
pub mod networks;
pub mod one_off;
pub mod placement;
pub mod ports;
pub mod references;
mod unknown_members;

use anyhow::Context;
use model::engine_api::container::ContainerSpec;
use model::engine_api::service::{EndpointSpec, Mode, ServiceSpec, UpdateConfig};
use model::engine_api::task::{Limits, Placement, Reservations, Resources, TaskSpec};
use serde::Deserialize;
use serde_json::Value;

use crate::exit::{CommandFailure, ExitReason};

/// Returns the spec of a new service with the members that Docker's client always sends.
pub fn new_spec(name: &str, mode: Mode) -> ServiceSpec {
    let resources = Resources {
        limits: Some(Limits::default()),
        reservations: Some(Reservations::default()),
        ..Resources::default()
    };
    ServiceSpec {
        name: name.into(),
        task_template: TaskSpec {
            container_spec: Some(ContainerSpec::default()),
            resources: Some(resources),
            placement: Some(Placement::default()),
            ..TaskSpec::default()
        },
        mode,
        endpoint_spec: Some(EndpointSpec { mode: "vip".into(), ports: Vec::new() }),
        ..ServiceSpec::default()
    }
}

/// Applies `change` to `document`, the spec of an existing service as JSON. Members that this program does not know
/// keep their values. If `change` fails, `document` stays unchanged.
pub fn edit(
    document: &mut Value,
    change: impl FnOnce(&mut ServiceSpec) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let spec =
        Option::<ServiceSpec>::deserialize(&*document).context("cannot read the spec of the service")?;
    let mut spec = spec.unwrap_or_default();
    let to_json = |spec: &ServiceSpec| serde_json::to_value(spec).expect("all keys of a spec are strings");
    let before = to_json(&spec);
    change(&mut spec)?;
    unknown_members::write_changes(document, &before, to_json(&spec));
    Ok(())
}

/// Returns the container spec of a service. It is created if the service has none.
pub fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task_template.container_spec.get_or_insert_default()
}

/// Returns Docker's defaults for update or rollback settings. A spec without these settings gets the defaults as soon
/// as the user specifies at least one setting.
pub fn new_update_config() -> UpdateConfig {
    UpdateConfig { parallelism: 1, failure_action: "pause".into(), ..UpdateConfig::default() }
}

/// Returns an error for options that are valid, but contradict each other or do not apply to this service. The exit
/// code is 1.
pub fn setting_error(text: impl Into<String>) -> anyhow::Error {
    CommandFailure::new(ExitReason::Failed, text).into()
}
