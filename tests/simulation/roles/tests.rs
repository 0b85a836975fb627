//! Requested roles are applied, and the Raft group survives random changes and faults.

use harness::sample;
use model::object::NodeRole;

use super::RoleSimulation;
use crate::world::durations::DurationSummary;
use crate::world::{RandomChoices, ms, seconds, seeds};

#[test]
fn requested_roles_are_applied() {
    println!("managers, workers   time until a requested role is applied");
    seeds(1, |seed| {
        for (managers, workers) in [(1, 2), (3, 4), (5, 2)] {
            let mut took = Vec::new();
            let mut roles = RoleSimulation::new(seed, managers, workers);
            for _ in 0..20 {
                let machine = roles.world.random.below(managers + workers);
                let role =
                    if roles.world.random.below(2) == 0 { NodeRole::Manager } else { NodeRole::Worker };
                roles.request_role(machine, role);
                let done = roles.run_until(seconds(10), |roles| roles.unfulfilled().is_empty());
                took.push(done.unwrap_or_else(|| panic!("after 10 s: {:?}", roles.unfulfilled())));
            }
            let took = DurationSummary::new(took);
            println!("{managers:>8}, {workers:>7}   {}", took.line());
            assert!(took.worst() <= seconds(4), "{:?}", took.worst());
        }
    });
}

#[test]
fn raft_group_survives_random_role_changes() {
    seeds(sample::rounds(10, 30), |seed| {
        for (managers, workers) in [(1, 3), (3, 3), (5, 3)] {
            let mut roles = RoleSimulation::new(seed, managers, workers);
            roles.refused_percent = 10.0;
            roles.late_percent = 15.0;
            let mut happened = [0; 8];
            for _ in 0..150 {
                happened[random_role_event(&mut roles)] += 1;
                let wait = roles.world.random.below(2_500) as u64;
                roles.run(ms(wait));
            }
            roles.refused_percent = 0.0;
            roles.late_percent = 0.0;
            let gone = |roles: &RoleSimulation| {
                (0..roles.machines.len()).find(|machine| !roles.machines[*machine].up)
            };
            while let Some(machine) = gone(&roles) {
                roles.restart(machine, false);
            }
            // A membership change can complete after its step has timed out. Only the next full pass of the leader
            // notices this.
            let took = roles.run_until(seconds(120), |roles| roles.unfulfilled().is_empty());
            assert!(took.is_some(), "{managers}, {workers}: {:#?}", roles.unfulfilled());
            let done = roles.steps.0 - roles.steps.1;
            assert!(done >= 10, "too few steps for a meaningful test: {:?} {happened:?}", roles.steps);
        }
    });
}

/// Performs a random operation or fault and returns its kind, or 0 if it had no effect.
fn random_role_event(roles: &mut RoleSimulation) -> usize {
    let machine = roles.world.random.below(roles.machines.len());
    let kind = roles.world.random.below(12);
    let came_of_it = match kind {
        0..=2 => roles.request_role(machine, NodeRole::Manager),
        3..=5 => roles.request_role(machine, NodeRole::Worker),
        6 if roles.machines[machine].up => {
            roles.crash(machine);
            true
        }
        7 | 8 => {
            let gone = (0..roles.machines.len()).find(|machine| !roles.machines[*machine].up);
            gone.into_iter().for_each(|machine| roles.restart(machine, kind == 8));
            gone.is_some()
        }
        9 if roles.is_leader(machine) => {
            roles.lose_leader();
            true
        }
        10 if roles.machines.len() < 14 => {
            roles.join(if machine < 4 { NodeRole::Manager } else { NodeRole::Worker });
            true
        }
        11 => roles.remove(machine),
        _ => false,
    };
    match kind {
        _ if !came_of_it => 0,
        0..=2 => 1,
        3..=5 => 2,
        _ => kind.min(9) - 3,
    }
}
