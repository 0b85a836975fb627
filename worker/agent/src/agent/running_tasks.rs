//! Lists the processes and ports of the running tasks, so that the node can measure and examine them.

use model::object::ports::PortProtocol;
use model::object::service::RuntimeKind;
use model::object::{TaskId, TaskState};

use super::AgentHandle;

/// The first process of a running task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskProcess {
    pub task: TaskId,
    /// 0 if the engine does not report it.
    pub pid: i32,
    /// Text that the name of the task's own control group contains: the ID of the container or of the process task.
    pub group_name: String,
    /// The task runs in a container, which always has its own control group.
    pub is_container: bool,
    pub ports: ExpectedPorts,
}

/// The ports on which the clients of a task expect it to listen. All but `published_udp` are TCP ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedPorts {
    pub routed: Vec<u16>,
    pub published: Vec<u16>,
    pub published_udp: Vec<u16>,
    /// The highest number of open ports in the stored status of the task, which outlives a restart of the daemon.
    pub open_before: usize,
}

impl ExpectedPorts {
    /// Returns the TCP ports, the routed ones first.
    pub fn all(&self) -> impl Iterator<Item = u16> {
        self.routed.iter().chain(&self.published).copied()
    }
}

impl AgentHandle {
    /// Returns the first process of each running task, from which the load of the task is measured. Ordered by task ID.
    /// Containers that users have started on a cluster network are not included.
    pub fn running_processes(&self) -> Vec<TaskProcess> {
        let http = self.shared.http.borrow().clone();
        let table = self.shared.table();
        let processes = table.entries.iter().filter_map(|(task, entry)| {
            let status = entry.status.borrow();
            let container = status.container.as_ref().filter(|_| status.state == TaskState::Running)?;
            let pid = i32::try_from(container.pid).unwrap_or_default();
            let desired = entry.desired.borrow();
            let (group_name, is_container) = match desired.spec.task.runtime {
                RuntimeKind::Container => (container.id.clone(), true),
                RuntimeKind::Process => (task.to_string(), false),
                RuntimeKind::Fake | RuntimeKind::Attachment => return None,
            };
            let service = desired.assigned.service;
            let routes = http.routes_of(service);
            let routed = routes.map(|route| {
                // The image of a new task can expose another port, which the route only uses after this task has passed its check.
                let checked = status.route.filter(|_| route.uses_exposed_port).map(|check| check.port);
                table
                    .assigned
                    .mesh()
                    .earlier_port(service, *task, route.port)
                    .or(checked)
                    .unwrap_or(route.port)
            });
            let published = |protocol| {
                let ports = desired.spec.ports.iter().filter(|port| port.protocol == protocol);
                ports.map(|port| port.target).collect()
            };
            let ports = ExpectedPorts {
                routed: routed.collect(),
                published: published(PortProtocol::Tcp),
                published_udp: published(PortProtocol::Udp),
                open_before: status.open_ports.into(),
            };
            Some(TaskProcess { task: *task, pid, group_name, is_container, ports })
        });
        processes.collect()
    }
}
