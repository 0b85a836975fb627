//! Decides which task may write to shared data that has a single writer.
//!
//! Pure. Leases exist only in the memory of the leader, because they are renewed every few seconds. A new leader accepts
//! renewals at once, but grants new leases only after those of its predecessor have expired.

use std::collections::BTreeMap;

use model::object::lease::leased_data;
use model::object::volume::names_in_slot;
use model::object::{LocalData, NodeId, TaskId};
use model::time::Monotonic;
use model::wire::lease::{LEASE_TAKEOVER_WAIT, LeaseAction, LeaseRequest};
use store::Tables;

/// Why a task does not get the lease of its data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseRefusal {
    #[error("the managers have no leader")]
    NoLeader,
    #[error("the task was replaced")]
    TaskReplaced,
    #[error("a task of {service} on {node} has the lease of the {data}")]
    Held { service: String, node: String, data: LocalData },
    #[error("the leader was elected less than {} s ago", LEASE_TAKEOVER_WAIT.as_secs())]
    NewLeader,
}

/// The leases that this manager has granted in one term.
#[derive(Debug, Default)]
pub struct LeaseTable {
    term: u64,
    /// Time until which tasks can have leases of an earlier leader.
    unknown_until: Monotonic,
    holders: BTreeMap<LocalData, LeaseHolder>,
}

#[derive(Clone, Debug)]
struct LeaseHolder {
    task: TaskId,
    node: NodeId,
    until: Monotonic,
}

impl LeaseTable {
    /// Records that this manager is the leader in `term`.
    pub fn lead(&mut self, term: u64, now: Monotonic) {
        if term > self.term {
            let unknown_until = if term == 1 { now } else { now.plus(LEASE_TAKEOVER_WAIT) };
            *self = Self { term, unknown_until, holders: BTreeMap::new() };
        }
    }

    /// Grants all leases of a task, or returns why it gets none. The caller must have confirmed with a quorum that this
    /// manager was the leader after the request had arrived.
    pub fn request(
        &mut self,
        tables: &Tables,
        node: NodeId,
        LeaseRequest { task, action }: LeaseRequest,
        now: Monotonic,
    ) -> Result<(), LeaseRefusal> {
        self.holders.retain(|_, holder| holder.until > now);
        if action == LeaseAction::Release {
            self.holders.retain(|_, holder| (holder.task, holder.node) != (task, node));
            return Ok(());
        }
        let found = tables.tasks.get(task).filter(|found| found.node == Some(node) && found.is_on_node());
        let spec = found.and_then(|found| tables.services.get(found.service)?.spec_at(found.spec));
        let (Some(found), Some(spec)) = (found, spec) else { return Err(LeaseRefusal::TaskReplaced) };
        let data = leased_data(&spec.task.container, &spec.labels);
        let mut data = names_in_slot(data, spec, found.service, found.slot.number());
        // Names that still contain a template need no lease: they depend on the node, so no other node uses them.
        data.retain(|data| !data.name().contains("{{"));
        for data in &data {
            match self.holders.get(data) {
                Some(holder) if holder.task != task => {
                    let service =
                        tables.tasks.get(holder.task).and_then(|task| tables.services.get(task.service));
                    let name = service.map_or("a removed service", |service| service.name());
                    let node = tables.hostname_or_id(holder.node);
                    return Err(LeaseRefusal::Held { service: name.into(), node, data: data.clone() });
                }
                None if action == LeaseAction::Acquire && now < self.unknown_until => {
                    return Err(LeaseRefusal::NewLeader);
                }
                Some(_) | None => {}
            }
        }
        let holder = LeaseHolder { task, node, until: now.plus(LEASE_TAKEOVER_WAIT) };
        self.holders.extend(data.into_iter().map(|data| (data, holder.clone())));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use model::object::container::{Mount, MountKind};
    use model::object::{Service, ServiceId, ServiceSpec, Task, TaskSlot, TaskState};
    use model::policy::data::WRITERS_LABEL;
    use model::time::Timestamp;

    use super::*;

    #[test]
    fn one_task_at_a_time_has_the_lease() {
        use LeaseAction::{Acquire, Release, Renew};
        let mut spec =
            ServiceSpec { labels: [(WRITERS_LABEL.into(), "one".into())].into(), ..Default::default() };
        spec.task.container.mounts =
            vec![Mount { kind: MountKind::Bind, source: "/mnt/db".into(), ..Mount::default() }];
        let mut tables = Tables::default();
        tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, Timestamp(1)))));
        for id in [1, 2] {
            let mut task = Task::new(TaskId(id), ServiceId(1), TaskSlot::Number(1), 1, TaskState::Running);
            (task.node, task.status.state) = (Some(NodeId(id)), TaskState::Starting);
            tables.set(task.id, Some(Arc::new(task)));
        }
        #[rustfmt::skip]
        let steps = [ // second, term, node, task, action, succeeds
            (0,   1, 2, 1, Acquire, false), // the task belongs to another node
            (0,   1, 1, 1, Acquire, true),
            (5,   1, 1, 1, Renew,   true),
            (6,   1, 2, 1, Release, true),  // has no effect
            (34,  1, 2, 2, Acquire, false),
            (35,  1, 2, 2, Acquire, true),
            (36,  1, 1, 1, Renew,   false),
            (37,  1, 2, 2, Release, true),
            (37,  1, 1, 1, Acquire, true),
            (40,  2, 2, 2, Acquire, false), // a new leader does not know the holder
            (41,  2, 1, 1, Renew,   true),
            (70,  2, 2, 2, Acquire, false),
            (100, 3, 2, 2, Acquire, false),
            (129, 3, 2, 2, Acquire, false),
            (130, 3, 2, 2, Acquire, true),
        ];
        let mut leases = LeaseTable::default();
        for (second, term, node, task, action, expected) in steps {
            let now = Monotonic(Duration::from_secs(second));
            leases.lead(term, now);
            let result =
                leases.request(&tables, NodeId(node), LeaseRequest { task: TaskId(task), action }, now);
            assert_eq!(result.is_ok(), expected, "{second} s: {result:?}");
        }
    }
}
