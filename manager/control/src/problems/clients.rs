//! Client certificates that are in use and expire soon.

use std::time::Duration;

use model::engine_api::problem::{Problem, ProblemObject};
use model::object::ClientRecord;
use model::object::client::ClientState;

use super::ProblemView;
use crate::services::problems::advice::command;

/// The warning lasts for the last quarter of the validity, but at most for this time.
const WARNING_TIME_MAX: Duration = Duration::from_secs(14 * 24 * 3600);
/// Certificates with at most this validity give temporary access, and expire without a warning.
const TEMPORARY_VALIDITY_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
    let Some(cluster) = view.tables.cluster() else { return Vec::new() };
    let in_use = || {
        cluster
            .clients
            .iter()
            .filter(|(_, record)| record.was_used && record.state(view.now) == ClientState::Valid)
    };
    let is_replaced =
        |old: &ClientRecord| in_use().any(|(_, new)| new.name == old.name && new.expires > old.expires);
    let expiring = in_use().filter_map(|(serial, record)| {
        let validity = record.expires.since(record.issued);
        let since = record.issued.plus(validity - (validity / 4).min(WARNING_TIME_MAX));
        (validity > TEMPORARY_VALIDITY_MAX && view.now >= since && !is_replaced(record)).then(|| Problem {
            kind: "client-cert-expiring".into(),
            object: ProblemObject {
                kind: "client-cert".into(),
                id: serial.to_string(),
                name: record.name.clone(),
            },
            summary: format!("The certificate expires at {}.", record.expires.to_rfc3339()),
            effect:
                "The client then loses its access. Give the client a new certificate with the same name, or \
                     revoke this certificate."
                    .into(),
            since: since.to_rfc3339(),
            command: command("Inspect", "swarm client-cert ls".into()),
            ..Problem::default()
        })
    });
    expiring.collect()
}

#[cfg(test)]
mod tests {
    use model::object::{AccessRole, ClientSerial};

    use super::*;
    use crate::problems::testing::{TestView, ago};

    #[test]
    fn used_certificate_is_reported_until_its_successor_is_used() {
        const DAY: u64 = 24 * 3600;
        let record = |&(age, validity, was_used): &(u64, u64, bool)| ClientRecord {
            name: "ci".into(),
            role: AccessRole::Viewer,
            issued: ago(age * DAY),
            expires: ago(age * DAY).plus(Duration::from_secs(validity * DAY)),
            was_used,
            stacks: Default::default(),
            hosts: Vec::new(),
            revoked: None,
        };
        #[rustfmt::skip]
        let cases: [(&[_], _); 8] = [ // age and validity in days and use of each certificate, number of problems
            (&[(22, 30, true)],                 0),
            (&[(23, 30, true)],                 1),
            (&[(23, 30, false)],                0),
            (&[(31, 30, true)],                 0),
            (&[(350, 365, true)],               0),
            (&[(1, 1, true)],                   0),
            (&[(23, 30, true), (0, 30, false)], 1),
            (&[(23, 30, true), (0, 30, true)],  0),
        ];
        for (records, expected) in cases {
            let mut view = TestView::new(1, 0);
            view.cluster(|cluster| {
                cluster.clients = (1..).map(ClientSerial).zip(records.iter().map(record)).collect()
            });
            assert_eq!(view.problems(problems).len(), expected, "{records:?}");
        }
    }
}
