//! Converts the measurements of a service to the number of replicas that they recommend.

use std::time::Duration;

use model::engine_api::load::Load;
use model::policy::scaling::ScaleSignal;

use super::QueryResult;

/// A load that differs from its target by at most this part recommends no change.
const TOLERANCE: f64 = 0.1;
/// Time for which a new task may use more processor time than the others, without causing further replicas.
const WARM_UP_TIME: Duration = Duration::from_secs(30);

/// The load of a service at one point in time.
#[derive(Clone, Debug, Default)]
pub struct ServiceUsage {
    /// The serving tasks with a recent measurement.
    pub tasks: Vec<TaskUsage>,
    /// Number of replicas that have no running task, for example because it fits no node. They have no load.
    pub not_running: u64,
    /// Requests for the domains of the service.
    pub requests_per_second: f64,
    /// `None` without a query, and before its first result.
    pub query: Option<QueryResult>,
}

#[derive(Clone, Debug)]
pub struct TaskUsage {
    pub load: Load,
    pub serving_for: Duration,
}

/// The amount of a signal in all tasks together. Unlike a mean, it does not change with the number of replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct SignalTotal {
    pub amount: f64,
    /// `false` if measurements are missing, so that the real amount can be higher.
    pub is_complete: bool,
}

/// A number of replicas, with the numbers behind it.
#[derive(Clone, Debug, Default)]
pub(super) struct Recommendation {
    pub replicas: u64,
    pub reason: String,
}

impl ServiceUsage {
    pub(super) fn total(&self, signal: ScaleSignal, target: f64, replicas: u64) -> SignalTotal {
        // If no task runs, the load is unknown.
        let expected = replicas.saturating_sub(self.not_running).max(replicas.min(1));
        let sum = |value: &dyn Fn(&TaskUsage) -> Option<f64>| {
            let known = || self.tasks.iter().filter_map(value);
            SignalTotal { amount: known().sum(), is_complete: known().count() as u64 >= expected }
        };
        match signal {
            ScaleSignal::Cpus => {
                let warm = self.tasks.iter().filter(|task| task.serving_for >= WARM_UP_TIME);
                let usual = warm.filter_map(|task| task.load.cpus).fold(target, f64::max);
                sum(&|task| task.load.cpus.map(|cpus| cpus.min(usual)))
            }
            ScaleSignal::MemoryBytes => sum(&|task| task.load.memory_bytes.map(|bytes| bytes as f64)),
            ScaleSignal::Connections => sum(&|task| Some(task.load.open_connections as f64)),
            // Without a domain, the mesh only sees connections.
            ScaleSignal::RequestsPerSecond => {
                let connections = sum(&|task| Some(task.load.new_connections_per_second));
                SignalTotal { amount: connections.amount.max(self.requests_per_second), ..connections }
            }
            ScaleSignal::Query => {
                let result = self.query.as_ref().and_then(|result| result.as_ref().ok());
                SignalTotal { amount: result.copied().unwrap_or_default(), is_complete: result.is_some() }
            }
        }
    }

    /// Returns `true` only if complete measurements show that the service has nothing to do.
    pub(super) fn is_idle(&self, replicas: u64, has_query: bool) -> bool {
        let is_zero = |signal| {
            let total = self.total(signal, 0.0, replicas);
            total.is_complete && total.amount <= 0.0
        };
        is_zero(ScaleSignal::Connections)
            && is_zero(ScaleSignal::RequestsPerSecond)
            && (!has_query || is_zero(ScaleSignal::Query))
    }
}

/// Returns the replicas with which each task would have `target`. Missing measurements never recommend fewer replicas.
pub(super) fn recommend(
    signal: ScaleSignal,
    target: f64,
    total: SignalTotal,
    replicas: u64,
) -> Recommendation {
    let needed = total.amount / target;
    let is_tolerated = (needed - replicas as f64).abs() <= TOLERANCE * replicas as f64;
    let wanted = if is_tolerated { replicas } else { needed.ceil() as u64 };
    let (unit, divisor) = match signal {
        ScaleSignal::Cpus => ("processors", 1.0),
        ScaleSignal::MemoryBytes => ("MiB of memory", f64::from(1 << 20)),
        ScaleSignal::Connections => ("open connections", 1.0),
        ScaleSignal::RequestsPerSecond => ("requests per second", 1.0),
        ScaleSignal::Query => ("as the result of the query", 1.0),
    };
    // Adding zero converts the negative zero of an empty sum.
    let shown = |amount: f64| (amount / divisor * 100.0).round() / 100.0 + 0.0;
    Recommendation {
        replicas: if total.is_complete { wanted } else { wanted.max(replicas) },
        reason: format!("{} {unit}, with a target of {} per task", shown(total.amount), shown(target)),
    }
}
