//! The cluster as it appears to a caller whose role is limited to some stacks.
//!
//! Handlers get this interface from `ApiContext::control`, so lists, logs, problems and statistics need no filters of their
//! own. Only `store` is not limited: its readers select the changes with `StackView::shows_change`, or by the ID of an object.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use control::boundary::StackView;
use control::history::HistorySubject;
use control::load::LoadQuery;
use futures_util::future::BoxFuture;
use model::engine_api::history::UsageHistory;
use model::engine_api::load::{ClusterLoad, NodeLoad};
use model::engine_api::system::RaftStatus;
use model::object::cluster::Authority;
use model::object::project_blobs::BlobDigest;
use model::object::sensitive::Sensitive;
use model::object::stack_access::StackScope;
use model::object::{AccessRole, NodeId, Version};
use model::time::Timestamp;
use model::wire::logs::LogRequest;
use store::{ClusterStore, ProposedChange, RaftLeaderTerm, Rejection, Tables};
use transport::{OpenStreamError, StreamKind, TransportStream};
use volume_io::VolumeNodes;

use crate::host::{BlobCopies, ClusterControl, ControlError, LogsError};

/// The role of a caller, and the stacks to which it applies.
#[derive(Clone)]
pub(crate) struct StackLimit {
    pub role: AccessRole,
    pub stacks: StackScope,
}

pub(super) struct LimitedControl {
    pub whole: Arc<dyn ClusterControl>,
    pub limit: StackLimit,
}

impl StackLimit {
    pub fn view<'a>(&'a self, all: &'a Tables) -> StackView<'a> {
        StackView::new(all, self.role, &self.stacks)
    }
}

impl LimitedControl {
    /// Removes the services and tasks of other stacks from the leader's response.
    fn limit_load(&self, query: &LoadQuery, json: Vec<u8>) -> serde_json::Result<Vec<u8>> {
        let tables = self.local_tables();
        let limit_node = |node: &mut NodeLoad| {
            node.tasks.retain(|task| task.id.parse().is_ok_and(|id| tables.tasks.get(id).is_some()))
        };
        match query {
            LoadQuery::Cluster => {
                let mut load: ClusterLoad = serde_json::from_slice(&json)?;
                load.nodes.iter_mut().for_each(limit_node);
                load.services
                    .retain(|service| service.id.parse().is_ok_and(|id| tables.services.get(id).is_some()));
                serde_json::to_vec(&load)
            }
            LoadQuery::Node(_) => {
                let mut load = serde_json::from_slice(&json)?;
                limit_node(&mut load);
                serde_json::to_vec(&load)
            }
            // These responses need no filtering, because the handler has looked up their services among those the
            // caller may see.
            LoadQuery::Service(_)
            | LoadQuery::ServiceTasks(..)
            | LoadQuery::Overview(_)
            | LoadQuery::Exclusions(_) => Ok(json),
        }
    }
}

impl ClusterControl for LimitedControl {
    fn unlimited(&self) -> Option<&dyn ClusterControl> {
        Some(&*self.whole)
    }

    fn local_tables(&self) -> Tables {
        self.limit.view(&self.whole.local_tables()).tables()
    }

    fn observed_tables(&self) -> Tables {
        self.limit.view(&self.whole.observed_tables()).tables()
    }

    fn read(&self) -> BoxFuture<'_, Result<Tables, ControlError>> {
        Box::pin(async { Ok(self.limit.view(&self.whole.read().await?).tables()) })
    }

    fn load(&self, query: LoadQuery) -> BoxFuture<'_, Result<Vec<u8>, ControlError>> {
        Box::pin(async move {
            let json = self.whole.load(query.clone()).await?;
            self.limit_load(&query, json)
                .map_err(|error| ControlError::Failed { action: "read the load", source: error.into() })
        })
    }

    /// The handler has looked up the subject. Problems only show their type, because their texts can name other stacks.
    fn history(&self, subject: HistorySubject, seconds: u64) -> UsageHistory {
        let mut history = self.whole.history(subject, seconds);
        for mark in &mut history.marks {
            if let Some(kind) = &mark.problem {
                mark.text.clone_from(kind);
            }
        }
        history
    }

    fn tables_if_leader(&self) -> Option<(Tables, RaftLeaderTerm)> {
        None
    }

    fn propose_in_term(
        &self,
        _: RaftLeaderTerm,
        _: Vec<ProposedChange>,
    ) -> BoxFuture<'_, Result<Option<Version>, ControlError>> {
        Box::pin(async { Err(forbidden()) })
    }

    fn propose(&self, _: Vec<ProposedChange>) -> BoxFuture<'_, Result<Version, ControlError>> {
        Box::pin(async { Err(forbidden()) })
    }

    fn new_join_token(&self, _: &Authority) -> Result<Sensitive, ControlError> {
        Err(forbidden())
    }

    fn raft_status(&self) -> RaftStatus {
        self.whole.raft_status()
    }

    fn leader(&self) -> Option<NodeId> {
        self.whole.leader()
    }

    fn reachable(&self, node: NodeId) -> bool {
        self.whole.reachable(node)
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        self.whole.stopped()
    }

    fn now(&self) -> Timestamp {
        self.whole.now()
    }

    fn store(&self) -> &ClusterStore {
        self.whole.store()
    }

    fn open_logs(
        &self,
        node: NodeId,
        request: LogRequest,
    ) -> BoxFuture<'_, Result<TransportStream, LogsError>> {
        self.whole.open_logs(node, request)
    }

    fn open_engine(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        self.whole.open_engine(node)
    }

    fn open_mesh(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        self.whole.open_mesh(node)
    }

    fn store_blob(&self, blob: Bytes) -> BoxFuture<'_, anyhow::Result<BlobDigest>> {
        self.whole.store_blob(blob)
    }

    fn keep_blobs<'a>(&'a self, digests: &'a BTreeSet<BlobDigest>) -> BoxFuture<'a, BlobCopies> {
        self.whole.keep_blobs(digests)
    }
}

impl VolumeNodes for LimitedControl {
    fn hostname(&self, node: NodeId) -> String {
        self.whole.hostname(node)
    }

    fn open_volumes(
        &self,
        node: NodeId,
        kind: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        self.whole.open_volumes(node, kind)
    }
}

fn forbidden() -> ControlError {
    Rejection::Forbidden { reason: "this request needs the role admin".into() }.into()
}
