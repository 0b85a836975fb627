//! Moves PostgreSQL under load, and compares the interruption with that of a stop, `tar` and a start. Also restores
//! PostgreSQL from backups, and scales it to zero and back.
//!
//! `SWARM_VOLUME_MEGABYTES` sets the size of the table.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use harness::cluster::{TestCluster, options};
use harness::services::{TestRuntime, TestSpec, TestTask};
use harness::wait::wait_until;
use harness::{require, run};
use model::time::{Clock, Monotonic};
use serde_json::json;
use system::clock::SystemClock;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use super::LATER;
use super::setup::{VolumeCluster, shell};

/// IDs of the rows whose commit the server has confirmed, with the time of the confirmation.
type Commits = RefCell<Vec<(String, Monotonic)>>;

#[tokio::test]
async fn postgres_under_load_loses_no_committed_row_in_a_move() {
    require::programs(&["/usr/lib/postgresql"]);
    let test = VolumeCluster::start(1).await;
    let megabytes: u32 = std::env::var("SWARM_VOLUME_MEGABYTES").map_or(100, |text| text.parse().unwrap());
    let deadline = LATER * (1 + megabytes / 500);
    test.cluster.client(0).create_service(&postgres(&test)).await.unwrap();
    let target = test.other_worker(test.node_of_task().await);
    wait_until("the database responds", LATER, async || sql(&test, "select").await).await.unwrap();
    let fill = format!(
        "create table rows (id serial, text text);
         create table ballast as select repeat(md5(n::text), 30) from generate_series(1, {megabytes} * 1000) n; checkpoint"
    );
    tokio::time::timeout(deadline, sql(&test, &fill)).await.unwrap().unwrap();

    let commits = Commits::default();
    let compare = async {
        let moved = interruption(&commits, async {
            test.swarm(&format!("volume move data --detach --to {}", test.cluster.id(target)), true).await;
            let has_moved = async || match test.swarm("volume ls", true).await {
                list if list.contains("outdated") || list.contains("failed") => Ok(()),
                list => {
                    tokio::time::sleep(Duration::from_secs(2)).await; // each list measures the volumes
                    Err(list)
                }
            };
            wait_until("the end of the move", deadline, has_moved).await.unwrap();
            assert_eq!(test.node_of_task().await, target);
        });
        let moved = moved.await;
        let archived = interruption(&commits, async {
            test.cluster.client(0).scale("db", 0).await.unwrap();
            let lock = test.folder(target, "data").join("db/postmaster.pid");
            wait_until("the stop", LATER, async || (!lock.exists()).then_some(()).ok_or(String::new()))
                .await
                .unwrap();
            let mut tar = Command::new("sh");
            tar.args(["-c", r#"tar -C "$0" -c . | tar -C "$1" -x && sync -f "$1""#]);
            assert!(
                tar.arg(test.folder(target, "data"))
                    .arg(run::folder())
                    .kill_on_drop(true)
                    .status()
                    .await
                    .unwrap()
                    .success()
            );
            test.cluster.client(0).scale("db", 1).await.unwrap();
        });
        (moved, archived.await)
    };
    let (moved, archived) = tokio::select! {
        compared = tokio::time::timeout(deadline * 3, compare) => compared.unwrap(),
        () = insert_rows(&test, &commits) => unreachable!(),
    };
    let stored = sql(&test, "select id from rows").await.unwrap();
    let (stored, commits): (BTreeSet<&str>, _) = (stored.lines().collect(), commits.into_inner());
    let confirmed: BTreeSet<&str> = commits.iter().map(|(id, _)| id.as_str()).collect();
    assert!(confirmed.len() == commits.len() && confirmed.is_subset(&stored), "committed rows are lost");
    println!(
        "{megabytes} MB, {} rows: a move interrupts for {moved:.1?}, stop and tar for {archived:.1?}",
        commits.len()
    );
}

/// Uses the commands of the guide on a backup that was made under load.
#[tokio::test]
#[ignore = "long"]
async fn postgres_is_restored_without_swarm_and_passes_amcheck() {
    require::programs(&["/usr/lib/postgresql"]);
    let test = VolumeCluster::start(1).await;
    test.cluster.client(0).create_service(&postgres(&test)).await.unwrap();
    let node = test.node_of_task().await;
    let (target, key) = test.add_folder_target(node).await;
    wait_until("the database responds", LATER, async || sql(&test, "select").await).await.unwrap();
    sql(&test, "create table rows (id serial primary key, text text)").await.unwrap();
    let commits = Commits::default();
    let mut committed = 0;
    let back_up = interruption(&commits, async {
        committed = commits.borrow().len();
        test.swarm("volume backup data", true).await;
    });
    tokio::select! {
        paused = back_up => println!("a backup interrupts for {paused:.1?}"),
        () = insert_rows(&test, &commits) => unreachable!(),
    }

    test.cluster.client(0).scale("db", 0).await.unwrap();
    let is_stopped = |tasks: &[TestTask]| !tasks.iter().any(TestTask::is_alive);
    test.cluster.tasks_until("the database stops", "db", LATER, is_stopped).await.unwrap();
    let (backup, data) = (target.join(&test.backups().await[0]), test.folder(node, "data"));
    shell(&format!(
        "cd {}; rm -r db; age -d -i {key} {} | zstd -d | tar x --strip-components=1",
        data.display(),
        backup.display()
    ))
    .await;
    test.cluster.client(0).scale("db", 1).await.unwrap();
    let rows =
        wait_until("the database responds", LATER, async || sql(&test, "select count(*) from rows").await);
    let rows: usize = rows.await.unwrap().trim().parse().unwrap();
    assert!(
        (committed..commits.borrow().len()).contains(&rows),
        "{rows} rows, {committed} before the backup"
    );
    shell(&format!(
        "$(ls -d /usr/lib/postgresql/*/bin | tail -1)/pg_amcheck -h {} -U postgres --all --install-missing --heapallindexed",
        test.shared.display()
    ))
    .await;
}

/// Uses the commands of the guide, while another client is connected, and after a migration that depends on the saved table.
#[tokio::test]
#[ignore = "long"]
async fn postgres_is_restored_from_its_dump() {
    require::programs(&["/usr/lib/postgresql"]);
    let test = VolumeCluster::start(1).await;
    let folder = "$(ls -d /usr/lib/postgresql/*/bin | tail -1)";
    let labels = json!({
        "swarm.backup.command": format!("{folder}/pg_dump -h /shared -U postgres -Fc postgres"),
        "swarm.restore.command": format!("{folder}/pg_restore -h /shared -U postgres -d postgres --clean --if-exists --single-transaction"),
    });
    test.cluster.client(0).create_service(&postgres(&test).with("Labels", labels)).await.unwrap();
    let (_, key) = test.add_folder_target(test.node_of_task().await).await;
    wait_until("the database responds", LATER, async || sql(&test, "select").await).await.unwrap();
    let _connected = psql(&test).stdin(Stdio::piped()).spawn().unwrap();
    sql(&test, "create table rows as select n, md5(n::text) from generate_series(1, 200000) n")
        .await
        .unwrap();
    let summary =
        async || sql(&test, "select count(*), md5(string_agg(md5, '' order by n)) from rows").await.unwrap();
    let saved = summary().await;
    test.swarm("volume backup data", true).await;
    let migration = "delete from rows where n > 10; alter table rows add unique (n); create table items (n int references rows (n))";
    sql(&test, migration).await.unwrap();
    test.swarm(&format!("volume restore data --key-file {key}"), true).await;
    wait_until("the database responds", LATER, async || sql(&test, "select").await).await.unwrap();
    assert!(sql(&test, "table items").await.is_err());
    assert_eq!(summary().await, saved);
}

#[tokio::test]
#[ignore = "long"]
async fn idle_postgres_stops_and_starts_for_the_next_client() {
    require::programs(&["/usr/lib/postgresql"]);
    TestRuntime::Docker.prepare();
    // The mesh cannot reach the containers of separate engines, so this test uses the engine of the machine.
    let cluster = TestCluster::with_slow_failure_detection(1, options(1, 1)).await.unwrap();
    let test = VolumeCluster::of(cluster, Vec::new(), 1);
    let mut service = postgres(&test);
    let mounts = service.0["TaskTemplate"]["ContainerSpec"]["Mounts"].as_array_mut().unwrap();
    *mounts.iter_mut().find(|mount| mount["Target"] == "/data").unwrap() =
        json!({ "Type": "bind", "Source": run::folder(), "Target": "/data" });
    let ready = "$(ls -d /usr/lib/postgresql/*/bin | tail -1)/pg_isready -h 127.0.0.1 -U postgres";
    let service = service
        .with("Labels", json!({ "swarm.scale": "0..1", "swarm.scale.idle": "6s" }))
        .with("EndpointSpec", json!({ "Ports": [{ "TargetPort": 5432, "PublishedPort": 25_432 }] }))
        .with(
            "TaskTemplate.ContainerSpec.Healthcheck",
            json!({ "Test": ["CMD-SHELL", ready], "Interval": 200_000_000, "Retries": 1000 }),
        );
    test.cluster.client(0).create_service(&service).await.unwrap();
    test.cluster.wait_for_ready("db", 1, LATER).await.unwrap();
    let remote_sql = async |query: &str| {
        let (start, host) = (SystemClock.monotonic(), test.cluster.nodes[0].addr().ip().to_string());
        let mut client = Command::new("psql");
        let output =
            client.args(["-XAtq", "-U", "postgres", "-p", "25432", "-h", &host, "-c", query]).output();
        let output = output.await.unwrap();
        assert!(output.status.success(), "{output:?}");
        println!("{query}: {:.2?}", SystemClock.monotonic().since(start));
        String::from_utf8(output.stdout).unwrap()
    };
    remote_sql("create table rows as select 42").await;
    for _ in 0..2 {
        let is_stopped = |tasks: &[TestTask]| !tasks.iter().any(TestTask::is_alive);
        test.cluster.tasks_until("the database stops", "db", LATER, is_stopped).await.unwrap();
        assert_eq!([remote_sql("table rows").await, remote_sql("table rows").await], ["42\n"; 2]);
    }
}

fn postgres(test: &VolumeCluster) -> TestSpec {
    // The container runs the programs of this machine.
    let folders = ["/usr", "/lib", "/lib64"].into_iter().filter(|path| Path::new(path).exists());
    let mounts =
        folders.map(|path| json!({ "Type": "bind", "Source": path, "Target": path, "ReadOnly": true }));
    let script = "echo db:x:70:70::/:/bin/sh >/etc/passwd; chown 70 /data; chmod 777 /shared; cd $(ls -d /usr/lib/postgresql/*/bin | tail -1)
        user='/usr/bin/setpriv --reuid 70 --regid 70 --clear-groups'
        [ -e /data/db ] || $user ./initdb -D /data/db -U postgres -A trust --locale=C
        echo host all all all trust >>/data/db/pg_hba.conf
        exec $user ./postgres -D /data/db -c listen_addresses=* -k /shared";
    test.service(script, mounts.collect())
}

/// Returns the longest time without a commit around `operation`.
async fn interruption(commits: &Commits, operation: impl Future<Output = ()>) -> Duration {
    let more_commits = async || {
        let wanted = commits.borrow().len() + 50;
        let has_enough = async || (commits.borrow().len() > wanted).then_some(()).ok_or(String::new());
        wait_until("further commits", LATER, has_enough).await.unwrap();
        wanted
    };
    let first = more_commits().await;
    operation.await;
    more_commits().await;
    commits.borrow()[first..].windows(2).map(|pair| pair[1].1.since(pair[0].1)).max().unwrap()
}

async fn insert_rows(test: &VolumeCluster, commits: &Commits) {
    loop {
        let mut client =
            psql(test).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let insert = b"insert into rows (text) values (repeat('x', 500)) returning id \\watch 0.005\n";
        let _ = client.stdin.take().unwrap().write_all(insert).await; // fails while the server is stopped
        let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
        while let Some(line) = lines.next_line().await.unwrap() {
            if line.parse::<u64>().is_ok() {
                commits.borrow_mut().push((line, SystemClock.monotonic()));
            }
        }
        client.wait().await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn sql(test: &VolumeCluster, query: &str) -> Result<String, String> {
    let output = psql(test).args(["-c", query]).output().await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn psql(test: &VolumeCluster) -> Command {
    let mut command = Command::new("psql");
    command.args(["-XAtq", "-U", "postgres", "-h"]).arg(&test.shared).kill_on_drop(true);
    command
}
