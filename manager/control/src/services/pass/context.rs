//! A service during a planning pass. Steps change a service only through its context, so each step sees the changes of
//! the steps before it.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::lifecycle::UpdateConfig;
use model::object::rollout::TrafficSplit;
use model::object::{Node, Service, Task};
use model::policy::slot_order::SlotOrder;

use super::PlanningPass;
use crate::services::spec::mode::SlotMode;
use crate::services::spec::phase::ServicePhase;
use crate::services::spec::up_to_date::{SpecComparison, likeness_of, matches_current_spec};
use crate::services::spec::update_order::configured;

/// A service during a planning pass, with cached comparisons between its earlier specs and the current one.
pub(crate) struct ServiceContext {
    pub service: Arc<Service>,
    likeness: BTreeMap<u64, SpecComparison>,
}

impl ServiceContext {
    pub fn new(service: Arc<Service>) -> Self {
        Self { service, likeness: BTreeMap::new() }
    }

    /// Changes the service in the draft of the pass.
    pub fn edit(&mut self, pass: &mut PlanningPass, edit: impl FnOnce(&mut Service)) {
        if let Some(edited) = pass.draft.edit_service(self.service.id, edit) {
            *self = Self::new(edited);
        }
    }

    pub fn phase(&self) -> ServicePhase {
        ServicePhase::of(&self.service)
    }

    pub fn mode(&self) -> SlotMode {
        SlotMode::of(&self.service)
    }

    /// Returns the configuration that applies to the replacement of tasks.
    pub fn update_config(&self) -> UpdateConfig {
        configured(&self.service).cloned().unwrap_or_else(UpdateConfig::when_absent)
    }

    pub fn is_member(&self) -> bool {
        self.service.spec().policy().group.is_member()
    }

    pub fn slot_order(&self) -> Option<SlotOrder> {
        SlotOrder::of(self.service.spec())
    }

    /// Returns the division into old and new tasks, while both are restarted with their own specs. Returns `None` if a
    /// further spec has replaced the spec of the new tasks.
    pub fn split(&mut self) -> Option<TrafficSplit> {
        let split = self.service.rollout.as_ref()?.active_split()?;
        (self.comparison(split.new_version) != SpecComparison::Different).then_some(split)
    }

    pub fn comparison(&mut self, number: u64) -> SpecComparison {
        let service = &self.service;
        *self.likeness.entry(number).or_insert_with(|| likeness_of(service, number))
    }

    pub fn is_up_to_date(&mut self, task: &Task, node: Option<&Node>) -> bool {
        matches_current_spec(self.comparison(task.spec), &self.service, node)
    }
}
