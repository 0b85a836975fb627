//! Machines whose disks are restored from older images, and machines that are copies of others.

use std::fs;
use std::path::Path;

use harness::cluster::{SOON, TestCluster};
use harness::netns;
use harness::node::NodeOptions;
use model::engine_api::node::ManagerReachability;
use model::object::NodeState;

/// Copies the files of a stopped daemon.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap() {
            kind if kind.is_dir() => copy(&entry.path(), &to),
            kind if kind.is_file() => drop(fs::copy(entry.path(), to).unwrap()),
            _ => {} // sockets belong to the daemon that was stopped
        }
    }
}

fn replace(folder: &Path, image: &Path) {
    fs::remove_dir_all(folder).unwrap();
    copy(image, folder);
}

async fn write(cluster: &TestCluster, through: usize, labels: std::ops::Range<u32>) {
    for label in labels {
        let add = |spec: &mut model::engine_api::node::NodeSpec| {
            drop(spec.labels.insert(format!("l{label}"), "x".into()));
        };
        cluster.client(through).change_node(cluster.id(0), add).await.unwrap();
    }
}

/// Returns the Raft ID of each manager. Fails unless all vote and are reachable.
async fn voters(cluster: &TestCluster, through: usize) -> Result<Vec<u64>, String> {
    let client = cluster.client(through);
    let raft = client.raft().await.map_err(|error| format!("{error:#}"))?;
    let nodes = client.nodes().await.map_err(|error| format!("{error:#}"))?;
    let managers = nodes.iter().filter_map(|node| node.manager_status.as_ref());
    if raft.members.len() != 3
        || raft.members.iter().any(|member| !member.voter)
        || managers.clone().any(|manager| manager.reachability != ManagerReachability::Reachable)
    {
        return Err(format!("{:?} {:?}", raft.members, managers.collect::<Vec<_>>()));
    }
    let id_of = |index| raft.members.iter().find(|member| member.node_id == cluster.id(index));
    Ok((0..3).filter_map(id_of).map(|member| member.raft_id).collect())
}

#[tokio::test]
async fn manager_with_an_older_disk_joins_again_and_counts_towards_the_quorum() {
    let mut cluster = TestCluster::new(3, 0).await.unwrap();
    let images = tempfile::tempdir().unwrap();
    let leader = cluster.leader(SOON).await.unwrap();
    let (restored, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let folder = cluster.nodes[restored].state_folder();
    cluster.nodes[restored].stop().await.unwrap();
    copy(&folder, images.path());
    cluster.nodes[restored].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    let before = voters(&cluster, leader).await.unwrap();
    write(&cluster, restored, 0..20).await;

    cluster.nodes[restored].stop().await.unwrap();
    replace(&folder, images.path());
    cluster.nodes[restored].launch().await.unwrap();
    let joined = async || match voters(&cluster, leader).await? {
        after if after[restored] > before[restored] => Ok(()),
        after => Err(format!("Raft IDs {after:?}, before {before:?}")),
    };
    cluster.wait_until("the manager is a new member", SOON, joined).await.unwrap();

    // Without the third manager, the leader needs the restored manager to write.
    cluster.nodes[other].kill();
    write(&cluster, leader, 20..21).await;
    cluster
        .wait_until("the restored manager has all labels", SOON, async || {
            let labels = cluster.client(restored).labels(cluster.id(0)).await;
            match labels.map_err(|error| format!("{error:#}"))?.len() {
                21 => Ok(()),
                found => Err(format!("{found} labels")),
            }
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn copy_of_a_node_is_rejected_and_the_original_stays() {
    let hosts = netns::hosts(3);
    let mut options: Vec<_> = hosts.options().into_iter().map(NodeOptions::choosing_its_address).collect();
    let spare = options.pop().unwrap();
    let mut cluster = TestCluster::with_options(1, options).await.unwrap();
    let copied = cluster.add(spare).await.unwrap();
    let images = tempfile::tempdir().unwrap();
    cluster.nodes[1].stop().await.unwrap();
    copy(&cluster.nodes[1].state_folder(), images.path());
    cluster.nodes[1].launch().await.unwrap();
    cluster.all_ready(SOON).await.unwrap();

    cluster.nodes[copied].stop().await.unwrap();
    replace(&cluster.nodes[copied].state_folder(), images.path());
    cluster.nodes[copied].launch().await.unwrap();
    let original = cluster.nodes[1].addr();
    let refused = async || {
        let info = cluster.client(copied).info().await.map_err(|error| format!("{error:#}"))?;
        let is_refused = info.error.contains(&original.to_string()) && info.error.contains("swarm leave");
        if is_refused { Ok(()) } else { Err(format!("{:?} {}", info.local_node_state, info.error)) }
    };
    cluster.wait_until("the copy reports the original", SOON, refused).await.unwrap();
    let reported = async || {
        let node = cluster.client(0).node(cluster.id(1)).await.map_err(|error| format!("{error:#}"))?;
        let names_copy = node.status.message.contains(&cluster.nodes[copied].addr().to_string());
        let is_original =
            node.status.state == NodeState::Ready && node.status.addr == original.ip().to_string();
        if names_copy && is_original { Ok(()) } else { Err(format!("{:?}", node.status)) }
    };
    cluster.wait_until("the manager reports the copy", SOON, reported).await.unwrap();

    // The copy can leave and join as a separate node. This does not affect the original.
    cluster.client(copied).leave(true).await.unwrap();
    cluster.join(copied, "worker").await.unwrap();
    cluster.all_ready(SOON).await.unwrap();
    assert_ne!(cluster.id(copied), cluster.id(1));
}
