//! The I/O that decisions request, and the events with which it reports back.
//!
//! Pure. Not here: the code that carries out the effects (`effects`).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use model::engine_api::problem::Problem;
use model::error_chain::Report;
use model::foreign_text;
use model::object::backup_target::BackupLocation;
use model::object::http::{AcmeAccount, ChallengeKind, DomainChallenge, IssuedCertificate};
use model::object::maintenance::NodeReplacement;
use model::object::{NodeId, NotificationTarget, NotificationTargetId, ServiceId, VolumeJobId};

use crate::cluster_backups::ClusterBackupOutcome;
use crate::domains::orders::{OrderFailure, RenewalAdvice};
use crate::evidence::{Observations, TargetListing, UnconfirmedClaims};
use crate::notifications::notices::Notice;
use crate::rollouts::{PathCheck, QueryCheck};
use crate::scaling::QueryResult;
use crate::volumes::{JobStep, StoredJob};

/// Length to which the cause of a failed delivery is cut.
const REASON_CHARS_MAX: usize = 200;

/// Work in the background. An effect never writes to the store, and ends with the term of the leader.
#[derive(Debug)]
pub enum ControlEffect {
    /// Reports `EffectEvent::ProblemsObserved`. This reads all objects, and would delay a failover in the loop itself.
    ObserveProblems,
    /// Runs `evidence::compare`, which reads all tasks. Reports `EffectEvent::EvidenceCompared`.
    CompareEvidence(Observations),
    /// Reports `EffectEvent::BackupsListed`.
    ListBackups { target: String, location: BackupLocation },
    /// Writes a backup of the cluster to the target with this name. Reports `EffectEvent::ClusterBackedUp`.
    BackUpCluster(String),
    /// Sends the oldest message of the target, or a heartbeat. Reports `EffectEvent::Notified`.
    Notify(Arc<NotificationTarget>),
    /// Reports `EffectEvent::ScaleQueried`.
    QueryScale { service: ServiceId, query: String },
    /// Reports `EffectEvent::GateQueried`.
    QueryGate(QueryCheck),
    /// Reports `EffectEvent::PathChecked`.
    CheckPath(PathCheck),
    /// Starts to move or back up volumes. After each step, the effect reports `EffectEvent::JobStep` and waits for `ContinueJob`.
    StartJob(Box<StoredJob>),
    /// The last step of the job is stored. If this step was `JobStep::Stop`, the tasks have also stopped.
    ContinueJob(VolumeJobId),
    /// Cancels the job if it still runs.
    EndJob(VolumeJobId),
    /// Can report `EffectEvent::ChallengeOffered`, and then waits for `ContinueOrder`. Ends with `EffectEvent::OrderEnded`.
    StartOrder(CertificateRequest),
    /// The challenge for this domain is stored, so all nodes receive it.
    ContinueOrder(String),
    /// Reports `EffectEvent::RenewalQueried`.
    QueryRenewal { domain: String, account: AcmeAccount, issued: IssuedCertificate },
    /// Reports `EffectEvent::ReplaceProgramEnded`.
    ReplaceNode { program: String, node: NodeId, replacement: NodeReplacement },
    /// Reports `EffectEvent::EntryProgramEnded`.
    PublishEntry { program: String, targets: Vec<String> },
}

#[derive(Debug)]
pub struct CertificateRequest {
    pub domain: String,
    pub account: AcmeAccount,
    pub challenge: ChallengeKind,
    pub replaces: Option<IssuedCertificate>,
}

#[derive(Clone, Debug)]
pub enum EffectEvent {
    EvidenceCompared(UnconfirmedClaims),
    BackupsListed {
        target: String,
        listing: Arc<TargetListing>,
    },
    ClusterBackedUp {
        target: String,
        outcome: ClusterBackupOutcome,
    },
    ProblemsObserved {
        problems: Vec<Problem>,
        notices: Vec<Notice>,
    },
    Notified {
        target: NotificationTargetId,
        /// ID of the message, or `None` for a heartbeat.
        message: Option<String>,
        result: Result<(), DeliveryError>,
    },
    ScaleQueried {
        service: ServiceId,
        result: QueryResult,
    },
    /// The results for the old and the new tasks, or `None` if a query has failed.
    GateQueried {
        service: ServiceId,
        results: Option<(f64, f64)>,
    },
    PathChecked {
        check: PathCheck,
        is_good: bool,
    },
    JobStep {
        id: VolumeJobId,
        step: JobStep,
    },
    ChallengeOffered {
        domain: String,
        challenge: DomainChallenge,
    },
    RenewalQueried {
        domain: String,
        advice: RenewalAdvice,
    },
    OrderEnded {
        domain: String,
        result: Result<IssuedCertificate, OrderFailure>,
    },
    ReplaceProgramEnded(Result<(), AdminProgramError>),
    EntryProgramEnded(Result<(), AdminProgramError>),
}

/// Why a target has not accepted a notification.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeliveryError {
    #[error("the URL is invalid")]
    InvalidUrl,
    /// The connection has failed. The message includes the error's sources, to sanitize the parts that
    /// the server controls.
    #[error("{}", foreign_text::clean(&Report(.0.as_ref()).to_string(), REASON_CHARS_MAX))]
    Connection(Arc<dyn Error + Send + Sync>),
    #[error("the server has not responded in time")]
    TimedOut,
    #[error("the server has responded with the status {0}")]
    Status(StatusCode),
}

impl DeliveryError {
    /// Returns `false` if the target refuses the content of the message. Other failures affect all messages alike, and end
    /// when the target is repaired.
    pub fn is_retryable(&self) -> bool {
        !matches!(
            self,
            Self::Status(
                StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY
            )
        )
    }
}

/// Why a program of the admin has not succeeded. A retry can always help, because the admin can repair the program.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AdminProgramError {
    #[error("cannot run the program on the leader")]
    Run(#[source] Arc<dyn Error + Send + Sync>),
    #[error("the program has exited with code {0}")]
    Exited(i32),
    #[error("the program was killed by a signal")]
    Killed,
    #[error("the program has not ended within {} s", .0.as_secs())]
    TimedOut(Duration),
}
