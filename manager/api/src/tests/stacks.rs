//! Tests of `/swarm/x/stacks/`.

use serde_json::{Value, json};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost};
use super::work::spec;
use crate::audit::user_name;

#[tokio::test]
async fn stack_is_deployed_restored_and_removed() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    let request = |image: &str, dry_run: bool| {
        let services = json!([{"Spec": spec("shop_web", image)}]);
        json!({"Networks": [{"Name": "shop_net"}], "Services": services, "DryRun": dry_run}).to_string()
    };
    let preview = api.post("/swarm/x/stacks/shop", &request("nginx:1", true)).await.json();
    assert_eq!((&preview["Revision"], preview["Changes"].as_array().map(Vec::len)), (&json!(0), Some(2)));
    let created = api.post("/swarm/x/stacks/shop", &request("nginx:1", false)).await.json();
    assert_eq!((&created["Revision"], &created["Changes"][1]["Name"]), (&json!(1), &json!("shop_web")));

    let version = cluster.store.snapshot().version;
    let unchanged = api.post("/swarm/x/stacks/shop", &request("nginx:1", false)).await.json();
    assert_eq!((&unchanged["Revision"], &unchanged["Changes"]), (&json!(1), &json!([])));
    assert_eq!(unchanged["UnsettledServices"][0]["Name"], "shop_web", "the service has no running task");
    assert_eq!(cluster.store.snapshot().version, version, "an unchanged stack causes no log entry");

    api.post("/swarm/x/stacks/shop", &request("nginx:2", false)).await;
    let restored = api.post("/swarm/x/stacks/shop/rollback", r#"{"Revision": 1}"#).await.json();
    assert_eq!(restored["Changes"][0]["Fields"], json!(["Image nginx:2 -> nginx:1"]));
    let history = api.get("/swarm/x/stacks/shop/history").await.json();
    let rows: Vec<&Value> = history.as_array().expect("a list").iter().map(|row| &row["Number"]).collect();
    assert_eq!(rows, [3, 2, 1]);
    let author = user_name(nix::unistd::getuid().as_raw());
    assert_eq!((&history[0]["Author"], &history[0]["Restored"]), (&json!(author), &json!(1)));

    let removed = api.send("DELETE", "/swarm/x/stacks/shop", "").await;
    assert_eq!((removed.status, removed.json()["Changes"].as_array().map(Vec::len)), (200, Some(2)));
    let unknown = (404, "Nothing found in stack: shop".to_owned());
    assert_eq!(api.send("DELETE", "/swarm/x/stacks/shop", "").await.error(), unknown);
    assert_eq!(api.get("/swarm/x/stacks/shop/history").await.error(), unknown);
}

#[tokio::test]
async fn deployment_is_planned_again_after_a_conflict() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    *cluster.outdated.lock().expect("no holder panics") = Some(cluster.store.snapshot());
    let request = json!({"Services": [{"Spec": spec("shop_web", "nginx:1")}]}).to_string();
    for expected in [1, 0] {
        let answer = api.post("/swarm/x/stacks/shop", &request).await.json();
        assert_eq!(answer["Changes"].as_array().map(Vec::len), Some(expected));
    }
}
