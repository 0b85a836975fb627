//! Property test over all endpoints: the operator of one stack neither changes nor sees the objects of others.
//!
//! The names of these objects contain `MARK`, and their values contain `VALUE`. The requests pass the router.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::Request;
use model::object::AccessRole::{self, Admin, Operator, Viewer};
use model::object::{TaskSlot, TaskState};
use model::random::{Random, SeededRandom};
use serde_json::{Value, json};
use store::Tables;

use super::proposals::{fixture, samples};
use super::roles::{RoleFixture, caller, service, stacks, volume};
use crate::http::body::full_body;
use crate::http::connection::ApiClientConnection;
use crate::routes::ROUTES;

const MARK: &str = "marked";
const VALUE: &str = "classified";
/// Requests for the engine, which are not in the table of endpoints.
const ENGINE_REQUESTS: [&str; 4] =
    ["GET containers/json", "GET containers/*/json", "POST containers/*/exec", "GET volumes"];

/// Adds the stack `marked1` of an admin, the stack `marked2` of another operator, and a service outside of stacks.
async fn add_others(fixture: &RoleFixture) {
    fixture.admin("POST networks/create", json!({"Name": "common", "Driver": "overlay"})).await;
    fixture.share("*", "network=common").await;
    fixture.share("*", "port=8001").await;
    for (number, role) in [(1, Admin), (2, Operator)] {
        let stack = format!("{MARK}{number}");
        let [web, key, front, data] = ["web", "key", "front", "data"].map(|name| format!("{stack}_{name}"));
        fixture.share(&stack, &format!("domain={stack}.example")).await;
        fixture.share(&stack, "port=8002").await;
        let mut spec =
            service(&web, json!({"Image": VALUE, "Env": [format!("A={VALUE}")], "Mounts": volume(&data)}));
        spec["TaskTemplate"]["Networks"] = json!([{"Target": front}, {"Target": "common"}]);
        spec["Labels"]["swarm.http.host"] = format!("{stack}.example").into();
        spec["EndpointSpec"] =
            json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8000 + u16::from(number)}]});
        let payloads = json!([{"Name": key, "Data": "eA==", "Labels": {"a": VALUE}}]);
        let networks = json!([{"Name": front, "Driver": "overlay"}]);
        let body = json!({"Services": [{"Spec": spec}], "Secrets": payloads, "Configs": payloads, "Networks": networks});
        fixture.send(role, &format!("POST swarm/x/stacks/{stack}"), &body).await.expect("a new stack");
        fixture.cluster.task(&web, number, TaskSlot::Number(1), Some(2), TaskState::Failed);
        fixture.record_copy(&web, &data, 2, false);
    }
    fixture.admin("POST services/create", service(MARK, json!({"Privileged": true, "Args": [VALUE]}))).await;
    for role in [Viewer, Operator] {
        fixture.limit(role, stacks("app"));
    }
}

/// Describes everything outside of the stack `app`, selected by name instead of by the records of the check.
fn others(tables: &Tables) -> String {
    let is_other = |name: &str| !name.starts_with("app_");
    let services = Vec::from_iter(tables.services.iter().filter(|service| is_other(service.name())));
    let payloads = Vec::from_iter(tables.payloads.iter().filter(|payload| is_other(&payload.spec.name)));
    let networks = Vec::from_iter(tables.networks.iter().filter(|network| is_other(&network.spec.name)));
    let copies = Vec::from_iter(tables.volume_copies.iter().filter(|copy| is_other(copy.data.name())));
    let revisions = Vec::from_iter(tables.stack_revisions.iter().filter(|revision| revision.stack != "app"));
    let cluster = tables.cluster();
    format!(
        "{services:?} {payloads:?} {networks:?} {copies:?} {revisions:?} {cluster:?} {:?} {:?}",
        tables.nodes, tables.tasks
    )
}

/// Returns what an attacker can try: own and foreign names, similar names that provoke a suggestion, IDs and their beginnings.
fn guesses(tables: &Tables) -> Vec<String> {
    let mut guesses = Vec::from_iter(["common", "host-2", "0", "app", MARK].map(String::from));
    for stack in ["app", "marked1", "marked2", "marxed1"] {
        guesses
            .extend(["", "_web", "_web.1", "_key", "_front", "_data"].map(|name| format!("{stack}{name}")));
    }
    let web = tables.service_by_name("marked1_web").expect("the service exists");
    let front = tables.network_by_name("marked1_front").expect("the network exists");
    let key = tables.payloads.iter().find(|key| key.spec.name == "marked1_key").expect("the secret exists");
    let tasks = tables.tasks.iter().map(|task| task.id.to_string());
    guesses.extend(
        tasks
            .chain([web.id.to_string(), front.id.to_string(), key.id.to_string()])
            .flat_map(|id| [id[..8].into(), id]),
    );
    guesses
}

/// Returns a spec of the stack `app` that refers to `guess` in the way with this number.
fn referring_spec(fixture: &RoleFixture, way: usize, guess: &str) -> Value {
    let mut spec = service("app_web", json!({}));
    let task = &mut spec["TaskTemplate"];
    match way % 8 {
        0 => task["Networks"] = json!([{"Target": guess}]),
        1 => task["ContainerSpec"]["Mounts"] = volume(guess),
        2 => task["ContainerSpec"]["Secrets"] = fixture.secret(guess).into_iter().collect(),
        3 => spec["EndpointSpec"] = json!({"Ports": [{"TargetPort": 80, "PublishedPort": 8001}]}),
        4 => spec["Labels"] = json!({"swarm.with": guess}),
        5 => spec["Labels"] = json!({"swarm.http.host": format!("{guess}.example")}),
        6 => spec["Labels"] = json!({"com.docker.stack.namespace": guess}),
        _ => spec["Name"] = guess.into(),
    }
    spec
}

/// Sends a request, checks that the response reveals nothing but the guess, and returns `true` if it has succeeded.
async fn attack(fixture: &RoleFixture, role: AccessRole, request: &str, body: &str, guess: &str) -> bool {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let separator = if path.contains('?') { '&' } else { '?' };
    let uri = format!(
        "/{path}{separator}version={}&since=0&stdout=1&verbose=1&status=1&name={guess}&stack={guess}",
        fixture.version_of(path)
    );
    let sent =
        Request::builder().method(method).uri(uri).body(full_body(body.to_owned())).expect("a request");
    let mut response =
        fixture.router.answer(sent, ApiClientConnection::new(Arc::new(())), caller(role)).await;
    let mut text = String::new();
    while let Ok(Some(Ok(frame))) = tokio::time::timeout(Duration::from_secs(1), response.frame()).await {
        text += &String::from_utf8_lossy(frame.data_ref().map_or(&[], |data| data));
    }
    let is_success = response.status().is_success();
    // Only an error may repeat the guess.
    let revealed = if is_success || !guess.contains(MARK) { text.clone() } else { text.replace(guess, "") };
    assert!(!revealed.contains(MARK) && !text.contains(VALUE), "{role} {request} {body}: {text}");
    is_success
}

#[tokio::test(start_paused = true)]
async fn no_request_of_an_operator_changes_or_reveals_other_stacks() {
    let endpoints = ROUTES.iter().map(|route| format!("{} {}", route.method, route.path.replace("**", "*")));
    let endpoints: Vec<_> = endpoints.chain(ENGINE_REQUESTS.map(String::from)).collect();
    let (samples, mut succeeded) = (samples(), BTreeSet::new());
    for seed in 0..40 {
        let (fixture, mut random) = (fixture().await, SeededRandom::new(seed, "boundary"));
        add_others(&fixture).await;
        let (before, guesses) = (others(&fixture.tables()), guesses(&fixture.tables()));
        let mut pick = |count: usize| random.next_u64() as usize % count;
        for (index, endpoint) in endpoints.iter().enumerate() {
            // In the course of all seeds, each endpoint receives each guess.
            let guess = &guesses[(seed as usize + index) % guesses.len()];
            let role = if endpoint.starts_with("GET") && pick(4) == 0 { Viewer } else { Operator };
            if attack(&fixture, role, &endpoint.replace('*', guess), "{}", guess).await {
                succeeded.insert(endpoint.clone());
            }
            let (request, body) = match pick(4) {
                0 => (
                    "POST services/app_web/update".into(),
                    referring_spec(&fixture, pick(8), guess).to_string(),
                ),
                1 => (
                    "POST swarm/x/stacks/app".into(),
                    json!({"Services": [{"Spec": referring_spec(&fixture, pick(8), guess)}]}).to_string(),
                ),
                _ => {
                    let (request, body, _) = &samples[pick(samples.len())];
                    let own = ["app_web", "app_new", "app_key", "app_front", "app_data", "app_idle"];
                    let aim = |text: String| own.iter().fold(text, |text, name| text.replace(name, guess));
                    (aim(request.replace("shop", guess)), aim(body.to_string()))
                }
            };
            if attack(&fixture, Operator, &request, &body, guess).await {
                assert!(others(&fixture.tables()) == before, "seed {seed}: {request} {body}");
                succeeded.insert(request);
            }
        }
        assert!(others(&fixture.tables()) == before, "seed {seed}");
    }
    assert!(succeeded.len() > 50, "too few requests have succeeded: {succeeded:#?}");
}
