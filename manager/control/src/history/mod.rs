//! The load of each service and node during the last week, in a fixed size. This folder is pure.
//!
//! Only the leader records values. Each manager merges the pages of all other managers into its own copy. A merge never
//! replaces an interval with a less complete one, so the order of merges and changes of the leader do not matter.
//!
//! - `totals`: the values of one interval. `series`: the intervals and marks of one object. `record`: the leader's part.
//!
//! Not here: the last ten minutes (`load`), and the timer, requests and file (`manager/history.rs` of the crate `server`).

mod record;
mod series;
#[cfg(test)]
mod tests;
mod totals;

use std::collections::BTreeMap;
use std::ops::Bound;

use model::engine_api::history::{UsageHistory, to_seconds};
use model::object::{NodeId, ServiceId};
use model::time::Timestamp;
use serde::{Deserialize, Serialize};
use store::Tables;

pub use self::record::HistorySample;
use self::series::UsageSeries;
pub use self::totals::UsageTotals;

/// Maximum number of services and nodes with a history. Further objects have none until others are removed.
const SERIES_MAX: usize = 1_000;
/// Maximum number of objects in a page, which then has less than 3 MB.
const PAGE_SERIES_MAX: usize = 25;

#[derive(Debug, Default, PartialEq)]
pub struct ClusterHistory {
    series: BTreeMap<HistorySubject, UsageSeries>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HistorySubject {
    Service(ServiceId),
    Node(NodeId),
}

/// Selects a page. The default is the first page of the whole history.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct HistoryCursor {
    /// Omits intervals and marks that have ended before this time.
    pub since: Timestamp,
    /// The last object of the previous page.
    pub after: Option<HistorySubject>,
}

/// A part of the history, for another manager or for the disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistoryPage {
    series: Vec<(HistorySubject, UsageSeries)>,
    /// `None` on the last page.
    pub next: Option<HistoryCursor>,
}

impl ClusterHistory {
    /// Returns the last `seconds` of an object, at most a week, in the highest available resolution.
    pub fn read(&self, subject: HistorySubject, seconds: u64, now: Timestamp) -> UsageHistory {
        self.series.get(&subject).unwrap_or(&UsageSeries::default()).read(seconds, to_seconds(now))
    }

    pub fn page(&self, cursor: HistoryCursor) -> HistoryPage {
        let start = cursor.after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rest = self.series.range((start, Bound::Unbounded));
        let selected = rest.by_ref().take(PAGE_SERIES_MAX);
        let series: Vec<_> =
            selected.map(|(subject, series)| (*subject, series.since(to_seconds(cursor.since)))).collect();
        let after = series.last().map(|(subject, _)| *subject);
        HistoryPage { series, next: rest.next().map(|_| HistoryCursor { after, ..cursor }) }
    }

    /// Returns the whole history.
    pub fn pages(&self) -> impl Iterator<Item = HistoryPage> {
        let first = (!self.series.is_empty()).then(|| self.page(HistoryCursor::default()));
        std::iter::successors(first, |page| Some(self.page(page.next?)))
    }

    pub fn merge(&mut self, page: HistoryPage) {
        for (subject, other) in page.series {
            if let Some(series) = self.series_mut(subject) {
                series.merge(other);
            }
        }
    }

    pub fn has_removed_objects(&self, tables: &Tables) -> bool {
        self.series.keys().any(|subject| !subject.exists(tables))
    }

    /// Removes the history of objects that no longer exist. `tables` must be up to date.
    pub fn forget_removed_objects(&mut self, tables: &Tables) {
        self.series.retain(|subject, _| subject.exists(tables));
    }

    fn series_mut(&mut self, subject: HistorySubject) -> Option<&mut UsageSeries> {
        let fits = self.series.len() < SERIES_MAX || self.series.contains_key(&subject);
        fits.then(|| self.series.entry(subject).or_default())
    }
}

impl HistorySubject {
    fn exists(self, tables: &Tables) -> bool {
        match self {
            Self::Service(id) => tables.services.get(id).is_some(),
            Self::Node(id) => tables.nodes.get(id).is_some(),
        }
    }
}
