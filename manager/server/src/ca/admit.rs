//! Checks join tokens and returns the role that they grant. Pure. The caller provides the time.

use std::net::IpAddr;
use std::time::Duration;

use model::identity::token::{JoinToken, tokens_match};
use model::object::{Cluster, NodeRole};
use model::rate_limit::{RateLimiter, client_network};
use model::time::Monotonic;

/// Maximum number of requests with an invalid join token that one address can send within `WRONG_TOKENS_PERIOD`. After
/// that, a manager rejects every join from the address. The value is large because a provisioning script with an
/// outdated token can fail on many machines behind one address.
const WRONG_TOKENS_PER_ADDRESS_MAX: u32 = 64;
/// Period in which one address can send `WRONG_TOKENS_PER_ADDRESS_MAX` invalid join tokens before its joins are
/// rejected.
const WRONG_TOKENS_PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of addresses for which invalid join tokens are counted. The least recently used entries are evicted
/// first.
const WRONG_TOKEN_ADDRESSES_MAX: usize = 4_096;

/// Why a join request was rejected. The first two texts are those of Docker, and contain nothing that helps to guess a
/// token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinRefusal {
    #[error("invalid join token")]
    Malformed,
    #[error("A valid join token is necessary to join this cluster")]
    Wrong,
    #[error("too many wrong join tokens from this address: try again in a few seconds")]
    Throttled,
}

/// Checks join tokens, and counts the wrong ones per address.
///
/// Valid tokens do not count, so that many nodes can join from one address. While an address is throttled, its valid
/// tokens are rejected, too. Otherwise, a caller could continue to guess tokens.
pub struct TokenCheck {
    wrong: RateLimiter<IpAddr>,
}

impl Default for TokenCheck {
    fn default() -> Self {
        let per_second = f64::from(WRONG_TOKENS_PER_ADDRESS_MAX) / WRONG_TOKENS_PERIOD.as_secs_f64();
        Self { wrong: RateLimiter::new(per_second, WRONG_TOKENS_PER_ADDRESS_MAX, WRONG_TOKEN_ADDRESSES_MAX) }
    }
}

impl TokenCheck {
    pub fn role(
        &mut self,
        cluster: &Cluster,
        token: &str,
        from: IpAddr,
        now: Monotonic,
    ) -> Result<NodeRole, JoinRefusal> {
        let from = client_network(from);
        if !self.wrong.has_capacity(&from, now) {
            return Err(JoinRefusal::Throttled);
        }
        role_of_token(cluster, token).inspect_err(|_| {
            self.wrong.try_acquire(&from, now);
        })
    }
}

/// Returns the role that a join token grants. Always compares the token with both valid tokens, so that the response
/// time reveals nothing.
fn role_of_token(cluster: &Cluster, token: &str) -> Result<NodeRole, JoinRefusal> {
    JoinToken::parse(token).map_err(|_| JoinRefusal::Malformed)?;
    let worker = tokens_match(cluster.authority.worker_token.reveal(), token);
    let manager = tokens_match(cluster.authority.manager_token.reveal(), token);
    match (worker, manager) {
        (_, true) => Ok(NodeRole::Manager),
        (true, false) => Ok(NodeRole::Worker),
        (false, false) => Err(JoinRefusal::Wrong),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::ClusterId;
    use model::object::cluster::Authority;
    use model::object::sensitive::Sensitive;
    use model::random::SeededRandom;
    use std::time::Duration;

    fn cluster_with(worker: &str, manager: &str) -> Cluster {
        let secret = |text: &str| Sensitive::new(text.into());
        let authority = Authority::new("ours".into(), secret(""), secret(worker), secret(manager));
        Cluster::new(ClusterId(1), authority)
    }

    #[test]
    fn only_the_present_tokens_of_this_cluster_let_anybody_in() {
        let mut random = SeededRandom::new(1, "tokens");
        let mut token = |root: &str| JoinToken::generate(root, &mut random).to_secret().reveal().to_string();
        let (worker, manager, rotated, foreign) =
            (token("ours"), token("ours"), token("ours"), token("theirs"));
        let cluster = cluster_with(&worker, &manager);
        #[rustfmt::skip]
        let cases = [
            (worker.as_str(),       Ok(NodeRole::Worker)),
            (manager.as_str(),      Ok(NodeRole::Manager)),
            (rotated.as_str(),      Err(JoinRefusal::Wrong)),
            (foreign.as_str(),      Err(JoinRefusal::Wrong)),
            (&worker[..80],         Err(JoinRefusal::Malformed)),
            ("",                    Err(JoinRefusal::Malformed)),
            ("SWMTKN-1-x-y",        Err(JoinRefusal::Malformed)),
        ];
        for (token, expected) in cases {
            assert_eq!(role_of_token(&cluster, token), expected);
        }
    }

    #[test]
    fn only_wrong_tokens_throttle_an_address() {
        let mut random = SeededRandom::new(1, "tokens");
        let mut token = || JoinToken::generate("ours", &mut random).to_secret().reveal().to_string();
        let (worker, guess) = (token(), token());
        let cluster = cluster_with(&worker, &token());
        let mut check = TokenCheck::default();
        let (lab, other) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        for _ in 0..10 * WRONG_TOKENS_PER_ADDRESS_MAX {
            assert_eq!(check.role(&cluster, &worker, lab, at(0)), Ok(NodeRole::Worker));
        }
        for _ in 0..WRONG_TOKENS_PER_ADDRESS_MAX {
            assert_eq!(check.role(&cluster, &guess, lab, at(0)), Err(JoinRefusal::Wrong));
        }
        assert_eq!(check.role(&cluster, &guess, lab, at(0)), Err(JoinRefusal::Throttled));
        assert_eq!(
            check.role(&cluster, &worker, lab, at(0)),
            Err(JoinRefusal::Throttled),
            "a valid token from a throttled address is rejected"
        );
        assert_eq!(check.role(&cluster, &worker, other, at(0)), Ok(NodeRole::Worker));
        assert_eq!(check.role(&cluster, &worker, lab, at(2)), Ok(NodeRole::Worker));
    }
}
