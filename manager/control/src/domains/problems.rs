//! Certificates of domains that expire soon, because their renewal fails or because a user must replace them.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::http::HttpRouteStatus;
use model::engine_api::problem::{Problem, ProblemObject, ProblemSeverity};
use model::time::Timestamp;

use crate::domains;
use crate::nodes::problems::rough_time;
use crate::problems::ProblemView;
use crate::services::problems::advice::command;

/// Remaining lifetime below which a certificate is a problem, unless its renewal is not due yet.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 3600);
/// How long the renewal of a certificate can take.
const RENEWAL_TIME_MAX: Duration = Duration::from_secs(3600);

pub(crate) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    if !view.tables.services.iter().any(|service| domains::is_routed(view.tables, service)) {
        return Vec::new();
    }
    let routes = domains::status(view.tables, view.now).routes;
    let by_host: BTreeMap<&str, &HttpRouteStatus> = routes
        .iter()
        .filter(|route| !route.expires_at.is_empty())
        .map(|route| (&*route.host, route))
        .collect();
    by_host.into_values().filter_map(|route| expiring(view, route)).collect()
}

fn expiring(view: &ProblemView<'_>, route: &HttpRouteStatus) -> Option<Problem> {
    let expires_at = Timestamp::from_rfc3339(&route.expires_at)?;
    let issued = view.tables.certificates.iter().filter_map(|managed| managed.issued.as_ref());
    let renew_at =
        issued.filter(|issued| issued.expires_at == expires_at).map(|issued| issued.renew_at).max();
    let since = problem_since(expires_at, renew_at);
    if view.now < since {
        return None;
    }
    let (severity, summary) = match expires_at.since(view.now) {
        Duration::ZERO => (ProblemSeverity::Error, "Its certificate has expired".into()),
        left => (ProblemSeverity::Warning, format!("Its certificate expires in {}", rough_time(left))),
    };
    let effect = match renew_at {
        Some(_) => "The cluster could not renew it.",
        None => "Replace it with `swarm secret rotate`.",
    };
    Some(Problem {
        kind: "domain-expiring".into(),
        severity,
        object: ProblemObject { kind: "domain".into(), id: route.host.clone(), name: route.host.clone() },
        summary,
        effect: effect.into(),
        since: since.to_rfc3339(),
        command: command("Inspect", "swarm http ls".into()),
        ..Problem::default()
    })
}

/// `renew_at` is `None` for a certificate in a secret.
fn problem_since(expires_at: Timestamp, renew_at: Option<Timestamp>) -> Timestamp {
    let soon = Timestamp(expires_at.0.saturating_sub(EXPIRES_SOON.as_nanos() as u64));
    soon.max(renew_at.map(|at| at.plus(RENEWAL_TIME_MAX)).unwrap_or_default()).min(expires_at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_a_problem_shortly_before_it_expires_unless_its_renewal_is_not_due() {
        let hour = |hours: u64| Timestamp::default().plus(Duration::from_secs(hours * 3600));
        #[rustfmt::skip]
        let cases = [ // hours of the expiry, of the renewal, and of the beginning of the problem
            (2_160, Some(1_440), 1_824),
            (2_160, None,        1_824),
            (144,   Some(72),    73),
            (1,     Some(1),     1),
        ];
        for (expiry, renewal, expected) in cases {
            assert_eq!(
                problem_since(hour(expiry), renewal.map(hour)),
                hour(expected),
                "{expiry} {renewal:?}"
            );
        }
    }
}
