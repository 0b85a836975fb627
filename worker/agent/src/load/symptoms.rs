//! Looks at the process, the control group and the sockets of each running task, because its runtime can be wrong.
//!
//! Opens no connections: they would disturb some databases, and keep idle services awake.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use model::limits::LOAD_VALID_TIME;
use model::object::TaskId;
use model::object::ports::PortProtocol;
use model::wire::evidence::{NodeEvidence, PortRefusal, RefusalKind, TaskSymptom};
use traffic::load::{MeshTraffic, RefusingPort};
use traffic::socket_table;

use super::cgroup::CgroupHierarchies;
use super::machine::network_namespace;
use crate::agent::running_tasks::{ExpectedPorts, TaskProcess};
use crate::machine::procfs::stat_fields;

/// A task without a symptom is only examined in one of this number of load reports, because the kernel lists sockets slowly.
const ROUNDS_PER_LOOK: u32 = 3;
/// Number of closed ports that are remembered for a task. Some programs open a new port for each transfer.
const CLOSED_PORTS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct SymptomFinder(BTreeMap<TaskId, ExaminedTask>);

#[derive(Default)]
struct ExaminedTask {
    rounds: u32,
    symptom: Option<TaskSymptom>,
    /// A daemon in a container never sees the processes of other containers.
    was_visible: bool,
    /// The ports on which the task listened when it was last examined.
    open: BTreeSet<u16>,
    /// The ports on which the task has listened.
    opened: BTreeSet<u16>,
    /// The published UDP ports that the task has opened.
    opened_udp: BTreeSet<u16>,
    has_had_clients: bool,
}

impl SymptomFinder {
    /// Returns the symptoms and the refusals of the tasks.
    pub fn find(
        &mut self,
        processes: &[TaskProcess],
        traffic: &MeshTraffic,
        hierarchies: &CgroupHierarchies,
    ) -> NodeEvidence {
        let mut before = std::mem::take(&mut self.0);
        let mut evidence = NodeEvidence::default();
        for process in processes {
            let id = process.task;
            let mut task = before.remove(&id).unwrap_or_default();
            let refusing = traffic.refusing.get(&id).map_or(&[][..], Vec::as_slice);
            // A UDP flow counts as accepted even if its port is closed.
            let counted = traffic.tasks.get(&id).copied().unwrap_or_default();
            let clients =
                if process.ports.published_udp.is_empty() { counted.accepted } else { counted.responses };
            task.has_had_clients |= clients > 0;
            if task.symptom.is_some() || !refusing.is_empty() || task.rounds.is_multiple_of(ROUNDS_PER_LOOK) {
                task.symptom = task.examine(process, refusing, hierarchies);
            }
            task.rounds = task.rounds.wrapping_add(1);

            evidence.symptoms.extend(task.symptom.map(|symptom| (id, symptom)));
            let worst = refusing.iter().filter_map(|port| task.refusal(port)).max();
            evidence.refusals.extend(worst.map(|refusal| (id, refusal)));
            self.0.insert(id, task);
        }
        evidence
    }
}

impl ExaminedTask {
    fn examine(
        &mut self,
        process: &TaskProcess,
        refusing: &[RefusingPort],
        hierarchies: &CgroupHierarchies,
    ) -> Option<TaskSymptom> {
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

        let is_on_host = !is_container || network_namespace(&pid.to_string()) == network_namespace("self");
        self.open = if is_on_host {
            // The other ports of the node can belong to any program.
            let of_task = ports.all().chain(refusing.iter().map(|refusing| refusing.port));
            open_among(*pid, of_task.collect())
        } else {
            socket_table::open_ports((*pid).into(), PortProtocol::Tcp, false)
        };
        self.remember_open_ports(ports);
        if !ports.published_udp.is_empty() {
            let sockets = socket_table::open_addresses((*pid).into(), PortProtocol::Udp);
            if let Some(symptom) = self.udp_symptom(&ports.published_udp, &sockets, is_on_host) {
                return Some(symptom);
            }
        }
        // A process can listen on another number than its target port, so only a port that it has closed is a symptom.
        self.port_symptom(ports)
            .filter(|symptom| *is_container || matches!(symptom, TaskSymptom::PortClosed(_)))
    }

    fn remember_open_ports(&mut self, expected: &ExpectedPorts) {
        if self.opened.len() > self.open.len() + CLOSED_PORTS_MAX {
            self.opened.retain(|opened| expected.all().any(|port| port == *opened));
        }
        self.opened.extend(&self.open);
    }

    /// Finds a published port that the task has closed, or that it has only opened on the loopback address of its container.
    fn udp_symptom(
        &mut self,
        published: &[u16],
        sockets: &[SocketAddr],
        is_on_host: bool,
    ) -> Option<TaskSymptom> {
        let bound = || sockets.iter().filter(|socket| published.contains(&socket.port()));
        let reachable = bound().filter(|socket| is_on_host || !socket.ip().is_loopback());
        let open = BTreeSet::from_iter(reachable.map(SocketAddr::port));
        self.opened_udp.extend(&open);
        let closed = self.opened_udp.difference(&open).next().copied();
        let private = bound().map(SocketAddr::port).find(|port| !open.contains(port));
        closed.map(TaskSymptom::PortClosed).or(private.map(TaskSymptom::PortUnopened))
    }

    /// Many services publish ports that their program never opens. Such a port is only a symptom if nothing shows that the
    /// task can serve any client.
    fn port_symptom(&self, ports: &ExpectedPorts) -> Option<TaskSymptom> {
        let closed = || ports.all().filter(|port| !self.open.contains(port));
        let unopened_udp = ports.published_udp.iter().copied().filter(|port| !self.opened_udp.contains(port));
        let first = closed().chain(unopened_udp).next()?;
        let opened = BTreeSet::from_iter(ports.all().filter(|port| self.opened.contains(port)));
        let opened_count = opened.len() + self.opened_udp.len();
        if let Some(port) = closed().find(|port| opened.contains(port)) {
            Some(TaskSymptom::PortClosed(port))
        } else if opened_count < ports.open_before {
            Some(TaskSymptom::PortClosed(first))
        } else {
            let serves_nobody = opened_count == 0 && !self.has_had_clients;
            let is_routed = closed().any(|port| ports.routed.contains(&port));
            (serves_nobody || is_routed).then_some(TaskSymptom::PortUnopened(first))
        }
    }

    /// Returns `None` if the task has opened the port since the last failure.
    fn refusal(&self, &RefusingPort { port, age }: &RefusingPort) -> Option<PortRefusal> {
        let kind = match () {
            () if self.open.contains(&port) && age > LOAD_VALID_TIME => return None,
            () if self.opened.contains(&port) => RefusalKind::LostPort,
            () if self.open.is_empty() => RefusalKind::NoPorts,
            () if self.has_had_clients => RefusalKind::StrayClient,
            () => RefusalKind::WrongPort,
        };
        Some(PortRefusal { kind, port })
    }
}

/// Returns those of `ports` that are open in the network namespace of the node.
fn open_among(process: i32, mut ports: BTreeSet<u16>) -> BTreeSet<u16> {
    if !ports.is_empty() {
        let open = socket_table::open_ports(process.into(), PortProtocol::Tcp, true);
        ports.retain(|port| open.contains(port));
    }
    ports
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn routed_ports_and_ports_that_were_open_must_be_open() {
        use TaskSymptom::*;
        #[rustfmt::skip]
        let cases = [ // routed, published, open before a restart of the daemon, open earlier, open now, expected symptom
            (vec![],   vec![],        0, vec![],        vec![],    None),
            (vec![],   vec![80, 443], 1, vec![80],      vec![80],  None),
            (vec![],   vec![80, 443], 0, vec![],        vec![],    Some(PortUnopened(80))),
            (vec![],   vec![80],      0, vec![81],      vec![81],  Some(PortUnopened(80))),
            (vec![81], vec![80],      1, vec![80],      vec![80],  Some(PortUnopened(81))),
            (vec![],   vec![80, 443], 0, vec![80, 443], vec![80],  Some(PortClosed(443))),
            (vec![],   vec![80, 443], 2, vec![443],     vec![443], Some(PortClosed(80))),
        ];
        for (routed, published, open_before, opened, open, expected) in cases {
            let ports = ExpectedPorts { routed, published, open_before, ..ExpectedPorts::default() };
            assert_eq!(examined(&opened, &open).port_symptom(&ports), expected, "{ports:?}");
        }
    }

    #[test]
    fn sockets_show_whether_the_task_or_its_client_causes_a_refusal() {
        use RefusalKind::*;
        #[rustfmt::skip]
        let cases = [ // open earlier, open now, has had clients, seconds since the last failure on port 80, expected kind
            (vec![80, 81], vec![81], true,  60, Some(LostPort)),
            (vec![80],     vec![80], true,  1,  Some(LostPort)),
            (vec![80],     vec![80], true,  60, None),
            (vec![],       vec![],   false, 1,  Some(NoPorts)),
            (vec![81],     vec![81], false, 1,  Some(WrongPort)),
            (vec![81],     vec![81], true,  1,  Some(StrayClient)),
        ];
        for (opened, open, has_had_clients, age, expected) in cases {
            let task = ExaminedTask { has_had_clients, ..examined(&opened, &open) };
            let refusal = task.refusal(&RefusingPort { port: 80, age: Duration::from_secs(age) });
            assert_eq!(refusal.map(|refusal| refusal.kind), expected, "{opened:?} {open:?}");
        }
    }

    #[test]
    fn published_udp_port_must_be_reachable_and_stay_open() {
        let mut task = ExaminedTask::default();
        let mut examine = |socket: &str| task.udp_symptom(&[1, 53], &[socket.parse().unwrap()], false);
        assert_eq!(examine("0.0.0.0:99"), None);
        assert_eq!(examine("127.0.0.1:53"), Some(TaskSymptom::PortUnopened(53)));
        assert_eq!(examine("0.0.0.0:53"), None);
        assert_eq!(examine("0.0.0.0:99"), Some(TaskSymptom::PortClosed(53)));
    }

    #[test]
    fn task_with_only_udp_ports_must_open_a_port() {
        let ports = ExpectedPorts { published_udp: vec![53, 54], ..ExpectedPorts::default() };
        let mut task = examined(&[9100], &[9100]);
        assert_eq!(task.port_symptom(&ports), Some(TaskSymptom::PortUnopened(53)));
        task.opened_udp.insert(54);
        assert_eq!(task.port_symptom(&ports), None);
        let after_restart = ExpectedPorts { open_before: 2, ..ports };
        assert_eq!(task.port_symptom(&after_restart), Some(TaskSymptom::PortClosed(53)));
    }

    #[test]
    fn temporary_ports_are_forgotten_and_expected_ports_are_not() {
        let expected = ExpectedPorts { published: vec![1], ..ExpectedPorts::default() };
        let mut task = ExaminedTask::default();
        for port in 1..1_000 {
            task.open = [port].into();
            task.remember_open_ports(&expected);
        }
        assert!(task.opened.contains(&1) && !task.opened.contains(&2));
    }

    fn examined(opened: &[u16], open: &[u16]) -> ExaminedTask {
        let [opened, open] = [opened, open].map(|ports| ports.iter().copied().collect());
        ExaminedTask { opened, open, ..ExaminedTask::default() }
    }
}
