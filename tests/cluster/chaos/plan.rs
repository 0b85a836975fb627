//! Random plans of faults. A seed always gives the same plan, although the processes behave differently in each run.

use std::time::Duration;

use model::random::{Random, SeededRandom};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChaosFault {
    /// The daemon of this node is killed with SIGKILL. It starts again when the fault ends.
    Killed(usize),
    /// The daemon of this node is paused with SIGSTOP. It continues when the fault ends.
    Paused(usize),
    /// The network cable of this node is unplugged, so that the node sees that its link is down.
    Unplugged(usize),
    /// These two nodes are separated from all others. Packets between the two groups are lost without an error.
    Partitioned(usize, usize),
    /// This node can send packets, but receives none.
    ReceivesNothing(usize),
    /// The wall clock of this node jumps by this number of seconds, and back when the fault ends.
    ClockSet(usize, i64),
    /// The disk of this node is full.
    NoSpace(usize),
    /// The disk of this node hangs: all writes block until the fault ends.
    DiskHangs(usize),
    /// The Docker Engine of this node is killed together with its containers. It starts again when the fault ends.
    EngineKilled(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChaosEvent {
    Begins(ChaosFault),
    Ends(ChaosFault),
}

const PAUSE_MAX: f64 = 4.0;
const LENGTH_MAX: f64 = 8.0;

/// Returns the start and the end of each fault, in chronological order. Each node has at most one fault at a time, and
/// so has the network. Several nodes can have a fault at the same time, so that the managers sometimes lose their
/// quorum. Only the last `engines` nodes have a Docker Engine.
pub fn plan(seed: u64, nodes: usize, engines: usize, length: Duration) -> Vec<(Duration, ChaosEvent)> {
    let mut random = SeededRandom::new(seed, "chaos");
    // Time until which each node has a fault. An additional last entry is for faults of the network.
    let mut busy_until = vec![Duration::ZERO; nodes + 1];
    let mut events = Vec::new();
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_secs_f64(PAUSE_MAX * random.fraction());
        let ends = at + Duration::from_secs_f64(0.2 + LENGTH_MAX * random.fraction());
        if ends > length {
            break;
        }
        let node = below(&mut random, nodes);
        let other = (node + 1 + below(&mut random, nodes - 1)) % nodes;
        let seconds = below(&mut random, 7_200) as i64 - 3_600;
        let fault = match below(&mut random, 9) {
            0 => ChaosFault::Killed(node),
            1 => ChaosFault::Paused(node),
            2 => ChaosFault::Unplugged(node),
            3 => ChaosFault::Partitioned(node, other),
            4 => ChaosFault::ReceivesNothing(node),
            5 => ChaosFault::ClockSet(node, seconds),
            6 => ChaosFault::NoSpace(node),
            7 => ChaosFault::DiskHangs(node),
            _ if node >= nodes - engines => ChaosFault::EngineKilled(node),
            _ => continue,
        };
        let cables = matches!(fault, ChaosFault::Partitioned(..) | ChaosFault::Unplugged(_));
        let busy = &mut busy_until[if cables { nodes } else { node }];
        if *busy <= at {
            *busy = ends;
            events.extend([(at, ChaosEvent::Begins(fault)), (ends, ChaosEvent::Ends(fault))]);
        }
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

pub fn below(random: &mut SeededRandom, bound: usize) -> usize {
    (random.fraction() * bound as f64) as usize
}

#[test]
fn plan_depends_only_on_the_seed_and_ends_all_faults() {
    let length = Duration::from_secs(60);
    for seed in 0..200 {
        let events = plan(seed, 5, 2, length);
        assert_eq!(events, plan(seed, 5, 2, length));
        let mut open = Vec::new();
        for (at, event) in events {
            assert!(at <= length);
            match event {
                ChaosEvent::Begins(fault) => open.push(fault),
                ChaosEvent::Ends(fault) => open.retain(|other| *other != fault),
            }
        }
        assert!(open.is_empty(), "seed {seed}: {open:?}");
    }
    assert_ne!(plan(1, 5, 2, length), plan(2, 5, 2, length));
}
