//! `swarm node update --availability drain --wait`: waits until the tasks of a node run on other nodes.

use std::time::Duration;

use model::engine_api::task::Task;
use model::limits::{CONVERGE_BLOCKED_MAX, CONVERGE_STALLED_MAX};
use model::time::Clock;
use system::clock::SystemClock;

use crate::client::{ApiClient, ClientError};
use crate::exit::{CommandFailure, ExitReason};
use crate::parse::filter::{FilterOption, with_filters};
use crate::polling::{StatePolling, unless_interrupted};
use crate::progress::drain::{DrainTracker, SlotMove, SlotMoves, lines, unfinished_message};
use crate::progress::show::{ProgressDisplay, ProgressLine};

/// The node whose tasks must move to other nodes, and options for waiting until this has happened.
pub struct DrainWait<'a> {
    /// Name or ID of the node as given by the user, for messages.
    pub node: &'a str,
    /// Full ID of the node.
    pub id: &'a str,
    pub timeout: Option<Duration>,
    pub quiet: bool,
}

pub async fn wait(client: &ApiClient, wait: DrainWait<'_>) -> anyhow::Result<()> {
    unless_interrupted(poll(client, &wait), &format!("swarm node ps {}", wait.node)).await?
}

async fn poll(client: &ApiClient, wait: &DrainWait<'_>) -> anyhow::Result<()> {
    let mut polling = StatePolling::new(wait.timeout);
    let mut changed = SystemClock.monotonic();
    let mut drain = DrainTracker::new(wait.id);
    let mut moves = None;
    let mut display = ProgressDisplay::on_stderr();
    loop {
        let look = request_moves(client, &mut drain).await;
        let now = SystemClock.monotonic();
        let shown = match look {
            Ok(look) => {
                polling.note_response();
                let shown = lines(&look);
                if moves.as_ref() != Some(&look) {
                    moves = Some(look);
                    changed = now;
                }
                shown
            }
            Err(error) if polling.tolerates(&error) => {
                vec![ProgressLine::new("waiting", "no manager responds")]
            }
            Err(error) => return Err(error.into()),
        };
        if !wait.quiet {
            display.show(shown);
        }
        let left = polling.time_left();
        if let Some(moves) = &moves {
            match end(moves, now.since(changed), left) {
                Some(ExitReason::Done) => return Ok(()),
                Some(exit) => {
                    return Err(CommandFailure::new(exit, unfinished_message(wait.node, moves)).into());
                }
                None => {}
            }
        } else if left.is_some_and(|left| left.is_zero()) {
            return Err(CommandFailure::new(ExitReason::TimedOut, "no manager responded in time").into());
        }
        polling.sleep(Duration::MAX).await;
    }
}

/// Requests the tasks of the node and their replacements, and returns the progress of each slot.
async fn request_moves(client: &ApiClient, drain: &mut DrainTracker) -> Result<SlotMoves, ClientError> {
    let filter = |key: &str, value: String| FilterOption { key: key.into(), value };
    let on_node: Vec<Task> =
        client.get(&with_filters("/tasks", &[filter("node", drain.node().into())])).await?;
    drain.add_slots(&on_node);
    let names: Vec<FilterOption> = drain.task_names().into_iter().map(|name| filter("name", name)).collect();
    if names.is_empty() {
        return Ok(SlotMoves::new());
    }
    let tasks: Vec<Task> = client.get(&with_filters("/tasks", &names)).await?;
    Ok(drain.assess(&tasks))
}

/// Returns the result of waiting for the tasks of a drained node to move, or `None` if the wait must continue.
/// `unchanged` is the time since the last progress, and `left` is the remaining time until the user's timeout.
///
/// If the user has set a timeout, the wait continues even if no task can move: the user may be about to solve the
/// problem, for example by adding a node.
fn end(moves: &SlotMoves, unchanged: Duration, left: Option<Duration>) -> Option<ExitReason> {
    let mut unfinished = moves.values().filter(|slot| **slot != SlotMove::Done).peekable();
    if unfinished.peek().is_none() {
        return Some(ExitReason::Done);
    }
    let all_stuck = unfinished.all(|slot| matches!(slot, SlotMove::Stuck { .. }));
    match left {
        Some(left) => left.is_zero().then_some(ExitReason::TimedOut),
        None if all_stuck => (unchanged >= CONVERGE_BLOCKED_MAX).then_some(ExitReason::Failed),
        None => (unchanged >= CONVERGE_STALLED_MAX).then_some(ExitReason::TimedOut),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case: slots, seconds without a change, seconds until the timeout, expected result of `end`.
    type Case<'a> = (&'a [SlotMove], u64, Option<u64>, Option<ExitReason>);

    #[test]
    fn drain_wait_ends_when_no_change_is_expected() {
        let stuck = || SlotMove::Stuck { reason: "no suitable node".into() };
        let seconds = Duration::from_secs;
        #[rustfmt::skip]
        let cases: [Case<'_>; 9] = [
            (&[],                        0,    None,    Some(ExitReason::Done)),
            (&[SlotMove::Done],              0,    Some(9), Some(ExitReason::Done)),
            (&[SlotMove::Done, stuck()],     59,   None,    None),
            (&[SlotMove::Done, stuck()],     60,   None,    Some(ExitReason::Failed)),
            (&[SlotMove::Leaving, stuck()],  60,   None,    None),
            (&[SlotMove::Leaving, stuck()],  900,  None,    Some(ExitReason::TimedOut)),
            (&[stuck()],                 60,   Some(9), None),
            (&[stuck()],                 0,    Some(0), Some(ExitReason::TimedOut)),
            (&[SlotMove::Starting],          0,    Some(0), Some(ExitReason::TimedOut)),
        ];
        for (slots, unchanged, left, expected) in cases {
            let moves: SlotMoves =
                (0..).map(|slot: u32| slot.to_string()).zip(slots.iter().cloned()).collect();
            assert_eq!(end(&moves, seconds(unchanged), left.map(seconds)), expected, "{slots:?} {left:?}");
        }
    }
}
