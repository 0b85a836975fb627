//! The control loop of one term as a state machine: what to decide and when, and what follows from a write.
//!
//! Pure. It reads the store and its change feed, but never writes to them.
//!
//! ```text
//! idle ──event, change in the store, or `next_at`──▶ pass ──no topic is left──▶ idle
//! pass ──`next_topic`, `decide`──▶ writing ──`proposal_ended` for each proposal──▶ pass
//! ```
//!
//! A pass makes at most one decision for each topic. Each decision begins after the proposals of the previous one have
//! ended, so that the leader's writes do not conflict with each other.

use model::limits::CONTROL_RETRY;
use model::object::{Cluster, Version};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ClusterStore, FeedError, ProposedChange, Tables};

use crate::deployments::topic::DeploymentControl;
use crate::domains::topic::{CertificateControl, OrderStep};
use crate::entry::topic::EntryControl;
use crate::maintenance::node_age::NodeAgeControl;
use crate::maintenance::topic::RebootControl;
use crate::nodes::topic::NodeControl;
use crate::notifications::topic::NotificationControl;
use crate::roles::topic::RoleControl;
use crate::rollouts::topic::RolloutControl;
use crate::root_ca::topic::decide_cluster;
use crate::scaling::can_need_service;
use crate::scaling::topic::ScalingControl;
use crate::services::pass::Ctx;
use crate::services::planner::Planner;
use crate::topic::{
    ControlDecision, ControlEvent, ControlReason, ControlSettings, ControlTopic, ControlView, EffectEvent,
    SessionEvent, SessionId,
};
use crate::volumes::topic::VolumeJobControl;

pub struct ControlMachine {
    settings: ControlSettings,
    /// Events for the next pass. They must not affect a decision that is being written. The caller limits their number:
    /// it passes events only between passes, from bounded queues.
    inbox: Vec<ControlEvent>,
    /// All changes up to this version of the store were processed.
    processed: Version,
    /// `true` if an event or a change has arrived since the last pass began.
    is_woken: bool,
    next_pass: Monotonic,
    next_full_pass: Monotonic,
    pass: Option<ControlPass>,
    writing: Option<PendingDecision>,
    nodes: NodeControl,
    entry: EntryControl,
    roles: RoleControl,
    is_cluster_dirty: bool,
    planner: Planner,
    scaling: ScalingControl,
    rollouts: RolloutControl,
    deployments: DeploymentControl,
    volume_jobs: VolumeJobControl,
    certificates: CertificateControl,
    node_age: NodeAgeControl,
    notifications: NotificationControl,
    reboot: RebootControl,
    /// Session and number of the reports that the planner has received, but that may not be in the store yet.
    unwritten_reports: Vec<(SessionId, u64)>,
    written_reports: Vec<(SessionId, u64)>,
}

struct ControlPass {
    topics_left: std::slice::Iter<'static, ControlTopic>,
    has_failed: bool,
}

/// A decision whose proposals are being written.
struct PendingDecision {
    topic: ControlTopic,
    proposals_left: usize,
    has_failed: bool,
}

impl ControlMachine {
    /// Creates the state of a new leader. Its first pass is due immediately and checks all objects.
    pub fn new(settings: ControlSettings, tables: &Tables, now: Monotonic) -> Self {
        Self {
            settings,
            inbox: Vec::new(),
            processed: tables.version,
            is_woken: false,
            next_pass: now,
            next_full_pass: now,
            pass: None,
            writing: None,
            nodes: NodeControl::new(settings.me.node, now),
            entry: EntryControl::default(),
            roles: RoleControl::default(),
            is_cluster_dirty: false,
            planner: Planner::new(tables),
            scaling: ScalingControl::new(),
            rollouts: RolloutControl::new(),
            deployments: DeploymentControl::default(),
            volume_jobs: VolumeJobControl::new(),
            certificates: CertificateControl::new(),
            node_age: NodeAgeControl::default(),
            notifications: NotificationControl::default(),
            reboot: RebootControl::default(),
            unwritten_reports: Vec::new(),
            written_reports: Vec::new(),
        }
    }

    pub fn receive(&mut self, event: ControlEvent) {
        self.inbox.push(event);
        self.is_woken = true;
    }

    /// Returns the time at which `next_topic` must be called, unless the store changes earlier. Returns `None` while
    /// proposals are being written.
    pub fn next_at(&self, now: Monotonic) -> Option<Monotonic> {
        let at = if self.is_woken || self.pass.is_some() { now } else { self.next_pass.max(now) };
        self.writing.is_none().then_some(at)
    }

    /// Begins or continues a pass, and returns the topic for which `decide` must be called. Returns `None` if the pass
    /// has ended, if no pass is due, or while proposals are being written.
    pub fn next_topic(
        &mut self,
        store: &ClusterStore,
        now: Monotonic,
        wall: Timestamp,
    ) -> Option<ControlTopic> {
        self.read_feed(store);
        if self.next_at(now)? > now {
            return None;
        }
        let mut pass = self.pass.take().unwrap_or_else(|| self.begin_pass(store, now));
        if let Some(topic) = pass.topics_left.find(|topic| self.due_at(**topic, now, wall) == Some(now)) {
            self.pass = Some(pass);
            return Some(*topic);
        }
        let due = self.settings.topics.iter().filter_map(|topic| self.due_at(*topic, now, wall));
        let earliest = if pass.has_failed { now.plus(CONTROL_RETRY) } else { now };
        self.next_pass = due.fold(self.next_full_pass, Monotonic::min).max(earliest);
        None
    }

    /// Makes the decision that `next_topic` has announced. Also returns the tables on which the decision is based.
    pub fn decide(
        &mut self,
        topic: ControlTopic,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> (ControlDecision, Tables) {
        let tables = self.processed_tables(view.store);
        let has_failed = topic == ControlTopic::Nodes && !view.has_majority;
        let decision = match topic {
            ControlTopic::Nodes => self.nodes.decide(&tables, view),
            ControlTopic::Entry => self.entry.decide(&tables, view, self.settings.me.node),
            ControlTopic::Roles => self.roles.decide(&tables, view, self.settings.me),
            ControlTopic::Cluster => {
                self.is_cluster_dirty = false;
                decide_cluster(&tables, &self.nodes, view.wall, random)
            }
            ControlTopic::Services => {
                let mut ctx = Ctx { now: view.wall, random, tasks_max: self.settings.tasks_max };
                let decision = self.planner.decide(&tables, &mut ctx);
                let reasons = decision.reasons.into_iter().map(ControlReason::Service).collect();
                ControlDecision { proposals: decision.proposals, reasons, ..ControlDecision::default() }
            }
            ControlTopic::Scaling => self.scaling.decide(&tables, view),
            ControlTopic::Rollouts => self.rollouts.decide(&tables, view),
            ControlTopic::Deployments => self.deployments.decide(&tables, view),
            ControlTopic::VolumeJobs => self.volume_jobs.decide(&tables, view, random),
            ControlTopic::Certificates => self.certificates.decide(&tables, view, random),
            ControlTopic::Reboot => self.reboot.decide(&tables, view, self.settings.me.node),
            ControlTopic::NodeAge => self.node_age.decide(&tables, view, self.settings.me.node),
            ControlTopic::Notifications => self.notifications.decide(&tables, view, random),
        };
        self.writing = Some(PendingDecision { topic, proposals_left: decision.proposals.len(), has_failed });
        self.end_decision_if_written();
        (decision, tables)
    }

    /// Records the result of a proposal of the last decision. `is_written` must be `false` if the result is unknown.
    pub fn proposal_ended(&mut self, store: &ClusterStore, changes: &[ProposedChange], is_written: bool) {
        let Some(writing) = &mut self.writing else { return };
        writing.proposals_left -= 1;
        match writing.topic {
            _ if is_written => {}
            ControlTopic::Nodes | ControlTopic::Roles | ControlTopic::Cluster => writing.has_failed = true,
            ControlTopic::Services => {
                writing.has_failed = true;
                self.planner.proposal_failed(changes);
            }
            // These topics have their own pauses, so that their failures do not delay the next pass.
            ControlTopic::Entry
            | ControlTopic::Scaling
            | ControlTopic::Rollouts
            | ControlTopic::Deployments
            | ControlTopic::NodeAge
            | ControlTopic::Notifications
            | ControlTopic::Reboot => {}
            ControlTopic::VolumeJobs => self.volume_jobs.proposal_failed(changes),
            ControlTopic::Certificates => self.certificates.proposal_failed(),
        }
        // A large decision contains more changes than the change feed keeps, so read the feed in between.
        self.read_feed(store);
        self.end_decision_if_written();
    }

    /// Removes and returns the session and number of all reports that are in the store and can be acknowledged.
    pub fn take_written_reports(&mut self) -> Vec<(SessionId, u64)> {
        std::mem::take(&mut self.written_reports)
    }

    /// Makes the next pass check all objects, and makes this pass due.
    pub fn request_full_pass(&mut self) {
        self.next_full_pass = Monotonic::default();
        self.is_woken = true;
    }

    /// Returns the version of the store up to which all changes were processed.
    pub fn processed_version(&self) -> Version {
        self.processed
    }

    pub fn planner(&self) -> &Planner {
        &self.planner
    }

    fn begin_pass(&mut self, store: &ClusterStore, now: Monotonic) -> ControlPass {
        self.is_woken = false;
        for event in std::mem::take(&mut self.inbox) {
            match event {
                ControlEvent::Session(event) => self.handle_session_event(event, now),
                ControlEvent::GossipChanged(node) => {
                    self.nodes.wake.node(node);
                    self.roles.check();
                }
                ControlEvent::GossipMissed => self.check_all_but_services(store),
                ControlEvent::Traffic { node, responds } => self.nodes.record_traffic(node, responds),
                ControlEvent::RoleStepEnded { succeeded } => self.roles.step_ended(succeeded, now),
                ControlEvent::Effect(event) => self.handle_effect_event(event, now),
            }
        }
        if now >= self.next_full_pass {
            self.next_full_pass = now.plus(self.settings.full_pass_period);
            self.planner.check_all();
            self.check_all_but_services(store);
        }
        ControlPass { topics_left: self.settings.topics.iter(), has_failed: false }
    }

    /// Returns the time of the next decision about a topic, which is at least `now`. Returns `None` if only an event
    /// can cause this decision.
    fn due_at(&self, topic: ControlTopic, now: Monotonic, wall: Timestamp) -> Option<Monotonic> {
        let at = match topic {
            ControlTopic::Nodes => self.nodes.wake.next_at(now),
            ControlTopic::Entry => self.entry.next_at(),
            ControlTopic::Roles => self.roles.next_at(),
            ControlTopic::Cluster => self.is_cluster_dirty.then_some(now),
            ControlTopic::Services if !self.unwritten_reports.is_empty() => Some(now),
            ControlTopic::Services => self.planner.next_at().map(|at| now.plus(at.since(wall))),
            ControlTopic::Scaling => self.scaling.next_at(),
            ControlTopic::Rollouts => self.rollouts.next_at(),
            ControlTopic::Deployments => self.deployments.next_at(),
            ControlTopic::VolumeJobs => self.volume_jobs.next_at(now, wall),
            ControlTopic::Certificates => self.certificates.next_at(now, wall),
            ControlTopic::NodeAge => self.node_age.next_at(),
            ControlTopic::Notifications => self.notifications.next_at(),
            ControlTopic::Reboot => self.reboot.next_at(),
        };
        at.map(|at| at.max(now))
    }

    fn end_decision_if_written(&mut self) {
        let ended = self.writing.take_if(|writing| writing.proposals_left == 0);
        let Some(PendingDecision { topic, has_failed, .. }) = ended else { return };
        match topic {
            ControlTopic::Nodes => self.nodes.decision_ended(has_failed),
            ControlTopic::Cluster => self.is_cluster_dirty |= has_failed,
            ControlTopic::Services if !has_failed => self.written_reports.append(&mut self.unwritten_reports),
            ControlTopic::Services | ControlTopic::Roles => {}
            ControlTopic::Entry
            | ControlTopic::Scaling
            | ControlTopic::Rollouts
            | ControlTopic::Deployments
            | ControlTopic::VolumeJobs
            | ControlTopic::Certificates
            | ControlTopic::NodeAge
            | ControlTopic::Notifications
            | ControlTopic::Reboot => {}
        }
        if let Some(pass) = &mut self.pass {
            pass.has_failed |= has_failed;
        }
    }

    fn handle_session_event(&mut self, event: SessionEvent, now: Monotonic) {
        if matches!(event, SessionEvent::Opened(_)) {
            self.roles.check();
        }
        if let SessionEvent::Reports { from, number, reports } = event {
            reports.into_iter().for_each(|report| self.planner.report(from.node, report));
            self.unwritten_reports.push((from, number));
        } else if let SessionEvent::Wake(service) = event {
            self.scaling.wake(service);
        } else if self.settings.topics.contains(&ControlTopic::Nodes) {
            self.nodes.handle_session_event(event, now);
        }
    }

    fn handle_effect_event(&mut self, event: EffectEvent, now: Monotonic) {
        match event {
            EffectEvent::ProblemsObserved { problems, notices } => {
                self.notifications.observed(problems, notices)
            }
            EffectEvent::Notified { target, message, result } => {
                self.notifications.delivery_ended(target, (message, result))
            }
            EffectEvent::ScaleQueried { service, result } => self.scaling.query_ended(service, result),
            EffectEvent::GateQueried { service, results } => self.rollouts.query_ended(service, results),
            EffectEvent::PathChecked { check, is_good } => self.rollouts.path_checked(check, is_good),
            EffectEvent::ReplaceProgramEnded(result) => self.node_age.program_ended(result),
            EffectEvent::EntryProgramEnded(result) => self.entry.program_ended(result, now),
            EffectEvent::JobStep { id, step } => self.volume_jobs.step_reported(id, step),
            EffectEvent::ChallengeOffered { domain, challenge } => {
                self.certificates.step_reported(domain, OrderStep::Challenge(challenge))
            }
            EffectEvent::RenewalQueried { domain, advice } => {
                self.certificates.step_reported(domain, OrderStep::Advice(advice))
            }
            EffectEvent::OrderEnded { domain, result } => {
                self.certificates.step_reported(domain, OrderStep::End(result))
            }
        }
    }

    /// Processes all changes up to the latest version of the tables, and returns these tables.
    fn processed_tables(&mut self, store: &ClusterStore) -> Tables {
        loop {
            let tables = store.snapshot();
            if tables.version <= self.processed {
                return tables;
            }
            // The change feed can be slightly behind the tables. Repeat until all changes are processed.
            self.read_feed(store);
        }
    }

    /// Processes new changes in the store, regardless of which manager has written them. If the change feed has dropped
    /// some changes, schedules a check of all objects.
    fn read_feed(&mut self, store: &ClusterStore) {
        match store.feed().changes_after(self.processed) {
            Ok((changes, version)) => {
                self.processed = version;
                self.is_woken |= !changes.is_empty();
                changes.iter().for_each(|change| self.record_change(store, change));
            }
            Err(FeedError::Behind { .. }) => {
                let tables = store.snapshot();
                self.processed = tables.version;
                self.planner.rebuild(&tables);
                self.check_all_but_services(store);
                self.is_woken = true;
            }
        }
    }

    fn record_change(&mut self, store: &ClusterStore, change: &AppliedChange) {
        self.planner.record_change(change);
        self.volume_jobs.record_change(change);
        self.deployments.record_change(change);
        if can_need_service(change) {
            self.scaling.check();
        }
        self.certificates.record_change(change);
        if let AppliedChange::Service { after, .. } = change {
            self.scaling.record_change(after.as_deref());
            self.rollouts.record_change(after.as_deref());
        } else if let AppliedChange::NotificationTarget { .. } = change {
            self.notifications.check(&store.snapshot());
        } else if let AppliedChange::Node { before, after } = change {
            let (before, after) = (before.as_deref(), after.as_deref());
            self.nodes.record_change(before, after);
            self.roles.record_change(before, after);
            self.entry.check();
            self.is_cluster_dirty = true;
        } else if let AppliedChange::Cluster { before, after } = change {
            self.is_cluster_dirty = true;
            self.entry.check();
            self.reboot.check(after.as_deref());
            self.node_age.check(after.as_deref());
            if after.as_ref().is_some_and(|cluster| cluster.node_replacement.is_some()) {
                self.roles.check(); // the leader may have to step down
            }
            let liveness = |cluster: &Cluster| cluster.spec.liveness;
            if before.as_deref().map(liveness) != after.as_deref().map(liveness) {
                self.check_all_but_services(store); // scheduled checks used the old timeouts
            }
        }
    }

    fn check_all_but_services(&mut self, store: &ClusterStore) {
        store.snapshot().nodes.iter().for_each(|node| self.nodes.wake.node(node.id));
        self.roles.check();
        self.is_cluster_dirty = true;
        self.entry.check();
        self.scaling.check();
        self.rollouts.check();
        self.deployments.check();
        self.volume_jobs.check();
        self.certificates.check();
        self.notifications.check(&store.snapshot());
        self.reboot.check(store.snapshot().cluster().map(|cluster| &**cluster));
        self.node_age.check(store.snapshot().cluster().map(|cluster| &**cluster));
    }
}
