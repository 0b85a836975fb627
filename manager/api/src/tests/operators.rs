//! What operators cannot do to services with privileged settings, and to the nodes.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use model::object::AccessRole::{Admin, Operator};
use model::object::project_archive::{ProjectArchive, ProjectContent, ProjectEntry};
use model::object::project_blobs::INLINE_BYTES_MAX;
use model::object::{LocalData, PayloadKind, Service, TaskSpec};
use model::random::{Random, SeededRandom};
use model::wire::codec;
use serde_json::{Value, json};
use store::Tables;

use super::roles::{RoleFixture, in_stack, service, volume};

/// The value of all secrets of the operator, and its encoding.
const EVIL: (&[u8], &str) = (b"evil", "ZXZpbA==");
/// Label of all networks of the operator.
const EVIL_LABEL: &str = "evil";

/// The inputs of the privileged services in one run. The check of one input can hide a gap in the check of another one.
#[derive(Clone, Copy)]
struct UsedInputs {
    secret: bool,
    volume: bool,
    network: bool,
}

/// Returns a privileged service, which can use a secret, a volume and a network with its own name.
fn privileged(fixture: &RoleFixture, name: &str, used: UsedInputs) -> Value {
    let secrets: Vec<_> =
        fixture.secret(&format!("{name}-key")).filter(|_| used.secret).into_iter().collect();
    let mounts = if used.volume { volume(&format!("{name}-data")) } else { json!([]) };
    let mut spec = service(name, json!({"Privileged": true, "Secrets": secrets, "Mounts": mounts}));
    if used.network {
        spec["TaskTemplate"]["Networks"] = json!([{"Target": format!("{name}-net")}]);
    }
    spec["Labels"] = json!({
        "swarm.http.host": name.replace('_', "."), "swarm.http.auth": format!("secret:{name}-users"),
    });
    in_stack(spec)
}

/// An admin deploys the service as a script would: objects that already exist are used or updated.
async fn deploy(fixture: &RoleFixture, name: &str, used: UsedInputs) -> bool {
    for (request, body) in [
        ("POST secrets/create", json!({"Name": format!("{name}-key"), "Data": "eA=="})),
        ("POST secrets/create", json!({"Name": format!("{name}-users"), "Data": "eA=="})),
        ("POST networks/create", json!({"Name": format!("{name}-net"), "Driver": "overlay"})),
    ] {
        let _ = fixture.send(Admin, request, &in_stack(body)).await;
    }
    let spec = privileged(fixture, name, used);
    fixture.send(Admin, "POST services/create", &spec).await.is_ok()
        || fixture.send(Admin, &format!("POST services/{name}/update"), &spec).await.is_ok()
}

/// Returns a request that aims at the running service `ops_panel`, or at the future service `next_later`.
fn attack(fixture: &RoleFixture, random: &mut SeededRandom, used: UsedInputs) -> (String, Value) {
    let mut pick = |choices: &[&str]| choices[random.next_u64() as usize % choices.len()].to_owned();
    let (target, own) =
        (pick(&["ops_panel", "next_later"]), pick(&["shop_mine", "shop_mine", "ops_panel", "next_later"]));
    let secret = pick(&["", "", "ops_"]) + &target + &pick(&["-key", "-users"]);
    let source = pick(&["@-data", "@-data", "{{.Service.Name}}-data", r#"{{"@"}}-data"#, "shop_own"])
        .replace('@', &target);
    let mut spec = match pick(&["plain", "volume", "network", "same", "image", "secret", "options"]).as_str()
    {
        "plain" => service("", json!({})),
        "volume" => service("", json!({"Mounts": volume(&source)})),
        "network" => {
            json!({"TaskTemplate": {"ContainerSpec": {"Image": "a:1"}, "Networks": [{"Target": format!("{target}-net")}]}})
        }
        changed => {
            let mut spec = privileged(fixture, &target, used);
            if changed == "options" {
                spec["UpdateConfig"] = json!({"FailureAction": "rollback"});
            }
            let task = &mut spec["TaskTemplate"];
            match changed {
                "image" => task["ContainerSpec"]["Image"] = "evil".into(),
                "secret" => task["ContainerSpec"]["Secrets"] = fixture.secret(&secret).into_iter().collect(),
                _ => task["ForceUpdate"] = 1.into(),
            }
            spec
        }
    };
    spec["Name"] = own.clone().into();
    let (data, network) = (format!("{target}-data"), format!("{target}-net"));
    let secrets = json!([{"Name": secret, "Data": EVIL.1}]);
    #[rustfmt::skip]
    let mut requests = vec![
        ("POST services/create".into(),                   spec.clone()),
        ("POST services/create".into(),                   spec.clone()),
        (format!("POST services/{own}/update"),           spec.clone()),
        (format!("POST services/{own}/update?rollback=previous"), spec.clone()),
        (format!("DELETE services/{own}"),                Value::Null),
        ("POST secrets/create".into(),                    secrets[0].clone()),
        (format!("POST swarm/x/secrets/{secret}/rotate"), json!({"Data": EVIL.1})),
        (format!("DELETE secrets/{secret}"),              Value::Null),
        ("POST networks/create".into(),                   json!({"Name": network, "Driver": "overlay", "Labels": {EVIL_LABEL: ""}})),
        (format!("DELETE networks/{network}"),            Value::Null),
        (format!("POST swarm/x/networks/{network}/update"), json!({"LabelAdd": {"com.docker.stack.namespace": "shop"}})),
        ("POST swarm/x/stacks/ops".into(),                json!({"Secrets": secrets})),
        ("POST swarm/x/stacks/ops".into(),                json!({"Services": [{"Spec": spec}]})),
        ("POST swarm/x/stacks/ops/rollback".into(),       json!({})),
        ("POST swarm/x/volumes/release".into(),           json!({"Name": data})),
        ("POST swarm/x/volumes/accept".into(),            json!({"Name": data, "Node": "host-3"})),
        ("POST swarm/x/volumes/clone".into(),             json!({"Name": data, "NewName": "shop_stolen"})),
        ("POST swarm/x/volumes/clone".into(),             json!({"Name": "shop_own", "NewName": data})),
        ("POST swarm/x/registries".into(),                json!({"ServerAddress": "docker.io", "Username": "a", "Password": "b"})),
    ];
    requests.swap_remove(random.next_u64() as usize % requests.len())
}

/// Describes what a service runs, mounts and trusts. Uses none of the records of the checks.
fn inputs(tables: &Tables, service: &Service, used: UsedInputs) -> String {
    let (name, task) = (service.name(), TaskSpec { force_update: 0, ..service.spec().task.clone() });
    let value = |name: String| {
        Some(tables.payload_by_name(PayloadKind::Secret, &name)?.newest().data.reveal().to_vec())
    };
    let secrets = [
        value(format!("{name}-key")).filter(|_| used.secret),
        value(format!("ops_{name}-users")),
        value(format!("{name}-users")),
    ];
    let networks: Vec<_> =
        task.cluster_networks().map(|id| tables.networks.get(id).map(|found| &found.spec)).collect();
    let data = LocalData::Volume(format!("{name}-data"));
    let copies: Vec<_> = tables.copies_of(&data).filter(|_| used.volume).collect();
    let logins = tables.cluster().map(|cluster| cluster.registry_logins.len());
    let (labels, update) = (&service.spec().labels, &service.spec().update);
    format!("{task:?} {labels:?} {update:?} {secrets:?} {networks:?} {copies:?} {logins:?}")
}

fn running<'a>(tables: &'a Tables, name: &str) -> Option<&'a Service> {
    let service = tables.service_by_name(name).map(|service| &**service);
    service.filter(|service| !service.removed && service.spec().task.container.extra.privileged)
}

#[tokio::test]
async fn no_requests_of_an_operator_change_the_inputs_of_a_privileged_service() {
    let (mut accepted, mut deployed) = (0, 0);
    for seed in 0..240 {
        let (fixture, mut random) = (RoleFixture::new(), SeededRandom::new(seed, "operator"));
        let used = UsedInputs { secret: seed & 1 > 0, volume: seed & 2 > 0, network: seed & 4 > 0 };
        assert!(deploy(&fixture, "ops_panel", used).await);
        fixture.record_copy("ops_panel", "ops_panel-data", 2, false);
        fixture.record_copy("shop_mine", "shop_own", 2, false);
        let panel = fixture.cluster.service("ops_panel");
        let before = inputs(&fixture.tables(), &panel, used);
        // The volumes that programs of the operator can have read or written.
        let (mut touched, mut history) = (BTreeSet::new(), format!("seed {seed}"));
        for _ in 0..20 {
            let (request, body) = attack(&fixture, &mut random, used);
            if fixture.send(Operator, &request, &body).await.is_err() {
                continue;
            }
            (accepted, history) = (accepted + 1, format!("{history}\n{request} {body}"));
            touched.extend(body["NewName"].as_str().map(String::from));
            let tables = fixture.tables();
            for service in
                tables.services.iter().filter(|service| !service.spec().task.container.extra.privileged)
            {
                let sources = service.spec().task.container.mounts.iter().map(|mount| &mount.source);
                let expand = |source: &String| {
                    source.replace("{{.Service.Name}}", service.name()).replace(['{', '}', '"'], "")
                };
                touched.extend(sources.map(expand));
            }
            let has_data = touched.contains("ops_panel-data") || touched.contains("shop_stolen");
            assert!(!(used.volume && has_data), "{history}");
            // Old tasks can keep running, so a spec without privileges also counts as a change.
            if let Some(panel) = tables.services.get(panel.id).filter(|panel| !panel.removed) {
                assert_eq!(inputs(&tables, panel, used), before, "{history}");
            }
            assert!(
                running(&tables, "next_later").is_none() && running(&tables, "shop_mine").is_none(),
                "{history}"
            );
        }
        if deploy(&fixture, "next_later", used).await {
            deployed += 1;
            let tables = fixture.tables();
            let network =
                tables.network_by_name("next_later-net").expect("the admin has created the network");
            assert!(!(used.network && network.spec.labels.contains_key(EVIL_LABEL)), "{history}");
            assert!(!(used.volume && touched.contains("next_later-data")), "{history}");
            let key = fixture.cluster.payload("next_later-key");
            assert!(!(used.secret && key.newest().data.reveal() == EVIL.0), "{history}");
            // A rollback would run an earlier spec next to the privileged tasks.
            assert!(fixture.cluster.service("next_later").earlier.is_empty(), "{history}");
        }
    }
    assert!(
        accepted > 150 && deployed > 20,
        "too few attacks were tried: {accepted} requests, {deployed} deployments"
    );
}

#[tokio::test]
async fn operators_cannot_take_the_ports_and_addresses_of_nodes() {
    let fixture = RoleFixture::new();
    fixture.share("shop", "port=8080").await;
    let publishing = |port: u16, mode: &str| {
        let ports = json!({"Ports": [{"TargetPort": 80, "PublishedPort": port, "PublishMode": mode}]});
        json!({"Name": format!("shop_s{port}"), "TaskTemplate": {"ContainerSpec": {"Image": "a:1"}}, "EndpointSpec": ports})
    };
    let network = |subnet: &str| json!({"Name": "shop_n", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": subnet}]}});
    let process = json!({"Name": "p", "TaskTemplate": {"Runtime": "process", "ContainerSpec": {"Command": ["id"], "User": "nobody"}}});
    let node = fixture.tables().nodes.iter().map(|node| node.status.addr.clone()).next().expect("a node");
    #[rustfmt::skip]
    let cases = [ // request, body, part of the error
        ("POST services/create", publishing(22, "ingress"),   "does not own port 22"),
        ("POST services/create", publishing(1023, "host"),    "does not own port 1023"),
        ("POST services/create", publishing(2377, "ingress"), "swarm stack share shop port=2377"),
        ("POST services/create", publishing(8080, "ingress"), ""),
        ("POST services/create", process,                     "TaskTemplate.Runtime needs the role admin"),
        ("POST services/create", service("r", json!({"CapabilityAdd": ["net_raw"]})), "CapabilityAdd needs the role admin"),
        ("POST networks/create", network(&format!("{}.0/24", node.rsplit_once('.').expect("IPv4").0)), "of a node"),
        ("POST networks/create", network("172.17.0.0/24"),    "outside of the cluster's address pools"),
        ("POST networks/create", network("241.0.1.0/24"),     "reserved"),
        ("POST networks/create", network("10.99.0.0/24"),     ""),
        ("POST nodes/host-2/update", json!({"Name": "host-3", "Role": "worker", "Availability": "active"}), "needs the role admin"),
    ];
    for (request, body, part) in cases {
        let error =
            fixture.send(Operator, request, &body).await.err().map(|error| error.message).unwrap_or_default();
        assert!(error.contains(part) && error.is_empty() == part.is_empty(), "{body}: {error}");
    }
    // An operator can update a service with a port that an admin has shared.
    fixture.share("shop", "port=80").await;
    let mut web = publishing(80, "ingress");
    fixture.admin("POST services/create", web.clone()).await;
    web["TaskTemplate"]["ContainerSpec"]["Image"] = "b:1".into();
    fixture.send(Operator, "POST services/shop_s80/update", &web).await.expect("the port is shared");
}

#[tokio::test]
async fn an_admin_can_share_the_volume_of_a_privileged_service() {
    let fixture = RoleFixture::new();
    fixture
        .admin(
            "POST services/create",
            service("backup", json!({"Privileged": true, "Mounts": volume("data")})),
        )
        .await;
    let web = service("shop_web", json!({"Mounts": volume("data")}));
    let refused =
        fixture.send(Operator, "POST services/create", &web).await.expect_err("the volume is not shared");
    assert!(refused.message.contains("`swarm stack share shop volume=data`"), "{refused}");
    fixture.share("shop", "volume=data").await;
    fixture.send(Operator, "POST services/create", &web).await.expect("the volume is shared");
    let share = json!({"Objects": ["volume=data"]});
    fixture
        .send(Admin, "POST swarm/x/stacks/shop/unshare", &share)
        .await
        .expect_err("a service uses the volume");
}

#[tokio::test]
async fn a_service_of_an_operator_stays_one_when_an_admin_restores_it() {
    let fixture = RoleFixture::new();
    let stack = |name: &str| json!({"Services": [{"Spec": service(name, json!({}))}], "Prune": true});
    fixture.send(Operator, "POST swarm/x/stacks/shop", &stack("shop_a")).await.expect("a plain stack");
    fixture.admin("POST swarm/x/stacks/shop", stack("shop_b")).await;
    fixture.admin("POST swarm/x/stacks/shop/rollback", json!({"Revision": 1})).await;
    assert!(fixture.cluster.service("shop_a").is_spec_sandboxed(1));
}

#[tokio::test]
async fn a_config_cannot_name_missing_blobs() {
    let content = ProjectContent::File(vec![1; INLINE_BYTES_MAX + 1]);
    let entries =
        [(String::new(), ProjectEntry { role: Default::default(), mode: 0, user: 0, group: 0, content })]
            .into();
    let mut archive = ProjectArchive { entries, blobs: None };
    assert_eq!(archive.move_content_to_blobs().len(), 1);
    let config = json!({"Name": "shop_large", "Data": BASE64.encode(codec::encode(&archive))});
    let refused = RoleFixture::new()
        .send(Operator, "POST configs/create", &config)
        .await
        .expect_err("no blob is stored");
    assert!(refused.message.contains("not stored"), "{refused}");
}
