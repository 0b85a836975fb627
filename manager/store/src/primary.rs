//! Finds the primary task of a service. Pure.
//!
//! Swarm elects no primary. The programs in the tasks do, and each node reports whether its task passes the check for this role.

use std::sync::Arc;

use model::object::{ServiceId, Task};

use crate::Tables;

impl Tables {
    /// Returns `true` if the task is ready and is not being stopped. Tasks on lost nodes do not count.
    pub fn is_working(&self, task: &Task) -> bool {
        task.should_run() && task.is_serving() && task.node.is_some_and(|node| !self.is_lost(node))
    }

    /// Returns the tasks that pass the check for the primary task.
    pub fn primary_claims(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks_of_service(service)
            .filter(|task| task.status.primary_since.is_some() && self.is_working(task))
    }

    /// The later claim wins, because a former primary that is frozen or cut off does not notice its successor.
    pub fn primary_task(&self, service: ServiceId) -> Option<&Arc<Task>> {
        self.primary_claims(service).max_by_key(|task| (task.status.primary_since, task.id))
    }

    /// Returns `true` if the task still claims the role, although another task has taken it.
    pub fn is_former_primary(&self, task: &Task) -> bool {
        task.status.primary_since.is_some()
            && self.primary_task(task.service).is_some_and(|primary| primary.id != task.id)
    }

    /// Returns the role that users see, or an empty text if the task has none.
    pub fn role_of(&self, task: &Task) -> &'static str {
        let spec = || self.services.get(task.service)?.spec_at(task.spec);
        if !self.is_working(task) || !spec().is_some_and(|spec| spec.has_primary()) {
            ""
        } else if self.is_former_primary(task) {
            "former primary"
        } else if task.status.primary_since.is_some() {
            "primary"
        } else {
            "standby"
        }
    }
}
