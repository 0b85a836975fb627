//! Tests of a job on a leader whose followers respond late.

use std::sync::Arc;
use std::time::Duration;

use common::engine_api::system::RaftStatus;
use common::object::cluster::Authority;
use common::object::sensitive::Sensitive;
use common::object::volume_job::{VolumeJob, VolumeJobKind, VolumeJobPhase};
use common::object::{LocalData, NodeId, Version, VolumeCopy, VolumeCopyId};
use common::time::Timestamp;
use common::transport::TransportStream;
use common::wire::logs::LogRequest;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::transfer::JobRunner;
use crate::api::{ClusterControl, ControlError, LogsError};
use crate::decide::volume_jobs::JobStep;
use crate::store::{ClusterStore, ProposedChange, RaftLeaderTerm, Tables};

/// A leader with one job. All heartbeats are late, and writes only succeed after `busy_until`.
struct BusyLeader {
    busy_until: Instant,
    term_ends_at: Instant,
}

#[tokio::test(start_paused = true)]
async fn only_the_end_of_the_term_ends_a_job() {
    for (term_seconds, expected) in [(120, None), (30, Some("this manager is no longer the leader"))] {
        let control = Arc::new(BusyLeader {
            busy_until: Instant::now() + Duration::from_secs(60),
            term_ends_at: Instant::now() + Duration::from_secs(term_seconds),
        });
        let runner = JobRunner { control, lead: RaftLeaderTerm { term: 1, raft_id: 1 }, id: 1 };
        assert_eq!(runner.record(JobStep::Stop).await.err().as_deref(), expected);
    }
}

impl ClusterControl for BusyLeader {
    fn local_tables(&self) -> Tables {
        let mut copy = VolumeCopy::new(VolumeCopyId(1), LocalData::Volume("data".into()), NodeId(1));
        copy.job = Some(VolumeJob {
            id: 1,
            kind: VolumeJobKind::Move,
            target: NodeId(2),
            phase: VolumeJobPhase::Copying,
            since: self.now(),
            attempts: 1,
            sent_bytes: 0,
            total_bytes: 0,
            generation: 0,
            output: String::new(),
        });
        let mut tables = Tables::default();
        tables.set(copy.id, Some(Arc::new(copy)));
        tables
    }

    fn tables_if_leader(&self) -> Option<(Tables, RaftLeaderTerm)> {
        None
    }

    fn leads_in(&self, _: RaftLeaderTerm) -> bool {
        Instant::now() < self.term_ends_at
    }

    fn propose_in_term(
        &self,
        _: RaftLeaderTerm,
        _: Vec<ProposedChange>,
    ) -> BoxFuture<'_, Result<Option<Version>, ControlError>> {
        let is_busy = Instant::now() < self.busy_until;
        Box::pin(async move { if is_busy { Err(ControlError::NoLeader) } else { Ok(Some(Version(1))) } })
    }

    fn now(&self) -> Timestamp {
        Timestamp::default()
    }

    fn read(&self) -> BoxFuture<'_, Result<Tables, ControlError>> {
        unreachable!()
    }

    fn propose(&self, _: Vec<ProposedChange>) -> BoxFuture<'_, Result<Version, ControlError>> {
        unreachable!()
    }

    fn raft_status(&self) -> RaftStatus {
        unreachable!()
    }

    fn leader(&self) -> Option<NodeId> {
        unreachable!()
    }

    fn reachable(&self, _: NodeId) -> bool {
        unreachable!()
    }

    fn store(&self) -> &ClusterStore {
        unreachable!()
    }

    fn open_logs(&self, _: NodeId, _: LogRequest) -> BoxFuture<'_, Result<TransportStream, LogsError>> {
        unreachable!()
    }

    fn open_engine(&self, _: NodeId) -> BoxFuture<'_, Result<TransportStream, String>> {
        unreachable!()
    }

    fn open_mesh(&self, _: NodeId) -> BoxFuture<'_, Result<TransportStream, String>> {
        unreachable!()
    }

    fn new_join_token(&self, _: &Authority) -> Result<Sensitive, ControlError> {
        unreachable!()
    }
}
