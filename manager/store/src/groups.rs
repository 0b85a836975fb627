//! Finds the services and tasks of a group. Pure.

use std::sync::Arc;

use model::object::group::GroupMember;
use model::object::{Service, ServiceSpec, Task};
use model::policy::group::main_service_name;

use super::Tables;
use super::indexes::NameReference;

impl Tables {
    /// Returns `None` if the spec joins no group, or if its main service does not exist.
    pub fn main_service(&self, member: &ServiceSpec) -> Option<&Arc<Service>> {
        self.service_by_name(&main_service_name(&member.labels)?)
    }

    pub fn member_services<'a>(&'a self, main: &str) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        self.services_referring_to(NameReference::MainService, main)
    }

    /// Returns the other services in the group of a main service or of a member.
    pub fn others_in_group<'a>(
        &'a self,
        service: &Service,
    ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        let id = service.id;
        let main = main_service_name(&service.spec().labels);
        let members = self.member_services(main.as_deref().unwrap_or(service.name()));
        self.main_service(service.spec()).into_iter().chain(members).filter(move |other| other.id != id)
    }

    /// Returns the members of a group that would be created now.
    pub fn current_members(&self, main: &Service) -> Vec<GroupMember> {
        let members = self.member_services(main.name());
        members.map(|member| GroupMember { service: member.id, spec: member.current.number }).collect()
    }

    /// Looks up the services and specs of members. Skips those that were deleted.
    pub fn member_specs<'a>(
        &'a self,
        members: &'a [GroupMember],
    ) -> impl Iterator<Item = (&'a Service, &'a Arc<ServiceSpec>)> {
        members.iter().filter_map(|member| {
            let service = self.services.get(member.service)?;
            Some((&**service, service.spec_at(member.spec)?))
        })
    }

    /// Returns the tasks of the members of a main task, including those that have ended.
    pub fn member_tasks<'a>(&'a self, main: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
        let in_slot = main.members().iter().flat_map(|member| self.tasks_of_slot(member.service, main.slot));
        in_slot.filter(|task| task.main_task() == Some(main.id))
    }

    /// Returns the main task of a member, and otherwise the task itself.
    pub fn main_task_or_self<'a>(&'a self, task: &'a Task) -> &'a Task {
        task.main_task().and_then(|main| self.tasks.get(main)).map_or(task, |main| main)
    }
}
