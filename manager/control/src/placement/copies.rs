//! Sorts the copies of one volume or folder for one slot: the copies with its data, and the nodes that it must avoid.
//!
//! Pure. Not here: combining the volumes and folders of a task (`data`).

use std::collections::{BTreeMap, BTreeSet};

use model::object::data_stamp::DataStamp;
use model::object::{
    LocalData, NodeAvailability, NodeId, NodeState, Service, ServiceSpec, TaskSlot, VolumeCopy,
};
use model::policy::data::LostDataPolicy;
use store::Tables;

use super::data::DataUser;
use super::fits;
use super::task_data::{awaits_return, policy_of};

/// Why a task must not run on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    Outdated(LocalData),
    /// A job has stopped the tasks of this data.
    Copying(LocalData),
    /// The copy on the node belongs to this other slot.
    OfSlot(LocalData, String),
    /// This service shares data with the task, and cannot run on the node.
    UnsuitableFor(String),
    /// The cluster has no record of the slot's copies on these nodes, and cannot tell which copy is current.
    Unrecorded(LocalData, BTreeSet<NodeId>),
}

/// The slot that looks for its copy of the data.
pub(super) struct CopySearch<'a> {
    pub tables: &'a Tables,
    pub service: &'a Service,
    pub spec: &'a ServiceSpec,
    pub slot: u64,
    /// `true` if the slot uses the copy of other slots or services if it has no copy of its own.
    pub joins_others: bool,
    /// `true` if no other slot of the service may use the same copy.
    pub is_exclusive: bool,
}

#[derive(Default)]
pub(super) struct SortedCopies {
    /// Nodes with the data of the slot. Empty if the slot starts without data.
    pub nodes: BTreeSet<NodeId>,
    pub excluded: BTreeMap<NodeId, Exclusion>,
}

#[derive(Default)]
struct KnownCopy<'a> {
    is_outdated: bool,
    /// Names of services with the numbers of their slots.
    users: BTreeSet<(&'a str, u64)>,
}

impl KnownCopy<'_> {
    /// A clone, a restored volume and the volume of a global service count like the data of a first replica.
    fn lowest_slot(&self) -> u64 {
        self.users.iter().map(|(_, slot)| *slot).filter(|slot| *slot > 0).min().unwrap_or(1)
    }

    /// A global service creates an empty volume on each node. The data is where a replica or a job has run.
    fn importance(&self, tables: &Tables) -> (bool, bool) {
        let is_job =
            |name| tables.service_by_name(name).is_some_and(|service| !service.spec().mode.is_global());
        (
            self.users.iter().any(|(_, slot)| *slot > 0),
            self.users.is_empty() || self.users.iter().any(|(name, _)| is_job(name)),
        )
    }
}

impl<'a> CopySearch<'a> {
    /// `running` are the tasks that are assigned to nodes with this data. They may not have a record yet.
    pub fn sort(&self, data: &'a LocalData, running: impl Iterator<Item = &'a DataUser>) -> SortedCopies {
        let may_be_lost = policy_of(self.service, self.spec, data) == LostDataPolicy::Empty;
        let copies = self.known_copies(data, running, may_be_lost);
        let own = (self.service.name(), self.slot);
        let current = |is_wanted: &dyn Fn(&KnownCopy<'_>) -> bool| -> BTreeSet<NodeId> {
            let wanted = copies.iter().filter(|(_, copy)| !copy.is_outdated && is_wanted(copy));
            wanted.map(|(node, _)| *node).collect()
        };
        let mut sorted =
            SortedCopies { nodes: current(&|copy| copy.users.contains(&own)), ..Default::default() };
        // A renamed service continues with the copies of the same slots. Jobs and global services all have the slot 0.
        if sorted.nodes.is_empty() && self.slot > 0 {
            sorted.nodes = current(&|copy| copy.users.iter().any(|(_, slot)| *slot == self.slot));
        }
        // After the restore of a cluster backup, only the stamps on the nodes' volumes show which
        // replica has used which copy.
        let unrecorded = self.unrecorded_stamps(data, &copies);
        let has_own_copy = self.is_exclusive && !may_be_lost;
        if sorted.nodes.is_empty() && has_own_copy {
            sorted.nodes = newest_nodes(self.tables, data, &unrecorded, self.slot);
        }
        // The copy of a higher slot never replaces the data of the first slot, even after `volume release`.
        let lowest = copies.values().map(KnownCopy::lowest_slot).min();
        if sorted.nodes.is_empty() && self.joins_others {
            // If the copy of the first slot was deleted, the lowest one belongs to another replica.
            let is_taken = |copy: &KnownCopy<'_>| {
                copy.users.iter().any(|(name, slot)| *name == own.0 && self.excludes(*slot, may_be_lost))
            };
            let is_first = |copy: &KnownCopy<'_>| {
                !copy.is_outdated && Some(copy.lowest_slot()) == lowest && !is_taken(copy)
            };
            let best =
                copies.values().filter(|copy| is_first(copy)).map(|copy| copy.importance(self.tables)).max();
            sorted.nodes = current(&|copy| is_first(copy) && Some(copy.importance(self.tables)) == best);
        }
        if sorted.nodes.is_empty() && copies.is_empty() && (self.joins_others || self.slot == 1) {
            let slots = unrecorded.values().filter(|stamp| !stamp.is_retired).map(|stamp| stamp.slot);
            sorted.nodes = newest_nodes(self.tables, data, &unrecorded, slots.min().unwrap_or_default());
            if sorted.nodes.is_empty() && !may_be_lost {
                sorted.nodes = self.nodes_with_foreign_data(data);
            }
        }
        let is_of_sibling = |stamp: &DataStamp| has_own_copy && self.excludes(stamp.slot, may_be_lost);
        if (copies.is_empty() || has_own_copy) && !may_be_lost {
            let usable = sorted.nodes.iter().filter(|node| !unrecorded.get(node).is_some_and(is_of_sibling));
            let doubtful = self.doubtful_nodes(data, &unrecorded, &usable.copied().collect());
            for node in &doubtful {
                sorted.excluded.insert(*node, Exclusion::Unrecorded(data.clone(), doubtful.clone()));
            }
            if !doubtful.is_empty() {
                sorted.nodes = doubtful;
            }
        }
        for (node, stamp) in &unrecorded {
            if is_of_sibling(stamp) {
                let owner = format!("{}.{}", own.0, stamp.slot);
                sorted.excluded.insert(*node, Exclusion::OfSlot(data.clone(), owner));
            }
        }
        // After a rollback, tasks must be able to return to the node of released project files.
        let may_return = may_be_lost || data.is_project();
        for (node, copy) in &copies {
            let is_own = copy.users.contains(&own);
            let sibling =
                copy.users.iter().find(|(name, slot)| *name == own.0 && self.excludes(*slot, may_be_lost));
            let leftover =
                copy.users.first().filter(|_| self.joins_others && sorted.nodes.is_empty() && !may_return);
            let exclusion = match sibling.filter(|_| !is_own).or(leftover) {
                _ if copy.is_outdated => (!may_return).then(|| Exclusion::Outdated(data.clone())),
                Some((name, slot)) => Some(Exclusion::OfSlot(data.clone(), format!("{name}.{slot}"))),
                None => None,
            };
            sorted.excluded.extend(exclusion.map(|exclusion| (*node, exclusion)));
        }
        sorted.excluded.extend(self.unavailable_copies(data));
        if may_be_lost {
            sorted
                .nodes
                .retain(|node| is_in_use(self.tables, *node) || awaits_return(self.tables, data, *node));
        }
        sorted
    }

    /// Returns the nodes among which a user must choose: if the `selected` ones have different data, or if only a standby copy or
    /// the source of a move is left. This happens when machines with data form a new cluster.
    fn doubtful_nodes(
        &self,
        data: &LocalData,
        stamps: &BTreeMap<NodeId, DataStamp>,
        selected: &BTreeSet<NodeId>,
    ) -> BTreeSet<NodeId> {
        let is_suitable =
            |node: &NodeId| self.tables.nodes.get(*node).is_some_and(|node| fits(node, self.spec).is_ok());
        if selected.is_empty() {
            let is_own = |stamp: &DataStamp| {
                stamp.is_retired
                    && stamp.slot.max(1) == self.slot.max(1)
                    && !is_recorded(self.tables, data, stamp)
            };
            return stamps.iter().filter(|(_, stamp)| is_own(stamp)).map(|(node, _)| *node).collect();
        }
        let rivals = stamps.iter().filter(|(node, _)| selected.contains(node) && is_suitable(node));
        let identities: BTreeSet<u64> = rivals.map(|(_, stamp)| stamp.identity).collect();
        if identities.len() > 1 { selected.clone() } else { BTreeSet::new() }
    }

    /// Returns the suitable nodes on which another program, such as Docker Compose, has filled the volume. If the task
    /// cannot run on such a node, it starts empty, and `doctor` reports the other data.
    fn nodes_with_foreign_data(&self, data: &LocalData) -> BTreeSet<NodeId> {
        let nodes = self.tables.nodes_with_unstamped(data);
        nodes
            .filter(|node| is_in_use(self.tables, node.id) && fits(node, self.spec).is_ok())
            .map(|node| node.id)
            .collect()
    }

    /// Returns `true` if the slot must not use the copy of this slot of its service. A cache of a removed slot is free,
    /// and so is the copy of an earlier global service with the same name, whose slot is 0.
    fn excludes(&self, other: u64, may_be_lost: bool) -> bool {
        let exists = || {
            let mut tasks = self.tables.tasks_of_slot(self.service.id, TaskSlot::Number(other));
            tasks.any(|task| task.should_run())
        };
        self.is_exclusive && other != 0 && other != self.slot && (!may_be_lost || exists())
    }

    fn known_copies(
        &self,
        data: &'a LocalData,
        running: impl Iterator<Item = &'a DataUser>,
        may_be_lost: bool,
    ) -> BTreeMap<NodeId, KnownCopy<'a>> {
        let tables = self.tables;
        let mut copies: BTreeMap<NodeId, KnownCopy<'a>> = BTreeMap::new();
        for user in running {
            // Project files without a record are unchanged so far. The previous task of the slot can still change them, so
            // its successor stays on the node or waits until that task has ended, unless the node is lost.
            let is_own = (user.service, user.slot) == (self.service.id, self.slot);
            let is_lost = || tables.is_lost(user.node);
            let name = tables.services.get(user.service).map_or("", |service| service.name());
            // `volume recover` removes the record on the node of a task if the volume was deleted, or if the machine has
            // joined again as another node.
            let is_replaced = || {
                let mut current = tables.copies_of(data).filter(|copy| !copy.is_outdated);
                tables.copy_on(data, user.node).is_none()
                    && current.any(|copy| is_lost() || !may_be_lost && copy.is_used_by(name, user.slot))
            };
            if (data.is_project() && (!is_own || is_lost())) || is_replaced() {
                continue;
            }
            copies.entry(user.node).or_default().users.insert((name, user.slot));
        }
        for copy in tables.copies_of(data) {
            let known = copies.entry(copy.node).or_default();
            known.is_outdated = copy.is_outdated;
            for (name, slots) in &copy.users {
                known.users.extend(slots.iter().map(|slot| (name.as_str(), *slot)));
            }
        }
        copies.retain(|node, _| {
            let description = tables.nodes.get(*node).and_then(|node| node.description.as_ref());
            !description.is_some_and(|node| data.is_on_network(node))
        });
        copies
    }

    /// Returns the stamps that nodes report for copies without a record and without a task.
    fn unrecorded_stamps(
        &self,
        data: &LocalData,
        known: &BTreeMap<NodeId, KnownCopy<'_>>,
    ) -> BTreeMap<NodeId, DataStamp> {
        let reported = self.tables.reported_stamps(data).filter(|(node, _)| !known.contains_key(node));
        reported.map(|(node, stamp)| (node, *stamp)).collect()
    }

    /// Returns the current copies that no task may start with for now.
    fn unavailable_copies(&self, data: &LocalData) -> Vec<(NodeId, Exclusion)> {
        let is_copying = |copy: &VolumeCopy| self.tables.job_of(copy).is_some_and(|job| job.excludes_tasks());
        let unavailable = self.tables.copies_of(data).filter(|copy| !copy.is_outdated && is_copying(copy));
        unavailable.map(|copy| (copy.node, Exclusion::Copying(data.clone()))).collect()
    }
}

/// Returns the nodes with the newest state of the data of a slot. Ignores further copies of data that has a record.
fn newest_nodes(
    tables: &Tables,
    data: &LocalData,
    stamps: &BTreeMap<NodeId, DataStamp>,
    slot: u64,
) -> BTreeSet<NodeId> {
    let is_newest = |stamp: &DataStamp| {
        !stamp.is_retired
            && !stamps.values().any(|other| !other.is_retired && other.is_later_state_of(stamp))
            && !is_recorded(tables, data, stamp)
    };
    stamps.iter().filter(|(_, stamp)| stamp.slot == slot && is_newest(stamp)).map(|(node, _)| *node).collect()
}

fn is_recorded(tables: &Tables, data: &LocalData, stamp: &DataStamp) -> bool {
    tables.copies_of(data).any(|copy| copy.expected.identity == Some(stamp.identity))
}

/// Returns `true` if the node can be expected to run tasks again soon.
fn is_in_use(tables: &Tables, node: NodeId) -> bool {
    tables.nodes.get(node).is_some_and(|node| {
        node.status.state != NodeState::Down && node.spec.availability != NodeAvailability::Drain
    })
}

#[cfg(test)]
mod tests {
    use model::object::{ServiceId, Task, TaskId, VolumeCopyId};

    use super::*;
    use crate::problems::testing::TestView;

    fn volume() -> LocalData {
        LocalData::Volume("data".into())
    }

    fn sort_for_first_slot(view: &TestView, service: &Service) -> SortedCopies {
        let search = CopySearch {
            tables: &view.tables,
            service,
            spec: service.spec(),
            slot: 1,
            joins_others: true,
            is_exclusive: true,
        };
        search.sort(&volume(), std::iter::empty())
    }

    /// Each node reports one copy, which is given as its identity, whether it is retired, and its slot.
    fn sort_unrecorded(stamps: &[(u64, bool, u64)]) -> SortedCopies {
        let mut view = TestView::new(1, 1);
        for (node, &(identity, is_retired, slot)) in (1..).zip(stamps) {
            view.node(node, |node| {
                let description = node.description.as_mut().unwrap();
                description.runtimes = vec!["docker".into()];
                let stamp = DataStamp { identity, generation: 1, is_retired, slot };
                description.inventory.volumes.insert("data".into(), stamp);
            });
        }
        sort_for_first_slot(&view, &Service::new(ServiceId(1), ServiceSpec::default(), Default::default()))
    }

    #[test]
    fn first_replica_starts_on_a_free_node_after_its_copy_was_deleted() {
        let mut view = TestView::new(3, 1);
        let service = view.add_members("-ss", &[]);
        view.tables.set::<VolumeCopy>(VolumeCopyId(1), None);
        // The copy of a slot without a task still belongs to this slot.
        view.tables.set::<Task>(TaskId(2), None);
        let sorted = sort_for_first_slot(&view, &service);
        assert_eq!(sorted.nodes, BTreeSet::new());
        assert_eq!(Vec::from_iter(sorted.excluded.into_keys()), [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn task_waits_unless_the_unrecorded_copies_have_one_current_state() {
        #[rustfmt::skip]
        let cases: [(&[_], _, _); 4] = [ // copies, nodes, excluded nodes
            (&[(7, false, 1)],                1, 0),
            (&[(7, false, 1), (7, true, 1)],  1, 0),
            (&[(7, true, 1)],                 1, 1),
            (&[(7, false, 1), (8, false, 1)], 2, 2),
        ];
        for (stamps, nodes, excluded) in cases {
            let sorted = sort_unrecorded(stamps);
            assert_eq!((sorted.nodes.len(), sorted.excluded.len()), (nodes, excluded), "{stamps:?}");
        }
    }

    #[test]
    fn advice_to_delete_unrecorded_copies_omits_the_nodes_of_other_replicas() {
        let sorted = sort_unrecorded(&[(7, true, 1), (8, false, 2)]);
        assert_eq!(sorted.nodes, [NodeId(1)].into());
        assert_eq!(sorted.excluded[&NodeId(1)], Exclusion::Unrecorded(volume(), [NodeId(1)].into()));
    }
}
