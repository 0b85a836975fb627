//! A task that its runtime considers running, but that does not work.

use std::collections::BTreeMap;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::run_swarm;
use harness::services::TestRuntime;
use serde_json::json;
use tokio::net::{TcpStream, UdpSocket};

use super::doctor;

#[tokio::test]
async fn stopped_program_is_reported_by_all_managers_until_it_is_marked_as_known() {
    let cluster = TestCluster::with_slow_failure_detection(2, options(2, 0)).await.unwrap();
    let service = |name| TestRuntime::Process.service(name, 1);
    cluster.client(0).create_service(&service("healthy")).await.unwrap();
    cluster.client(0).create_service(&service("stopped").shell("kill -STOP $$")).await.unwrap();

    let expected = ("stopped".to_owned(), "task-without-process".to_owned());
    for manager in 0..2 {
        let reported =
            cluster.wait_until("the task is reported", Duration::from_secs(60) + SOON, async || {
                let found = doctor(&cluster, manager).await;
                if found.keys().eq([&expected]) { Ok(()) } else { Err(format!("{found:#?}")) }
            });
        reported.await.unwrap();
    }

    let run = async |words: &[&str]| run_swarm(&cluster.nodes[1], words, "").await.unwrap();
    assert_ne!(run(&["doctor", "--known", "healthy"]).await.code, Some(0));
    assert_eq!(run(&["doctor", "--known", "stopped"]).await.code, Some(0));
    assert_eq!(doctor(&cluster, 1).await, BTreeMap::new());
    assert!(run(&["doctor", "--all"]).await.stdout.contains("KNOWN: service stopped"));
    assert_eq!(run(&["doctor", "--forget", "stopped"]).await.code, Some(0));
    assert!(doctor(&cluster, 1).await.contains_key(&expected));
}

#[tokio::test]
async fn port_that_refuses_all_clients_is_reported() {
    const PORT: u16 = 28_096;
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 0)).await.unwrap();
    for (name, protocol) in [("deaf", "tcp"), ("deaf-udp", "udp")] {
        let ports =
            json!({ "Ports": [{ "Protocol": protocol, "TargetPort": PORT + 1, "PublishedPort": PORT }] });
        let service = TestRuntime::Process.service(name, 1).with("EndpointSpec", ports);
        cluster.client(0).create_service(&service).await.unwrap();
    }

    let address = (cluster.nodes[0].addr().ip(), PORT);
    let expected = ["deaf", "deaf-udp"].map(|name| (name.to_owned(), "connections-refused".to_owned()));
    let reported = cluster.wait_until("the ports are reported", Duration::from_secs(60) + SOON, async || {
        let _ = TcpStream::connect(address).await; // the node may not listen yet
        UdpSocket::bind("0.0.0.0:0").await.unwrap().send_to(b"query", address).await.unwrap();
        let found = doctor(&cluster, 0).await;
        if found.keys().eq(&expected) { Ok(()) } else { Err(format!("{found:#?}")) }
    });
    reported.await.unwrap();
}
