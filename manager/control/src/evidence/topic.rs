//! The topic for evidence: requests comparisons and lists of backups, and stores the doubts that last.
//!
//! A healthy cluster causes no writes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use model::limits::{LOAD_PERIOD, LOAD_VALID_TIME, PROPOSAL_CHANGES_MAX};
use model::object::doubt::{Claim, Doubt, DoubtReason};
use model::object::{DoubtId, ObjectMeta};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::data::expected_target;
use super::{Observations, TargetListing, UnconfirmedClaims};
use crate::topic::{
    ControlDecision, ControlEffect, ControlEvent, ControlView, EffectEvent, TermStart, Topic,
};
use crate::volumes::backup;

/// A shorter confirmation does not restart the wait for a doubt, because a crashing task seems to work between its crashes.
const CONFIRMATION_TIME_MIN: Duration = Duration::from_secs(12);
/// Time that a node needs to report that the clients of a new task fail.
const CLIENT_REPORT_TIME: Duration = Duration::from_secs(35);
/// Time in which a new leader collects the requests and the lists of backups that its predecessor had.
const TAKEOVER_TIME: Duration = Duration::from_secs(60);
/// Intervals at which backup targets are listed. Providers of S3 charge for each request.
const FOLDER_LIST_PERIOD: Duration = Duration::from_secs(20);
const BUCKET_LIST_PERIOD: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct EvidenceControl {
    began_at: Monotonic,
    /// `None` while a comparison runs.
    next_at: Option<Monotonic>,
    compared: Option<UnconfirmedClaims>,
    has_compared: bool,
    /// The last period in which each claim was not confirmed, until `CLIENT_REPORT_TIME` after its end.
    unconfirmed: BTreeMap<Claim, Range<Monotonic>>,
    listings: BTreeMap<String, Arc<TargetListing>>,
    /// The targets that are being listed, each with `true` if a backup has ended since the request.
    listing: BTreeMap<String, bool>,
}

impl Topic for EvidenceControl {
    fn start(term: &TermStart<'_>) -> Self {
        // The nodes need some time to send their first reports to a new leader.
        Self { began_at: term.now, next_at: Some(term.now.plus(LOAD_VALID_TIME)), ..Self::default() }
    }

    fn check_all(&mut self, _: &Tables) {}

    /// Discards the lists that cannot contain a new backup.
    fn record_change(&mut self, change: &AppliedChange) {
        if let AppliedChange::VolumeCopy { before: Some(before), after: Some(after) } = change
            && before.backups.last_at != after.backups.last_at
            && let Some(target) = &after.backups.last_target
        {
            self.listings.remove(target);
            self.listing.entry(target.clone()).and_modify(|is_outdated| *is_outdated = true);
        }
    }

    fn changes_missed(&mut self, _: &Tables) {
        self.listings.clear();
        self.listing.values_mut().for_each(|is_outdated| *is_outdated = true);
    }

    fn record_event(&mut self, event: &ControlEvent, now: Monotonic) {
        match event {
            ControlEvent::Effect(EffectEvent::EvidenceCompared(claims)) => {
                self.compared = Some(claims.clone());
                self.next_at = Some(now);
            }
            ControlEvent::Effect(EffectEvent::BackupsListed { target, listing }) => {
                let is_current = self.listing.remove(target) == Some(false);
                self.listings.extend(is_current.then(|| (target.clone(), listing.clone())));
            }
            _ => {}
        }
    }

    fn next_at(&self, _: Monotonic, _: Timestamp) -> Option<Monotonic> {
        self.next_at
    }

    /// After a failed write, the next comparison leads to the same changes.
    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        let mut decision = ControlDecision::default();
        if let Some(claims) = self.compared.take() {
            self.next_at = Some(view.now.plus(LOAD_PERIOD));
            let changes = self.changes(tables, claims, view, random);
            decision
                .proposals
                .extend(Some(changes).filter(|changes| !changes.is_empty() && view.has_majority));
        } else if self.next_at.take_if(|at| *at <= view.now).is_some() {
            decision.effects = self.due_listings(tables, view.wall);
            let seen = Observations {
                reports: view.load.evidence(),
                listings: self.listings.clone(),
                now: view.now,
                wall: view.wall,
            };
            decision.effects.push(ControlEffect::CompareEvidence(seen));
        }
        decision
    }
}

impl EvidenceControl {
    fn changes(
        &mut self,
        tables: &Tables,
        mut claims: UnconfirmedClaims,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> Vec<ProposedChange> {
        let now = view.now;
        self.unconfirmed.retain(|_, period| now.since(period.end) < CLIENT_REPORT_TIME);
        for (claim, reason) in &claims {
            self.unconfirmed.insert(*claim, self.start_of_wait(*claim, reason, now)..now);
        }
        self.has_compared = true;

        let mut writes = Vec::new();
        for stored in tables.doubts.iter() {
            match claims.remove(&stored.claim) {
                Some(reason) if reason == stored.reason => {}
                Some(reason) => writes.push(ObjectWrite::update(Doubt { reason, ..Doubt::clone(stored) })),
                None if self.awaits_evidence(stored, now) => {}
                None => writes.push(ObjectWrite::Remove { id: stored.id, read_at: stored.meta.version }),
            }
        }
        for (claim, reason) in claims {
            let waited = now.since(self.unconfirmed[&claim].start);
            if waited >= patience(&reason) {
                let since = Timestamp(view.wall.0.saturating_sub(waited.as_nanos() as u64));
                writes.push(ObjectWrite::create(Doubt {
                    id: DoubtId::generate(random),
                    meta: ObjectMeta::default(),
                    claim,
                    reason,
                    since,
                }));
            }
        }
        writes.into_iter().take(PROPOSAL_CHANGES_MAX).map(ProposedChange::Doubt).collect()
    }

    fn ongoing(&self, claim: Claim, now: Monotonic) -> Option<&Range<Monotonic>> {
        self.unconfirmed.get(&claim).filter(|period| now.since(period.end) < CONFIRMATION_TIME_MIN)
    }

    /// Returns when the wait for a doubt has begun. The waits during one outage must not add up to more than a minute.
    fn start_of_wait(&self, claim: Claim, reason: &DoubtReason, now: Monotonic) -> Monotonic {
        match (self.ongoing(claim, now), claim, reason) {
            (Some(period), ..) => period.start,
            // The outage has begun with a missing task, and continues because its successor refuses the clients.
            (None, Claim::ClientsSucceed(service), DoubtReason::RefusedConnections(_)) => {
                self.unconfirmed.get(&Claim::TasksWork(service)).map_or(now, |period| period.start)
            }
            // A new leader has already waited before its first comparison.
            (None, _, DoubtReason::MissingTasks) if !self.has_compared => self.began_at,
            (None, ..) => now,
        }
    }

    /// Returns `true` if the last comparison could neither confirm nor refute a stored doubt.
    fn awaits_evidence(&self, stored: &Doubt, now: Monotonic) -> bool {
        match stored.claim {
            Claim::ClientsSucceed(_) | Claim::BackupExists(_) => {
                now.since(self.began_at) < TAKEOVER_TIME || self.ongoing(stored.claim, now).is_some()
            }
            // Crash loops and lossy paths would otherwise cause writes all the time.
            Claim::TasksWork(_) | Claim::AnyTaskWorks(_) | Claim::NodeResponds(_) => {
                matches!(stored.reason, DoubtReason::MissingTasks | DoubtReason::BrokenPath { .. })
                    && self.ongoing(stored.claim, now).is_some()
            }
            Claim::RoutesAreOpen(_) | Claim::StandbyIsRecent(_) => false,
        }
    }

    fn due_listings(&mut self, tables: &Tables, now: Timestamp) -> Vec<ControlEffect> {
        let used: BTreeSet<_> =
            tables.volume_copies.iter().filter_map(|copy| expected_target(tables, copy)).collect();
        self.listings.retain(|name, _| used.contains(name));
        let mut effects = Vec::new();
        for name in used {
            let Ok(target) = backup::target(tables, name) else { continue };
            let is_due = self.listings.get(name).is_none_or(|last| {
                let period = if target.node().is_some() || last.has_failed() {
                    FOLDER_LIST_PERIOD
                } else {
                    BUCKET_LIST_PERIOD
                };
                now.since(last.requested_at) >= period
            });
            if is_due && !self.listing.contains_key(name) {
                self.listing.insert(name.clone(), false);
                effects.push(ControlEffect::ListBackups {
                    target: name.clone(),
                    location: target.location.clone(),
                });
            }
        }
        effects
    }
}

/// Returns how long a claim may be unconfirmed. Together with the time for the observation, this is less than a minute.
fn patience(reason: &DoubtReason) -> Duration {
    use DoubtReason::*;
    Duration::from_secs(match reason {
        MissingTasks | UnusableRoute { .. } | SlowStart { .. } => 40,
        NoReports | UnreadableTarget { .. } => 30,
        Symptom { .. } => 25,
        BrokenPath { .. } | RefusedConnections(_) => 15,
        FailedRequests { .. } | MissingBackup { .. } | OldStandby => 10,
    })
}
