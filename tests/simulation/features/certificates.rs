//! Domains get and renew their certificates from an authority that sometimes fails, and that limits failures.

use std::collections::BTreeMap;
use std::time::Duration;

use control::domains;
use control::domains::orders::RenewalAdvice;
use control::topic::{ControlEffect, EffectEvent};
use harness::sample;
use model::object::http::{AcmeAccount, DomainChallenge, IssuedCertificate};
use model::object::sensitive::Sensitive;
use model::random::{Random, SeededRandom};
use model::time::Timestamp;

use super::{create_cluster, spec};
use crate::services::cluster::ServiceWorld;
use crate::world::{RandomChoices, seeds};

const HOUR: Duration = Duration::from_secs(3600);
const VALID_TIME: Duration = Duration::from_secs(9 * 24 * 3600);
/// The limit of Let's Encrypt for each domain.
const ORDERS_PER_HOUR_MAX: usize = 5;
/// More domains than orders that run at the same time. The authority never reaches `bad`.
const DOMAINS: [&str; 6] = ["a", "b", "bad", "c", "d", "e"];

struct SimulatedAuthority {
    random: SeededRandom,
    orders: BTreeMap<String, Vec<Timestamp>>,
    challenges: BTreeMap<String, DomainChallenge>,
}

impl SimulatedAuthority {
    fn respond(&mut self, world: &ServiceWorld, effect: ControlEffect) -> EffectEvent {
        match effect {
            ControlEffect::StartOrder(request) => {
                let domain = request.domain;
                let token = self.random.next_u64().to_string();
                let times = self.orders.entry(domain.clone()).or_default();
                times.retain(|at| world.wall().since(*at) < HOUR);
                times.push(world.wall());
                assert!(times.len() <= ORDERS_PER_HOUR_MAX, "too many orders for {domain}");
                let challenge = DomainChallenge { key_authorization: token.clone(), token };
                self.challenges.insert(domain.clone(), challenge.clone());
                EffectEvent::ChallengeOffered { domain, challenge }
            }
            ControlEffect::ContinueOrder(domain) => {
                let on_nodes = domains::table(&world.store.snapshot()).domains;
                assert_eq!(on_nodes[&*domain].challenge.as_ref(), Some(&self.challenges[&domain]));
                let issued = IssuedCertificate {
                    pem: Sensitive::new(domain.clone()),
                    directory: String::new(),
                    renew_at: world.wall().plus(VALID_TIME / 3 * 2),
                    expires_at: world.wall().plus(VALID_TIME),
                };
                let fails = domain == "bad" || self.random.one_in(4);
                EffectEvent::OrderEnded { domain, result: if fails { Err("no".into()) } else { Ok(issued) } }
            }
            ControlEffect::QueryRenewal { domain, issued, .. } => {
                let start = match domain.as_str() {
                    "a" => Timestamp(issued.expires_at.0 - (VALID_TIME - HOUR * 24).as_nanos() as u64), // after one day
                    _ => issued.expires_at, // too late
                };
                let advice = RenewalAdvice::Window { start, end: start.plus(HOUR), retry_after: HOUR * 24 };
                EffectEvent::RenewalQueried { domain, advice }
            }
            other => panic!("unexpected effect {other:?}"),
        }
    }
}

#[test]
fn certificates_never_expire() {
    seeds(sample::rounds(2, 20), |seed| {
        let mut world = start(seed);
        let random = SeededRandom::new(seed, "authority");
        let mut authority =
            SimulatedAuthority { random, orders: BTreeMap::new(), challenges: BTreeMap::new() };
        let first_checked = world.wall().plus(HOUR * 48);
        let end = world.wall().plus(VALID_TIME * 3);
        world.faults.failing = 5;
        while world.wall() < end {
            world.run_until_effect(VALID_TIME);
            for effect in std::mem::take(&mut world.effects) {
                let event = authority.respond(&world, effect);
                world.report(event);
            }
            if authority.random.one_in(10) {
                world.new_leader();
            }
            let routes = domains::status(&world.store.snapshot(), world.wall()).routes;
            for route in routes.iter().filter(|route| route.host != "bad" && world.wall() > first_checked) {
                assert!(route.expires_at > world.wall().to_rfc3339(), "{route:?}");
                let is_recent = route.expires_at > world.wall().plus(VALID_TIME / 2).to_rfc3339();
                assert!(is_recent || route.host != "a", "not renewed early: {route:?}");
            }
        }

        DOMAINS.iter().for_each(|name| world.edit_service(name, |service| service.removed = true));
        world.new_leader();
        world.run(VALID_TIME * 2);
        let tables = world.store.snapshot();
        let state = &tables.cluster().unwrap().http;
        assert!(state.owners.is_empty() && tables.certificates.is_empty() && world.is_idle(), "{state:?}");
    });
}

fn start(seed: u64) -> ServiceWorld {
    let mut world = ServiceWorld::with_all_features(seed);
    create_cluster(&mut world, |cluster| {
        cluster.http.settings.acme = Some(AcmeAccount {
            directory: String::new(),
            email: String::new(),
            roots_pem: String::new(),
            challenge: None,
            dns_program: String::new(),
            key_pem: Sensitive::new(String::new()),
        });
    });
    world.add_node("n1", |_| {});
    world.run(HOUR);
    DOMAINS.iter().for_each(|name| world.create_service(spec(name, &[("http.host", name)])));
    world
}
