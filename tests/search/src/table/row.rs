//! One row of the table: applies an event to all kinds, and checks what the clients and the engines have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use model::time::{Clock, Monotonic};
use serde_json::Value;
use system::clock::SystemClock;

use super::clients::TableClients;
use super::cluster::{ClusterShape, ListedContainer, TableCluster};
use super::events::{EventTrait, TableEvent};
use super::kinds::KindTrait::{Rollout, Several, Transient};
use super::kinds::{KINDS, STACK, ServiceKind};
use crate::check::doctor::REPORT_TIME;
use crate::program::{items, text};

const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Time in which all services must work, and `doctor` must agree. It includes the wait for an anonymous volume.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(120);
/// How long the services must keep working after an event. Swarm can react late.
const STABLE_TIME: Duration = Duration::from_secs(7);
/// How often the advice of `doctor` is followed. Fixing one obstacle can reveal the next obstacle.
const ADVICE_ROUNDS_MAX: usize = 3;

/// The first violation of each kind.
pub type FailedKinds = BTreeMap<&'static str, String>;

pub struct DeployedKinds {
    clients: TableClients,
    pub cluster: TableCluster,
    containers: Vec<ListedContainer>,
    has_job_run: bool,
    /// `false` during the first deployment, and while the user has stopped services.
    should_work: bool,
    /// The kind and the start of each outage that `doctor` has reported.
    reported_outages: BTreeSet<(&'static str, Monotonic)>,
    /// The last time at which the manager did not respond. `doctor` then fails, which also reports a problem.
    manager_missed_at: Monotonic,
    failed: FailedKinds,
}

impl DeployedKinds {
    pub fn start(shape: ClusterShape, log: &Path) -> anyhow::Result<Self> {
        let cluster = TableCluster::start(shape, log)?;
        let clients = TableClients::start(&cluster)?;
        Ok(Self {
            clients,
            cluster,
            containers: Vec::new(),
            has_job_run: true,
            should_work: false,
            reported_outages: BTreeSet::new(),
            manager_missed_at: Monotonic::default(),
            failed: FailedKinds::new(),
        })
    }

    /// Waits until all kinds of a new cluster are in the state in which an event finds them.
    pub fn prepare(&mut self) -> anyhow::Result<()> {
        let broken = self.wait_for_all(Duration::ZERO, Self::fault);
        ensure!(broken.is_empty(), "the first deployment has failed: {broken:?}");
        self.cluster.run("spread_kinds")?;
        let broken =
            self.wait_for_all(2 * LOOK_PAUSE, |all, kind| all.fault(kind).or(all.misplacement(kind)));
        ensure!(broken.is_empty(), "the second deployment has failed: {broken:?}");
        self.should_work = true;
        Ok(())
    }

    pub fn is_prepared(&self) -> bool {
        KINDS.iter().all(|kind| self.misplacement(kind).is_none())
            && self.cluster.run("is_led_as_at_first").is_ok()
    }

    pub fn apply(&mut self, event: &TableEvent) -> anyhow::Result<FailedKinds> {
        self.wait_for_all(Duration::ZERO, |all, kind| {
            (kind.name == "idle" && all.containers_of(kind).count() > 0).then(String::new)
        });
        let containers = self.cluster.containers().into_iter();
        let before: Vec<_> =
            containers.map(|container| (self.cluster.start_time(&container), container)).collect();
        let process_before = self.run_of_process();
        for kind in KINDS {
            self.clients.of(kind.name).failures.clear();
        }

        self.should_work = !event.has(EventTrait::Outage);
        self.run(event.script)?;
        if let Some(end) = event.end() {
            // Only a leader starts jobs and idle services.
            let may_wait = |kind: &ServiceKind| kind.has(Transient) || event.reason_to_wait(kind).is_some();
            self.check(Duration::ZERO, |all, kind| all.fault(kind).filter(|_| !may_wait(kind)));
            self.run(end)?;
        }
        self.check(STABLE_TIME, |all, kind| all.fault(kind).filter(|_| event.reason_to_wait(kind).is_none()));
        self.check_doctor();

        self.check_survivors(event, before, process_before);
        self.follow_advice(event);
        self.check_clients(event);
        Ok(std::mem::take(&mut self.failed))
    }

    /// Runs a script. Afterwards, only new responses and new runs of the job count.
    fn run(&mut self, script: &str) -> anyhow::Result<()> {
        let mut child = self.cluster.spawn(script)?;
        while child.try_wait()?.is_none() {
            self.look();
        }
        ensure!(child.wait()?.success(), "`{script}` has failed");
        self.has_job_run = false;
        for kind in KINDS {
            self.clients.of(kind.name).page = None;
        }
        Ok(())
    }

    /// Checks that `doctor` names each service that has failed its client for a minute, or a node, or the managers (G12).
    fn check_outages(&mut self) {
        let now = SystemClock.monotonic();
        if KINDS.iter().all(|kind| self.clients.of(kind.name).failing_since.is_none()) {
            return;
        }
        let Ok(problems) = self.cluster.problems() else {
            self.manager_missed_at = now;
            return;
        };
        for kind in KINDS {
            let Some(since) = self.clients.of(kind.name).failing_since else { continue };
            if self.reported_outages.contains(&(kind.name, since)) || now.since(since) < REPORT_TIME / 2 {
                continue;
            }
            let names_cause = items(&problems).any(|problem| {
                problem["Severity"] == "error"
                    && matches!(text(&problem["Object"]["Kind"]), "node" | "cluster")
            });
            // This is only a warning, because a node cannot tell whether the service or its client has the wrong port.
            let names_port = items(&problems).any(|problem| {
                problem["Kind"] == "wrong-port"
                    && problem["Quiet"] != true
                    && problem["Object"]["Name"] == *format!("{STACK}_{}", kind.name)
            });
            if names_cause || names_port || self.problem_of(kind).is_some() {
                self.reported_outages.insert((kind.name, since));
            } else if now.since(since.max(self.manager_missed_at)) > REPORT_TIME {
                self.failed
                    .entry(kind.name)
                    .or_insert("G12: it has failed for a minute without a problem".into());
            }
        }
    }

    /// Lists the containers, and checks G3 and G12.
    fn look(&mut self) {
        std::thread::sleep(LOOK_PAUSE);
        if self.should_work {
            self.check_outages();
        }
        let before = std::mem::replace(&mut self.containers, self.cluster.containers());
        for own in &self.containers {
            let Some(kind) = own.kind else { continue };
            self.has_job_run |= kind.name == "job" && before.iter().all(|old| old.id != own.id);
            let has_same_data = |other: &&ListedContainer| {
                own.data.is_some() && (other.node, &other.data) == (own.node, &own.data)
            };
            if !kind.has(Several) && self.containers.iter().filter(has_same_data).count() > 1 {
                self.failed.entry(kind.name).or_insert("G3: its data has two writers".into());
            }
        }
    }

    /// Waits until `complaint` has returned `None` for all kinds for the duration `stable`. After a timeout, returns the
    /// remaining complaints.
    fn wait_for_all(
        &mut self,
        stable: Duration,
        complaint: impl Fn(&Self, &ServiceKind) -> Option<String>,
    ) -> FailedKinds {
        let began_at = SystemClock.monotonic();
        let mut complained_at = began_at;
        loop {
            self.look();
            let open = KINDS.iter().filter(|kind| !self.failed.contains_key(kind.name));
            let complaints: FailedKinds =
                open.filter_map(|kind| Some((kind.name, complaint(self, kind)?))).collect();
            let now = SystemClock.monotonic();
            match complaints.is_empty() {
                true if now.since(complained_at) >= stable => return complaints,
                true => {}
                false if now.since(began_at) >= RECOVERY_TIME_MAX => return complaints,
                false => complained_at = now,
            }
        }
    }

    fn check(&mut self, stable: Duration, complaint: impl Fn(&Self, &ServiceKind) -> Option<String>) {
        let complaints = self.wait_for_all(stable, complaint);
        self.failed.extend(complaints);
    }

    /// Returns why the service does not work for its clients.
    fn fault(&self, kind: &ServiceKind) -> Option<String> {
        if kind.name == "job" {
            return (!self.has_job_run).then(|| "G17: it no longer runs".into());
        }
        let client = self.clients.of(kind.name);
        let Some(page) = &client.page else {
            return Some(format!(
                "G17: it does not respond: {}",
                client.failures.last().map_or("", String::as_str)
            ));
        };
        let requested =
            std::fs::read_to_string(self.cluster.project().join(kind.version_file()?)).unwrap_or_default();
        (page.version != requested.trim())
            .then(|| format!("G17: it runs version {} instead of {}", page.version, requested.trim()))
    }

    /// Returns why an event would not reach the kind as intended.
    fn misplacement(&self, kind: &ServiceKind) -> Option<String> {
        let wanted = match kind.name {
            "process" | "job" | "idle" => return None,
            "global" => self.cluster.nodes,
            "replicas" => 3,
            _ if kind.has(Rollout) || kind.has(Several) => 2,
            _ => 1,
        };
        let nodes: Vec<_> = self.containers_of(kind).map(|container| container.node).collect();
        (nodes.len() != wanted || !nodes.contains(&self.cluster.target))
            .then(|| format!("it runs on {nodes:?}"))
    }

    fn check_doctor(&mut self) {
        self.check(Duration::ZERO, |all, kind| match (all.fault(kind), all.problem_of(kind)) {
            (Some(_), None) => Some("G12: it does not work, and `doctor` does not name it".into()),
            (None, Some(problem)) => {
                Some(format!("G12: it works, but `doctor` reports {}", problem["Summary"]))
            }
            _ => None,
        });
    }

    fn check_survivors(
        &mut self,
        event: &TableEvent,
        before: Vec<(Option<String>, ListedContainer)>,
        process: Option<String>,
    ) {
        let ended =
            before.into_iter().filter(|(time, container)| self.cluster.start_time(container) != *time);
        let mut ended: Vec<_> =
            ended.filter_map(|(_, container)| Some((container.kind?, container.node))).collect();
        if self.run_of_process() != process {
            ended.extend(ServiceKind::named("process").zip(Some(self.cluster.target)));
        }
        for (kind, node) in ended {
            if !event.may_end(kind, node == self.cluster.target, self.cluster.shape) {
                self.failed.entry(kind.name).or_insert(format!("G16: its task on n{node} was stopped"));
            }
        }
    }

    /// Runs the commands that `doctor` names for the services that may wait.
    fn follow_advice(&mut self, event: &TableEvent) {
        let waits = |all: &Self, kind: &ServiceKind| {
            event.reason_to_wait(kind).is_some() && all.fault(kind).is_some()
        };
        let mut followed = BTreeSet::new();
        for _ in 0..ADVICE_ROUNDS_MAX {
            let fixes: BTreeSet<_> =
                KINDS.iter().filter(|kind| waits(self, kind)).filter_map(|kind| self.fix_of(kind)).collect();
            if fixes.is_subset(&followed) {
                break;
            }
            for fix in fixes.difference(&followed) {
                let _ = self.cluster.run(fix); // only the effect counts
            }
            followed.extend(fixes);
            self.wait_for_all(Duration::ZERO, |all, kind| {
                (waits(all, kind) && all.fix_of(kind).is_none_or(|fix| followed.contains(&fix)))
                    .then(String::new)
            });
        }
        for kind in KINDS {
            if waits(self, kind) {
                self.failed
                    .entry(kind.name)
                    .or_insert("G17: `doctor` names no command that ends its wait".into());
            }
        }
    }

    fn check_clients(&mut self, event: &TableEvent) {
        for kind in KINDS {
            let mut client = self.clients.of(kind.name);
            let lost_rows = std::mem::take(&mut client.lost_rows);
            if lost_rows > 0 && !event.may_lose_rows(kind, self.cluster.shape) {
                self.failed.insert(kind.name, format!("G2: {lost_rows} acknowledged rows are missing"));
            }
            if let Some(first) =
                client.failures.first().filter(|_| !event.may_lose_requests(kind, self.cluster.shape))
            {
                self.failed
                    .entry(kind.name)
                    .or_insert(format!("G6: {} requests are lost: {first}", client.failures.len()));
            }
        }
    }

    fn problem_of(&self, kind: &ServiceKind) -> Option<Value> {
        let name = format!("{STACK}_{}", kind.name);
        let problems = self.cluster.problems().ok()?;
        items(&problems)
            .find(|problem| problem["Object"]["Name"] == *name && problem["Severity"] == "error")
            .cloned()
    }

    fn fix_of(&self, kind: &ServiceKind) -> Option<String> {
        let problem = self.problem_of(kind)?;
        let command = &problem["Command"];
        // If the next command only inspects the problem, the text can name another one.
        let fix = text(&command["Label"]).starts_with("Fix").then(|| text(&command["Line"]));
        fix.or(text(&problem["Effect"]).split('`').nth(1)).map(Into::into)
    }

    fn containers_of(&self, kind: &ServiceKind) -> impl Iterator<Item = &ListedContainer> {
        self.containers.iter().filter(|container| container.kind.is_some_and(|found| found.name == kind.name))
    }

    fn run_of_process(&self) -> Option<String> {
        self.clients.of("process").page.as_ref().map(|page| page.run.clone())
    }
}
