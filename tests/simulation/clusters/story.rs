//! Random operations and faults at any time. At the end, all faults are repaired, and the cluster must recover.

use std::time::Duration;

use model::limits::DECISION_TASKS_MAX;
use model::object::{NodeAvailability, NodeId, ServiceId, TaskState};
use model::random::SeededRandom;

use super::cluster::{NODES, SimulatedCluster};
use super::operations::{GOOD, owned};
use crate::invariants::{nothing_is_lost, payloads_stay_close, the_mesh_is_known};
use crate::world::{PlantedBug, ProposalFaults, RandomChoices};

const ACTS: usize = 40;
/// Maximum time until the cluster must have recovered after all faults have ended.
const MEND_TIME_MAX: Duration = Duration::from_secs(600);
/// Time for which the cluster must remain healthy after its recovery.
const STAYS_WELL: Duration = Duration::from_secs(20);

pub struct ClusterStory {
    pub cluster: SimulatedCluster,
    pub random: SeededRandom,
    pub services: Vec<ServiceId>,
    pub named: usize,
}

/// Runs the operations and faults of a seed. Returns the log of events, or an error with the violated invariant.
pub fn run_story(seed: u64, tamper: PlantedBug) -> Result<Vec<String>, String> {
    let cluster = SimulatedCluster::new(seed, tamper);
    let mut story =
        ClusterStory { cluster, random: SeededRandom::new(seed, "story"), services: Vec::new(), named: 0 };
    story.cluster.world.faults.written_anyway = 2;
    story.cluster.world.faults.failing = [0, 4, 12, 40][(seed % 4) as usize];
    story.cluster.doubled = [0, 0, 10, 40][(seed / 4 % 4) as usize];
    story.cluster.world.settings.tasks_max =
        [DECISION_TASKS_MAX, 1, DECISION_TASKS_MAX, 3, 7][(seed % 5) as usize];
    story.make_payloads();
    story.make_network();
    for _ in 0..ACTS {
        story.act();
        if story.cluster.broken.is_some() {
            return Err(story.failure());
        }
    }
    story.mend();
    story.expect_well()
}

impl ClusterStory {
    /// Performs one random operation or fault, and runs the cluster for a random time.
    fn act(&mut self) {
        let node = NodeId(self.random.below(NODES as usize) as u128 + 1);
        match self.random.below(21) {
            0..=3 if self.services.len() < 5 => self.create(),
            0..=6 => self.change(),
            7 => self.roll_back(),
            8 => {
                let to = self.random.pick(&[
                    NodeAvailability::Active,
                    NodeAvailability::Pause,
                    NodeAvailability::Drain,
                ]);
                self.edit_node(node, |node| node.spec.availability = to);
            }
            9 => {
                let zone = self.random.pick(&["a", "b"]);
                self.edit_node(node, |node| drop(node.spec.labels.insert("zone".into(), zone.into())));
            }
            10 => self.remove_or_spread(),
            11 | 12 => self.hurt_machine(node),
            13 | 14 => self.start_machine(node),
            15 => self.cut(node),
            16 => {
                self.cluster.note(format_args!("session of node {} lost", node.0));
                self.cluster.break_link(node);
            }
            17 => {
                let gap = Duration::from_millis(self.random.pick(&[0, 500, 3_000]));
                self.cluster.lose_leader(gap);
            }
            18 => self.kill_task(),
            19 => self.rotate(),
            _ => {
                let away = self.random.below(3) == 0;
                self.cluster.note(format_args!("container runtime of node {} unavailable: {away}", node.0));
                self.cluster.machines[&node].engine.set_away(away);
            }
        }
        let pause = Duration::from_millis(self.random.pick(&[50, 200, 1_000, 1_000, 3_000, 6_000]));
        self.cluster.run(pause);
    }

    fn hurt_machine(&mut self, node: NodeId) {
        let how = self.random.below(4);
        let torn = self.random.below(60) as u64;
        let now = self.cluster.world.elapsed();
        self.cluster.note(format_args!("node {}: fault {how}", node.0));
        let machine = self.cluster.machines.get_mut(&node).expect("the machine exists");
        match how {
            0 | 1 => machine.kill_daemon(now),
            2 => machine.crash(now, torn),
            _ => {
                machine.crash(now, 0);
                machine.lose_disk();
            }
        }
        if self.random.below(2) == 0 {
            let away = Duration::from_millis(self.random.pick(&[50, 400, 5_000]));
            self.cluster.run(away);
            self.start_machine(node);
        }
    }

    fn start_machine(&mut self, node: NodeId) {
        let now = self.cluster.world.elapsed();
        let machine = self.cluster.machines.get_mut(&node).expect("the machine exists");
        if !machine.is_up() {
            machine.start(now);
            self.cluster.note(format_args!("node {} started", node.0));
        }
    }

    fn cut(&mut self, node: NodeId) {
        let link = self.cluster.links.get_mut(&node).expect("every node has a link");
        link.is_cut = !link.is_cut;
        let is_cut = link.is_cut;
        self.cluster.note(format_args!("node {} disconnected: {is_cut}", node.0));
    }

    fn kill_task(&mut self) {
        let tables = self.cluster.world.store.snapshot();
        let running: Vec<_> =
            tables.tasks.iter().filter(|task| task.status.state == TaskState::Running).collect();
        if !running.is_empty() {
            let task = running[self.random.below(running.len())];
            self.cluster.note(format_args!("task {} killed", task.id));
            let machine = task.node.and_then(|node| self.cluster.machines.get(&node));
            machine.into_iter().for_each(|machine| machine.end(task.id, 137));
        }
    }

    /// Ends all faults, and changes all services so that their tasks can run.
    fn mend(&mut self) {
        self.cluster.world.faults = ProposalFaults::default();
        self.cluster.doubled = 0;
        self.cluster.note("all faults repaired");
        let nodes: Vec<NodeId> = self.cluster.machines.keys().copied().collect();
        for node in nodes {
            self.start_machine(node);
            self.cluster.machines[&node].engine.set_away(false);
            self.cluster.links.get_mut(&node).expect("every node has a link").is_cut = false;
            self.edit_node(node, |node| node.spec.availability = NodeAvailability::Active);
        }
        for id in self.services.clone() {
            self.update_service(id, |spec| {
                spec.task.placement.constraints.clear();
                // If the container runtime was unavailable for long, its node may wait longer than this deadline before
                // it tries again. The update would then fail and return to a spec that cannot run on every node.
                if let Some(update) = &mut spec.update {
                    update.progress_deadline = None;
                }
                if !spec.mode.is_job() {
                    spec.task.container.env = owned(GOOD[0]);
                }
            });
        }
    }

    fn expect_well(mut self) -> Result<Vec<String>, String> {
        let until = self.cluster.world.elapsed() + MEND_TIME_MAX;
        let mut well_since = None;
        loop {
            self.cluster.run(Duration::from_secs(1));
            if self.cluster.broken.is_some() {
                return Err(self.failure());
            }
            let now = self.cluster.world.elapsed();
            let tables = self.cluster.world.store.snapshot();
            let is_well = nothing_is_lost::check(&tables, self.services.len(), &self.cluster.truths());
            let has_files = || {
                let mut holdings = self.cluster.holdings().into_iter();
                holdings.try_for_each(|holding| payloads_stay_close::check_at_rest(&tables, &holding))
            };
            let is_in_mesh = || {
                let mut meshes = self.cluster.meshes().into_iter();
                meshes.try_for_each(|(node, known)| the_mesh_is_known::check(&tables, node, &known))
            };
            match is_well.and_then(|()| has_files()).and_then(|()| is_in_mesh()) {
                Ok(()) if now >= *well_since.get_or_insert(now) + STAYS_WELL => {
                    return Ok(std::mem::take(&mut self.cluster.trace));
                }
                Ok(()) => {}
                Err(error) if now >= until => {
                    self.cluster.broken = Some(error);
                    return Err(self.failure());
                }
                Err(_) => well_since = None,
            }
        }
    }

    fn failure(&mut self) -> String {
        let trace = &self.cluster.trace;
        let shown = std::env::var("SWARM_SIM_TRACE").ok().and_then(|lines| lines.parse().ok()).unwrap_or(60);
        let last = trace[trace.len().saturating_sub(shown)..].join("\n");
        let broken = self.cluster.broken.clone().unwrap_or_default();
        format!("{last}\nat {} ms: {broken}", self.cluster.world.elapsed().as_millis())
    }
}
