//! Tests of `/swarm/x/jobs`, and of services with a schedule.

use serde_json::{Value, json};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost};
use super::work::{create_service, spec, update_service};

fn job(name: &str, labels: Value) -> Value {
    let mut job = spec(name, "alpine");
    (job["Mode"], job["Labels"]) = (json!({"ReplicatedJob": {}}), labels);
    job
}

#[tokio::test]
async fn scheduled_job_runs_on_request_but_not_after_an_update() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    let labels = json!({"swarm.schedule": "0 3 * * *", "swarm.schedule.timezone": "Asia/Tokyo"});
    create_service(&api, &job("dump", labels)).await;
    update_service(&api, "dump", "", |spec| spec["TaskTemplate"]["ForceUpdate"] = 1.into()).await;
    let shown = api.get("/swarm/x/jobs/dump").await.json();
    assert!(shown["NextRun"].as_str().unwrap().ends_with("T18:00:00Z") && shown["Runs"].is_null(), "{shown}");
    let verdict = &api.get("/swarm/x/services/dump/explain").await.json()["Verdict"];
    assert_eq!((&verdict["State"], &verdict["NextRun"]), (&json!("scheduled"), &shown["NextRun"]));

    assert_eq!(api.post("/swarm/x/jobs/dump/run", "").await.json(), json!({"Number": 1, "HasHistory": true}));
    assert_eq!(api.post("/swarm/x/jobs/dump/run", "").await.status, 409);
    update_service(&api, "dump", "", |spec| spec["Labels"] = json!({})).await;
    let ordinary = cluster.service("dump");
    assert_eq!((&ordinary.schedule, ordinary.job.unwrap().iteration), (&None, 2));
    assert_eq!(
        api.post("/swarm/x/jobs/dump/run", "").await.json(),
        json!({"Number": 3, "HasHistory": false})
    );
}

#[tokio::test]
async fn invalid_schedules_are_rejected() {
    let api = TestApi::new(FakeHost::manager(&FakeCluster::new()));
    #[rustfmt::skip]
    let cases = [
        (json!({"swarm.schedule": "0 25 * * *"}),                                     "ReplicatedJob", "use a cron schedule"),
        (json!({"swarm.schedule": "@daily", "swarm.schedule.timezone": "Berlin"}),    "ReplicatedJob", "such as Europe/Berlin"),
        (json!({"swarm.schedule": "@daily", "swarm.schedule.overlaps": "allow"}),     "ReplicatedJob", "did you mean swarm.schedule.overlap?"),
        (json!({"swarm.schedule.overlap": "allow"}),                                  "ReplicatedJob", "needs the label swarm.schedule"),
        (json!({"swarm.schedule": "@daily"}),                                         "Replicated",    "only jobs"),
    ];
    for (labels, mode, expected) in cases {
        let mut job = job("dump", labels);
        job["Mode"] = json!({mode: {}});
        let answer = api.post("/services/create", &job.to_string()).await;
        assert!(answer.status == 400 && answer.text.contains(expected), "{}", answer.text);
    }
}

#[tokio::test]
async fn labels_of_another_scheduler_need_the_setting() {
    let api = TestApi::new(FakeHost::manager(&FakeCluster::new()));
    let mut service = spec("prune", "alpine");
    service["Labels"] = json!({"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"});
    create_service(&api, &service).await;
    let listed = async || api.get("/swarm/x/jobs").await.json()["Jobs"][0].clone();
    assert_eq!(listed().await["Problem"], "the labels of swarm-cronjob are turned off");
    assert_eq!(api.post("/swarm/x/jobs/prune/run", "").await.status, 400);
    assert_eq!(api.post("/swarm/x/jobs", r#"{"CronjobLabels": true}"#).await.status, 204);
    assert_eq!(listed().await["Schedule"], "@daily");
    assert_eq!(api.post("/swarm/x/jobs/prune/run", "").await.status, 200);
}
