//! Sums up what the tasks of a node have reserved, for users. The result is the same as in the placement state, which
//! is expensive to build.

use model::object::{Service, Task};

/// Sums of the CPU time and memory that tasks have reserved. The integers are wide enough for any number of tasks with
/// any reservation that users can enter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReservationSums {
    pub nano_cpus: i128,
    pub memory_bytes: i128,
}

impl ReservationSums {
    /// Adds the reservations of a task of `service`, unless the task has ended or was not assigned yet.
    pub fn add(&mut self, service: &Service, task: &Task) {
        if let Some(spec) = service.spec_at(task.spec).filter(|_| task.is_on_node()) {
            let reservations = &spec.task.resources.reservations;
            self.nano_cpus += i128::from(reservations.nano_cpus.max(0));
            self.memory_bytes += i128::from(reservations.memory_bytes.max(0));
        }
    }
}
