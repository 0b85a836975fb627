//! Resets the connections with a task on a silent node as soon as the replacement of this task works.
//!
//! Not here: all other connections with a silent node. They end when their link fails (`transport::traffic_tls`).

use model::object::{NodeId, ServiceId, TaskId, TaskSlot};
use model::wire::mesh::RoutedEndpoint;

use crate::TrafficState;
use crate::table::MeshTable;

/// The task on another node that has opened or accepted a connection. The table may no longer contain it.
#[derive(Clone, Copy, Debug)]
pub struct RemoteTask {
    node: NodeId,
    service: ServiceId,
    task: TaskId,
    slot: TaskSlot,
}

impl From<&RoutedEndpoint> for RemoteTask {
    fn from(&RoutedEndpoint { node, service, task, slot, .. }: &RoutedEndpoint) -> Self {
        Self { node, service, task, slot }
    }
}

impl RemoteTask {
    fn is_replaced(&self, table: &MeshTable, is_silent: impl Fn(NodeId) -> bool) -> bool {
        let Some(known) = table.service(self.service).filter(|_| is_silent(self.node)) else { return false };
        let is_successor = |other: &RoutedEndpoint| other.slot == self.slot && !is_silent(other.node);
        known.endpoint(self.task).is_none_or(|endpoint| !endpoint.is_serving())
            && known.endpoints.iter().any(|other| other.is_serving() && is_successor(other))
    }
}

impl TrafficState {
    pub(crate) fn cut_replaced_tasks(&self) {
        let silent = self.links.silent_nodes();
        if silent.is_empty() {
            return;
        }
        let table = self.table.borrow().clone();
        self.shares.cut_where(|progress| {
            progress
                .remote
                .get()
                .is_some_and(|remote| remote.is_replaced(&table, |node| silent.contains(&node)))
        });
    }
}

#[cfg(test)]
mod tests {
    use model::wire::mesh::EndpointState::{self, *};

    use super::*;
    use crate::testing::{endpoint, service, table};

    #[test]
    fn task_is_replaced_when_another_node_serves_its_slot() {
        let task = |id, node, slot, state: EndpointState| RoutedEndpoint {
            slot: TaskSlot::Number(slot),
            state,
            ..endpoint(id, 1, node, false)
        };
        #[rustfmt::skip]
        let cases = [ // endpoints of the service, task 1 is replaced
            (vec![task(1, 1, 1, Serving), task(2, 2, 1, Serving)],  false),
            (vec![task(1, 1, 1, Leaving), task(2, 2, 1, Starting)], false),
            (vec![task(1, 1, 1, Leaving), task(2, 2, 2, Serving)],  false),
            (vec![task(2, 3, 1, Serving)],                          false),
            (vec![],                                                false),
            (vec![task(1, 1, 1, Leaving), task(2, 2, 1, Serving)],  true),
            (vec![task(2, 2, 1, Serving)],                          true),
        ];
        let remote = RemoteTask::from(&task(1, 1, 1, Serving));
        for (endpoints, expected) in cases {
            let is_silent = |node| node != NodeId(2);
            assert_eq!(
                remote.is_replaced(&table(&[service(1, 80)], &endpoints), is_silent),
                expected,
                "{endpoints:?}"
            );
        }
    }
}
