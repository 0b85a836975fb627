//! Finds out why a service does not work as its spec requests: tasks that wait or fail, data on nodes that are down,
//! published ports that do not work, updates that have stopped (`updates`), and other services that are not ready.
//!
//! There is at most one cause of each kind, which counts the affected tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject, ProblemSeverity};
use model::limits::CONVERGE_BLOCKED_MAX;
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::{PortConfig, PublishMode};
use model::object::task_error::TaskCause;
use model::object::{Node, NodeState, Service, ServiceMode, Task, TaskSlot, TaskState};
use model::time::Timestamp;
use store::Tables;

use super::advice::{self, explain, next_command, other_port};
use super::faults::{SlotFault, TaskFault, fault_of};
use super::slots::{ServiceSlot, has_failed, may_be_meant_as_job};
use super::{jobs, primary, updates, words};
use crate::placement::{self, FreeResources};
use crate::problems::PortWarnings;
use crate::services::start::eligibility::may_run_global_task;
use crate::volumes::problems::data;

/// How long a service may wait for the services in its label `swarm.after`. They may have to pull large images and
/// prepare a database.
const DEPENDENCY_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long nodes may fail to listen on a published port. The program that uses the port may be about to stop.
const PORT_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the problems include a past failure that needs no attention: a failed job, or an update that was rolled
/// back. The person who started it should see it on the next working day.
pub(crate) const PAST_FAILURE_SHOWN: Duration = Duration::from_secs(24 * 3600);

/// A reason why a service does not work as its spec requests.
#[derive(Clone, Debug)]
pub(crate) struct ServiceCause {
    pub problem: Problem,
    /// `false` if the cause can belong to a normal phase, such as the start of a service.
    pub is_lasting: bool,
    /// `true` if the managers cannot solve the problem, so that commands stop waiting.
    pub needs_action: bool,
    /// `true` if tasks run as requested nevertheless, such as after a rollback.
    pub is_past: bool,
}

/// Slots of a service that count, with the causes why the service does not work.
pub(crate) struct ServiceFindings<'a> {
    pub slots: Vec<ServiceSlot<'a>>,
    /// The most important cause first.
    pub causes: Vec<ServiceCause>,
    /// Slots with a lasting fault.
    pub faulty: BTreeSet<TaskSlot>,
}

/// Finds the causes for services of the same tables. Information about nodes is collected only once.
pub(crate) struct CauseFinder<'a> {
    tables: &'a Tables,
    now: Timestamp,
    pub ports: PortWarnings,
    free: FreeResources,
}

impl<'a> CauseFinder<'a> {
    pub fn new(tables: &'a Tables, now: Timestamp) -> Self {
        Self { tables, now, ports: PortWarnings::of(tables), free: FreeResources::default() }
    }

    pub fn find(&mut self, service: &Service) -> ServiceFindings<'a> {
        let mut slots = ServiceSlot::all(self.tables, service);
        slots.retain(|slot| is_in_use(self.tables, service, slot));
        let (port, is_unreachable) = self.port_conflict(service).unzip();
        let halted = updates::halted(self.tables, service, &slots);
        if service.waiting.is_some() {
            let causes = port.into_iter().chain(halted.or_else(|| self.waiting(service, &slots))).collect();
            return ServiceFindings { slots, causes, faulty: BTreeSet::new() };
        }
        let counts = |slot: &&ServiceSlot<'_>| {
            slot.wanted.is_some() || has_failed(slot.newest) || fault_of(service, slot, self.now).is_some()
        };
        let total = slots.iter().filter(counts).count();
        let update = updates::stopped_update(self.tables, service, &slots, total, self.now);
        let awaits_data = |slot: &&ServiceSlot<'_>| {
            slot.wanted.is_some_and(|task| placement::awaited_data(self.tables, task).is_some())
        };
        let (without_data, others): (Vec<_>, Vec<_>) = slots.iter().partition(awaits_data);
        let mut by_fault: BTreeMap<TaskFault, Vec<SlotFault<'_>>> = BTreeMap::new();
        let mut faulty: BTreeSet<TaskSlot> = without_data.iter().map(|slot| slot.slot).collect();
        if is_unreachable == Some(true) {
            faulty.extend(slots.iter().map(|slot| slot.slot));
        }
        for slot in others.into_iter().filter(|slot| !updates::explains(service, slot)) {
            if let Some(fault) = fault_of(service, slot, self.now) {
                faulty.extend(fault.is_lasting.then_some(slot.slot));
                by_fault.entry(fault.fault).or_default().push(fault);
            }
        }
        let waiting: Vec<&Task> = without_data.iter().filter_map(|slot| slot.wanted).collect();
        let data = data::missing_data(self.tables, service, &waiting, total, self.now)
            .map(|problem| ServiceCause { problem, is_lasting: true, needs_action: true, is_past: false });
        let running = slots.iter().filter(|slot| slot.runs).count();
        let faults = by_fault
            .into_iter()
            .filter_map(|(fault, slots)| self.of_fault(service, fault, &slots, running, total));
        let mut causes: Vec<ServiceCause> =
            update.into_iter().chain(halted).chain(data).chain(faults).chain(port).collect();
        causes.extend(self.no_node(service, &slots));
        causes.extend(primary::cause(self.tables, service, self.now));
        if causes.iter().any(|cause| cause.is_lasting && cause.problem.kind == primary::NO_PRIMARY) {
            faulty.extend(slots.iter().map(|slot| slot.slot));
        }
        causes.extend(jobs::causes(self.tables, service, self.now));
        causes.sort_by_key(|cause| (!cause.needs_action, !cause.is_lasting));
        ServiceFindings { slots, causes, faulty }
    }

    /// Describes a fault that some slots have in common.
    fn of_fault(
        &mut self,
        service: &Service,
        fault: TaskFault,
        slots: &[SlotFault<'_>],
        running: usize,
        total: usize,
    ) -> Option<ServiceCause> {
        let since = slots.iter().map(|slot| slot.since).min()?;
        let is_old = service.job.is_some()
            && fault == TaskFault::NotRestarted
            && self.now.since(since) >= PAST_FAILURE_SHOWN;
        let newest = slots.iter().filter_map(|slot| slot.task).max_by_key(|task| task.status.applied_at);
        let severity = match fault {
            TaskFault::Pending if running > 0 => ProblemSeverity::Warning,
            _ => ProblemSeverity::Error,
        };
        let reason = newest.map(words::reason).unwrap_or_default();
        let mut found = Problem {
            summary: words::summary(fault, slots.len(), total, &reason),
            effect: words::running(running, total),
            command: next_command(self.tables, service, fault, newest),
            tasks: slots.len() as u64,
            ..with_task(self.tables, newest, problem(service, words::kind(fault), severity, since))
        };
        let cause = newest.and_then(|task| task.status.error.cause());
        // Waiting for other tasks to stop or for a node to return cannot help if no node could ever run the task.
        let spec = newest.and_then(|task| service.spec_at(task.spec));
        let is_impossible = cause.is_some_and(TaskCause::is_placement)
            && spec
                .is_some_and(|spec| !self.tables.nodes.iter().any(|node| placement::could_run(node, spec)));
        let has_completed = newest.is_some_and(|task| task.status.state == TaskState::Complete);
        match cause {
            Some(TaskCause::InsufficientResources) => {
                self.describe_shortage(service, slots.len(), &mut found);
            }
            Some(TaskCause::UnmetConstraints) => {
                let constraints = &service.spec().task.placement.constraints;
                found.effect.push_str(&format!(" Its constraints: {}.", constraints.join(", ")));
            }
            Some(TaskCause::NoCredentials) => {
                found
                    .effect
                    .push_str(" The image is private or does not exist. Run `docker login` before the fix.");
            }
            Some(TaskCause::ImageNotFound) => {
                found.effect.push_str(" Check the name and the tag of the image.")
            }
            Some(TaskCause::DiskFull) => {
                found.effect.push_str(" `swarm node df` shows what uses the space.");
            }
            Some(TaskCause::OutOfMemory) => found.effect.push_str(&words::memory_limit(service)),
            Some(TaskCause::Exited) if fault == TaskFault::NotRestarted && service.job.is_none() => {
                found.effect.push_str(&format!(
                    " Start it again with `swarm service update --force {}`.",
                    service.name()
                ));
            }
            None if fault == TaskFault::CrashLoop && has_completed && may_be_meant_as_job(service) => {
                found
                    .effect
                    .push_str(" If it is a job that runs once, set `restart: \"no\"` in the Compose file.");
            }
            _ => {}
        }
        Some(ServiceCause {
            problem: found,
            is_lasting: is_impossible || slots.iter().any(|slot| slot.is_lasting) && !is_old,
            needs_action: is_impossible || slots.iter().any(|slot| slot.needs_action),
            is_past: false,
        })
    }

    fn describe_shortage(&mut self, service: &Service, waiting: usize, found: &mut Problem) {
        let Some(short) = self.free.shortage(self.tables, service, waiting as u64) else { return };
        found.summary = found.summary.replace(words::INSUFFICIENT_RESOURCES, words::insufficient(&short));
        let node = self.tables.nodes.get(short.node).map(|node| node.hostname_or_id()).unwrap_or_default();
        found.effect = words::shortage(&short, waiting, &node);
        if let Some(line) = words::smaller_reservation(&short, service.name()) {
            found.command = advice::command("Fix", line);
        }
    }

    /// Returns a cause if no node can run a task of a global service.
    fn no_node(&self, service: &Service, slots: &[ServiceSlot<'_>]) -> Option<ServiceCause> {
        let is_global = matches!(service.spec().mode, ServiceMode::Global | ServiceMode::GlobalJob);
        let waited = self.now.since(service.current.at);
        (is_global && slots.is_empty() && service.schedule.is_none()).then(|| ServiceCause {
            problem: Problem {
                summary: "No node can run tasks of this service".into(),
                command: explain(service),
                ..problem(
                    service,
                    words::kind(TaskFault::Pending),
                    ProblemSeverity::Error,
                    service.current.at,
                )
            },
            // The lack of a node does not count as lasting, because an admin can drain all nodes on purpose.
            is_lasting: false,
            needs_action: waited >= CONVERGE_BLOCKED_MAX,
            is_past: false,
        })
    }

    fn waiting(&self, service: &Service, slots: &[ServiceSlot<'_>]) -> Option<ServiceCause> {
        let reason = service.waiting.as_deref().filter(|reason| !reason.is_empty())?;
        let (state, effect, since) = if slots.iter().any(|slot| slot.runs) {
            ("Not updated", "Its old tasks run until this condition is met.", service.current.at)
        } else {
            ("Not started", "Its tasks start as soon as this condition is met.", service.meta.created_at)
        };
        Some(ServiceCause {
            problem: Problem {
                summary: format!("{state}: {reason}"),
                effect: effect.into(),
                command: explain(service),
                ..problem(service, "waiting-for-service", ProblemSeverity::Error, since)
            },
            is_lasting: self.now.since(since) >= DEPENDENCY_WAIT_MAX,
            needs_action: false,
            is_past: false,
        })
    }

    /// Returns a cause if nodes cannot listen on a port that the service publishes in ingress mode, and `true` if this
    /// concerns all nodes.
    fn port_conflict(&self, service: &Service) -> Option<(ServiceCause, bool)> {
        let since =
            |node: &Node, kind| node.status.problems_since.get(kind).copied().unwrap_or(node.status.since);
        let problems: Vec<_> = self
            .ports
            .problems(service)
            .map(|(node, found)| (node, found, since(node, &found.kind)))
            .collect();
        let (_, first, since) = problems.iter().min_by_key(|(.., since)| *since)?;
        let has_lasting = self.now.since(*since) >= PORT_WAIT_MAX;
        let number = |problem: &NodeProblem| match problem.kind {
            NodeProblemKind::Port(_, port) | NodeProblemKind::PortAddress(_, port) => Some(port),
            _ => None,
        };
        let numbers: BTreeSet<u16> = problems.iter().filter_map(|(_, found, _)| number(found)).collect();
        let nodes: BTreeSet<_> = problems.iter().map(|(node, ..)| node.id).collect();
        let is_used =
            |port: &&PortConfig| port.mode == PublishMode::Ingress && numbers.contains(&port.published);
        let ready = self.tables.nodes.iter().filter(|node| node.status.state == NodeState::Ready).count();
        let cause = ServiceCause {
            problem: Problem {
                summary: words::ports(&numbers, nodes.len(), self.tables.nodes.len()),
                effect: first.text.clone(),
                command: other_port(service, service.ports.iter().filter(is_used).collect()),
                ..problem(service, words::kind(TaskFault::PortConflict), ProblemSeverity::Error, *since)
            },
            is_lasting: has_lasting,
            needs_action: has_lasting,
            is_past: false,
        };
        Some((cause, nodes.len() >= ready))
    }
}

pub(crate) fn problem(service: &Service, kind: &str, severity: ProblemSeverity, since: Timestamp) -> Problem {
    Problem {
        kind: kind.into(),
        severity,
        object: ProblemObject {
            kind: "service".into(),
            id: service.id.to_string(),
            name: service.name().into(),
        },
        since: since.to_rfc3339(),
        ..Problem::default()
    }
}

/// Adds the task that has the problem, with its node and the output of its health check.
pub(crate) fn with_task(tables: &Tables, task: Option<&Task>, problem: Problem) -> Problem {
    let Some(task) = task else { return problem };
    Problem {
        task_id: task.id.to_string(),
        hostname: task.node.map(|node| tables.hostname_or_id(node)).unwrap_or_default(),
        output: task.status.error.output().into(),
        ..problem
    }
}

/// Returns `false` if the slot has no task because the node of a global service is drained, down or unsuitable. The
/// failure of its last task is then no longer a problem. `jobs` reports the ended tasks of a scheduled job.
fn is_in_use(tables: &Tables, service: &Service, slot: &ServiceSlot<'_>) -> bool {
    if service.schedule.is_some() {
        return slot.wanted.is_some();
    }
    let TaskSlot::Node(node) = slot.slot else { return true };
    let node = tables.nodes.get(node);
    slot.wanted.is_some() || node.is_some_and(|node| may_run_global_task(node, service.spec()))
}
