//! Scheduled jobs, with the real control loop and the real store.
//!
//! - `faults`: each scheduled time starts at most one run, with killed leaders, lost proposals and clocks that jump.
//! - `runs`: the tasks of runs, with each rule for overlapping, with failures, and with labels of another scheduler.

mod faults;
mod runs;

use model::object::{ServiceMode, ServiceSpec};

const ONE_TASK: ServiceMode = ServiceMode::ReplicatedJob { concurrent_max: 1, completions: 1 };

/// Returns a spec whose image is its name.
fn spec(name: &str, mode: ServiceMode, labels: &[(&str, &str)]) -> ServiceSpec {
    let labels = labels.iter().map(|(label, value)| (label.to_string(), value.to_string())).collect();
    let mut spec = ServiceSpec { name: name.into(), mode, labels, ..ServiceSpec::default() };
    spec.task.container.image = name.into();
    spec
}
