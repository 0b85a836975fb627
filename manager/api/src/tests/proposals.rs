//! Checks for each endpoint that writes, and for each role, that its proposal passes the one check.
//!
//! The handlers are called without the role of their endpoint. Only `access::proposal` can then keep a viewer from writing.

use model::identity::client::request_to_pem;
use model::identity::{NodeKey, RootAuthority};
use model::object::AccessRole::{self, Admin, Operator, Viewer};
use model::object::backup_target::{BackupLocation, BackupTarget};
use model::object::cluster::Authority;
use model::object::data_stamp::FoundData;
use model::object::maintenance::{Maintenance, MaintenanceAction, MaintenancePhase};
use model::object::rollout::{RolloutPhase, RolloutStatus, TrafficSplit};
use model::object::sensitive::Sensitive;
use model::object::service::{UpdateState, UpdateStatus};
use model::object::{Cluster, NodeId};
use serde_json::{Value, json};
use store::{ObjectWrite, ProposedChange};

use super::fake::{NOW, id_of};
use super::roles::{RoleFixture, service, volume};
use crate::routes::{self, ROUTES};

/// Endpoints that do not write to the store. Those with the method GET or HEAD are not listed.
#[rustfmt::skip]
const WITHOUT_PROPOSAL: &[&str] = &[
    // the daemon of this node
    "swarm/init", "swarm/join", "swarm/leave", "swarm/unlock", "swarm/x/restore", "swarm/x/lab/cut", "swarm/x/lab/heal",
    "swarm/x/restore/plan", "swarm/x/restore/target",
    // engines
    "networks/*/connect", "networks/*/disconnect", "containers/create", "containers/*/start",
    "commit", "swarm/x/images/push", "swarm/x/images/built", "swarm/x/images/**",
    "swarm/x/images/known-layers", "swarm/x/images/upload", "swarm/x/images/volumes",
    // connections, files of managers, and queries
    "swarm/x/services/*/connect", "swarm/x/tasks/*/connect", "swarm/x/blobs", "swarm/x/blobs/missing",
    "swarm/x/volumes/restore/prepare", "swarm/x/notifications/*/test", "swarm/x/nodes/*/program",
];

/// Endpoints of admins that only propose after real nodes or storage have responded. `cargo tidy` checks that they, too, can
/// only propose through `context::change`.
const WITH_REAL_NODES: [&str; 6] = [
    "swarm/x/recovery/finish",
    "swarm/x/volumes/remove",
    "swarm/x/volumes/restore",
    "swarm/x/volumes/recover-all",
    "swarm/x/volumes/targets",
    "swarm/x/upgrade/finish",
];

/// Returns a valid request for each endpoint, with the lowest role whose proposal is admitted.
pub fn samples() -> Vec<(&'static str, Value, AccessRole)> {
    let csr = request_to_pem(&NodeKey::generate().expect("a key")).expect("a request");
    let certificate = json!({"Name": "eve", "Role": "admin", "ValidFor": 86_400_000_000_000_i64, "CSR": csr});
    let node = json!({"Role": "worker", "Availability": "drain"});
    let login = json!({"ServerAddress": "ghcr.io", "Username": "a", "Password": "b"});
    let data = |extra: &str, value: &str| json!({"Name": "app_data", extra: value});
    let none = Value::Null;
    #[rustfmt::skip]
    let samples = vec![
        ("POST swarm/update",                      json!({"Name": "default", "Labels": {"a": "b"}}),   Admin),
        ("POST nodes/host-3/update",               node,                                               Admin),
        ("DELETE nodes/host-3?force=1",            none.clone(),                                       Admin),
        ("POST services/create",                   service("app_new", json!({})),                          Operator),
        ("POST services/app_web/update",               service("app_web", json!({"Image": "b:1"})),              Operator),
        ("DELETE services/app_web",                    none.clone(),                                       Operator),
        ("POST secrets/create",                    json!({"Name": "app_new", "Data": "eA=="}),             Operator),
        ("POST secrets/app_key/update",                json!({"Name": "app_key", "Labels": {"a": "b"}}),       Operator),
        ("DELETE secrets/app_key",                     none.clone(),                                       Operator),
        ("POST configs/create",                    json!({"Name": "app_new", "Data": "eA=="}),             Operator),
        ("POST configs/app_file/update",               json!({"Name": "app_file", "Labels": {"a": "b"}}),      Operator),
        ("DELETE configs/app_file",                    none.clone(),                                       Operator),
        ("POST networks/create",                   json!({"Name": "app_new", "Driver": "overlay"}),        Operator),
        ("DELETE networks/app_front",                  none.clone(),                                       Operator),
        ("POST swarm/x/services/app_web/rebalance",    none.clone(),                                       Operator),
        ("POST swarm/x/services/app_rolling/pause",    none.clone(),                                       Operator),
        ("POST swarm/x/services/app_paused/resume",    none.clone(),                                       Operator),
        ("POST swarm/x/services/app_canary/promote",   none.clone(),                                       Operator),
        ("POST swarm/x/jobs",                      json!({"OfeliaLabels": true}),                       Admin),
        ("POST swarm/x/jobs/app_job/run",              none.clone(),                                       Operator),
        ("POST swarm/x/secrets/app_key/rotate",        json!({"Data": "eQ=="}),                            Operator),
        ("POST swarm/x/configs/app_file/rotate",       json!({"Data": "eQ=="}),                            Operator),
        ("POST swarm/x/networks/app_front/update",     json!({"LabelAdd": {"a": "b"}}),                    Operator),
        ("POST swarm/x/stacks/shop",               stack("c:1"),                                         Operator),
        ("DELETE swarm/x/stacks/shop",             none.clone(),                                       Operator),
        ("POST swarm/x/stacks/shop/rollback",      json!({"Revision": 1}),                             Operator),
        ("POST swarm/x/stacks/shop/share",         json!({"Objects": ["port=81"]}),                    Admin),
        ("POST swarm/x/stacks/shop/unshare",       json!({"Objects": ["port=80"]}),                    Admin),
        ("POST swarm/x/volumes/release",           json!({"Name": "app_data"}),                            Operator),
        ("POST swarm/x/volumes/recover",           data("Node", "host-3"),                             Operator),
        ("POST swarm/x/volumes/accept",            data("Node", "host-3"),                             Operator),
        ("POST swarm/x/volumes/move",              json!({"Name": "app_idle", "To": "host-3"}),            Operator),
        ("POST swarm/x/volumes/clone",             data("NewName", "app_new"),                             Admin),
        ("POST swarm/x/volumes/cancel",            json!({"Name": "app_moving"}),                          Operator),
        ("POST swarm/x/volumes/backup",            data("Target", "default"),                          Operator),
        ("DELETE swarm/x/volumes/targets/default", none.clone(),                                       Admin),
        ("POST swarm/x/registries",                login,                                              Admin),
        ("DELETE swarm/x/registries/a.example",    none.clone(),                                       Admin),
        ("POST swarm/x/notifications",             json!({"URL": "https://ntfy.sh/new"}),              Admin),
        ("DELETE swarm/x/notifications/json",      none.clone(),                                       Admin),
        ("POST swarm/x/http",                      json!({"HttpPort": 8000}),                          Admin),
        ("POST swarm/x/entry",                     json!({"Addresses": "192.0.2.9"}),                  Admin),
        ("POST swarm/x/problems/known",            json!({"Selector": "few-managers", "Known": true}), Admin),
        ("POST swarm/x/reboot",                    json!({"Nodes": ["host-3"]}),                       Admin),
        ("DELETE swarm/x/reboot",                  none.clone(),                                       Admin),
        ("POST swarm/x/rotate-data-keys",          none.clone(),                                       Admin),
        ("POST swarm/x/client-certs",              certificate,                                        Admin),
        ("DELETE swarm/x/client-certs/alice",      none,                                               Admin),
    ];
    samples
}

fn stack(image: &str) -> Value {
    json!({"Services": [{"Spec": service("shop_web", json!({"Image": image}))}]})
}

/// Creates the objects to which the samples refer.
pub async fn fixture() -> RoleFixture {
    let fixture = RoleFixture::new();
    let mut cluster = Cluster::clone(&fixture.cluster.settings());
    let (root, token) =
        (RootAuthority::generate(NOW).expect("a root CA"), || Sensitive::new("SWMTKN-1-x".into()));
    cluster.authority = Authority::new(root.certificate_pem().into(), root.key_pem(), token(), token());
    let location = BackupLocation::Folder { node: NodeId(id_of(1)), path: "/backups".into() };
    cluster.backup_targets.insert(
        "default".into(),
        BackupTarget { public_key: String::new(), location, keep_days: 0, cluster: None },
    );
    let mut reboot = Maintenance::new(Default::default(), MaintenanceAction::Reboot([].into()), Vec::new());
    reboot.phase = MaintenancePhase::Failed { at: NOW };
    fixture
        .cluster
        .apply(vec![ProposedChange::Maintenance(ObjectWrite::create(reboot))])
        .expect("no conflict");
    fixture.cluster.apply(vec![ProposedChange::Cluster(ObjectWrite::update(cluster))]).expect("no conflict");
    let csr = request_to_pem(&NodeKey::generate().expect("a key")).expect("a request");
    // The stack `app` now owns all objects whose names begin with it.
    let first = json!({"Name": "app_first", "Data": "eA=="});
    fixture.send(Operator, "POST secrets/create", &first).await.expect("a new stack");
    fixture.share("shop", "port=80").await;
    let mut job = service("app_job", json!({}));
    job["Mode"] = json!({"ReplicatedJob": {}});
    job["Labels"] = json!({"swarm.schedule": "0 3 * * *"});
    let mut canary = service("app_canary", json!({}));
    canary["Labels"] = json!({"swarm.rollout.canary": "10%"});
    for name in ["app_web", "app_rolling", "app_paused"] {
        fixture.admin("POST services/create", service(name, json!({}))).await;
    }
    for (request, body) in [
        ("POST services/create", job),
        ("POST services/create", canary),
        ("POST services/create", service("app_db", json!({"Mounts": volume("app_data")}))),
        ("POST services/create", service("app_cache", json!({"Mounts": volume("app_moving")}))),
        ("POST secrets/create", json!({"Name": "app_key", "Data": "eA=="})),
        ("POST configs/create", json!({"Name": "app_file", "Data": "eA=="})),
        ("POST networks/create", json!({"Name": "app_front", "Driver": "overlay"})),
        ("POST swarm/x/notifications", json!({"URL": "https://a.example"})),
        ("POST swarm/x/stacks/shop", stack("a:1")),
        ("POST swarm/x/stacks/shop", stack("b:1")),
        ("POST swarm/x/registries", json!({"ServerAddress": "a.example", "Username": "a", "Password": "b"})),
        (
            "POST swarm/x/client-certs",
            json!({"Name": "alice", "Role": "viewer", "ValidFor": 86_400_000_000_000_i64, "CSR": csr}),
        ),
    ] {
        fixture.admin(request, body).await;
    }
    start_updates(&fixture);
    fixture.record_copy("app_db", "app_data", 2, false);
    fixture.record_copy("app_db", "app_data", 3, true);
    fixture.record_copy("app_cache", "app_moving", 2, false);
    fixture.record_copy("removed", "app_idle", 2, false);
    let found = [2, 3].map(|node| (NodeId(id_of(node)), FoundData::Unverifiable));
    fixture.cluster.found_data.lock().unwrap().extend(found);
    fixture.admin("POST swarm/x/volumes/move", json!({"Name": "app_moving", "To": "host-3"})).await;
    fixture
}

fn start_updates(fixture: &RoleFixture) {
    for (name, state) in [
        ("app_rolling", UpdateState::Updating),
        ("app_paused", UpdateState::Paused),
        ("app_canary", UpdateState::Updating),
    ] {
        fixture
            .cluster
            .change_service(name, |service| service.update = Some(UpdateStatus::new(state, "", NOW)));
    }
    fixture.cluster.change_service("app_canary", |service| {
        let split = TrafficSplit { new_version: 1, percent: 10 };
        service.rollout = Some(Box::new(RolloutStatus::new(1, split, RolloutPhase::Step(0), NOW)));
    });
}

#[test]
fn each_endpoint_that_writes_is_classified() {
    let samples = samples();
    let sampled = samples.iter().map(|(request, ..)| {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let path: Vec<String> =
            path.split('?').take(1).flat_map(|path| path.split('/')).map(Into::into).collect();
        routes::find(method, &path).map(|(route, _)| (route.method, route.path))
    });
    let sampled: Vec<_> = sampled.flatten().collect();
    for route in ROUTES.iter().filter(|route| !matches!(route.method, "GET" | "HEAD")) {
        let is_classified = sampled.contains(&(route.method, route.path))
            || WITHOUT_PROPOSAL.contains(&route.path)
            || (WITH_REAL_NODES.contains(&route.path) && route.role == Admin);
        assert!(is_classified, "add a sample for {} {}", route.method, route.path);
    }
}

#[tokio::test]
async fn each_proposal_passes_the_check() {
    let mut failures = Vec::new();
    for (request, body, least) in samples() {
        for role in [Viewer, Operator, Admin] {
            let fixture = fixture().await;
            let before = fixture.tables().version;
            let status = fixture
                .send(role, request, &body)
                .await
                .map_err(|error| (error.status.as_u16(), error.message));
            let has_written = fixture.tables().version != before;
            match (role >= least, has_written, &status) {
                (true, true, Ok(())) | (false, false, Err((403, _))) => {}
                // Operators cannot see the objects of admins.
                (false, false, Ok(()) | Err((404 | 409, _))) if role == Operator => {}
                _ => failures.push(format!("{request} as {role}: written: {has_written}, {status:?}")),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
