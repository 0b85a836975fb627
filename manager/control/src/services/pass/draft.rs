//! Draft of one planning pass: the tables with all changes so far, and the proposals that write these changes.
//!
//! Pure. Each step sees the changes of earlier steps. At the end, every edited object is compared with its stored
//! version, so an edit that was reverted or changed nothing causes no write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::{
    Attachment, Service, ServiceId, Task, TaskId, TaskSlot, VolumeCopy, VolumeCopyId, VolumeJob, VolumeJobId,
};
use store::table::Object;
use store::{ObjectWrite, ProposedChange, Tables};

pub struct Draft {
    before: Tables,
    after: Tables,
    services: BTreeSet<ServiceId>,
    tasks: BTreeSet<TaskId>,
    attachments: BTreeSet<TaskId>,
    copies: BTreeSet<VolumeCopyId>,
    volume_jobs: BTreeSet<VolumeJobId>,
    /// Tasks edited since the last call of `take_unsynced`. A task can be listed twice.
    unseen: Vec<TaskId>,
}

impl Draft {
    pub fn new(tables: &Tables) -> Self {
        Self {
            before: tables.clone(),
            after: tables.clone(),
            services: BTreeSet::new(),
            tasks: BTreeSet::new(),
            attachments: BTreeSet::new(),
            copies: BTreeSet::new(),
            volume_jobs: BTreeSet::new(),
            unseen: Vec::new(),
        }
    }

    /// Returns the tables with all changes of this pass so far.
    pub fn tables(&self) -> &Tables {
        &self.after
    }

    /// Returns the tables as they were at the start of this pass, without its changes.
    pub fn before(&self) -> &Tables {
        &self.before
    }

    pub fn set_task(&mut self, task: Task) {
        self.put_task(task.id, Some(Arc::new(task)));
    }

    pub fn remove_task(&mut self, id: TaskId) {
        self.put_task(id, None);
    }

    /// Applies `edit` to a task, if the task exists.
    pub fn edit_task(&mut self, id: TaskId, edit: impl FnOnce(&mut Task)) {
        let Some(present) = self.after.tasks.get(id) else { return };
        let mut task = Task::clone(present);
        edit(&mut task);
        if task != **present {
            self.set_task(task);
        }
    }

    pub fn remove_service(&mut self, id: ServiceId) {
        self.services.insert(id);
        self.after.set::<Service>(id, None);
    }

    /// Applies `edit` to a service, and returns the service if it has changed. Steps call `ServiceContext::edit`.
    #[must_use]
    pub fn edit_service(&mut self, id: ServiceId, edit: impl FnOnce(&mut Service)) -> Option<Arc<Service>> {
        let present = self.after.services.get(id)?;
        let mut service = Service::clone(present);
        edit(&mut service);
        let edited = (service != **present).then(|| Arc::new(service))?;
        self.services.insert(id);
        self.after.set(id, Some(edited.clone()));
        Some(edited)
    }

    /// Replaces an attachment, or removes it if `after` is `None`.
    pub fn set_attachment(&mut self, id: TaskId, after: Option<Arc<Attachment>>) {
        self.attachments.insert(id);
        self.after.set(id, after);
    }

    /// Creates or replaces the record of a volume's data on one node.
    pub fn set_copy(&mut self, copy: VolumeCopy) {
        self.copies.insert(copy.id);
        self.after.set(copy.id, Some(Arc::new(copy)));
    }

    pub fn set_volume_job(&mut self, job: VolumeJob) {
        self.volume_jobs.insert(job.id);
        self.after.set(job.id, Some(Arc::new(job)));
    }

    pub fn remove_copy(&mut self, id: VolumeCopyId) {
        self.copies.insert(id);
        self.after.set::<VolumeCopy>(id, None);
    }

    pub fn tasks_touched(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the tasks that were edited since the last call of this function. The planner must update the resource
    /// usage of their nodes.
    pub fn take_unsynced(&mut self) -> Vec<TaskId> {
        std::mem::take(&mut self.unseen)
    }

    fn put_task(&mut self, id: TaskId, task: Option<Arc<Task>>) {
        self.tasks.insert(id);
        self.unseen.push(id);
        self.after.set(id, task);
    }

    /// Returns the changes to write. Each inner list is one proposal.
    pub fn finish(self) -> Vec<Vec<ProposedChange>> {
        let mut groups: BTreeMap<ServiceId, Vec<(TaskSlot, TaskId, ProposedChange)>> = BTreeMap::new();
        for id in &self.services {
            groups.insert(*id, Vec::new());
        }
        for id in &self.tasks {
            let before = self.before.tasks.get(*id);
            let after = self.after.tasks.get(*id);
            let Some((task, write)) = after.or(before).zip(difference(before, after, *id)) else { continue };
            groups.entry(task.service).or_default().push((task.slot, task.id, ProposedChange::Task(write)));
        }
        let mut pack = Pack::default();
        for (service, mut tasks) in groups {
            // The changes of one service may need several proposals. Sort them by slot, so that a task and its
            // replacement usually share a proposal.
            tasks.sort_unstable_by_key(|(slot, id, _)| (*slot, *id));
            let service = self.service_change(service);
            let is_removal = matches!(service, Some(ProposedChange::Service(ObjectWrite::Remove { .. })));
            pack.begin(service.is_some(), tasks.len());
            let (first, last) = if is_removal { (None, service) } else { (service, None) };
            let tasks = tasks.into_iter().map(|(_, _, change)| change);
            first.into_iter().chain(tasks).chain(last).for_each(|change| pack.push(change));
        }
        pack.begin(false, self.attachments.len());
        for id in &self.attachments {
            let before = self.before.attachments.get(*id);
            let after = self.after.attachments.get(*id);
            difference(before, after, *id)
                .into_iter()
                .for_each(|write| pack.push(ProposedChange::Attachment(write)));
        }
        pack.begin(false, self.copies.len());
        for id in &self.copies {
            let before = self.before.volume_copies.get(*id);
            let after = self.after.volume_copies.get(*id);
            let write = difference(before, after, *id);
            write.into_iter().for_each(|write| pack.push(ProposedChange::VolumeCopy(write)));
        }
        pack.begin(false, self.volume_jobs.len());
        for id in &self.volume_jobs {
            let before = self.before.volume_jobs.get(*id);
            let after = self.after.volume_jobs.get(*id);
            if let Some(write) = difference(before, after, *id) {
                pack.push(ProposedChange::VolumeJob(write));
            }
        }
        pack.finish()
    }

    fn service_change(&self, id: ServiceId) -> Option<ProposedChange> {
        let before = self.before.services.get(id);
        let after = self.after.services.get(id);
        difference(before, after, id).map(ProposedChange::Service)
    }
}

/// Distributes changes over proposals of limited size. A write to a service can conflict with a user's update, which
/// rejects the whole proposal. Such a write therefore never shares a proposal with changes to other services.
#[derive(Default)]
struct Pack {
    proposals: Vec<Vec<ProposedChange>>,
    shared: Vec<ProposedChange>,
    alone: Option<Vec<ProposedChange>>,
}

impl Pack {
    fn begin(&mut self, alone: bool, tasks: usize) {
        self.proposals.extend(self.alone.take().filter(|changes| !changes.is_empty()));
        if alone {
            self.alone = Some(Vec::with_capacity((tasks + 1).min(PROPOSAL_CHANGES_MAX)));
        } else if self.shared.len() + tasks > PROPOSAL_CHANGES_MAX && !self.shared.is_empty() {
            self.proposals.push(std::mem::take(&mut self.shared));
        }
    }

    fn push(&mut self, change: ProposedChange) {
        let into = self.alone.as_mut().unwrap_or(&mut self.shared);
        if into.len() == PROPOSAL_CHANGES_MAX {
            let next = Vec::with_capacity(PROPOSAL_CHANGES_MAX);
            self.proposals.push(std::mem::replace(into, next));
        }
        into.push(change);
    }

    fn finish(mut self) -> Vec<Vec<ProposedChange>> {
        self.proposals.extend(self.alone.take().into_iter().chain([self.shared]));
        self.proposals.retain(|changes| !changes.is_empty());
        self.proposals
    }
}

fn difference<T: Object + PartialEq>(
    before: Option<&Arc<T>>,
    after: Option<&Arc<T>>,
    id: T::Id,
) -> Option<ObjectWrite<T>> {
    match (before, after) {
        (None, None) => None,
        (None, Some(after)) => Some(ObjectWrite::Create(after.clone())),
        (Some(before), None) => Some(ObjectWrite::Remove { id, read_at: before.meta().version }),
        (Some(before), Some(after)) if before == after => None,
        (Some(before), Some(after)) => {
            Some(ObjectWrite::Update { value: after.clone(), read_at: before.meta().version })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::{ServiceSpec, TaskState};
    use model::time::Timestamp;
    use store::{ClusterStore, Proposal};

    fn task(id: u128, service: u128) -> Task {
        Task::new(TaskId(id), ServiceId(service), TaskSlot::Number(id as u64), 1, TaskState::Running)
    }

    fn service(id: u128) -> Service {
        let spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
        Service::new(ServiceId(id), spec, Timestamp(1))
    }

    fn stored(services: u128, tasks: &[Task]) -> ClusterStore {
        let store = ClusterStore::new();
        let services = (1..=services).map(|id| ProposedChange::Service(ObjectWrite::create(service(id))));
        let tasks = tasks.iter().map(|task| ProposedChange::Task(ObjectWrite::create(task.clone())));
        let changes = services.chain(tasks).collect();
        store.apply(1, Proposal { id: 1, at: Timestamp(1), changes }).unwrap();
        store
    }

    #[test]
    fn an_edit_taken_back_is_no_write() {
        let store = stored(1, &[task(1, 1)]);
        let mut draft = Draft::new(&store.snapshot());
        draft.edit_task(TaskId(1), |task| task.desired = TaskState::Shutdown);
        assert_eq!(draft.tables().tasks.get(TaskId(1)).unwrap().desired, TaskState::Shutdown);
        draft.edit_task(TaskId(1), |task| task.desired = TaskState::Running);
        draft.set_task(task(2, 1));
        draft.remove_task(TaskId(2));
        draft.edit_task(TaskId(404), |task| task.spec = 7);
        assert!(draft.finish().is_empty());
    }

    #[test]
    fn service_write_never_shares_a_proposal_with_other_services() {
        let store = stored(3, &[task(1, 1), task(2, 2), task(3, 3)]);
        let mut draft = Draft::new(&store.snapshot());
        for id in 1..=3 {
            draft.edit_task(TaskId(id), |task| task.desired = TaskState::Shutdown);
        }
        draft.edit_service(ServiceId(2), |service| service.rebalance_requests = 1).unwrap();
        let proposals = draft.finish();
        let sizes: Vec<usize> = proposals.iter().map(Vec::len).collect();
        assert_eq!(sizes, [2, 2]);
        assert!(matches!(&proposals[0][0], ProposedChange::Service(_)), "service 2 and its task");
        assert!(
            proposals[1].iter().all(|change| matches!(change, ProposedChange::Task(_))),
            "services 1 and 3"
        );
        for (index, changes) in proposals.into_iter().enumerate() {
            let proposal = Proposal { id: index as u64 + 2, at: Timestamp(2), changes };
            store.apply(index as u64 + 2, proposal).unwrap();
        }
    }

    #[test]
    fn no_proposal_is_larger_than_apply_allows() {
        let store = stored(2, &[]);
        let mut draft = Draft::new(&store.snapshot());
        (1..=450).for_each(|id| draft.set_task(task(id, 1)));
        (451..=500).for_each(|id| draft.set_task(task(id, 2)));
        draft.edit_service(ServiceId(2), |service| service.rebalance_requests = 1).unwrap();
        let sizes: Vec<usize> = draft.finish().iter().map(Vec::len).collect();
        assert_eq!(sizes.iter().sum::<usize>(), 501);
        assert!(sizes.iter().all(|size| *size <= PROPOSAL_CHANGES_MAX), "{sizes:?}");
    }
}
