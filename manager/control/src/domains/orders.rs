//! Decides when the leader orders a certificate, and records the results.
//!
//! Certificate authorities limit orders and failures. The pauses between attempts therefore grow, and the certificate
//! of a removed domain is kept until it expires.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::foreign_text;
use model::object::http::{AcmeAccount, ChallengeKind, IssuedCertificate, ManagedCertificate};
use model::random::Random;
use model::time::Timestamp;
use store::Tables;

use super::claims::{ROUTES_MAX, STACK_OWNER};

/// Maximum number of ordered certificates. Further domains get no certificate.
const CERTIFICATES_MAX: usize = ROUTES_MAX;
/// With this number of certificates, sandboxed stacks get no further one. The rest is reserved for the admins.
const UNRESERVED_CERTIFICATES_MAX: usize = CERTIFICATES_MAX - 200;
/// Maximum size of an ordered chain with its key. A larger one counts as a failure.
pub const CERTIFICATE_BYTES_MAX: usize = 10 << 10;
/// Seconds between attempts. The last pause is repeated. Let's Encrypt permits five failures per domain and hour.
const PAUSES_SECONDS: [u64; 6] = [10, 60, 300, 1_800, 7_200, 21_600];
/// Longest pause that a server can demand.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Longer reasons of failures are truncated.
const PROBLEM_CHARS_MAX: usize = 300;
/// Limits of the pause before a query for renewal information. A server can therefore cause at most one order per hour.
const QUERY_PAUSE_MIN: Duration = Duration::from_secs(3600);
const QUERY_PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The result of a query for renewal information.
#[derive(Clone, Copy, Debug)]
pub enum RenewalAdvice {
    Window { start: Timestamp, end: Timestamp, retry_after: Duration },
    Unsupported,
    Failed,
}

/// Why an order has failed.
#[derive(Clone, Debug, Default)]
pub struct OrderFailure {
    pub reason: String,
    /// The pause that the server demands.
    pub retry_after: Duration,
}

impl<T: Into<String>> From<T> for OrderFailure {
    fn from(reason: T) -> Self {
        Self { reason: reason.into(), retry_after: Duration::ZERO }
    }
}

/// Returns the type of challenge if an order for the domain should start now.
pub fn due(tables: &Tables, domain: &str, now: Timestamp) -> Option<ChallengeKind> {
    let account = account(tables)?;
    let Some(managed) = tables.certificate(domain) else {
        return challenge_kind(account, domain, 0).filter(|_| has_room(tables, domain));
    };
    let is_due =
        now >= managed.retry_at && current(tables, domain).is_none_or(|issued| now >= issued.renew_at);
    challenge_kind(account, domain, managed.attempts).filter(|_| is_due)
}

fn has_room(tables: &Tables, domain: &str) -> bool {
    let owner = tables.cluster().and_then(|cluster| cluster.http.owners.get(domain));
    // A domain whose owner is not stored yet gets the lower certificate limit, because it could belong
    // to a sandboxed stack.
    let is_of_admins =
        owner.is_some_and(|owner| !tables.stack_access().is_sandboxed(owner.strip_prefix(STACK_OWNER)));
    tables.certificates.len() < if is_of_admins { CERTIFICATES_MAX } else { UNRESERVED_CERTIFICATES_MAX }
}

/// Returns the certificate of the domain, if the server of the current account has issued it.
pub fn current<'a>(tables: &'a Tables, domain: &str) -> Option<&'a IssuedCertificate> {
    let account = account(tables)?;
    tables.certificate(domain)?.issued.as_ref().filter(|issued| issued.directory == account.directory)
}

/// Returns the certificate of the domain if its renewal information should be queried now.
pub fn due_query<'a>(tables: &'a Tables, domain: &str, now: Timestamp) -> Option<&'a IssuedCertificate> {
    let query_at = tables.certificate(domain)?.query_renewal_at?;
    current(tables, domain).filter(|issued| query_at <= now && now < issued.renew_at)
}

/// The server can only make a renewal earlier, so that wrong advice cannot let a certificate expire.
pub fn follow_advice(
    managed: &mut ManagedCertificate,
    advice: RenewalAdvice,
    now: Timestamp,
    random: &mut dyn Random,
) {
    managed.query_renewal_at = match advice {
        RenewalAdvice::Window { start, end, retry_after } => {
            if let Some(issued) =
                managed.issued.as_mut().filter(|issued| start < end && end < issued.renew_at)
            {
                issued.renew_at = start.plus(end.since(start).mul_f64(random.fraction()));
            }
            Some(now.plus(retry_after.clamp(QUERY_PAUSE_MIN, QUERY_PAUSE_MAX)))
        }
        RenewalAdvice::Failed => Some(now.plus(QUERY_PAUSE_MIN)),
        RenewalAdvice::Unsupported => None,
    };
}

/// Returns the next time at which the result of `due`, `due_query` or `unused` can change without a write.
pub fn next_at(tables: &Tables, wanted: &BTreeSet<String>, now: Timestamp) -> Option<Timestamp> {
    let times = tables.certificates.iter().flat_map(|managed| {
        let end = |issued: &IssuedCertificate| {
            if wanted.contains(&managed.domain) { issued.renew_at } else { issued.expires_at }
        };
        let query_at = managed.query_renewal_at.filter(|_| wanted.contains(&managed.domain));
        [managed.issued.as_ref().map(end), Some(managed.retry_at), query_at].into_iter().flatten()
    });
    times.filter(|at| *at > now).min()
}

pub fn account(tables: &Tables) -> Option<&AcmeAccount> {
    tables.cluster()?.http.settings.acme.as_ref()
}

fn challenge_kind(account: &AcmeAccount, domain: &str, attempts: u32) -> Option<ChallengeKind> {
    let is_possible = |kind: &ChallengeKind| match kind {
        ChallengeKind::Dns => !account.dns_program.is_empty(),
        _ => !domain.starts_with('*') && account.challenge.is_none_or(|only| only == *kind),
    };
    let mut kinds: Vec<ChallengeKind> = ChallengeKind::ALL.into_iter().filter(is_possible).collect();
    if account.challenge.is_some() {
        kinds.truncate(1);
    }
    kinds.get((attempts as usize).checked_rem(kinds.len())?).copied()
}

pub fn begin(managed: &mut ManagedCertificate, now: Timestamp) {
    managed.attempts = managed.attempts.saturating_add(1);
    managed.retry_at = now.plus(pause(managed.attempts));
}

pub fn finish(
    managed: &mut ManagedCertificate,
    result: &Result<IssuedCertificate, OrderFailure>,
    now: Timestamp,
) {
    managed.challenge = None;
    match result {
        Ok(issued) => {
            managed.issued = Some(issued.clone());
            managed.query_renewal_at = Some(now.plus(QUERY_PAUSE_MIN));
            forget_failures(managed);
            managed.retry_at = now.plus(pause(0));
        }
        Err(OrderFailure { reason, retry_after }) => {
            managed.problem = foreign_text::clean(reason, PROBLEM_CHARS_MAX);
            managed.retry_at = now.plus(pause(managed.attempts).max(RETRY_AFTER_MAX.min(*retry_after)));
        }
    }
}

pub fn forget_failures(managed: &mut ManagedCertificate) {
    managed.attempts = 0;
    managed.retry_at = Timestamp::default();
    managed.problem.clear();
}

fn pause(attempts: u32) -> Duration {
    Duration::from_secs(PAUSES_SECONDS[(attempts.saturating_sub(1) as usize).min(PAUSES_SECONDS.len() - 1)])
}

/// Returns the records that can be deleted. If the table is nearly full, these are all records that no route needs.
pub fn unused<'a>(
    tables: &'a Tables,
    wanted: &BTreeSet<String>,
    now: Timestamp,
) -> Vec<&'a ManagedCertificate> {
    let is_full = tables.certificates.len() >= UNRESERVED_CERTIFICATES_MAX;
    let has_ended = |managed: &ManagedCertificate| {
        now >= managed.retry_at && managed.issued.as_ref().is_none_or(|issued| now >= issued.expires_at)
    };
    let others = tables.certificates.iter().filter(|managed| !wanted.contains(&managed.domain));
    others.map(Arc::as_ref).filter(|managed| is_full || has_ended(managed)).collect()
}

/// Returns why a domain has no certificate, or why its certificate was not renewed.
pub(super) fn problem(tables: &Tables, domain: &str) -> Option<String> {
    let managed = tables.certificate(domain).map(Arc::as_ref);
    let has_certificate = managed.is_some_and(|managed| managed.issued.is_some());
    let Some(account) = account(tables) else {
        let text = if has_certificate { "the certificate will not be renewed" } else { "no certificate" };
        return Some(format!("{text}: run `swarm http acme --email ADDRESS`, or set swarm.http.tls"));
    };
    match managed {
        _ if challenge_kind(account, domain, 0).is_none() => {
            Some("a certificate for a wildcard needs `swarm http acme --dns-program`".into())
        }
        Some(ManagedCertificate { problem, retry_at, .. }) if !problem.is_empty() => Some(format!(
            "the order of a certificate has failed: {problem}. Next attempt at {}, or after `swarm http acme`",
            retry_at.to_rfc3339()
        )),
        None if !has_room(tables, domain) => Some(format!(
            "the cluster has {} certificates: use wildcards or secrets",
            tables.certificates.len()
        )),
        _ => (!has_certificate).then(|| "the certificate is being ordered".into()),
    }
}
