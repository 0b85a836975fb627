//! Tests of `/swarm/x/volumes`: releasing and recovering the data of services.

use model::object::data_stamp::{DataStamp, FoundData};
use model::object::{LocalData, NodeRole, NodeState, TaskSlot, TaskState, VolumeCopy, VolumeCopyId};
use model::time::Timestamp;
use serde_json::json;
use store::{ObjectWrite, ProposedChange};

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost};
use super::work::create_service;

const PATH: &str = "/swarm/x/volumes";

#[tokio::test]
async fn data_is_released_and_recovered_without_deleting_a_copy() {
    let cluster = FakeCluster::new();
    let lost = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
    let other = cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
    let api = TestApi::new(FakeHost::manager(&cluster));
    let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
    let template = json!({ "ContainerSpec": { "Image": "postgres", "Mounts": mounts } });
    create_service(&api, &json!({ "Name": "db", "TaskTemplate": template })).await;
    let request = async |action: &str, name: &str, node: &str| {
        let body = json!({ "Name": name, "Node": node }).to_string();
        api.post(&format!("{PATH}/{action}"), &body).await
    };
    let copies = async || {
        let copies = api.get(PATH).await.json();
        let copies = copies.as_array().expect("a list").iter();
        let copies =
            copies.map(|copy| format!("{} {} {}", copy["Hostname"], copy["Outdated"], copy["UsedBy"]));
        copies.collect::<Vec<_>>().join(", ").replace('"', "")
    };
    let unknown = "no service has used a volume named data".to_owned();
    assert_eq!(request("release", "data", "").await.error(), (404, unknown));

    // The task is starting, so the store has no record yet.
    let task = cluster.task("db", 1, TaskSlot::Number(1), Some(2), TaskState::Starting);
    let (status, text) = request("release", "data", "").await.error();
    assert!(
        status == 409 && text.starts_with("db.1 is using the volume data on host-2: stop it first"),
        "{text}"
    );
    cluster.set_node_state(lost, NodeState::Down);
    let shown = api.get(&format!("/tasks/{}", task.id)).await.json();
    assert_eq!(shown["Status"]["Err"], "waits for host-2, which is down and has the volume data");
    assert_eq!(request("release", "data", "").await.status, 204);
    assert_eq!(copies().await, "host-2 true [db.1]");
    let shown = api.get(&format!("/tasks/{}", task.id)).await.json();
    assert_eq!(shown["Status"]["Err"], json!(null), "the task no longer waits");

    // A user has copied the files to another node by hand.
    let finds = |node, found| cluster.found_data.lock().unwrap().insert(node, found);
    finds(other, FoundData::Missing);
    for action in ["recover", "accept"] {
        assert!(request(action, "data", "host-3").await.error().1.contains("is missing or empty"));
    }
    finds(other, FoundData::Stamped(DataStamp::new(1, 0)));
    assert!(request("recover", "data", "host-3").await.error().1.contains("swarm volume accept data"));
    assert_eq!(request("accept", "data", "host-3").await.status, 200);
    finds(lost, FoundData::Unverifiable);
    assert_eq!(copies().await, "host-2 true [db.1], host-3 false [db.1]");
    assert_eq!(request("recover", "data", "host-2").await.status, 200);
    assert_eq!(copies().await, "host-2 false [db.1], host-3 true [db.1]");
    assert_eq!(request("recover", "data", "host-9").await.status, 404);
    let similar = "no service has used a volume named dat: did you mean data?".to_owned();
    assert_eq!(request("release", "dat", "").await.error(), (404, similar));
}

#[tokio::test]
async fn standby_copies_are_recovered_together_and_a_failed_removal_changes_nothing() {
    let cluster = FakeCluster::new();
    let nodes = [2, 3]
        .map(|number| cluster.add(number, NodeRole::Worker, &format!("host-{number}"), NodeState::Ready));
    for (id, name, node) in [(1, "data", 0), (2, "log", 0), (3, "data", 1), (4, "log", 1)] {
        let copy = VolumeCopy {
            inherited_history: Some(name.len() as u64),
            is_outdated: node == 1,
            is_standby: node == 1,
            copied_at: (node == 1).then_some(Timestamp(1)),
            ..VolumeCopy::new(VolumeCopyId(id), LocalData::Volume(name.into()), nodes[node])
        };
        cluster.apply(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]).unwrap();
    }
    let api = TestApi::new(FakeHost::manager(&cluster));
    let request = async |action: &str, node: &str| {
        api.post(&format!("{PATH}/{action}"), &json!({ "Name": "data", "Node": node }).to_string()).await
    };
    let mount = json!({ "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": { "Labels": { "swarm.copy": "5" } } });
    let invalid =
        json!({ "Name": "db", "TaskTemplate": { "ContainerSpec": { "Image": "db", "Mounts": [mount] } } });
    assert!(api.post("/services/create", &invalid.to_string()).await.error().1.contains("such as 5m"));
    let before = api.get(PATH).await.json();
    assert!(request("remove", "").await.error().1.ends_with("select one with --node"));
    assert!(request("remove", "host-3").await.error().1.ends_with("Nothing was deleted"));
    assert_eq!(request("recover", "").await.status, 409, "the data is not lost");
    assert_eq!(api.get(PATH).await.json(), before);

    cluster.set_node_state(nodes[0], NodeState::Down);
    cluster.found_data.lock().unwrap().insert(nodes[1], FoundData::Unverifiable);
    // The node does not confirm that the copy is unchanged.
    assert!(request("recover", "").await.error().1.contains("To use it anyway, add --node"));
    assert_eq!(request("recover", "host-3").await.json()[1]["CopiedAt"], json!(Timestamp(1).to_rfc3339()));
    let copies = api.get(PATH).await.json();
    assert_eq!([0, 1, 2, 3].map(|index| copies[index]["Outdated"] == true), [true, false, true, false]);
}

#[tokio::test]
async fn recovery_keeps_a_volume_that_was_restored_since_its_standby_copy() {
    let cluster = FakeCluster::new();
    let nodes = [2, 3, 4]
        .map(|number| cluster.add(number, NodeRole::Worker, &format!("host-{number}"), NodeState::Ready));
    for (id, name, node) in [(1, "data", 0), (2, "data", 1), (3, "log", 1), (4, "log", 2)] {
        let copy = VolumeCopy {
            is_outdated: node == 1,
            is_standby: node == 1,
            copied_at: (node == 1).then_some(Timestamp(1)),
            ..VolumeCopy::new(VolumeCopyId(id), LocalData::Volume(name.into()), nodes[node])
        };
        cluster.apply(vec![ProposedChange::VolumeCopy(ObjectWrite::create(copy))]).unwrap();
    }
    cluster.set_node_state(nodes[0], NodeState::Down);
    cluster.found_data.lock().unwrap().insert(nodes[1], FoundData::Unverifiable);
    let api = TestApi::new(FakeHost::manager(&cluster));
    api.post(&format!("{PATH}/recover"), &json!({ "Name": "data", "Node": "host-3" }).to_string()).await;
    let copies = api.get(PATH).await.json();
    assert_eq!([0, 1, 2, 3].map(|index| copies[index]["Outdated"] == true), [true, false, true, false]);
}

#[tokio::test]
async fn recovery_needs_a_confirmation_unless_a_lease_stops_the_old_task() {
    for (labels, needs_confirmation) in [
        (json!({ "swarm.copy": "5m" }), true),
        (json!({ "swarm.copy": "5m", "swarm.volume.writers": "one" }), false),
    ] {
        let cluster = FakeCluster::new();
        let lost = cluster.add(2, NodeRole::Worker, "host-2", NodeState::Ready);
        let standby = cluster.add(3, NodeRole::Worker, "host-3", NodeState::Ready);
        cluster.found_data.lock().unwrap().insert(standby, FoundData::Unverifiable);
        let api = TestApi::new(FakeHost::manager(&cluster));
        let mounts = json!([{ "Type": "volume", "Source": "data", "Target": "/data" }]);
        let template = json!({ "ContainerSpec": { "Image": "postgres", "Mounts": mounts } });
        create_service(&api, &json!({ "Name": "db", "Labels": labels, "TaskTemplate": template })).await;
        cluster.task("db", 1, TaskSlot::Number(1), Some(2), TaskState::Running);
        cluster.set_node_state(lost, NodeState::Down);
        let recover = async |is_off: bool| {
            let body = json!({ "Name": "data", "Node": "host-3", "NodeIsOff": is_off });
            api.post(&format!("{PATH}/recover"), &body.to_string()).await
        };
        if needs_confirmation {
            assert!(recover(false).await.error().1.contains("db.1 can still run and accept writes"));
        }
        assert_eq!(recover(needs_confirmation).await.status, 200);
    }
}
