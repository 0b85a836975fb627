//! Distribution of requests: clients on several hosts reach all tasks equally often through every node, and the tasks
//! get the addresses of the clients.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use harness::cluster::{SOON, TestCluster};
use harness::mesh_load::MeshLoad;
use harness::{netns, sample};
use serde_json::json;

use super::PEER;
use super::web_service;

const HOSTS: usize = 3;
const TASKS: u32 = 6;
/// Maximum difference between an actual and an expected count, in standard deviations. An even distribution exceeds it
/// once in 500 million counts, and this test checks 36 counts.
const DEVIATIONS: f64 = 6.0;

#[tokio::test]
async fn requests_are_distributed_evenly_and_carry_the_client_address() {
    let hosts = netns::hosts(HOSTS);
    let cluster = TestCluster::with_options(1, hosts.options()).await.unwrap();
    let client = cluster.client(0);
    // Number of requests from each host through each node.
    let requests = sample::rounds(100, 300) as u32;
    for (version, port) in [("v1", 28_089), ("v2", 28_090)] {
        let spec = web_service(TASKS.into(), port)
            .with("Name", json!(version))
            .with("Labels", json!({ "swarm.proxy-protocol": version }))
            // The web server requires a PROXY header from clients. The ready check only opens a connection, and sends
            // no header.
            .with("TaskTemplate.ContainerSpec.Env", json!(["PROXY=1"]));
        client.create_service(&spec).await.unwrap();
        let tasks = cluster.wait_for_running(version, TASKS as usize, SOON).await.unwrap();
        let per_node = tasks.iter().fold(BTreeMap::new(), |mut counts: BTreeMap<_, u32>, task| {
            *counts.entry(&task.node).or_default() += 1;
            counts
        });
        assert!(per_node.len() == HOSTS && per_node.values().all(|count| *count == 2), "{per_node:?}");
        let doors: Vec<SocketAddr> =
            (0..HOSTS).map(|index| SocketAddr::new(hosts.addr(index).ip(), port)).collect();
        for (index, door) in doors.iter().enumerate() {
            let all_known = async || {
                let asked = MeshLoad::ask(hosts.command(index, PEER), 50, *door).finish().await;
                let results = asked.map_err(|error| format!("{error:#}"))?;
                if results.answers.len() == TASKS as usize { Ok(()) } else { Err(format!("{results:?}")) }
            };
            cluster.wait_until("the requests reach all tasks", SOON, all_known).await.unwrap();
        }
        for door in doors {
            let asking: Vec<MeshLoad> =
                (0..HOSTS).map(|from| MeshLoad::ask(hosts.command(from, PEER), requests, door)).collect();
            let mut per_task: BTreeMap<String, u64> = BTreeMap::new();
            for (from, load) in asking.into_iter().enumerate() {
                let results = load.finish().await.unwrap();
                results.expect_no_failure();
                for (answer, count) in results.answers {
                    let (task, client) =
                        answer.split_once(" for ").expect("the response contains the client address");
                    assert_eq!(client, hosts.addr(from).ip().to_string(), "through {door}, by {version}");
                    *per_task.entry(task.to_owned()).or_default() += count;
                }
            }
            expect_even_distribution(&per_task, requests, &format!("through {door}"));
        }
    }
}

fn expect_even_distribution(per_task: &BTreeMap<String, u64>, requests: u32, what: &str) {
    let (all, share) = (f64::from(requests) * HOSTS as f64, 1.0 / f64::from(TASKS));
    let (expected, deviation) = (all * share, (all * share * (1.0 - share)).sqrt());
    eprintln!("{what}: {:?}, expected {expected:.0} ± {deviation:.0}", per_task.values());
    assert_eq!(per_task.len(), TASKS as usize, "{what}: {per_task:?}");
    for (task, count) in per_task {
        let off = (*count as f64 - expected).abs();
        assert!(off <= DEVIATIONS * deviation, "{what}: {count} of {all} to {task}: {per_task:?}");
    }
}
