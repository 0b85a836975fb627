//! Options of `swarm service create` and `swarm service update`, and how they change a service spec.
//!
//! Each file contains the options of one subject, and a function that applies them to a spec without any requests.
//! Options for lists have two forms: `create` has `--env`, and `update` has `--env-add` and `--env-rm`.
//!
//! Not here: changes to a spec that do not depend on options (`crate::service_spec`), and values that must be requested
//! first, such as the IDs of secrets and networks (`super::lookups`).

pub mod container;
pub mod endpoint;
pub mod extra;
pub mod health;
pub mod lists;
pub mod merge;
pub mod placement;
pub mod policy;
pub mod removals;
pub mod resources;
pub mod rollout;
pub mod scale;
pub mod schedule;
pub mod wait;

use model::engine_api::service::ServiceSpec;

use crate::service_spec::{mode, setting_error};

/// Options that have the same names in `swarm service create` and `swarm service update`.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct SpecFlags {
    #[command(flatten)]
    pub scale: scale::ScaleFlags,
    #[command(flatten)]
    pub schedule: schedule::ScheduleFlags,
    #[command(flatten)]
    pub container: container::ContainerFlags,
    #[command(flatten)]
    pub resources: resources::ResourceFlags,
    #[command(flatten)]
    pub health: health::HealthFlags,
    #[command(flatten)]
    pub restart: policy::RestartFlags,
    #[command(flatten)]
    pub update: policy::UpdateFlags,
    #[command(flatten)]
    pub rollback: policy::RollbackFlags,
    #[command(flatten)]
    pub rollout: rollout::RolloutFlags,
    #[command(flatten)]
    pub placement: placement::PlacementFlags,
    #[command(flatten)]
    pub endpoint: endpoint::EndpointFlags,
    #[command(flatten)]
    pub extra: extra::ExtraFlags,
}

impl SpecFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        self.scale.apply(spec)?;
        self.schedule.apply(spec);
        self.rollout.apply(spec);
        self.placement.apply(spec);
        self.container.apply(spec);
        self.resources.apply(spec);
        self.health.apply(spec)?;
        self.restart.apply(spec);
        self.update.0.apply(&mut spec.update_config);
        self.rollback.0.apply(&mut spec.rollback_config);
        self.endpoint.apply(spec);
        self.extra.apply(spec);
        let changes_updates = !self.update.0.is_empty() || !self.rollback.0.is_empty();
        if changes_updates && mode::is_job(&spec.mode) {
            return Err(setting_error("update and rollback configuration is not supported for jobs"));
        }
        Ok(())
    }
}

/// Sets a member of a spec to the value of an option. Without a value, the member stays unchanged.
fn set<T>(member: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *member = value;
    }
}
