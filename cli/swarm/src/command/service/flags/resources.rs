//! Resource limits and reservations for each task of a service.

use model::engine_api::service::ServiceSpec;

use super::set;
use crate::parse::service_value::swap;
use crate::parse::{cpus, size};
use crate::service_spec;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Resources")]
pub struct ResourceFlags {
    /// Limit CPUs, for example 0.5 (0: unlimited)
    #[arg(long, value_name = "N", value_parser = cpus::parse)]
    pub limit_cpu: Option<i64>,

    /// Limit Memory, for example 512M (0: unlimited)
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub limit_memory: Option<i64>,

    /// Limit maximum number of processes (0: unlimited)
    #[arg(long, value_name = "N", visible_alias = "pids-limit", allow_negative_numbers = true)]
    pub limit_pids: Option<i64>,

    /// Reserve CPUs
    #[arg(long, value_name = "N", value_parser = cpus::parse)]
    pub reserve_cpu: Option<i64>,

    /// Reserve Memory
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub reserve_memory: Option<i64>,

    /// Limit swap (-1: unlimited)
    #[arg(long, value_name = "SIZE", value_parser = swap, allow_negative_numbers = true)]
    pub memory_swap: Option<i64>,

    /// Tune memory swappiness (0 to 100, -1: setting of the host)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1..=100), allow_negative_numbers = true)]
    pub memory_swappiness: Option<i64>,

    /// Tune host's OOM preferences (-1000 to 1000)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1000..=1000), allow_negative_numbers = true)]
    pub oom_score_adj: Option<i64>,
}

impl ResourceFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        set(&mut service_spec::container(spec).oom_score_adj, self.oom_score_adj);
        if (Self { oom_score_adj: None, ..self.clone() }) == Self::default() {
            return;
        }
        let resources = spec.task_template.resources.get_or_insert_default();
        if self.limit_cpu.or(self.limit_memory).or(self.limit_pids).is_some() {
            let limits = resources.limits.get_or_insert_default();
            set(&mut limits.nano_cpus, self.limit_cpu);
            set(&mut limits.memory_bytes, self.limit_memory);
            set(&mut limits.pids, self.limit_pids);
        }
        if self.reserve_cpu.or(self.reserve_memory).is_some() {
            let reservations = resources.reservations.get_or_insert_default();
            set(&mut reservations.nano_cpus, self.reserve_cpu);
            set(&mut reservations.memory_bytes, self.reserve_memory);
        }
        resources.swap_bytes = self.memory_swap.or(resources.swap_bytes);
        // A negative value selects the swappiness of the host. The spec represents this as `None`.
        let swappiness = self.memory_swappiness.map(|value| (value >= 0).then_some(value));
        set(&mut resources.memory_swappiness, swappiness);
    }
}
