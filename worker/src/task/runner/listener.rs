//! Detects when a container opens a port that a route or a published port leads to. Until then, its predecessor keeps
//! running.
//!
//! Reads the socket table of the container instead of connecting, so that the program notices nothing.

use std::time::Duration;

use common::object::TaskState;

use super::TaskRunner;
use crate::mesh::socket_table;
use crate::ready;
use crate::runtime::docker::container_processes;

/// Maximum pause between two checks. Some programs never open their ports.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(5);

impl TaskRunner {
    /// Returns when the task begins to listen. Never returns if this is already known, or if the task has no such port.
    pub(super) fn wait_for_listener(&self) -> impl Future<Output = ()> + use<> {
        let (status, spec) = (&self.status, &self.desired.spec);
        let is_due = !status.listens && status.state == TaskState::Running && self.is_container();
        let container = status.container.clone().filter(|_| is_due);
        let published = spec.ports.iter().filter(|port| port.is_ingress_tcp());
        let published: Vec<u16> = published.map(|port| port.target).collect();
        let (service, since) = (self.desired.assigned.service, self.running_since);
        let mut http = self.shared.http.subscribe();
        async move {
            let Some(container) = container else { return std::future::pending().await };
            loop {
                let mut ports = published.clone();
                let table = http.borrow_and_update().clone();
                ports.extend(
                    table.routes.iter().filter(|route| route.service == service).map(|route| route.port),
                );
                if ports.is_empty() {
                    // A service can get a route without new tasks.
                    if http.changed().await.is_err() {
                        return std::future::pending().await;
                    }
                    continue;
                }
                let (id, pid) = (container.id.clone(), container.pid);
                let check = tokio::task::spawn_blocking(move || {
                    let processes = container_processes(&id, Some(pid));
                    processes.first().is_some_and(|process| socket_table::listens((*process).into(), &ports))
                });
                if check.await.unwrap_or_default() {
                    return;
                }
                tokio::time::sleep(ready::first_pause(since.elapsed()).min(CHECK_PAUSE_MAX)).await;
            }
        }
    }
}
