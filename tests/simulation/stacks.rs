//! Deployments of a stack during which the leader is killed: every manager has the complete old or the complete new
//! stack, and never a mixture.
//!
//! The plan of the deployment, the planner and the stores are real. The Raft log is simulated: followers receive entries
//! one after the other, and a new leader removes entries that only the killed one had.

use api::stack_rules::{self, DeployOptions, PlanContext, StackContent};
use api::{Proposer, admit};
use control::services::{Ctx, Planner};
use harness::sample;
use model::limits::DECISION_TASKS_MAX;
use model::object::AccessRole;
use model::random::{Random, SeededRandom};
use serde_json::{Value, json};
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

use crate::world::fixtures::new_cluster;
use crate::world::{EPOCH, RandomChoices, seeds};

const STACK: &str = "shop";
const MANAGERS: usize = 3;
/// Number of random steps during a deployment. The leader is killed before one of them.
const STEPS: usize = 40;
/// Maximum number of decisions until the cluster needs no further ones.
const DECISIONS_MAX: usize = 100;

/// Divides the changes of a deployment into proposals.
type Division = fn(Vec<ProposedChange>) -> Vec<Vec<ProposedChange>>;

/// A manager with its part of the simulated Raft log.
#[derive(Default)]
struct LogReplica {
    store: ClusterStore,
    log: Vec<Proposal>,
    applied: usize,
}

struct DeploymentSimulation {
    managers: [LogReplica; MANAGERS],
    leader: usize,
    killed: Option<usize>,
    random: SeededRandom,
    division: Division,
}

impl DeploymentSimulation {
    /// Creates a cluster with the first version of the stack.
    fn new(seed: u64, division: Division) -> Self {
        let random = SeededRandom::new(seed, "stacks");
        let mut simulation = Self { managers: Default::default(), leader: 0, killed: None, random, division };
        let cluster = new_cluster();
        let proposal = simulation.proposal(vec![ProposedChange::Cluster(ObjectWrite::create(cluster))]);
        simulation.managers[0].log.push(proposal);
        simulation.settle();
        simulation.deploy(1);
        simulation
    }

    fn proposal(&mut self, changes: Vec<ProposedChange>) -> Proposal {
        Proposal { id: self.random.next_u64() | 1, at: EPOCH, changes }
    }

    /// Returns the proposals that deploy this version. There are none if the cluster already has it.
    fn plan(&mut self, version: u64) -> Vec<Proposal> {
        let request = serde_json::from_value(request(version)).expect("a valid request");
        let content = StackContent::from_request(STACK, request).expect("a valid stack");
        let options = DeployOptions { prune: true, ..DeployOptions::default() };
        let tables = self.managers[self.leader].store.snapshot();
        let random = &mut self.random;
        let context = PlanContext { role: AccessRole::Operator, author: "alice", now: EPOCH, random };
        let planned = stack_rules::deploy(&tables, STACK, &content, options, context);
        let (mut changes, _) = planned.expect("the stack can be deployed");
        let proposer =
            Proposer { role: AccessRole::Operator, stacks: Default::default(), author: "alice".into() };
        admit(&proposer, &tables, &mut changes).expect("an operator may deploy the stack");
        let parts = if changes.is_empty() { Vec::new() } else { (self.division)(changes) };
        parts.into_iter().map(|changes| self.proposal(changes)).collect()
    }

    /// Deploys this version without faults.
    fn deploy(&mut self, version: u64) {
        let proposals = self.plan(version);
        self.managers[self.leader].log.extend(proposals);
        self.settle();
    }

    /// Deploys this version, and kills the leader at a random moment.
    fn deploy_with_killed_leader(&mut self, version: u64) {
        let proposals = self.plan(version);
        let sent_at = self.random.below(STEPS / 4);
        let killed_at = self.random.below(STEPS / 2);
        // If another manager forwards the request, it sends the proposal again after it has lost the leader.
        let is_forwarded = self.random.below(2) == 0;
        for step in 0..STEPS {
            if step == killed_at {
                self.kill_leader();
            }
            let is_lost = self.killed.is_some() && !is_forwarded;
            if !is_lost && (step == sent_at || (step == killed_at && step > sent_at)) {
                self.managers[self.leader].log.extend(proposals.iter().cloned());
            }
            self.step();
        }
        self.restart_killed();
        self.settle();
    }

    /// Kills the leader. The follower with the longest log is the next leader.
    fn kill_leader(&mut self) {
        let killed = self.leader;
        let others = (0..MANAGERS).filter(|manager| *manager != killed);
        self.leader = others.max_by_key(|manager| self.managers[*manager].log.len()).expect("two followers");
        self.killed = Some(killed);
    }

    /// Starts the killed manager again. It removes the entries that the new leader does not have.
    fn restart_killed(&mut self) {
        let Some(killed) = self.killed.take() else { return };
        let leader_log = &self.managers[self.leader].log;
        let is_same = |(own, other): &(&Proposal, &Proposal)| own.id == other.id;
        let common = self.managers[killed].log.iter().zip(leader_log).take_while(is_same).count();
        assert!(common >= self.managers[killed].applied, "the simulated log lost a committed entry");
        self.managers[killed].log.truncate(common);
    }

    /// Performs a random step of a random manager, if possible.
    fn step(&mut self) {
        let manager = self.random.below(MANAGERS);
        let action = self.random.below(3);
        if self.killed == Some(manager) {
            return;
        }
        match action {
            0 if manager == self.leader => drop(self.decide()),
            0 | 1 => self.receive_entry(manager),
            _ => self.apply_entry(manager),
        }
    }

    fn receive_entry(&mut self, manager: usize) {
        let next = self.managers[manager].log.len();
        if let Some(entry) = self.managers[self.leader].log.get(next).cloned() {
            self.managers[manager].log.push(entry);
        }
    }

    /// Applies the next entry that a majority of the managers has.
    fn apply_entry(&mut self, manager: usize) {
        let running = (0..MANAGERS).filter(|manager| self.killed != Some(*manager));
        let mut lengths: Vec<usize> = running.map(|manager| self.managers[manager].log.len()).collect();
        lengths.sort_by_key(|length| std::cmp::Reverse(*length));
        let replica = &mut self.managers[manager];
        if replica.applied < lengths[MANAGERS / 2] {
            let entry = replica.log.get(replica.applied).cloned();
            let Some(entry) = entry else { return };
            replica.applied += 1;
            // A rejected proposal changes nothing, which is a possible result of a deployment.
            let _ = replica.store.apply(replica.applied as u64, entry);
        }
    }

    /// Lets the leader create and change tasks. Returns `false` if there is nothing to decide.
    fn decide(&mut self) -> bool {
        let leader = &mut self.managers[self.leader];
        if leader.applied < leader.log.len() {
            return false;
        }
        let tables = leader.store.snapshot();
        let mut context = Ctx { now: EPOCH, random: &mut self.random, tasks_max: DECISION_TASKS_MAX };
        let decision = Planner::new(&tables).decide(&tables, &mut context);
        let proposals: Vec<_> =
            decision.proposals.into_iter().map(|changes| self.proposal(changes)).collect();
        let is_needed = !proposals.is_empty();
        self.managers[self.leader].log.extend(proposals);
        is_needed
    }

    /// Runs the cluster until all managers have applied all entries and the leader has nothing to decide.
    fn settle(&mut self) {
        for _ in 0..DECISIONS_MAX {
            let length = self.managers[self.leader].log.len();
            for _ in 0..length {
                (0..MANAGERS).for_each(|manager| self.receive_entry(manager));
            }
            for _ in 0..length {
                (0..MANAGERS).for_each(|manager| self.apply_entry(manager));
            }
            if !self.decide() {
                return;
            }
        }
        panic!("decisions cause each other endlessly");
    }

    /// Describes the stack on each manager.
    fn stacks(&self) -> [Vec<String>; MANAGERS] {
        self.managers.each_ref().map(|manager| describe(&manager.store))
    }
}

/// Returns the request for a version of the stack. Each version changes all objects, and replaces a service.
fn request(version: u64) -> Value {
    let service = |name: &str| {
        let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0", "Mode": 0o444});
        json!({"Spec": {
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": format!("app:{version}"),
                    "Secrets": [{"File": file("key"), "SecretName": "shop_key"}],
                    "Configs": [{"File": file("/conf"), "ConfigName": "shop_conf"}],
                },
                "Networks": [{"Target": format!("shop_net{version}")}],
            },
        }})
    };
    let replaced = format!("shop_only{version}");
    let services = ["shop_web", "shop_api", "shop_db", &replaced].map(service);
    let data = if version == 1 { "YQ==" } else { "Yg==" };
    json!({
        "Networks": [{"Name": format!("shop_net{version}"), "Driver": "overlay"}],
        "Secrets": [{"Name": "shop_key", "Data": data}],
        "Configs": [{"Name": "shop_conf", "Data": data}],
        "Services": services,
    })
}

/// Describes all objects of the stack, without their random IDs.
fn describe(store: &ClusterStore) -> Vec<String> {
    let tables = store.snapshot();
    let mut objects: Vec<String> =
        tables.networks.iter().map(|network| format!("network {}", network.spec.name)).collect();
    objects.extend(tables.payloads.iter().map(|payload| {
        let newest = payload.newest();
        format!("{} {} {} {:?}", payload.kind, payload.spec.name, newest.number, newest.data.reveal())
    }));
    objects.extend(tables.services.iter().filter(|service| !service.removed).map(|service| {
        let container = &service.spec().task.container;
        let files = container.secrets.iter().chain(&container.configs);
        let versions: Vec<u64> = files.map(|file| file.version).collect();
        format!("service {} {} {versions:?}", service.name(), container.image)
    }));
    objects.extend(tables.revisions_of_stack(STACK).iter().map(|revision| {
        let services: Vec<String> = revision
            .services
            .iter()
            .map(|spec| format!("{} {}", spec.name, spec.task.container.image))
            .collect();
        format!("revision {} {:?} {services:?}", revision.number, revision.payloads)
    }));
    objects.sort();
    objects
}

/// Returns the complete old and new stack.
fn complete_stacks() -> [Vec<String>; 2] {
    let mut simulation = DeploymentSimulation::new(1, |changes| vec![changes]);
    let [old, ..] = simulation.stacks();
    simulation.deploy(2);
    let [new, ..] = simulation.stacks();
    [old, new]
}

#[test]
fn stack_is_old_or_new_if_the_leader_is_killed_during_a_deployment() {
    let expected = complete_stacks();
    let results = std::cell::Cell::new([0, 0]);
    seeds(sample::rounds(100, 1_000), |seed| {
        let mut simulation = DeploymentSimulation::new(seed, |changes| vec![changes]);
        simulation.deploy_with_killed_leader(2);
        let found = simulation.stacks();
        let result = expected.iter().position(|stack| *stack == found[0]);
        let result = result.unwrap_or_else(|| panic!("a mixture: {:#?}", found[0]));
        assert!(found.iter().all(|stack| *stack == found[0]), "the managers differ: {found:#?}");
        let mut counts = results.get();
        counts[result] += 1;
        results.set(counts);
        simulation.deploy(2);
        assert_eq!(simulation.stacks()[0], expected[1], "the same deployment again completes the stack");
    });
    let [old, new] = results.get();
    eprintln!("leader killed during a deployment: {old} old stacks, {new} new stacks");
    assert!(old + new < 50 || (old > 0 && new > 0), "the kills must affect some deployments, but not all");
}

#[test]
fn mixture_is_detected_if_a_deployment_consists_of_several_proposals() {
    let one_by_one: Division = |changes| changes.into_iter().map(|change| vec![change]).collect();
    let expected = complete_stacks();
    let is_mixture = |seed| {
        let mut simulation = DeploymentSimulation::new(seed, one_by_one);
        simulation.deploy_with_killed_leader(2);
        !expected.contains(&simulation.stacks()[0])
    };
    let mixtures = (1..=50).filter(|seed| is_mixture(*seed)).count();
    assert!(mixtures > 0 && mixtures < 50, "{mixtures} of 50 seeds resulted in a mixture");
}
