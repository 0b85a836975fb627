//! The topic for domains: stores their owners, starts the orders of certificates, and stores the results.
//!
//! Pure. A new leader repeats an interrupted order.
//!
//! Not here: when an order is due (`orders`), and the requests to the ACME server (`effects::acme`).

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::problem::Problem;
use model::limits::CONTROL_RETRY;
use model::object::http::{ChallengeKind, DomainChallenge, IssuedCertificate};
use model::object::{CertificateId, Cluster, ManagedCertificate};
use model::random::Random;
use model::time::{Monotonic, Timestamp};
use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

use super::DomainClaims;
use super::orders::{self, OrderFailure, RenewalAdvice};
use crate::domains;
use crate::problems::ProblemView;
use crate::topic::paced::PacedCheck;
use crate::topic::{
    CertificateRequest, ControlDecision, ControlEffect, ControlEvent, ControlReason, ControlView,
    EffectEvent, TermStart, Topic,
};

/// Minimum time between two checks of all routes.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
/// Maximum number of orders at the same time. Further ones wait.
const ORDERS_MAX: usize = 4;
/// Maximum number of certificates that one proposal deletes. The next check deletes further ones.
const REMOVALS_MAX: usize = 100;

pub struct CertificateControl {
    /// The next step of each order, or `None` while its effect works.
    orders: BTreeMap<String, Option<OrderStep>>,
    /// `true` if the last decision has proposed all steps in `orders`, and this write has not failed.
    are_steps_written: bool,
    /// Steps that have arrived since the last decision.
    reported: Vec<(String, OrderStep)>,
    retry_at: Monotonic,
    decided_at: Monotonic,
    check: PacedCheck,
    /// Time at which an order becomes due, or an unused certificate can be deleted.
    next_check: Option<Timestamp>,
}

/// A step of an order that must be stored before the order continues.
enum OrderStep {
    /// Starts a certificate order. The attempt is stored first, so that a new leader also respects the
    /// CA's rate limits.
    Begin(ChallengeKind),
    Challenge(DomainChallenge),
    End(Result<IssuedCertificate, OrderFailure>),
    /// The only step of a query for renewal information, which takes the place of an order while it runs.
    Advice(RenewalAdvice),
}

impl Topic for CertificateControl {
    fn start(_: &TermStart<'_>) -> Self {
        Self {
            orders: BTreeMap::new(),
            are_steps_written: false,
            reported: Vec::new(),
            retry_at: Monotonic::default(),
            decided_at: Monotonic::default(),
            check: PacedCheck::new(CHECK_PAUSE),
            next_check: None,
        }
    }

    fn check_all(&mut self, _: &Tables) {
        self.check();
    }

    fn record_event(&mut self, event: &ControlEvent, _: Monotonic) {
        let ControlEvent::Effect(event) = event else { return };
        let (domain, step) = match event {
            EffectEvent::ChallengeOffered { domain, challenge } => {
                (domain, OrderStep::Challenge(challenge.clone()))
            }
            EffectEvent::RenewalQueried { domain, advice } => (domain, OrderStep::Advice(*advice)),
            EffectEvent::OrderEnded { domain, result } => (domain, OrderStep::End(result.clone())),
            _ => return,
        };
        self.reported.push((domain.clone(), step));
    }

    fn record_change(&mut self, change: &AppliedChange) {
        if domains::affects_domains(change) {
            self.check();
        }
    }

    fn next_at(&self, now: Monotonic, wall: Timestamp) -> Option<Monotonic> {
        let has_steps = !self.reported.is_empty() || self.orders.values().any(Option::is_some);
        let due = self.next_check.map(|at| now.plus(at.since(wall)));
        let times = [has_steps.then_some(now), self.check.next_at(), due];
        times.into_iter().flatten().min().map(|at| at.max(self.retry_at))
    }

    fn decide(
        &mut self,
        tables: &Tables,
        view: &ControlView<'_>,
        random: &mut dyn Random,
    ) -> ControlDecision {
        self.decided_at = view.now;
        if self.next_check.take_if(|at| *at <= view.wall).is_some() {
            self.check();
        }
        let mut decision = ControlDecision::default();
        let Some(cluster) = tables.cluster() else {
            self.check.take_if_due(view.now);
            return decision;
        };
        if self.are_steps_written {
            self.continue_orders(tables, &mut decision);
        }
        self.orders.extend(self.reported.drain(..).map(|(domain, step)| (domain, Some(step))));
        let mut changes = Vec::new();
        if self.check.take_if_due(view.now) {
            changes = self.check_domains(tables, cluster, view.wall, &mut decision.effects);
        }
        for (domain, step) in &self.orders {
            changes.extend(step.as_ref().map(|step| step.write(tables, domain, view.wall, random)));
        }
        self.are_steps_written = true;
        if !changes.is_empty() {
            decision.proposals.push(changes);
        }
        decision
    }

    fn proposal_failed(&mut self, _: &[ProposedChange]) {
        self.are_steps_written = false;
        self.retry_at = self.decided_at.plus(CONTROL_RETRY);
        self.check();
    }

    fn problems(view: &ProblemView<'_>) -> Vec<Problem> {
        super::problems::problems(view)
    }
}

impl CertificateControl {
    fn check(&mut self) {
        self.check.request();
    }

    /// Lets the effects continue whose steps are stored.
    fn continue_orders(&mut self, tables: &Tables, decision: &mut ControlDecision) {
        for (domain, step) in std::mem::take(&mut self.orders) {
            match step {
                None => {}
                Some(OrderStep::Begin(challenge)) => {
                    // An admin can have removed the account in the meantime.
                    let Some(account) = orders::account(tables).cloned() else { continue };
                    let replaces = orders::current(tables, &domain).cloned();
                    let request = CertificateRequest { domain: domain.clone(), account, challenge, replaces };
                    decision.effects.push(ControlEffect::StartOrder(request));
                }
                Some(OrderStep::Challenge(_)) => {
                    decision.effects.push(ControlEffect::ContinueOrder(domain.clone()))
                }
                Some(OrderStep::Advice(_)) => {
                    self.check.request();
                    continue;
                }
                Some(OrderStep::End(result)) => {
                    let result = result.map(|issued| issued.expires_at);
                    decision.reasons.push(ControlReason::OrderEnded { domain, result });
                    // Check all domains again, because another domain may be waiting for this certificate order to end.
                    self.check.request();
                    continue;
                }
            }
            self.orders.insert(domain, None);
        }
    }

    /// Updates the owners, removes unused certificates, and begins the orders and queries that are due.
    fn check_domains(
        &mut self,
        tables: &Tables,
        cluster: &Cluster,
        now: Timestamp,
        effects: &mut Vec<ControlEffect>,
    ) -> Vec<ProposedChange> {
        let claims = DomainClaims::of(tables);
        let wanted = claims.managed_domains();
        let mut changes = Vec::new();
        if claims.owners != cluster.http.owners {
            let mut next = cluster.clone();
            next.http.owners = claims.owners;
            changes.push(ProposedChange::Cluster(ObjectWrite::update(next)));
        }
        for unused in orders::unused(tables, &wanted, now).into_iter().take(REMOVALS_MAX) {
            if !self.orders.contains_key(&unused.domain) {
                let removal = ObjectWrite::Remove { id: unused.id, read_at: unused.meta.version };
                changes.push(ProposedChange::ManagedCertificate(removal));
            }
        }
        self.next_check = orders::next_at(tables, &wanted, now);
        for domain in &wanted {
            if self.has_room_for(domain)
                && let Some(challenge) = orders::due(tables, domain, now)
            {
                self.orders.insert(domain.clone(), Some(OrderStep::Begin(challenge)));
            }
        }
        for domain in wanted {
            if self.has_room_for(&domain)
                && let Some(issued) = orders::due_query(tables, &domain, now).cloned()
                && let Some(account) = orders::account(tables).cloned()
            {
                self.orders.insert(domain.clone(), None);
                effects.push(ControlEffect::QueryRenewal { domain, account, issued });
            }
        }
        changes
    }

    fn has_room_for(&self, domain: &str) -> bool {
        self.orders.len() < ORDERS_MAX && !self.orders.contains_key(domain)
    }
}

impl OrderStep {
    fn write(
        &self,
        tables: &Tables,
        domain: &str,
        now: Timestamp,
        random: &mut dyn Random,
    ) -> ProposedChange {
        let stored = tables.certificate(domain);
        let mut next = match stored {
            Some(stored) => ManagedCertificate::clone(stored),
            None => ManagedCertificate {
                id: CertificateId::generate(random),
                domain: domain.into(),
                ..ManagedCertificate::default()
            },
        };
        match self {
            Self::Begin(_) => orders::begin(&mut next, now),
            Self::Challenge(challenge) => next.challenge = Some(challenge.clone()),
            Self::Advice(advice) => orders::follow_advice(&mut next, *advice, now, random),
            Self::End(result) => orders::finish(&mut next, result, now),
        }
        let write = if stored.is_some() { ObjectWrite::update(next) } else { ObjectWrite::create(next) };
        ProposedChange::ManagedCertificate(write)
    }
}
