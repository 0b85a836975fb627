//! Implements the operations of a manager that the API uses.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::anyhow;
use api::audit::select::AuditFilter;
use api::{ApiError, BlobCopies, ClusterControl, ControlError, LogsError};
use bytes::Bytes;
use control::cluster_backups::ClusterBackupOutcome;
use control::history::HistorySubject;
use control::load::LoadQuery;
use control::nodes::liveness;
use effects::{acme, webhook};
use futures_util::future::BoxFuture;
use gossip::GossipNode;
use model::engine_api::access::AuditAnswer;
use model::engine_api::history::UsageHistory;
use model::engine_api::problem::Problem;
use model::engine_api::system as api_system;
use model::error_chain::Report;
use model::identity::NodeKey;
use model::identity::token::JoinToken;
use model::object::cluster::{Authority, ExternalAuthority};
use model::object::http::AcmeAccount;
use model::object::notification::{Notification, NotificationTarget};
use model::object::project_blobs::BlobDigest;
use model::object::sensitive::Sensitive;
use model::object::{FeatureLevel, Node, NodeId, NodeState, Version};
use model::random::SystemRandom;
use model::time::Timestamp;
use model::wire::logs::LogRequest;
use store::{ClusterStore, ProposedChange, RaftLeaderTerm, Tables};
use system::frame::write_message;
use transport::{OpenStreamError, StreamKind, TransportStream};
use volume_io::VolumeNodes;

use super::ManagerHandle;
use crate::ca::sign::{self, CertificateSubject};
use crate::forward::{ForwardError, ProposalRoute};

impl VolumeNodes for ManagerHandle {
    fn hostname(&self, node: NodeId) -> String {
        self.local_tables().hostname_or_id(node)
    }

    fn open_volumes(
        &self,
        node: NodeId,
        kind: StreamKind,
    ) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(self.open_node(node, kind))
    }
}

impl ClusterControl for ManagerHandle {
    fn local_tables(&self) -> Tables {
        self.forward.store.snapshot()
    }

    fn observed_tables(&self) -> Tables {
        let mut tables = self.local_tables();
        if self.leader().is_some() {
            return tables;
        }
        let clock = &self.forward.clock;
        let lost: Vec<Node> = tables
            .nodes
            .iter()
            .filter_map(|node| {
                let member = self.gossip.member(node.id)?;
                let silent_for = clock.monotonic().since(member.since);
                let reason = liveness::lost_without_leader(member.state, silent_for)?;
                let mut node = Node::clone(node);
                if node.status.state != NodeState::Down {
                    let silent_for = u64::try_from(silent_for.as_nanos()).unwrap_or(u64::MAX);
                    node.status.since = Timestamp(self.forward.now().0.saturating_sub(silent_for));
                    node.status.state = NodeState::Down;
                    node.status.reason = reason;
                }
                Some(node)
            })
            .collect();
        for node in lost {
            tables.set(node.id, Some(Arc::new(node)));
        }
        tables
    }

    fn read(&self) -> BoxFuture<'_, Result<Tables, ControlError>> {
        Box::pin(async {
            self.forward.catch_up().await.map_err(to_control)?;
            Ok(self.forward.store.snapshot())
        })
    }

    fn tables_if_leader(&self) -> Option<(Tables, RaftLeaderTerm)> {
        let lead = self.forward.raft.leader_term()?;
        Some((self.forward.store.snapshot(), lead))
    }

    fn propose(&self, changes: Vec<ProposedChange>) -> BoxFuture<'_, Result<Version, ControlError>> {
        Box::pin(async { self.forward.propose(changes).await.map_err(to_control) })
    }

    fn propose_in_term(
        &self,
        lead: RaftLeaderTerm,
        changes: Vec<ProposedChange>,
    ) -> BoxFuture<'_, Result<Option<Version>, ControlError>> {
        Box::pin(async move {
            match self.forward.propose_by(ProposalRoute::FirstInTerm(lead), changes).await {
                Ok(version) => Ok(Some(version)),
                Err(ForwardError::LeadershipLost) => Ok(None),
                Err(error) => Err(to_control(error)),
            }
        })
    }

    fn raft_status(&self) -> api_system::RaftStatus {
        self.report()
    }

    fn leader(&self) -> Option<NodeId> {
        if self.leader_lost_for(&self.forward.raft.status()).is_some() {
            return None;
        }
        self.forward.raft.watch_leadership().borrow().leader.map(|peer| peer.node)
    }

    fn reachable(&self, node: NodeId) -> bool {
        let runs = |member: GossipNode| member.state.is_active() && member.id.manager;
        node == self.forward.me || self.gossip.member(node).is_some_and(runs)
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.tasks.stopping())
    }

    fn now(&self) -> Timestamp {
        self.forward.now()
    }

    fn store(&self) -> &ClusterStore {
        &self.forward.store
    }

    fn open_logs(
        &self,
        node: NodeId,
        request: LogRequest,
    ) -> BoxFuture<'_, Result<TransportStream, LogsError>> {
        Box::pin(async move {
            let failed = |reason| LogsError { node, reason };
            let mut stream =
                self.open_node(node, StreamKind::Logs).await.map_err(|error| failed(error.to_string()))?;
            write_message(&mut stream.send, &request)
                .await
                .map_err(|error| failed(Report(&error).to_string()))?;
            Ok(stream)
        })
    }

    fn open_engine(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(self.open_node(node, StreamKind::Engine))
    }

    fn permit_fetch(&self, node: NodeId, image: &str) -> Box<dyn Send> {
        Box::new(self.images.permit_fetch(node, image))
    }

    fn store_blob(&self, blob: Bytes) -> BoxFuture<'_, anyhow::Result<BlobDigest>> {
        Box::pin(self.store_on_majority(blob))
    }

    fn keep_blobs<'a>(&'a self, digests: &'a BTreeSet<BlobDigest>) -> BoxFuture<'a, BlobCopies> {
        Box::pin(self.keep_on_all(digests))
    }

    fn fetch_blobs<'a>(&'a self, digests: &'a BTreeSet<BlobDigest>) -> BoxFuture<'a, ()> {
        // `follow_blobs` logs the reasons of failures.
        Box::pin(async { drop(self.fetch_missing(digests).await) })
    }

    fn open_mesh(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        Box::pin(self.open_node(node, StreamKind::Mesh))
    }

    fn test_external_cas<'a>(
        &'a self,
        external: Vec<&'a ExternalAuthority>,
        root_pem: &'a str,
    ) -> BoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let identity = self.identity.borrow().clone();
            let key = NodeKey::generate()?;
            let csr = key.signing_request()?;
            // To test the external CAs, request a certificate with the identity of this node. Nobody can use this
            // certificate, because its new key is discarded.
            let subject =
                CertificateSubject { node: identity.node, cluster: identity.cluster, role: identity.role };
            sign::request_external(&self.identity, &external, root_pem, subject, &csr).await?;
            Ok(())
        })
    }

    fn bind_acme_account<'a>(
        &'a self,
        account: &'a AcmeAccount,
        key_id: &'a str,
        hmac_key: &'a Sensitive,
    ) -> BoxFuture<'a, Result<Sensitive, ApiError>> {
        Box::pin(async {
            acme::bind_external_account(account, key_id, hmac_key).await.map_err(|error| match error {
                acme::BindAccountError::InvalidKey => ApiError::invalid(error.to_string()),
                acme::BindAccountError::Refused { .. } => ApiError::conflict(error.to_string()),
            })
        })
    }

    fn send_notification<'a>(
        &'a self,
        target: &'a NotificationTarget,
        message: Option<&'a Notification>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let result = webhook::send(self, target, message).await;
            result.map_err(|error| {
                ApiError::internal(format!("cannot send to the target {}: {error}", target.name))
            })
        })
    }

    fn level_max_of(&self, manager: NodeId) -> BoxFuture<'_, Option<FeatureLevel>> {
        Box::pin(async move {
            if manager == self.forward.me {
                return Some(model::program::level_max());
            }
            self.forward.level_max_of(self.gossip.member(manager)?.id.peer()).await
        })
    }

    fn audit_of_other_managers(&self, selection: AuditFilter) -> BoxFuture<'_, Vec<AuditAnswer>> {
        Box::pin(async move {
            let tables = self.forward.store.snapshot();
            let managers = tables.managers().filter(|node| node.id != self.forward.me);
            let requests = managers.map(|node| {
                let selection = selection.clone();
                let id = node.id;
                async move {
                    let member =
                        self.gossip.member(id).ok_or_else(|| "gossip does not know the node".to_owned());
                    let answer = match member {
                        Ok(member) => self.forward.audit_of(member.id.peer(), selection).await,
                        Err(reason) => Err(anyhow!(reason)),
                    };
                    match answer {
                        Ok(mut answer) => {
                            for missing in &mut answer.missing {
                                *missing = format!("manager {id}: {missing}");
                            }
                            answer
                        }
                        Err(reason) => AuditAnswer {
                            missing: vec![format!("cannot read the audit log of manager {id}: {reason:#}")],
                            ..AuditAnswer::default()
                        },
                    }
                }
            });
            futures_util::future::join_all(requests).await
        })
    }

    fn load(&self, query: LoadQuery) -> BoxFuture<'_, Result<Vec<u8>, ControlError>> {
        Box::pin(async move { self.forward.load(query).await.map_err(to_control) })
    }

    fn history(&self, subject: HistorySubject, seconds: u64) -> UsageHistory {
        self.forward.history().read(subject, seconds, self.forward.now())
    }

    fn new_join_token(&self, authority: &Authority) -> Result<Sensitive, ControlError> {
        Ok(JoinToken::generate(&authority.certificate_pem, &mut SystemRandom).to_secret())
    }
}

fn to_control(error: ForwardError) -> ControlError {
    match error {
        ForwardError::NoLeader | ForwardError::LeadershipLost => ControlError::NoLeader,
        ForwardError::Uncertain => ControlError::OutcomeUnknown { reason: error.to_string() },
        ForwardError::Rejected(rejection) => ControlError::Rejected(rejection),
        ForwardError::Stopped(_) => ControlError::NotReady,
    }
}

impl effects::EffectHost for ManagerHandle {
    fn local_tables(&self) -> Tables {
        self.forward.store.snapshot()
    }

    fn now(&self) -> Timestamp {
        self.forward.now()
    }

    fn problems(&self) -> Vec<Problem> {
        ClusterControl::problems(self)
    }

    fn back_up_cluster<'a>(&'a self, target: &'a str) -> BoxFuture<'a, ClusterBackupOutcome> {
        let manager = api::BackupManager { control: self, blobs: self.blobs.folder(), tasks: &self.tasks };
        Box::pin(manager.back_up(target))
    }

    fn open_mesh(&self, node: NodeId) -> BoxFuture<'_, Result<TransportStream, OpenStreamError>> {
        ClusterControl::open_mesh(self, node)
    }
}
