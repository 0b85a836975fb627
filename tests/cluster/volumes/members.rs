//! A service with a primary task, whose role the test assigns. `tests/databases` runs real databases.

use std::fs;
use std::process::Stdio;

use harness::cluster::TestCluster;
use harness::commands::run_swarm;
use harness::engine::TestMachines;
use harness::netns::NetworkHosts;
use harness::wait::wait_until;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::LATER;
use super::backups::IDLE;
use super::setup::VolumeCluster;

#[tokio::test]
async fn connections_commands_and_backups_follow_the_primary_task() {
    let TestMachines { nodes, mut engines, hosts } = TestMachines::start(3).await;
    let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
    let mut test = VolumeCluster::of(cluster, engines.split_off(1), 1);
    let server = "echo $SLOT >>/shared/starts; nc -ll -p 7000 -e sh -c 'echo $SLOT; exec cat' &";
    let labels = json!({
        "swarm.primary.cmd": "grep -qx $SLOT /shared/primary",
        "swarm.ready.tcp": "7000",
        "swarm.backup.command": "cat /data/rows",
        // The temporary task of the import must have the variables of the member.
        "swarm.restore.command": "test $SLOT != 0 && cat >/data/rows",
    });
    let service = test
        .service(&format!("{server} {IDLE}"), vec![])
        .env(&["SLOT={{.Task.Slot}}"])
        .with("Mode.Replicated.Replicas", json!(2))
        .with("EndpointSpec.Ports", json!([{ "TargetPort": 7000, "PublishedPort": 7000 }]))
        .with("Labels", labels);
    test.assign_role(2);
    test.cluster.client(0).create_service(&service).await.unwrap();
    test.wait_for_roles("standby\nprimary\n").await;
    for _ in 0..5 {
        assert_eq!(connect(&hosts).await.0, "2");
    }
    assert!(test.swarm("exec db env", true).await.contains("SLOT=2"));

    // Without a primary, slot 2 would be replaced first.
    test.swarm("service update --force --quiet db", true).await;
    assert_eq!(fs::read_to_string(test.shared.join("starts")).unwrap(), "1\n2\n1\n2\n");

    let rows = [1, 2].map(|worker| test.folder(worker, "data").join("rows"));
    test.swarm("exec db.2 cp /shared/primary /data/rows", true).await;
    test.swarm("exec db.1 cp /shared/starts /data/rows", true).await;
    let (_, key) = test.add_folder_target(1).await;
    assert!(test.swarm("volume backup data --mode pause", false).await.contains("db has a primary task"));
    test.swarm("volume backup data", true).await;

    let (_, mut old) = connect(&hosts).await;
    test.assign_role(1);
    // `wait` would otherwise close the input, which also ends the connection.
    let _input = old.stdin.take();
    timeout(LATER, old.wait()).await.unwrap().unwrap();
    test.wait_for_roles("primary\nstandby\n").await;
    assert_eq!(connect(&hosts).await.0, "1");

    test.swarm(&format!("volume restore data --key-file {key}"), true).await;
    assert_eq!(Vec::from_iter(rows.iter().filter_map(|file| fs::read_to_string(file).ok())), ["2\n"]);
    assert_eq!(test.swarm("volume ls", true).await.matches("data-replaced-").count(), 2);
    test.wait_for_roles("primary\nstandby\n").await;

    // Each released copy returns to its own member.
    test.swarm("service scale db=0", true).await;
    assert!(test.swarm("volume release data", false).await.contains("no member of db has lost"));
    for worker in [1, 2] {
        let node = test.cluster.id(worker);
        test.swarm(&format!("node update --availability drain {node}"), true).await;
        assert!(test.swarm("volume release data", false).await.contains("db has no primary task"));
        test.swarm("volume release data --node-is-off", true).await;
        test.swarm(&format!("node update --availability active {node}"), true).await;
    }
    for worker in [1, 2] {
        test.swarm(&format!("volume recover data --node {}", test.cluster.id(worker)), true).await;
    }
    test.swarm("service scale db=2", true).await;
    test.wait_for_roles("primary\nstandby\n").await;

    // No manager reports this change.
    let (_, mut old) = connect(&hosts).await;
    test.cluster.nodes[0].kill();
    test.assign_role(2);
    let _input = old.stdin.take();
    timeout(LATER, old.wait()).await.unwrap().unwrap();
    let has_moved = async || {
        let (slot, _) = connect(&hosts).await;
        if slot == "2" { Ok(()) } else { Err(slot) }
    };
    wait_until("the port leads to the new primary", LATER, has_moved).await.unwrap();
}

impl VolumeCluster {
    fn assign_role(&self, slot: u64) {
        let next = self.shared.join("next");
        fs::write(&next, format!("{slot}\n")).unwrap();
        fs::rename(next, self.shared.join("primary")).unwrap();
    }

    async fn wait_for_roles(&self, expected: &str) {
        let words = ["service", "ps", "--filter", "desired-state=running", "--format", "{{.Role}}", "db"];
        let has_roles = async || {
            let roles = run_swarm(&self.cluster.nodes[0], &words, "").await.unwrap().stdout;
            if roles == expected { Ok(()) } else { Err(roles) }
        };
        wait_until("the roles", LATER, has_roles).await.unwrap();
    }
}

/// Connects through the first worker. Returns the slot that has accepted the connection, and the client.
async fn connect(hosts: &NetworkHosts) -> (String, Child) {
    let greeting = async || {
        let mut command = Command::from(hosts.command(1, "busybox"));
        command.args(["nc", &hosts.addr(1).ip().to_string(), "7000"]);
        let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let mut line = String::new();
        timeout(LATER, BufReader::new(client.stdout.as_mut().unwrap()).read_line(&mut line)).await??;
        anyhow::ensure!(!line.is_empty(), "no greeting");
        Ok((line.trim().to_owned(), client))
    };
    wait_until("a connection", LATER, async || greeting().await.map_err(|error| error.to_string()))
        .await
        .unwrap()
}
