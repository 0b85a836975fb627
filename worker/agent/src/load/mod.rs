//! Measures the load of this node and of its running tasks at a fixed interval. The session sends each report to the
//! leader.
//!
//! - `cgroup`: processor time and memory of a task with its own control group. `processes`: the same for the process
//!   tree of a task without one. `machine`: values of the whole machine, and network interfaces.
//! - `sample`: computes a sample from two measurements. `symptoms`: finds running tasks that cannot work.
//!
//! All values come from files of the kernel and from counters in memory, so a measurement sends no requests to the
//! Docker Engine. Connections are counted by the routing mesh (`traffic::stats`).

mod cgroup;
mod machine;
mod processes;
mod sample;
mod symptoms;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use model::limits::{LOAD_PERIOD, LOAD_REPORT_TASKS_MAX};
use model::object::TaskId;
use model::time::{Clock, Monotonic};
use model::wire::load::LoadReport;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::warn;
use traffic::http::stats::samples;
use traffic::load::{MeshTraffic, TaskTraffic};

use self::cgroup::CgroupHierarchies;
use self::processes::ProcessSnapshot;
use self::sample::{NetworkUsage, ResourceUsage, load_sample};
use self::symptoms::SymptomFinder;
use crate::agent::AgentHandle;
use crate::agent::running_tasks::TaskProcess;
use crate::mesh::Mesh;

/// Measures the load at a fixed interval, and publishes each report in `reports`. Never returns.
pub async fn measure(
    agent: AgentHandle,
    mesh: Mesh,
    clock: Arc<dyn Clock>,
    disk_permille: impl Fn() -> u16,
    reports: watch::Sender<Option<LoadReport>>,
) {
    let mut timer = tokio::time::interval(LOAD_PERIOD);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut meter = LoadMeter::default();
    let mut responses = None;
    loop {
        timer.tick().await;
        let before = std::mem::replace(&mut responses, mesh.responses().await);
        let requests = before.as_ref().zip(responses.as_ref()).map(|(before, now)| samples(before, now));
        // If the mesh does not respond, reuse the previous counters. The next interval then includes
        // this interval's traffic.
        let traffic = mesh.traffic().await.unwrap_or_else(|| meter.before.traffic.clone());
        let processes = agent.running_processes();
        let now = clock.monotonic();
        let measuring = tokio::task::spawn_blocking(move || {
            let report = meter.measure(processes, traffic, now);
            (meter, report)
        });
        meter = match measuring.await {
            Ok((meter, mut report)) => {
                report.evidence.routes = mesh.route_results().await;
                report.evidence.broken_paths = mesh.broken_paths();
                reports.send_replace(Some(LoadReport {
                    disk_permille: disk_permille(),
                    sent_at: clock.now(),
                    requests: requests.unwrap_or_default(),
                    ..report
                }));
                meter
            }
            Err(error) => {
                warn!(%error, "could not measure the load");
                LoadMeter::default()
            }
        };
    }
}

/// Measures the load since the previous measurement. Blocks while it reads files of the kernel.
struct LoadMeter {
    hierarchies: CgroupHierarchies,
    symptoms: SymptomFinder,
    /// The network namespace of this daemon.
    own_network: Option<PathBuf>,
    before: Measurement,
}

/// Counters at the time of a measurement.
#[derive(Default)]
struct Measurement {
    at: Monotonic,
    /// `None` before the first measurement.
    node: Option<ResourceUsage>,
    tasks: BTreeMap<TaskId, ResourceUsage>,
    traffic: MeshTraffic,
}

impl Default for LoadMeter {
    fn default() -> Self {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        Self {
            hierarchies: CgroupHierarchies::parse(&mounts),
            symptoms: SymptomFinder::default(),
            own_network: machine::network_namespace("self"),
            before: Measurement::default(),
        }
    }
}

impl LoadMeter {
    fn measure(
        &mut self,
        mut processes: Vec<TaskProcess>,
        traffic: MeshTraffic,
        now: Monotonic,
    ) -> LoadReport {
        processes.truncate(LOAD_REPORT_TASKS_MAX);
        let new_traffic = |task| {
            let [counted, before] = [&traffic, &self.before.traffic]
                .map(|traffic| traffic.tasks.get(&task).copied().unwrap_or_default());
            counted.since(&before)
        };
        let evidence = self.symptoms.find(&processes, &traffic, &self.hierarchies);
        let passed = now.since(self.before.at);
        let mut all = None; // only read if a task has no control group
        let mut of_all_tasks = TaskTraffic::default();
        let mut tasks = Vec::with_capacity(processes.len());
        let mut usages = BTreeMap::new();
        for process in processes {
            let task = process.task;
            let usage = self.usage(&process, &mut all);
            let new = new_traffic(task);
            of_all_tasks.add(&new);
            tasks.push((task, load_sample(self.before.tasks.get(&task), &usage, &new, passed)));
            usages.insert(task, usage);
        }
        let usage = machine::usage();
        let refused = traffic.failures.saturating_sub(self.before.traffic.failures);
        let of_all_tasks = TaskTraffic { refused, ..of_all_tasks };
        let node = load_sample(self.before.node.as_ref(), &usage, &of_all_tasks, passed);
        let exclusions = traffic.exclusions.iter().copied().take(LOAD_REPORT_TASKS_MAX).collect();
        self.before = Measurement { at: now, node: Some(usage), tasks: usages, traffic };
        LoadReport { node, tasks, exclusions, evidence, ..LoadReport::default() }
    }

    fn usage(&self, process: &TaskProcess, all: &mut Option<ProcessSnapshot>) -> ResourceUsage {
        let TaskProcess { pid, group_name, is_container, .. } = process;
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let group = self.hierarchies.group_of(&groups, group_name);
        if *is_container && !group.exists() {
            // The process ID does not belong to the container. Either the container has just ended, or the Docker
            // Engine runs in another process namespace.
            return ResourceUsage::default();
        }
        let mut cpu_us = group.cpu_us();
        let mut memory_bytes = group.memory_bytes();
        if !is_container && (cpu_us.is_none() || memory_bytes.is_none()) {
            let usage = all.get_or_insert_with(ProcessSnapshot::take).usage(*pid);
            cpu_us = cpu_us.or(usage.cpu_us);
            memory_bytes = memory_bytes.or(usage.memory_bytes);
        }
        let network = match (&self.own_network, machine::network_namespace(&pid.to_string())) {
            (Some(own), Some(network)) if *own == network => NetworkUsage::SharedWithNode,
            (Some(_), Some(_)) => {
                machine::task_interfaces(*pid).map_or(NetworkUsage::Unknown, NetworkUsage::Own)
            }
            (None, _) | (_, None) => NetworkUsage::Unknown,
        };
        ResourceUsage { cpu_us, memory_bytes, network }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::*;

    /// Starts a process that uses one processor until it is killed.
    fn busy_process() -> std::process::Child {
        Command::new("sh").args(["-c", "while :; do :; done"]).stdout(Stdio::null()).spawn().unwrap()
    }

    #[test]
    fn load_of_a_busy_process_is_measured() {
        let mut process = busy_process();
        let pid = process.id() as i32;
        let task = |id, is_container| TaskProcess {
            ports: Default::default(),
            task: TaskId(id),
            pid,
            group_name: "no control group has this name".into(),
            is_container,
        };
        let tasks = vec![task(1, false), task(2, true)];
        let mut meter = LoadMeter::default();
        let at = |ms| Monotonic(Duration::from_millis(ms));
        let first = meter.measure(tasks.clone(), MeshTraffic::default(), at(1_000));
        assert_eq!((first.node.cpu_millis, first.tasks[0].1.cpu_millis), (None, None));
        std::thread::sleep(Duration::from_millis(300));
        let mut traffic = MeshTraffic { failures: 2, ..MeshTraffic::default() };
        let of_task = TaskTraffic { open: 1, accepted: 3, bytes_to_task: 600, ..TaskTraffic::default() };
        traffic.tasks.insert(TaskId(1), of_task);
        let second = meter.measure(tasks, traffic, at(1_300));
        process.kill().unwrap();
        process.wait().unwrap();

        let [(_, busy), (_, stranger)] = second.tasks[..] else { panic!("{second:?}") };
        assert!(busy.cpu_millis.unwrap() > 0, "{busy:?}");
        assert!((1..100_000).contains(&busy.memory_kib.unwrap()), "{busy:?}");
        assert_eq!((busy.received_rate, busy.sent_rate), (Some(2_000), Some(0)), "bytes of the mesh");
        assert_eq!((busy.open_connections, busy.new_connections), (1, 3));
        assert_eq!(
            (stranger.cpu_millis, stranger.memory_kib),
            (None, None),
            "the process is not the container's"
        );
        assert!(second.node.cpu_millis.is_some() && second.node.memory_kib.unwrap() > 1_000);
        assert_eq!((second.node.new_connections, second.node.failed_connections), (3, 2));
    }
}
