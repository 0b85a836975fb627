//! Objects that the next planning pass must check, because they have changed or a check is due.

use std::collections::BTreeSet;

use model::object::{NodeId, Service, ServiceId, TaskId, TaskSlot, VolumeCopy, VolumeJob};
use model::policy::group::main_service_name;
use store::Tables;

use crate::services::pass::WakeTarget;

/// Objects that the next planning pass must check.
#[derive(Debug, Default)]
pub(crate) struct DirtyObjects {
    pub services: BTreeSet<ServiceId>,
    pub slots: BTreeSet<(ServiceId, TaskSlot)>,
    /// Services whose update, rebalance or job may continue, for example because one of their tasks has become ready.
    pub progress: BTreeSet<ServiceId>,
    pub nodes: BTreeSet<NodeId>,
    pub returned: BTreeSet<NodeId>,
    /// Names of main services. All services of their groups must be checked.
    pub groups: BTreeSet<String>,
    /// Services in which a task of a group has changed.
    pub with_changed_group_task: BTreeSet<ServiceId>,
    /// Services that need more changes than fit into their share of a pass. The remaining changes are made after all
    /// other services have had their turn.
    pub unfinished: BTreeSet<ServiceId>,
    pub placement: DirtyPlacement,
    /// The records of volumes may be incomplete, for example because a proposal has failed.
    pub copies: bool,
    pub all: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DirtyPlacement {
    pub needs_rebuild: bool,
    pub tasks: BTreeSet<TaskId>,
    pub nodes: BTreeSet<NodeId>,
    pub services: BTreeSet<ServiceId>,
    /// A record of a volume has changed.
    pub copies: bool,
}

impl DirtyPlacement {
    pub fn is_empty(&self) -> bool {
        !self.needs_rebuild
            && !self.copies
            && self.tasks.is_empty()
            && self.nodes.is_empty()
            && self.services.is_empty()
    }
}

impl DirtyObjects {
    pub fn is_empty(&self) -> bool {
        !self.all
            && !self.copies
            && self.services.is_empty()
            && self.slots.is_empty()
            && self.progress.is_empty()
            && self.nodes.is_empty()
            && self.unfinished.is_empty()
            && self.groups.is_empty()
            && self.with_changed_group_task.is_empty()
            && self.placement.is_empty()
    }

    pub fn has_objects_to_check(&self) -> bool {
        !self.services.is_empty()
            || !self.slots.is_empty()
            || !self.progress.is_empty()
            || !self.nodes.is_empty()
            || !self.unfinished.is_empty()
    }

    /// Marks all services of the groups in which a service or a task has changed.
    pub fn include_groups(&mut self, tables: &Tables) {
        for id in std::mem::take(&mut self.with_changed_group_task) {
            self.groups.extend(tables.services.get(id).map(|service| group_name(service)));
        }
        for name in std::mem::take(&mut self.groups) {
            let services = tables.service_by_name(&name).into_iter().chain(tables.member_services(&name));
            self.services.extend(services.map(|service| service.id));
        }
    }

    /// Marks what the change of a volume's record affects.
    pub fn copy(&mut self, before: Option<&VolumeCopy>, after: Option<&VolumeCopy>) {
        self.placement.copies = true;
        // Another copy has become the current one, so tasks that wait for their data may start. This is rare.
        if before.is_some_and(|before| Some(before.is_outdated) != after.map(|after| after.is_outdated)) {
            self.all = true;
            self.copies = true;
        }
    }

    /// Marks the tasks that a job stops, or that can start again after it.
    pub fn job(&mut self, before: Option<&VolumeJob>, after: Option<&VolumeJob>) {
        let [before, after] = [before, after].map(|job| job.is_some_and(VolumeJob::excludes_tasks));
        self.placement.copies |= before != after;
        self.copies |= after && !before;
    }

    pub fn item(&mut self, item: WakeTarget) {
        match item {
            WakeTarget::Slot(service, slot) => drop(self.slots.insert((service, slot))),
            WakeTarget::Progress(service) => drop(self.progress.insert(service)),
            WakeTarget::Service(service) => drop(self.services.insert(service)),
            WakeTarget::Node(node) => drop(self.nodes.insert(node)),
        }
    }
}

/// Returns the name of the main service of a member, and otherwise the service's own name.
pub(crate) fn group_name(service: &Service) -> String {
    main_service_name(&service.spec().labels).unwrap_or_else(|| service.name().into())
}
