//! Keeps containers from taking a port in host mode that another program had. Each new task would otherwise try again, and
//! would get the port while the program restarts.

use std::collections::HashMap;
use std::sync::Arc;

use model::object::ports::PortConfig;
use model::object::task_error::{TaskCause, TaskError};

use super::engine::EngineClient;
use super::{container_list, names};
use crate::machine::foreign_ports::{ForeignPorts, PortUsers};
use crate::machine::holder;
use crate::runtime::{RunError, TaskSetup, blocking};

/// Returns an error if an earlier task of the same deployment has found another program at one of the ports.
pub fn check(foreign: &ForeignPorts, setup: &TaskSetup) -> Result<(), RunError> {
    for PortConfig { protocol, published, .. } in &setup.ports {
        if let Some(holder) = foreign.holder((*protocol, *published), &users(setup)) {
            let text = format!(
                "port {} is in use by {holder}. Stop it and run `swarm service update --force {}`, or publish another port.",
                holder::port_name(*protocol, *published),
                setup.service_name
            );
            return Err(RunError::Fatal(TaskError::new(TaskCause::PortInUse, text)));
        }
    }
    Ok(())
}

/// After a failed start, records the ports that belong neither to Swarm nor to the container of a task.
pub async fn record(
    engine: &EngineClient,
    foreign: &Arc<ForeignPorts>,
    setup: &TaskSetup,
) -> Result<(), RunError> {
    let fixed: Vec<_> = setup.ports.iter().filter(|port| port.published != 0).collect();
    if fixed.is_empty() {
        return Ok(());
    }
    let filters = HashMap::from([("status".into(), vec!["running".into()]), names::task_filter()]);
    let tasks = container_list::list_filtered(engine, filters).await?;
    for &PortConfig { protocol, published, .. } in fixed {
        let mut ports = tasks.iter().flat_map(|task| task.ports.iter().flatten());
        if ports.any(|port| port.public_port == Some(published)) {
            continue;
        }
        let foreign = foreign.clone();
        let users = users(setup);
        blocking(move || {
            if let Some(holder) =
                holder::port_holder(protocol, None, published).filter(|holder| !holder.is_swarm())
            {
                foreign.refuse((protocol, published), &users, holder.to_string());
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn users(setup: &TaskSetup) -> PortUsers {
    [(setup.service, setup.spec.force_update)].into()
}
