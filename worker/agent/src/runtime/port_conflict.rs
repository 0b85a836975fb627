//! Explains why a task with ports in host mode failed: another program of the node may use one of them.

use model::object::ports::PortConfig;
use model::object::task_error::{TaskCause, TaskError};

use super::blocking;
use crate::machine::holder;

/// Returns a message such as `port 80 is in use by nginx (pid 812). Stop it, or publish another port.` if a program
/// uses one of the ports.
///
/// The task that needs the ports must not be running. Otherwise, its own processes would be reported.
pub async fn find(ports: &[PortConfig]) -> Option<TaskError> {
    let ports: Vec<PortConfig> = ports.iter().filter(|port| port.published != 0).cloned().collect();
    if ports.is_empty() {
        return None;
    }
    let search = move || {
        let conflict = |PortConfig { protocol, published, .. }: &PortConfig| {
            let holder = holder::port_holder(*protocol, None, *published)?;
            let name = holder::port_name(*protocol, *published);
            let text = format!("port {name} is in use by {holder}. Stop it, or publish another port.");
            Some(TaskError::new(TaskCause::PortInUse, text))
        };
        Ok(ports.iter().find_map(conflict))
    };
    blocking(search).await.ok().flatten()
}
