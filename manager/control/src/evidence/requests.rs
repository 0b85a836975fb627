//! Decides whether a route answers most requests with a server error.
//!
//! Requests are judged in rounds, which last longer for a quiet route. Several rounds in a row must fail, so that one burst of
//! errors raises no alarm.

use std::collections::BTreeMap;
use std::time::Duration;

use model::time::Monotonic;
use model::wire::evidence::{CLIENT_GROUPS, RequestCount, RequestsByClient};

/// A round ends when it has reached both limits. Each node reports at least once in this time.
const ROUND_TIME_MIN: Duration = Duration::from_secs(8);
const ROUND_REQUESTS_MIN: u32 = 4;
const FAILED_ROUNDS_MIN: u32 = 3;
/// A route without any error in this time no longer counts as failing.
const ERROR_MEMORY: Duration = Duration::from_secs(300);
/// How long the success of a client excuses the errors of a single other client.
const SUCCESS_MEMORY: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub(super) struct RouteRequests {
    round: RequestsByClient,
    /// The end of the previous round, or the time of the first request.
    round_began_at: Option<Monotonic>,
    failed_rounds: u32,
    /// Start of the last round that has failed.
    failed_round_at: Monotonic,
    last_error_at: Monotonic,
    /// The clients whose last reported requests have mostly succeeded, with the time of this report.
    satisfied: BTreeMap<u8, Monotonic>,
}

impl RouteRequests {
    pub fn add(&mut self, clients: &RequestsByClient, now: Monotonic) {
        for (client, count) in clients.range(..CLIENT_GROUPS) {
            let sum = self.round.entry(*client).or_default();
            *sum = sum.plus(count);
            if count.failed > 0 {
                self.last_error_at = now;
            }
            if count.good > count.failed {
                self.satisfied.insert(*client, now);
            } else {
                self.satisfied.remove(client);
            }
        }
        let began_at = *self.round_began_at.get_or_insert(now);
        let all = self.round.values().fold(RequestCount::default(), RequestCount::plus);
        if now.since(began_at) < ROUND_TIME_MIN || all.good.saturating_add(all.failed) < ROUND_REQUESTS_MIN {
            return;
        }
        self.satisfied.retain(|_, at| now.since(*at) < SUCCESS_MEMORY);
        let is_excused = self.round.len() == 1 && !self.satisfied.is_empty() || others_succeed(&self.round);
        if all.failed > all.good && !is_excused {
            self.failed_rounds = self.failed_rounds.saturating_add(1);
            self.failed_round_at = began_at;
        } else {
            self.failed_rounds = 0;
        }
        self.round.clear();
        self.round_began_at = Some(now);
    }

    pub fn has_recent_errors(&self, now: Monotonic) -> bool {
        now.since(self.last_error_at) < ERROR_MEMORY
    }

    /// The last failed round must not be older than `age_max`.
    pub fn is_failing(&self, age_max: Duration, now: Monotonic) -> bool {
        self.failed_rounds >= FAILED_ROUNDS_MIN
            && self.has_recent_errors(now)
            && now.since(self.failed_round_at) <= age_max
    }
}

/// Returns `true` if most requests succeed after the client with the most errors is left out.
fn others_succeed(clients: &RequestsByClient) -> bool {
    let worst = clients.iter().max_by_key(|(_, count)| count.failed).map(|(client, _)| client);
    let others = clients.iter().filter(|(client, _)| Some(*client) != worst).map(|(_, count)| count);
    let others = others.fold(RequestCount::default(), RequestCount::plus);
    others.good > others.failed
}
