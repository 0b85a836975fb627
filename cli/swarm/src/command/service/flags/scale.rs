//! Mode of a service, and its number of tasks.

use model::engine_api::service::{Mode, Nothing, Replicated, ReplicatedJob, ServiceSpec};

use crate::service_spec::{mode, setting_error};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Tasks")]
pub struct ScaleFlags {
    /// Number of tasks, or number of completions of a job [default: 1]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u64>,

    /// Number of job tasks to run concurrently [default: equal to --replicas]
    #[arg(long, value_name = "N")]
    pub max_concurrent: Option<u64>,

    /// Maximum number of tasks per node (0: unlimited)
    #[arg(long, value_name = "N")]
    pub replicas_max_per_node: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum ServiceModeArg {
    /// A fixed number of tasks
    #[default]
    Replicated,
    /// One task on each suitable node
    Global,
    /// A fixed number of tasks that run to completion
    ReplicatedJob,
    /// One task on each suitable node that runs to completion
    GlobalJob,
}

impl ScaleFlags {
    /// Returns the mode of a new service, including its number of tasks. Fails if the options do not fit the mode, for
    /// example `--replicas` for a global service.
    pub fn new_mode(&self, mode: ServiceModeArg) -> anyhow::Result<Mode> {
        let is_global = matches!(mode, ServiceModeArg::Global | ServiceModeArg::GlobalJob);
        if is_global && self.replicas.is_some() {
            return Err(setting_error("replicas can only be used with replicated or replicated-job mode"));
        }
        if is_global && self.replicas_max_per_node.is_some_and(|count| count > 0) {
            return Err(setting_error(
                "replicas-max-per-node can only be used with replicated or replicated-job mode",
            ));
        }
        if mode != ServiceModeArg::ReplicatedJob && self.max_concurrent.is_some() {
            return Err(setting_error("max-concurrent can only be used with replicated-job mode"));
        }
        let unset = Mode::default();
        Ok(match mode {
            ServiceModeArg::Replicated => {
                Mode { replicated: Some(Replicated { replicas: Some(self.replicas.unwrap_or(1)) }), ..unset }
            }
            ServiceModeArg::Global => Mode { global: Some(Nothing {}), ..unset },
            ServiceModeArg::ReplicatedJob => {
                let total = self.replicas.unwrap_or(1);
                let job = ReplicatedJob {
                    max_concurrent: Some(self.max_concurrent.unwrap_or(total)),
                    total_completions: Some(total),
                };
                Mode { replicated_job: Some(job), ..unset }
            }
            ServiceModeArg::GlobalJob => Mode { global_job: Some(Nothing {}), ..unset },
        })
    }

    pub fn apply(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        if let Some(count) = self.replicas
            && !mode::set_replicas(&mut spec.mode, count)
        {
            return Err(setting_error("replicas can only be used with replicated mode"));
        }
        if let Some(count) = self.max_concurrent {
            let Some(job) = &mut spec.mode.replicated_job else {
                return Err(setting_error("max-concurrent can only be used with replicated-job mode"));
            };
            job.max_concurrent = Some(count);
        }
        if let Some(count) = self.replicas_max_per_node {
            if count > 0 && mode::is_global(&spec.mode) {
                let text = "replicas-max-per-node can only be used with replicated or replicated-job mode";
                return Err(setting_error(text));
            }
            spec.task_template.placement.get_or_insert_default().max_replicas = count;
        }
        Ok(())
    }
}
