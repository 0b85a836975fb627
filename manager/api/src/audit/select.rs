//! Filters audit records for a query. Pure.

use model::engine_api::access::{AuditAnswer, AuditOutcome, AuditRecord};
use model::limits::{AUDIT_RECORDS_DEFAULT, AUDIT_RECORDS_MAX};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Filter for audit records. Empty strings and `None` match every record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFilter {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Name or serial number of a client certificate, name or UID of a system user, or ID of a node.
    pub user: String,
    /// Name of an object, start of its ID, or kind of the object.
    pub object: String,
    pub outcome: Option<AuditOutcome>,
    /// Maximum number of records to return. If more records match, the newest ones are returned.
    pub limit: usize,
}

impl Default for AuditFilter {
    fn default() -> Self {
        Self {
            since: None,
            until: None,
            user: String::new(),
            object: String::new(),
            outcome: None,
            limit: AUDIT_RECORDS_DEFAULT,
        }
    }
}

impl AuditFilter {
    /// Returns the same filter with a `limit` between 1 and `AUDIT_RECORDS_MAX`, the maximum for one request.
    pub fn bounded(self) -> Self {
        Self { limit: self.limit.clamp(1, AUDIT_RECORDS_MAX), ..self }
    }

    pub fn matches(&self, record: &AuditRecord) -> bool {
        let at = Timestamp::from_rfc3339(&record.time);
        let who = &record.who;
        let object = &record.object;
        let is_user = || {
            who.name == self.user
                || who.serial == self.user
                || who.uid.is_some_and(|uid| uid.to_string() == self.user)
        };
        let is_object = || {
            object.kind == self.object
                || object.name == self.object
                || (!object.id.is_empty() && object.id.starts_with(&self.object))
        };
        self.since.is_none_or(|since| at.is_some_and(|at| at >= since))
            && self.until.is_none_or(|until| at.is_some_and(|at| at <= until))
            && self.outcome.is_none_or(|outcome| record.outcome == outcome)
            && (self.user.is_empty() || is_user())
            && (self.object.is_empty() || is_object())
    }
}

/// Merges the records of several logs or managers by time. If there are more than `limit`, returns the newest ones.
pub fn merged(answers: Vec<AuditAnswer>, limit: usize) -> AuditAnswer {
    let mut all = AuditAnswer::default();
    for answer in answers {
        all.records.extend(answer.records);
        all.missing.extend(answer.missing);
    }
    // RFC 3339 texts with fractions of different lengths do not sort by time, so the times are parsed. Records with
    // equal times keep their order.
    all.records.sort_by_cached_key(|record| Timestamp::from_rfc3339(&record.time));
    let surplus = all.records.len().saturating_sub(limit);
    all.records.drain(..surplus);
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::engine_api::access::{AuditObject, AuditWho};

    fn record(time: u64) -> AuditRecord {
        AuditRecord {
            time: Timestamp(time * 1_000_000_000).to_rfc3339(),
            who: AuditWho { name: "alice".into(), uid: Some(7), serial: "aa".into(), ..AuditWho::default() },
            object: AuditObject { kind: "service".into(), id: "abc123".into(), name: "web".into() },
            outcome: AuditOutcome::Done,
            ..AuditRecord::default()
        }
    }

    #[test]
    fn each_key_narrows() {
        let base = AuditFilter::default();
        let second = |time: u64| Some(Timestamp(time * 1_000_000_000));
        #[rustfmt::skip]
        let cases = [
            (base.clone(), true),
            (AuditFilter { since: second(10), ..base.clone() }, true),
            (AuditFilter { since: second(11), ..base.clone() }, false),
            (AuditFilter { until: second(10), ..base.clone() }, true),
            (AuditFilter { until: second(9), ..base.clone() }, false),
            (AuditFilter { user: "alice".into(), ..base.clone() }, true),
            (AuditFilter { user: "7".into(), ..base.clone() }, true),
            (AuditFilter { user: "aa".into(), ..base.clone() }, true),
            (AuditFilter { user: "bob".into(), ..base.clone() }, false),
            (AuditFilter { object: "web".into(), ..base.clone() }, true),
            (AuditFilter { object: "abc".into(), ..base.clone() }, true),
            (AuditFilter { object: "service".into(), ..base.clone() }, true),
            (AuditFilter { object: "node".into(), ..base.clone() }, false),
            (AuditFilter { outcome: Some(AuditOutcome::Done), ..base.clone() }, true),
            (AuditFilter { outcome: Some(AuditOutcome::Refused), ..base }, false),
        ];
        for (selection, expected) in cases {
            assert_eq!(selection.matches(&record(10)), expected, "{selection:?}");
        }
    }

    #[test]
    fn several_managers_make_one_record() {
        let of = |times: &[u64]| AuditAnswer {
            records: times.iter().copied().map(record).collect(),
            missing: vec!["a line".into()],
        };
        let all = merged(vec![of(&[1, 4, 5]), of(&[2, 3])], 4);
        let times: Vec<_> = all.records.iter().map(|record| record.time.clone()).collect();
        assert_eq!(times, [2, 3, 4, 5].map(|time| record(time).time));
        assert_eq!(all.missing.len(), 2);
    }
}
