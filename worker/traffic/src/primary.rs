//! Resets the connections to a former primary task as soon as another task has taken its role.
//!
//! This node connects to the other members: at once if the primary is in doubt, and otherwise every few seconds, because no
//! manager may report the change. Only a primary accepts such a connection. Connections to the own address of a task, such
//! as those for replication, are not affected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join_all, select_ok};
use model::object::{NodeId, TaskId};
use tracing::info;

use crate::TrafficState;
use crate::table::{KnownService, MeshRoute, Reachability};

const CHECK_PERIOD: Duration = Duration::from_millis(250);
/// Number of checks after which a primary is tested although it is not in doubt.
const CHECKS_PER_PROBE: u64 = 20;

/// A connection to a service with a primary task, and the task that has accepted it.
#[derive(Clone, Copy, Debug)]
pub struct PrimaryConnection {
    pub way: MeshRoute,
    pub client: SocketAddr,
    pub task: TaskId,
    pub node: NodeId,
}

impl PrimaryConnection {
    /// Returns `true` if the task's node does not respond, or if the managers report a newer primary.
    fn is_in_doubt(&self, known: &KnownService, responds: impl Fn(NodeId) -> bool) -> bool {
        let claims = known.endpoints.iter().filter(|one| one.primary_since.is_some() && responds(one.node));
        !responds(self.node)
            || claims.max_by_key(|one| one.primary_since).is_some_and(|latest| latest.task != self.task)
    }
}

impl TrafficState {
    pub(crate) async fn follow_primaries(self: Arc<Self>) {
        let mut table = self.table.subscribe();
        let mut checks = 0;
        while table
            .wait_for(|table| table.services().any(|known| known.service.policy.has_primary))
            .await
            .is_ok()
        {
            tokio::time::sleep(CHECK_PERIOD).await;
            let mut one_for_each_task = BTreeMap::new();
            let current = table.borrow().clone();
            for known in current.services().filter(|known| known.service.policy.has_primary) {
                self.shares.for_each(known.service.id..=known.service.id, |progress| {
                    one_for_each_task.extend(progress.primary.get().map(|open| (open.task, **open)))
                });
            }
            checks += 1;
            let is_probe_due = checks % CHECKS_PER_PROBE == 0;
            join_all(one_for_each_task.into_values().map(|open| self.cut_if_replaced(open, is_probe_due)))
                .await;
        }
    }

    async fn cut_if_replaced(self: &Arc<Self>, open: PrimaryConnection, is_probe_due: bool) {
        let table = self.table.borrow().clone();
        let responds = |node| self.reachability(node) != Reachability::Doubtful;
        let known = table.service(open.way.service).filter(|known| known.service.policy.has_primary);
        let is_in_doubt = known.is_some_and(|known| open.is_in_doubt(known, responds));
        let Some(known) = known.filter(|_| is_in_doubt || is_probe_due) else { return };
        let others = known.endpoints.iter().filter(|other| other.task != open.task && responds(other.node));
        let requests: Vec<_> =
            others.map(|other| self.request_connection(other, open.way, open.client).boxed()).collect();
        if requests.is_empty() || select_ok(requests).await.is_err() {
            return;
        }
        // If two tasks claim the role, only the managers know which claim is the later one.
        let has_lost_role = async || match known.endpoint(open.task) {
            Some(own) => self.request_connection(own, open.way, open.client).await.is_err(),
            None => true,
        };
        if is_in_doubt || has_lost_role().await {
            info!(service.id = %open.way.service, task.id = %open.task, "resetting connections to the former primary task");
            self.shares
                .cut_where(|progress| progress.primary.get().is_some_and(|other| other.task == open.task));
        }
    }
}

#[cfg(test)]
mod tests {
    use model::object::ServiceId;
    use model::object::ports::PortProtocol;
    use model::time::Timestamp;
    use model::wire::mesh::RoutedEndpoint;

    use super::*;
    use crate::testing::{endpoint, service, table};

    #[test]
    fn connection_is_in_doubt_after_a_later_claim_or_while_its_node_is_silent() {
        #[rustfmt::skip]
        let cases = [ // claims of the tasks 1 and 2, silent node, the connection to task 1 is in doubt
            ([Some(1), None],    0, false),
            ([None,    None],    0, false),
            ([Some(2), Some(1)], 0, false),
            ([Some(1), Some(2)], 2, false),
            ([Some(1), None],    1, true),
            ([None,    Some(2)], 0, true),
            ([Some(1), Some(2)], 0, true),
        ];
        for (claims, silent, expected) in cases {
            let member = |(id, claim): (u128, Option<u64>)| RoutedEndpoint {
                primary_since: claim.map(Timestamp),
                ..endpoint(id, 1, id, false)
            };
            let table = table(&[service(1, 80)], &Vec::from_iter((1..).zip(claims).map(member)));
            let way = table.route(PortProtocol::Tcp, 80).unwrap();
            let open = PrimaryConnection {
                way,
                client: ([10, 0, 0, 1], 1).into(),
                task: TaskId(1),
                node: NodeId(1),
            };
            let known = table.service(ServiceId(1)).unwrap();
            assert_eq!(
                open.is_in_doubt(known, |node| node != NodeId(silent)),
                expected,
                "{claims:?} {silent}"
            );
        }
    }
}
