//! G6: once a service responds, deployments and drains must not make a request fail. Requests may fail around faults.

use std::io;
use std::time::Duration;

use super::{RunFacts, Violation, violated};
use crate::machines::NODES;

/// A service counts as reachable after this number of responses. All nodes then had the time to learn about it.
const RESPONSES_MIN: usize = 3 * NODES;

#[derive(Default)]
pub struct RequestHistory {
    /// Number of successful requests since the last time at which requests were allowed to fail.
    responses: usize,
    /// Requests that were sent after this time must succeed.
    reachable_since: Option<Duration>,
    pub(super) answered_at: Duration,
    pub(super) failed_at: Duration,
}

impl RequestHistory {
    pub fn ended(
        &mut self,
        facts: &RunFacts,
        sent_at: Duration,
        result: io::Result<()>,
    ) -> Result<(), Violation> {
        let has_room = facts.healthy_nodes().any(|node| !facts.drained.contains(&node));
        if !facts.is_steady() || !has_room {
            self.responses = 0;
            self.reachable_since = None;
        }
        match result {
            Ok(()) => {
                self.answered_at = facts.now;
                self.responses += 1;
                if self.responses == RESPONSES_MIN {
                    self.reachable_since = Some(facts.now);
                }
            }
            Err(error) if self.reachable_since.is_some_and(|since| since < sent_at) => {
                return violated(
                    "G6: a request is lost",
                    format!("after {:.1?}, {error}", facts.now - sent_at),
                );
            }
            Err(_) => self.failed_at = facts.now,
        }
        Ok(())
    }
}
