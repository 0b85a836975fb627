//! Checks whether operations on registers are linearizable: they behave as if each operation took effect at a single
//! point in time between its start and its end.
//!
//! The algorithm is that of Wing and Gong, with Lowe's just-in-time linearization. It processes all starts and ends in
//! their real order, and tracks all possible configurations: the value of the register, and the pending operations that
//! have already taken effect. When an operation ends, the algorithm applies pending operations to each configuration
//! until this operation has taken effect. Configurations in which this is impossible are dropped. If none is left, the
//! history is not linearizable. The memory use depends on the number of concurrent operations, not on the length of the
//! history.
//!
//! Three rules limit the number of configurations:
//! - A read takes effect as soon as the register has the value that it returned. A read changes nothing, so an earlier
//!   effect is never worse.
//! - A write with an unknown result is ignored if no operation has seen its value.
//! - An operation that has taken effect in every configuration is no longer tracked.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use crate::history::{NOTHING, RegisterCall, RegisterOperation, RegisterOutcome, RegisterValue};

/// Maximum number of configurations. A history that exceeds it causes an error instead of an endless test.
const CONFIGURATIONS_MAX: usize = 1 << 20;
/// Maximum number of earlier and concurrent operations in an error message.
const SHOWN: usize = 12;

/// Operation that makes a history non-linearizable.
#[derive(Debug)]
pub struct LinearizabilityViolation {
    pub reason: String,
    /// Operation that is impossible in every configuration.
    pub operation: RegisterOperation,
    /// Last earlier and concurrent operations on the same key.
    pub around: Vec<RegisterOperation>,
}

impl fmt::Display for LinearizabilityViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:\n  {}", self.reason, self.operation)?;
        writeln!(f, "on that key, before it and at the same time:")?;
        for operation in &self.around {
            writeln!(f, "  {operation}")?;
        }
        Ok(())
    }
}

impl std::error::Error for LinearizabilityViolation {}

/// Checks the operations of each key separately. A history is linearizable if and only if the operations of each key
/// are.
pub fn check(operations: &[RegisterOperation]) -> Result<(), Box<LinearizabilityViolation>> {
    let mut keys: BTreeMap<&str, Vec<&RegisterOperation>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys.into_values().try_for_each(|operations| check_key(&operations))
}

/// Possible state: the value of the register, and the sorted numbers of the pending operations that have taken effect.
#[derive(Clone, PartialEq, Eq, Hash)]
struct RegisterConfiguration {
    value: RegisterValue,
    done: Vec<u32>,
}

impl RegisterConfiguration {
    fn has_done(&self, operation: u32) -> bool {
        self.done.binary_search(&operation).is_ok()
    }

    fn set_done(&mut self, operation: u32) {
        if let Err(place) = self.done.binary_search(&operation) {
            self.done.insert(place, operation);
        }
    }

    fn forget(&mut self, operation: u32) {
        if let Ok(place) = self.done.binary_search(&operation) {
            self.done.remove(place);
        }
    }
}

fn check_key(operations: &[&RegisterOperation]) -> Result<(), Box<LinearizabilityViolation>> {
    let operations = relevant(operations);
    let mut events: Vec<(u64, u32, bool)> = Vec::with_capacity(operations.len() * 2);
    for (number, operation) in (0_u32..).zip(&operations) {
        events.push((operation.started, number, true));
        if operation.outcome != RegisterOutcome::Unknown {
            events.push((operation.ended, number, false));
        }
    }
    events.sort_unstable();

    let mut pending: Vec<u32> = Vec::new();
    let mut settled = vec![false; operations.len()];
    let mut possible = HashSet::from([RegisterConfiguration { value: NOTHING, done: Vec::new() }]);
    for (_, number, starts) in events {
        if starts {
            pending.push(number);
            possible = possible.into_iter().map(|known| with_reads(known, &[number], &operations)).collect();
        } else if !settled[number as usize] {
            possible = apply_until_done(possible, number, &pending, &operations);
            pending.retain(|other| *other != number);
        }
        if possible.is_empty() || possible.len() > CONFIGURATIONS_MAX {
            let reason = if possible.is_empty() {
                "the history is not linearizable"
            } else {
                "too many operations with an unknown result"
            };
            return Err(violation(reason, number, &operations));
        }
        for number in remove_done_everywhere(&mut possible, &mut pending) {
            settled[number as usize] = true;
        }
    }
    Ok(())
}

/// Returns the operations that can have had an effect, without rejected ones and without writes with an unknown result
/// whose value was never seen.
fn relevant<'a>(operations: &[&'a RegisterOperation]) -> Vec<&'a RegisterOperation> {
    let mut kept: Vec<&RegisterOperation> = operations
        .iter()
        .copied()
        .filter(|operation| match operation.outcome {
            RegisterOutcome::Refused => false,
            RegisterOutcome::Unknown => operation.call != RegisterCall::Read,
            RegisterOutcome::Done | RegisterOutcome::Value { .. } => true,
        })
        .collect();
    loop {
        let seen: HashSet<RegisterValue> = kept
            .iter()
            .filter_map(|operation| match (operation.call, operation.outcome) {
                (RegisterCall::Read, RegisterOutcome::Value { value, .. }) => Some(value),
                (RegisterCall::Swap { expected, .. }, _) => Some(expected),
                (RegisterCall::Read | RegisterCall::Write(_), _) => None,
            })
            .collect();
        let before = kept.len();
        kept.retain(|operation| match (operation.outcome, operation.call) {
            (
                RegisterOutcome::Unknown,
                RegisterCall::Write(value) | RegisterCall::Swap { new: value, .. },
            ) => seen.contains(&value),
            _ => true,
        });
        if kept.len() == before {
            return kept;
        }
    }
}

/// Applies pending operations to each configuration until `ending` has taken effect, and returns all resulting
/// configurations.
fn apply_until_done(
    possible: HashSet<RegisterConfiguration>,
    ending: u32,
    pending: &[u32],
    operations: &[&RegisterOperation],
) -> HashSet<RegisterConfiguration> {
    let mut next = HashSet::new();
    let mut looked_at = HashSet::new();
    let mut open: Vec<RegisterConfiguration> = Vec::new();
    for mut known in possible {
        if known.has_done(ending) {
            known.forget(ending);
            next.insert(known);
        } else {
            open.push(known);
        }
    }
    while let Some(known) = open.pop() {
        for number in pending.iter().copied().filter(|number| !known.has_done(*number)) {
            let Some(value) = after(operations[number as usize].call, known.value) else { continue };
            let mut reached = RegisterConfiguration { value, done: known.done.clone() };
            reached.set_done(number);
            let mut reached = with_reads(reached, pending, operations);
            if reached.has_done(ending) {
                reached.forget(ending);
                next.insert(reached);
            } else if looked_at.insert(reached.clone()) {
                open.push(reached);
            }
        }
        if next.len() + looked_at.len() > CONFIGURATIONS_MAX {
            break;
        }
    }
    next
}

/// Returns the value of the register after a successful write or swap, or `None` if the swap cannot succeed now. Reads
/// also return `None`, because `with_reads` applies them.
fn after(call: RegisterCall, value: RegisterValue) -> Option<RegisterValue> {
    match call {
        RegisterCall::Read => None,
        RegisterCall::Write(new) => Some(new),
        RegisterCall::Swap { expected, new } => (expected == value).then_some(new),
    }
}

/// Marks the reads in `pending` that returned the current value of the register as done.
fn with_reads(
    mut known: RegisterConfiguration,
    pending: &[u32],
    operations: &[&RegisterOperation],
) -> RegisterConfiguration {
    for number in pending {
        if let RegisterOutcome::Value { value, .. } = operations[*number as usize].outcome
            && value == known.value
        {
            known.set_done(*number);
        }
    }
    known
}

/// Removes the operations that have taken effect in every configuration, and returns their numbers.
fn remove_done_everywhere(possible: &mut HashSet<RegisterConfiguration>, pending: &mut Vec<u32>) -> Vec<u32> {
    let Some(any) = possible.iter().next() else { return Vec::new() };
    let everywhere: Vec<u32> = any
        .done
        .iter()
        .copied()
        .filter(|number| possible.iter().all(|known| known.has_done(*number)))
        .collect();
    if !everywhere.is_empty() {
        pending.retain(|number| !everywhere.contains(number));
        *possible = std::mem::take(possible)
            .into_iter()
            .map(|mut known| {
                known.done.retain(|number| !everywhere.contains(number));
                known
            })
            .collect();
    }
    everywhere
}

fn violation(reason: &str, number: u32, operations: &[&RegisterOperation]) -> Box<LinearizabilityViolation> {
    let operation = operations[number as usize].clone();
    let mut around: Vec<RegisterOperation> = operations
        .iter()
        .filter(|other| other.started < operation.ended && other.started != operation.started)
        .map(|other| (*other).clone())
        .collect();
    around.sort_by_key(|other| other.ended.min(operation.ended));
    let around = around.split_off(around.len().saturating_sub(SHOWN));
    Box::new(LinearizabilityViolation { reason: reason.into(), operation, around })
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::random::{Random, SeededRandom};
    use proptest::prelude::*;

    const OPEN: u64 = u64::MAX;

    /// Start, end, call and outcome of an operation.
    type OperationRow = (u64, u64, RegisterCall, RegisterOutcome);

    fn history(rows: &[OperationRow]) -> Vec<RegisterOperation> {
        rows.iter()
            .zip(0..)
            .map(|(&(started, ended, call, outcome), client)| RegisterOperation {
                client,
                key: "a".into(),
                call,
                outcome,
                started,
                ended,
            })
            .collect()
    }

    fn gave(value: RegisterValue) -> RegisterOutcome {
        RegisterOutcome::Value { value, version: 0 }
    }

    fn swap(expected: RegisterValue, new: RegisterValue) -> RegisterCall {
        RegisterCall::Swap { expected, new }
    }

    #[test]
    fn known_histories_are_classified() {
        use RegisterCall::{Read, Write};
        use RegisterOutcome::{Done, Refused, Unknown};
        #[rustfmt::skip]
        let cases: &[(&str, bool, &[OperationRow])] = &[
            ("an empty history", true, &[]),
            ("a read of the initial value", true, &[(1, 2, Read, gave(NOTHING))]),
            ("a read of a value that was never written", false, &[(1, 2, Read, gave(7))]),
            ("a read after a write", true, &[(1, 2, Write(1), Done), (3, 4, Read, gave(1))]),
            ("a stale read", false, &[(1, 2, Write(1), Done), (3, 4, Write(2), Done), (5, 6, Read, gave(1))]),
            ("a read during a write can return either value", true,
                &[(1, 8, Write(1), Done), (2, 3, Read, gave(NOTHING)), (4, 5, Read, gave(1))]),
            ("the old value must not return after the new one", false,
                &[(1, 8, Write(1), Done), (2, 3, Read, gave(1)), (4, 5, Read, gave(NOTHING))]),
            ("an acknowledged write is lost", false,
                &[(1, 2, swap(0, 1), Done), (3, 4, swap(1, 2), Done), (5, 6, Read, gave(1))]),
            ("two swaps of the same value both succeed", false, &[(1, 4, swap(0, 1), Done), (2, 3, swap(0, 2), Done)]),
            ("concurrent swaps with one possible order", true,
                &[(1, 9, swap(2, 3), Done), (2, 8, swap(1, 2), Done), (3, 7, swap(0, 1), Done), (10, 11, Read, gave(3))]),
            ("a rejected write is visible", false, &[(1, 2, swap(0, 1), Refused), (3, 4, Read, gave(1))]),
            ("a write with an unknown result takes effect late", true,
                &[(1, OPEN, swap(0, 1), Unknown), (2, 3, Read, gave(0)), (8, 9, Read, gave(1))]),
            ("a write with an unknown result never takes effect", true, &[(1, OPEN, swap(0, 1), Unknown), (2, 3, swap(0, 2), Done)]),
            ("a write with an unknown result takes effect twice", false,
                &[(1, OPEN, swap(0, 1), Unknown), (2, 3, Read, gave(1)), (4, 5, swap(1, 2), Done), (6, 7, Read, gave(1))]),
            ("a write takes effect before it started", false,
                &[(1, 2, Read, gave(5)), (3, OPEN, swap(0, 5), Unknown)]),
            ("the last of two writes with unknown results is visible", true,
                &[(1, OPEN, swap(0, 1), Unknown), (2, OPEN, swap(1, 2), Unknown), (3, 4, Read, gave(2))]),
            ("a swap takes effect although its expected value was never written", false,
                &[(1, OPEN, swap(0, 1), Unknown), (2, OPEN, swap(7, 2), Unknown), (3, 4, Read, gave(2))]),
            ("concurrent writes in any order", true,
                &[(1, 6, Write(1), Done), (2, 5, Write(2), Done), (7, 8, Read, gave(1)), (9, 10, Read, gave(1))]),
            ("concurrent writes must have one order for all clients", false,
                &[(1, 6, Write(1), Done), (2, 5, Write(2), Done), (7, 8, Read, gave(1)), (9, 10, Read, gave(2))]),
        ];
        for (name, linearizable, rows) in cases {
            assert_eq!(check(&history(rows)).is_ok(), *linearizable, "{name}");
        }
    }

    #[test]
    fn keys_are_independent_and_error_names_the_operation() {
        let mut operations = history(&[
            (1, 2, RegisterCall::Write(1), RegisterOutcome::Done),
            (3, 4, RegisterCall::Read, gave(NOTHING)),
        ]);
        operations[1].key = "b".into();
        check(&operations).unwrap();
        operations[1].key = "a".into();
        let text = check(&operations).unwrap_err().to_string();
        assert!(text.contains("read returned 0") && text.contains("write 1 was acknowledged"), "{text}");
    }

    /// Reference implementation: tries every possible order of the operations. It is only usable for short histories.
    fn by_trying_all(operations: &[RegisterOperation]) -> bool {
        fn from(value: RegisterValue, left: &[&RegisterOperation]) -> bool {
            let must = |operation: &&RegisterOperation| {
                matches!(operation.outcome, RegisterOutcome::Done | RegisterOutcome::Value { .. })
            };
            if !left.iter().any(must) {
                return true;
            }
            (0..left.len()).any(|index| {
                let operation = left[index];
                let first =
                    left.iter().filter(|other| must(other)).all(|other| other.ended > operation.started);
                let next = match (operation.call, operation.outcome) {
                    (_, RegisterOutcome::Refused) | (RegisterCall::Read, RegisterOutcome::Unknown) => None,
                    (RegisterCall::Read, outcome) => (outcome == gave(value)).then_some(value),
                    (call, _) => after(call, value),
                };
                let rest: Vec<&RegisterOperation> =
                    left.iter().copied().filter(|other| !std::ptr::eq(*other, operation)).collect();
                first && next.is_some_and(|value| from(value, &rest))
            })
        }
        from(NOTHING, &operations.iter().collect::<Vec<_>>())
    }

    fn any_operation() -> impl Strategy<Value = OperationRow> {
        let call = prop_oneof![
            Just(RegisterCall::Read),
            (1..4_u64).prop_map(RegisterCall::Write),
            (0..4_u64, 1..4_u64).prop_map(|(expected, new)| swap(expected, new)),
        ];
        (0..12_u64, 1..8_u64, call, 0..8_u32, 0..4_u64).prop_map(|(started, length, call, outcome, value)| {
            match (outcome, call) {
                (0, _) => (started, OPEN, call, RegisterOutcome::Unknown),
                (1, _) => (started, started + length, call, RegisterOutcome::Refused),
                (_, RegisterCall::Read) => (started, started + length, call, gave(value)),
                _ => (started, started + length, call, RegisterOutcome::Done),
            }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 3_000, ..ProptestConfig::default() })]

        #[test]
        fn result_matches_reference_implementation(rows in proptest::collection::vec(any_operation(), 0..7)) {
            // Make all numbers unique, as in a real history. For equal numbers, starts come before ends.
            let spread = |at: u64, row: usize, end: u64| if at == OPEN { OPEN } else { at * 32 + end * 16 + row as u64 };
            let rows: Vec<_> = rows.into_iter().enumerate().map(|(row, (started, ended, call, outcome))| {
                (spread(started, row, 0), spread(ended, row, 1), call, outcome)
            }).collect();
            let operations = history(&rows);
            prop_assert_eq!(check(&operations).is_ok(), by_trying_all(&operations));
        }
    }

    /// Bug that the simulated register has once, in the second half of the run.
    #[derive(Clone, Copy, PartialEq)]
    enum PlantedRegisterBug {
        Nothing,
        LostWrite,
        StaleRead,
        AppliedTwice,
    }

    /// Simulates clients that alternately read and swap. Each operation takes effect at a random time between its start
    /// and its end.
    fn simulated(
        count: usize,
        clients: usize,
        keys: usize,
        seed: u64,
        planted: PlantedRegisterBug,
    ) -> Vec<RegisterOperation> {
        struct SimulatedRegister {
            value: RegisterValue,
            before: RegisterValue,
        }
        let mut random = SeededRandom::new(seed, "register");
        let mut registers: Vec<SimulatedRegister> =
            (0..keys).map(|_| SimulatedRegister { value: NOTHING, before: NOTHING }).collect();
        let mut under_way: Vec<Option<(usize, bool, usize)>> = vec![None; clients];
        let mut last_read = vec![(0_usize, NOTHING); clients];
        let mut operations: Vec<RegisterOperation> = Vec::new();
        let mut planted = (planted != PlantedRegisterBug::Nothing).then_some(planted);
        let (mut step, mut next_value) = (0_u64, 1);
        while operations.len() < count || under_way.iter().any(Option::is_some) {
            step += 1;
            let client = random.next_u64() as usize % clients;
            match under_way[client].take() {
                None if operations.len() >= count => {}
                None => {
                    let reads = random.fraction() < 0.5;
                    let (key, expected) =
                        if reads { (random.next_u64() as usize % keys, 0) } else { last_read[client] };
                    let call = if reads { RegisterCall::Read } else { swap(expected, next_value) };
                    next_value += u64::from(!reads);
                    operations.push(RegisterOperation {
                        client,
                        key: format!("k{key}"),
                        call,
                        outcome: RegisterOutcome::Unknown,
                        started: step,
                        ended: OPEN,
                    });
                    under_way[client] = Some((operations.len() - 1, false, key));
                }
                Some((number, false, key)) => {
                    let register = &mut registers[key];
                    let half = number > count / 2;
                    let operation = &mut operations[number];
                    operation.outcome = match operation.call {
                        RegisterCall::Read => {
                            let stale = half
                                && planted == Some(PlantedRegisterBug::StaleRead)
                                && register.before != register.value;
                            let value = if stale { register.before } else { register.value };
                            planted = planted.filter(|_| !stale);
                            last_read[client] = (key, value);
                            gave(value)
                        }
                        RegisterCall::Swap { expected, new } if expected == register.value => {
                            let lost = half && planted == Some(PlantedRegisterBug::LostWrite);
                            planted = planted.filter(|_| !lost);
                            if !lost {
                                *register = SimulatedRegister { value: new, before: expected };
                            }
                            if random.fraction() < 0.01 {
                                RegisterOutcome::Unknown
                            } else {
                                RegisterOutcome::Done
                            }
                        }
                        RegisterCall::Swap { .. } | RegisterCall::Write(_) => RegisterOutcome::Refused,
                    };
                    // Apply an earlier write again, like a leader that does not know that the entry was already
                    // applied.
                    if half && planted == Some(PlantedRegisterBug::AppliedTwice) && register.before != NOTHING
                    {
                        register.value = register.before;
                        planted = None;
                    }
                    under_way[client] = Some((number, true, key));
                }
                Some((number, true, _)) => {
                    if operations[number].outcome != RegisterOutcome::Unknown {
                        operations[number].ended = step;
                    }
                }
            }
        }
        operations
    }

    #[test]
    fn planted_bugs_are_found() {
        for seed in 0..10 {
            check(&simulated(3_000, 16, 3, seed, PlantedRegisterBug::Nothing))
                .unwrap_or_else(|bad| panic!("seed {seed}: {bad}"));
            for planted in [PlantedRegisterBug::LostWrite, PlantedRegisterBug::AppliedTwice] {
                assert!(check(&simulated(3_000, 16, 3, seed, planted)).is_err(), "seed {seed}");
            }
        }
        // Concurrent operations can explain a single stale read, so not every run with such a bug is detected.
        let found = (0..20)
            .filter(|seed| check(&simulated(3_000, 16, 3, *seed, PlantedRegisterBug::StaleRead)).is_err())
            .count();
        assert!(found >= 5, "{found} of 20");
    }

    #[test]
    fn hundred_thousand_operations_are_checked() {
        check(&simulated(100_000, 16, 1, 1, PlantedRegisterBug::Nothing)).unwrap();
    }
}
