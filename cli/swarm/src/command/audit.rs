//! `swarm audit`: shows the audit log of the cluster.

use std::time::Duration;

use model::engine_api::access::{AuditAnswer, AuditRecord};
use model::engine_api::optional_word;
use model::limits::{AUDIT_RECORDS_DEFAULT, AUDIT_RECORDS_MAX};
use model::time::Clock;
use serde_json::Value;
use system::clock::SystemClock;

use crate::client::{ApiClient, escape};
use crate::exit::CommandFailure;
use crate::output::listing::{ListFlags, ListFormat, Listing};
use crate::output::{note, print};
use crate::parse::moment;

/// Polling interval of `swarm audit --follow`.
const AUDIT_FOLLOW_PERIOD: Duration = Duration::from_secs(1);

/// Show the audit log
///
/// The audit log records who changed what, from where and with which outcome. Each manager keeps its own log, and this
/// command merges the logs of all managers. A worker only returns its own log. Requires the local socket of a node, or
/// a client certificate with the role admin.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Time .ID .Node .Who .Role .From .Action .Object .Outcome .Status .Error .Duration, and all members of `json`

Examples:
  swarm audit --since 24h --outcome refused
  swarm audit --user alice --object web
  swarm audit --follow --format json")]
pub struct Args {
    /// Show records since timestamp (e.g. 2026-11-20T08:00:00Z) or relative (e.g. 42m)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    /// Show records until this timestamp
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "follow")]
    pub until: Option<String>,

    /// Only show requests of this user, client certificate or node (name, UID, serial number or node ID)
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub user: String,

    /// Only show requests for this object (name, ID prefix, or a kind such as service)
    #[arg(long, value_name = "OBJECT", default_value = "", hide_default_value = true)]
    pub object: String,

    /// Only show requests with this outcome
    #[arg(long, value_enum)]
    pub outcome: Option<AuditOutcomeArg>,

    /// Number of most recent records to show
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = AUDIT_RECORDS_DEFAULT)]
    pub limit: usize,

    /// Follow the audit log
    #[arg(short, long)]
    pub follow: bool,

    /// Only show the log of the connected node
    #[arg(long)]
    pub local: bool,

    #[command(flatten)]
    pub list: ListFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum AuditOutcomeArg {
    Done,
    /// The client does not have permission for the request
    Refused,
    Failed,
    /// The client disconnected before the response, so the change may have been made
    Abandoned,
}

impl AuditOutcomeArg {
    fn as_str(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Abandoned => "abandoned",
        }
    }
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("Time", "TIME"),
        ("ID", "ID"),
        ("Node", "NODE"),
        ("Who", "WHO"),
        ("Role", "ROLE"),
        ("From", "FROM"),
        ("Action", "ACTION"),
        ("Object", "OBJECT"),
        ("Outcome", "OUTCOME"),
        ("Status", "STATUS"),
        ("Error", "ERROR"),
        ("Duration", "DURATION"),
    ],
    table: "{{.Time}}\t{{.Who}}\t{{.Role}}\t{{.Action}}\t{{.Object}}\t{{.Outcome}}\t{{.Error}}",
};

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let now = SystemClock.now();
    let read = |text: &Option<String>| match text {
        None => Ok(String::new()),
        Some(text) => moment::parse(text, now).map_err(CommandFailure::usage),
    };
    let since = read(&args.since)?;
    let until = read(&args.until)?;
    let mut cursor = AuditCursor { since, limit: args.limit, has_printed: false, printed: Vec::new() };
    let mut reported: Vec<String> = Vec::new();
    let mut answer: AuditAnswer = client.get(&path(&args, &cursor, &until)).await?;
    loop {
        for missing in answer.missing.iter().filter(|missing| !reported.contains(missing)) {
            note(&format!("WARNING: {missing}"));
        }
        reported = answer.missing;
        if let Some(gap) = cursor.gap(&answer.records) {
            note(&format!("WARNING: {gap}"));
        }
        if let Some(records) = cursor.advance(answer.records) {
            let rows: anyhow::Result<Vec<Value>> =
                records.iter().map(|record| row(record, &args.list.format)).collect();
            print(&LISTING.show(&args.list, false, &rows?)?)?;
        }
        if !args.follow {
            return Ok(());
        }
        let path = path(&args, &cursor, &until);
        let next = async {
            tokio::time::sleep(AUDIT_FOLLOW_PERIOD).await;
            client.get_with_retries(&path).await
        };
        answer = tokio::select! {
            _ = tokio::signal::ctrl_c() => return Ok(()),
            next = next => next?,
        };
    }
}

/// Position up to which the audit log has been printed. Determines the next request, and which records of its response
/// are new.
#[derive(Debug)]
struct AuditCursor {
    /// Time of the newest printed record. Before the first record, the value of `--since`.
    since: String,
    /// Maximum number of records to request.
    limit: usize,
    /// `true` after the first response, which is printed even if it contains no records.
    has_printed: bool,
    /// Keys of the printed records with the time `since`. The next response contains these records again, so they are
    /// skipped.
    printed: Vec<String>,
}

impl AuditCursor {
    /// Returns a warning if `--follow` misses records: a response contains only the newest `AUDIT_RECORDS_MAX`.
    fn gap(&self, records: &[AuditRecord]) -> Option<String> {
        let first = records.first().filter(|_| self.has_printed && records.len() >= AUDIT_RECORDS_MAX)?;
        let until = &first.time;
        Some(format!("too many new records. Run `swarm audit --until {until}` to show the omitted ones"))
    }

    /// Returns the records of a response that were not printed yet, or `None` if nothing is to be printed. The first
    /// response is always printed, because a table without records still has a header.
    fn advance(&mut self, records: Vec<AuditRecord>) -> Option<Vec<AuditRecord>> {
        // `--limit` only applies to the first request. Later requests, with `--follow`, must return all new records.
        self.limit = AUDIT_RECORDS_MAX;
        let is_first = !std::mem::replace(&mut self.has_printed, true);
        let is_new = |record: &AuditRecord| !self.printed.contains(&record_key(record));
        let new: Vec<AuditRecord> = records.into_iter().filter(is_new).collect();
        if let Some(last) = new.last() {
            if last.time != self.since {
                self.since.clone_from(&last.time);
                self.printed.clear();
            }
            self.printed.extend(new.iter().filter(|record| record.time == self.since).map(record_key));
        }
        (is_first || !new.is_empty()).then_some(new)
    }
}

/// Returns a string that identifies a record. It prevents `--follow` from printing a record twice.
fn record_key(record: &AuditRecord) -> String {
    format!("{} {} {}", record.time, record.node, record.id)
}

fn path(args: &Args, cursor: &AuditCursor, until: &str) -> String {
    let mut path = format!("/swarm/x/audit?limit={}", cursor.limit);
    let outcome = args.outcome.map_or("", AuditOutcomeArg::as_str);
    let local = if args.local { "1" } else { "" };
    let all = [
        ("since", cursor.since.as_str()),
        ("until", until),
        ("user", &args.user),
        ("object", &args.object),
        ("outcome", outcome),
        ("local", local),
    ];
    for (name, value) in all.into_iter().filter(|(_, value)| !value.is_empty()) {
        path.push_str(&format!("&{name}={}", escape(value)));
    }
    path
}

/// Converts a record into a row of the list. For tables and templates, the nested objects `Who` and `Object` are
/// replaced by names, and the duration by a text. With `--format json`, the record stays unchanged.
fn row(record: &AuditRecord, format: &ListFormat) -> anyhow::Result<Value> {
    let mut row = serde_json::to_value(record)?;
    if matches!(format, ListFormat::Json) {
        return Ok(row);
    }
    let who = &record.who;
    let object = &record.object;
    let name = if who.name.is_empty() { &who.kind } else { &who.name };
    row["Who"] = name.as_str().into();
    row["Role"] = optional_word::text(who.role).into();
    let named = if object.name.is_empty() { &object.id } else { &object.name };
    row["Object"] = named.as_str().into();
    row["Error"] = record.error.as_str().into();
    row["Duration"] = format!("{:.1}ms", record.duration).into();
    Ok(row)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn following_prints_each_record_and_the_header_of_an_empty_table_once() {
        let record =
            |id: &&str| AuditRecord { time: id[..2].into(), id: (*id).into(), ..AuditRecord::default() };
        let mut cursor =
            AuditCursor { since: String::new(), limit: 2, has_printed: false, printed: Vec::new() };
        #[rustfmt::skip]
        let polls: [(&[&str], Option<&[&str]>); 7] = [ // received records, printed records
            (&[],                      Some(&[])),
            (&[],                      None),
            (&["t1 a", "t2 a"],         Some(&["t1 a", "t2 a"])),
            (&["t2 a"],                 None),
            (&[],                      None), // the manager with this record did not respond
            (&["t2 a", "t2 b", "t3 a"], Some(&["t2 b", "t3 a"])),
            (&["t3 a", "t3 b"],         Some(&["t3 b"])),
        ];
        for (received, expected) in polls {
            let printed = cursor.advance(received.iter().map(record).collect());
            let expected = expected.map(|records| records.iter().map(record).collect::<Vec<_>>());
            assert_eq!(printed, expected, "{received:?}");
            assert_eq!(cursor.limit, AUDIT_RECORDS_MAX, "--limit should not apply to later records");
        }
    }

    #[test]
    fn following_warns_about_omitted_records() {
        let mut cursor =
            AuditCursor { since: String::new(), limit: 2, has_printed: false, printed: Vec::new() };
        let records = vec![AuditRecord { time: "t1".into(), ..AuditRecord::default() }; AUDIT_RECORDS_MAX];
        assert_eq!(cursor.gap(&records), None, "the first request has a limit");
        cursor.advance(Vec::new());
        assert!(cursor.gap(&records).is_some_and(|gap| gap.contains("swarm audit --until t1")));
        assert_eq!(cursor.gap(&records[1..]), None);
    }
}
