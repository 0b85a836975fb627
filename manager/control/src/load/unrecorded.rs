//! Collects the load between two samples of the week's history, so that each request is counted once. Pure.

use std::collections::BTreeMap;

use model::engine_api::load::Load;
use model::object::NodeId;
use model::time::Monotonic;
use model::wire::load::LoadReport;
use store::Tables;

use super::LeaderLoad;
use crate::history::{HistorySubject, UsageTotals};

#[derive(Debug, Default)]
pub struct UnrecordedLoad(BTreeMap<HistorySubject, UsageTotals>);

impl UnrecordedLoad {
    pub fn count(&mut self, from: NodeId, report: &LoadReport, tables: &Tables) {
        for sample in report.requests.iter().filter(|sample| tables.services.get(sample.service).is_some()) {
            self.0.entry(HistorySubject::Service(sample.service)).or_default().include(UsageTotals {
                requests: sample.requests,
                errors: sample.errors,
                response_us: sample.time_us,
                ..UsageTotals::default()
            });
        }
        if let (Some(cpu_millis), Some(memory_kib)) = (report.node.cpu_millis, report.node.memory_kib) {
            self.0.entry(HistorySubject::Node(from)).or_default().include(UsageTotals {
                measurements: 1,
                cpu_millis: cpu_millis.into(),
                memory_kib: memory_kib.into(),
                disk_permille: report.disk_permille.min(1_000).into(),
                ..UsageTotals::default()
            });
        }
    }
}

impl LeaderLoad {
    /// Returns the reports since the last call, and the current processor and memory usage of the services.
    pub fn take_unrecorded(&self, now: Monotonic) -> BTreeMap<HistorySubject, UsageTotals> {
        let mut windows = self.lock();
        let UnrecordedLoad(mut totals) = std::mem::take(&mut windows.unrecorded);
        for (service, sum) in windows.service_sums(now, |_| true) {
            let Load { cpus, memory_bytes, .. } = sum.values.to_api();
            let totals = totals.entry(HistorySubject::Service(service)).or_default();
            totals.measurements = (cpus.is_some() || memory_bytes.is_some()).into();
            totals.cpu_millis = (cpus.unwrap_or_default() * 1_000.0).round() as u64;
            totals.memory_kib = memory_bytes.unwrap_or_default() / 1_024;
        }
        totals
    }
}
