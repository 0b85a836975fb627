//! Carries out the effects of the control loop in the background, and reports their events.
//!
//! An effect can read snapshots (`host`), but cannot write: this crate depends neither on Raft nor on the API. The control
//! loop stores what the events report.
//!
//! - `volume_jobs`: sends the orders of volume jobs to the nodes. `acme`: orders certificates.
//! - `prometheus`: sends PromQL queries. `path_check`: sends the requests of the gate `path`.
//! - `admin_program`: runs a program of the admin, such as the one that replaces a node. `webhook`: sends notifications.

pub mod acme;
mod admin_program;
mod host;
mod path_check;
mod prometheus;
mod volume_jobs;
pub mod webhook;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use control::evidence::{self, TargetListing};
use control::notifications::notices;
use model::error_chain::Report;
use model::object::VolumeJobId;
use model::object::backup_target::BackupLocation;
use system::shutdown::BackgroundTasks;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tracing::warn;
use volume_io::BackupStorage;

use self::acme::CertificateOrder;
pub use self::host::EffectHost;
use self::volume_jobs::JobRunner;
use control::topic::{ControlEffect, EffectEvent};

/// Maximum number of events that wait for the control loop. Further effects wait.
const EVENTS_MAX: usize = 64;
/// Maximum number of queries, and of requests for paths, at the same time. Further ones wait.
const REQUESTS_MAX: usize = 32;
/// Maximum time of the program that replaces a node. It is then killed, and counts as failed.
const REPLACE_TIME_MAX: Duration = Duration::from_secs(30 * 60);
/// Maximum run time of the program that publishes the entry nodes. It is then killed, and counts as failed.
const ENTRY_TIME_MAX: Duration = Duration::from_secs(120);

/// The effects of one term.
pub struct EffectRunner {
    host: Arc<dyn EffectHost>,
    of_term: BackgroundTasks,
    /// Owns the cleanups that must outlive the term.
    of_manager: BackgroundTasks,
    sender: mpsc::Sender<EffectEvent>,
    events: mpsc::Receiver<EffectEvent>,
    queries: Arc<Semaphore>,
    path_checks: Arc<Semaphore>,
    jobs: BTreeMap<VolumeJobId, RunningEffect>,
    orders: BTreeMap<String, RunningEffect>,
}

/// An effect with several steps.
struct RunningEffect {
    task: JoinHandle<()>,
    stored: Arc<Notify>,
}

/// The connection from an effect with several steps to the control loop.
struct StepReporter {
    sender: mpsc::Sender<EffectEvent>,
    stored: Arc<Notify>,
}

impl StepReporter {
    /// Reports a step, and waits until the control loop has stored it. If it cannot, the effect is cancelled instead.
    async fn store(&self, event: EffectEvent) {
        self.report(event).await;
        self.stored.notified().await;
    }

    async fn report(&self, event: EffectEvent) {
        let _ = self.sender.send(event).await; // the term may have ended
    }
}

impl EffectRunner {
    /// The effects end when the tasks `of_term` are stopped.
    pub fn new(host: Arc<dyn EffectHost>, of_term: BackgroundTasks, of_manager: BackgroundTasks) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        Self {
            host,
            of_term,
            of_manager,
            sender,
            events,
            queries: Arc::new(Semaphore::new(REQUESTS_MAX)),
            path_checks: Arc::new(Semaphore::new(REQUESTS_MAX)),
            jobs: BTreeMap::new(),
            orders: BTreeMap::new(),
        }
    }

    pub fn start(&mut self, effect: ControlEffect) {
        let host = self.host.clone();
        match effect {
            ControlEffect::ObserveProblems => {
                self.spawn(|steps| async move {
                    let observing = tokio::task::spawn_blocking(move || EffectEvent::ProblemsObserved {
                        problems: host.problems(),
                        notices: notices::find(&host.local_tables()),
                    });
                    if let Ok(event) = observing.await {
                        steps.report(event).await;
                    }
                });
            }
            ControlEffect::CompareEvidence(seen) => {
                self.spawn(|steps| async move {
                    let comparing =
                        tokio::task::spawn_blocking(move || evidence::compare(&host.local_tables(), &seen));
                    if let Ok(claims) = comparing.await {
                        steps.report(EffectEvent::EvidenceCompared(claims)).await;
                    }
                });
            }
            ControlEffect::ListBackups { target, location } => self.request(&self.queries, async move {
                let listing = Arc::new(list_backups(&*host, &target, &location).await);
                EffectEvent::BackupsListed { target, listing }
            }),
            ControlEffect::BackUpCluster(target) => {
                self.spawn(|steps| async move {
                    let outcome = host.back_up_cluster(&target).await;
                    steps.report(EffectEvent::ClusterBackedUp { target, outcome }).await;
                });
            }
            ControlEffect::Notify(target) => {
                self.spawn(|steps| async move {
                    let message = target.queue.first();
                    let result = webhook::send(&*host, &target, message).await;
                    if let Err(error) = &result {
                        warn!(name = target.name, %error, "notification failed");
                    }
                    let message = message.map(|message| message.id.clone());
                    steps.report(EffectEvent::Notified { target: target.id, message, result }).await;
                });
            }
            ControlEffect::QueryScale { service, query } => self.request(&self.queries, async move {
                EffectEvent::ScaleQueried { service, result: prometheus::query(&*host, &query).await }
            }),
            ControlEffect::QueryGate(check) => self.request(&self.queries, async move {
                let results = prometheus::query_versions(&*host, &check).await;
                EffectEvent::GateQueried { service: check.service, results }
            }),
            ControlEffect::CheckPath(check) => self.request(&self.path_checks, async move {
                EffectEvent::PathChecked { is_good: path_check::succeeds(&*host, &check).await, check }
            }),
            ControlEffect::StartJob(stored) => {
                let id = stored.job.id;
                let job = self.spawn(|steps| JobRunner { host, steps, id }.run(*stored));
                self.jobs.insert(id, job);
            }
            ControlEffect::ContinueJob(id) => {
                if let Some(job) = self.jobs.get(&id) {
                    job.stored.notify_one();
                }
            }
            ControlEffect::EndJob(id) => {
                if let Some(job) = self.jobs.remove(&id) {
                    job.task.abort();
                }
            }
            ControlEffect::StartOrder(request) => {
                let domain = request.domain.clone();
                let cleanups = self.of_manager.clone();
                let order = self.spawn(|steps| CertificateOrder { host, steps, cleanups, request }.run());
                self.orders.retain(|_, order| !order.task.is_finished());
                self.orders.insert(domain, order);
            }
            ControlEffect::QueryRenewal { domain, account, issued } => {
                self.request(&self.queries, async move {
                    let advice = acme::renewal::advice(&domain, &account, &issued).await;
                    EffectEvent::RenewalQueried { domain, advice }
                })
            }
            ControlEffect::ReplaceNode { program, node, replacement } => {
                self.spawn(|steps| async move {
                    let id = node.to_string();
                    let role = replacement.role.to_string();
                    let arguments = [&*id, &replacement.name, &replacement.address, &role];
                    let result = admin_program::run(&program, &arguments, REPLACE_TIME_MAX).await;
                    steps.report(EffectEvent::ReplaceProgramEnded(result)).await;
                });
            }
            ControlEffect::PublishEntry { program, targets } => {
                self.spawn(|steps| async move {
                    let arguments: Vec<&str> = targets.iter().map(String::as_str).collect();
                    let result = admin_program::run(&program, &arguments, ENTRY_TIME_MAX).await;
                    steps.report(EffectEvent::EntryProgramEnded(result)).await;
                });
            }
            ControlEffect::ContinueOrder(domain) => {
                if let Some(order) = self.orders.get(&domain) {
                    order.stored.notify_one();
                }
            }
        }
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next_event(&mut self) -> EffectEvent {
        self.events.recv().await.expect("`self` has a sender")
    }

    pub fn waiting_event(&mut self) -> Option<EffectEvent> {
        self.events.try_recv().ok()
    }

    /// Starts an effect that ends with its only event.
    fn request(&self, limit: &Arc<Semaphore>, request: impl Future<Output = EffectEvent> + Send + 'static) {
        let limit = limit.clone();
        let sender = self.sender.clone();
        self.of_term.spawn_until_stopped(async move {
            let _permit = limit.acquire().await;
            let _ = sender.send(request.await).await; // the term may have ended
        });
    }

    fn spawn<F>(&self, run: impl FnOnce(StepReporter) -> F) -> RunningEffect
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let stored = Arc::new(Notify::new());
        let steps = StepReporter { sender: self.sender.clone(), stored: stored.clone() };
        RunningEffect { task: self.of_term.spawn_until_stopped(run(steps)), stored }
    }
}

async fn list_backups(host: &dyn EffectHost, name: &str, location: &BackupLocation) -> TargetListing {
    let requested_at = host.now();
    let listed = async { BackupStorage::open(host, location).await?.list("").await }.await;
    if let Err(error) = &listed {
        warn!(name, error = %Report(error), "cannot list the backups of a target");
    }
    let names = listed.ok().map(|backups| backups.into_iter().map(|(name, _)| name).collect());
    TargetListing::new(requested_at, names)
}
