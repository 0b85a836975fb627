//! Looks at the process, the control group and the sockets of each running task, because its runtime can be wrong.
//!
//! Opens no connections: they would disturb some databases, and keep idle services awake.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use model::object::TaskId;
use model::wire::evidence::TaskSymptom;
use traffic::load::TaskTraffic;
use traffic::socket_table;

use super::cgroup::CgroupHierarchies;
use super::machine::network_namespace;
use crate::agent::running_tasks::{ExpectedPorts, TaskProcess};
use crate::machine::procfs::stat_fields;

/// A task without a symptom is only examined in one of this number of load reports, because the kernel lists sockets slowly.
const ROUNDS_PER_LOOK: u32 = 3;
/// Number of load reports for which a refused connection counts. One refusal must not last long enough to become a problem.
const REFUSAL_ROUNDS: u32 = 4;

#[derive(Default)]
pub(super) struct SymptomFinder(BTreeMap<TaskId, ExaminedTask>);

#[derive(Default)]
struct ExaminedTask {
    rounds: u32,
    symptom: Option<TaskSymptom>,
    /// A daemon in a container never sees the processes of other containers.
    was_visible: bool,
    opened: BTreeSet<u16>,
    has_had_clients: bool,
    /// Number of further rounds in which the last refused connection counts.
    refusal_rounds: u32,
}

impl SymptomFinder {
    /// `traffic` returns the connections of a task since the last call.
    pub fn find(
        &mut self,
        processes: &[TaskProcess],
        traffic: impl Fn(TaskId) -> TaskTraffic,
        hierarchies: &CgroupHierarchies,
    ) -> BTreeMap<TaskId, TaskSymptom> {
        let mut before = std::mem::take(&mut self.0);
        for process in processes {
            let mut task = before.remove(&process.task).unwrap_or_default();
            let TaskTraffic { open, accepted, refused, .. } = traffic(process.task);
            task.has_had_clients |= open > 0 || accepted > 0;
            task.refusal_rounds =
                if refused > 0 { REFUSAL_ROUNDS } else { task.refusal_rounds.saturating_sub(1) };
            if task.symptom.is_some() || refused > 0 || task.rounds.is_multiple_of(ROUNDS_PER_LOOK) {
                task.symptom = task.examine(process, hierarchies);
            }
            task.rounds = task.rounds.wrapping_add(1);
            self.0.insert(process.task, task);
        }
        self.0.iter().filter_map(|(id, task)| Some((*id, task.symptom?))).collect()
    }
}

impl ExaminedTask {
    fn examine(&mut self, process: &TaskProcess, hierarchies: &CgroupHierarchies) -> Option<TaskSymptom> {
        let TaskProcess { pid, group_name, is_container, ports, .. } = process;
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
        if stat.is_empty() || *is_container && !groups.contains(group_name) {
            return self.was_visible.then_some(TaskSymptom::NoProcess);
        }
        self.was_visible = true;
        if hierarchies.is_frozen(&groups, group_name) {
            return Some(TaskSymptom::Paused);
        }
        if stat_fields(&stat)?.first() == Some(&"T") {
            return Some(TaskSymptom::NoProcess);
        }

        let all = BTreeSet::from_iter(ports.routed.iter().chain(&ports.published).copied());
        let all = Vec::from_iter(all);
        let is_on_host = !is_container || network_namespace(&pid.to_string()) == network_namespace("self");
        let open = socket_table::open_ports((*pid).into(), &all, is_on_host);
        self.opened.extend(&open);
        let needs_published = self.refusal_rounds > 0 || open.is_empty() && !self.has_had_clients;
        // A process can listen on another number than its target port, so only a port that it has closed is a symptom.
        port_symptom(ports, &self.opened, &open, needs_published)
            .filter(|symptom| *is_container || matches!(symptom, TaskSymptom::PortClosed(_)))
    }
}

/// Many services publish ports that their program never opens. This is only a symptom with `needs_published`: if the
/// task refuses connections, or if nothing shows that it serves any client.
fn port_symptom(
    ports: &ExpectedPorts,
    opened: &BTreeSet<u16>,
    open: &[u16],
    needs_published: bool,
) -> Option<TaskSymptom> {
    let closed = || ports.routed.iter().chain(&ports.published).copied().filter(|port| !open.contains(port));
    let first = closed().next()?;
    if let Some(port) = closed().find(|port| opened.contains(port)) {
        Some(TaskSymptom::PortClosed(port))
    } else if opened.len() < ports.open_before {
        Some(TaskSymptom::PortClosed(first))
    } else {
        (needs_published || ports.routed.contains(&first)).then_some(TaskSymptom::PortUnopened(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routed_ports_and_ports_that_were_open_must_be_open() {
        use TaskSymptom::*;
        #[rustfmt::skip]
        let cases = [ // routed, published, open before a restart of the daemon, open earlier, open now, expected symptom
            (vec![],   vec![],        0, vec![],        vec![],    None),
            (vec![],   vec![80, 443], 1, vec![80],      vec![80],  None),
            (vec![],   vec![80, 443], 0, vec![],        vec![],    Some(PortUnopened(80))),
            (vec![81], vec![80],      1, vec![80],      vec![80],  Some(PortUnopened(81))),
            (vec![],   vec![80, 443], 0, vec![80, 443], vec![80],  Some(PortClosed(443))),
            (vec![],   vec![80, 443], 2, vec![443],     vec![443], Some(PortClosed(80))),
        ];
        for (routed, published, open_before, opened, open, expected) in cases {
            let ports = ExpectedPorts { routed, published, open_before };
            assert_eq!(
                port_symptom(&ports, &opened.into_iter().collect(), &open, open.is_empty()),
                expected,
                "{ports:?}"
            );
        }
    }
}
