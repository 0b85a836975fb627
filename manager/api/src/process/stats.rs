//! Handler for `docker stats` of process tasks.

use std::time::Duration;

use model::engine_api::live_container::{ContainerStats, CpuStats, CpuUsage, MemoryStats, PidsStats};
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use system::process_tasks::{ProcessTask, TaskUsage};

use super::{ProcessCall, ProcessTaskServer, api_error};
use crate::http::response::{self, ApiResult};

/// Interval between two measurements in the response to `docker stats`.
const PROCESS_STATS_PERIOD: Duration = Duration::from_secs(1);

impl ProcessTaskServer {
    /// Handles `docker stats`: sends a measurement every `PROCESS_STATS_PERIOD`, or only one measurement if the client
    /// sets `stream` to `false`. Clients compute the processor load from two measurements. A single response therefore
    /// also contains the previous measurement, unless the client requests `one-shot`.
    pub(super) async fn stats(&self, call: &ProcessCall) -> ApiResult {
        let query = &call.target.query;
        let stream = query.get("stream").is_empty() || query.flag("stream");
        let one_shot = query.flag("one-shot");
        let task = call.task.clone();
        let mut last = (SystemClock.now(), self.usage(&task).await?);
        if !stream {
            if one_shot {
                return response::json(&document(&task, last, None));
            }
            tokio::time::sleep(PROCESS_STATS_PERIOD).await;
            let next = (SystemClock.now(), self.usage(&task).await?);
            return response::json(&document(&task, next, Some(last)));
        }
        let (pieces, response) = response::streaming("application/json");
        let server = self.clone();
        let connection = call.connection.clone();
        self.background.spawn_until_stopped(async move {
            let mut shown = document(&task, last, None);
            loop {
                let Ok(mut text) = serde_json::to_vec(&shown) else { return };
                text.push(b'\n');
                if pieces.send(Ok(text.into())).await.is_err() {
                    return;
                }
                tokio::select! {
                    () = tokio::time::sleep(PROCESS_STATS_PERIOD) => {}
                    () = pieces.closed() => return,
                }
                let Ok(usage) = server.usage(&task).await else { return }; // the task has ended
                let next = (SystemClock.now(), usage);
                shown = document(&task, next, Some(last));
                last = next;
                let _ = &connection; // keeps the permit of the client
            }
        });
        Ok(response)
    }

    async fn usage(&self, task: &ProcessTask) -> Result<TaskUsage, crate::ApiError> {
        self.tasks.usage(task.id).await.map_err(|error| api_error(task, error))
    }
}

fn document(
    task: &ProcessTask,
    (at, usage): (Timestamp, TaskUsage),
    before: Option<(Timestamp, TaskUsage)>,
) -> ContainerStats {
    ContainerStats {
        id: task.id.to_string(),
        name: format!("/{}", task.name),
        read: at.to_rfc3339(),
        preread: before.map_or_else(|| "0001-01-01T00:00:00Z".into(), |(at, _)| at.to_rfc3339()),
        pids_stats: PidsStats { current: usage.processes },
        cpu_stats: processor(usage),
        precpu_stats: before.map(|(_, usage)| processor(usage)).unwrap_or_default(),
        memory_stats: MemoryStats {
            usage: usage.memory_bytes,
            limit: usage.memory_limit_bytes,
            ..MemoryStats::default()
        },
    }
}

fn processor(usage: TaskUsage) -> CpuStats {
    let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    CpuStats {
        cpu_usage: CpuUsage { total_usage: nanoseconds(usage.processor_time) },
        system_cpu_usage: nanoseconds(usage.machine_time),
        online_cpus: usage.processors,
    }
}
