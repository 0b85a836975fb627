//! Chaos test: random faults affect a real cluster, while clients write and services change. Daemons are killed and
//! paused, hosts are disconnected, disks fill up and hang, engines are killed, and clocks jump. Afterwards, all
//! acknowledged writes must exist, and each service must match its last update.
//!
//! The test runs one short round. `SWARM_CHAOS_MINUTES=60` repeats rounds for an hour, and `SWARM_CHAOS_SEED=17`
//! starts with seed 17. A seed always gives the same plan of faults, but the processes behave differently in each run.
//! `SWARM_CHAOS_OUT=FOLDER` writes a table of the results to this folder.

mod plan;

use std::path::PathBuf;
use std::time::Duration;

use harness::client::NodeClient;
use harness::cluster::TestCluster;
use harness::engine::{TestEngine, start_engines};
use harness::faketime::{WallClock, wall_clock};
use harness::figures::{MeasurementRow, MeasurementTable, Measurements};
use harness::loads::{LoadOptions, WriteLoad};
use harness::netns::{self, NetworkHosts};
use harness::record;
use harness::services::{TestRuntime, TestSpec};
use model::random::SeededRandom;
use model::time::Clock;
use serde_json::json;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;

use plan::{ChaosEvent, ChaosFault, below, plan};

const MANAGERS: usize = 3;
const NODES: usize = 5;
/// Number of nodes with their own Docker Engine. These are the last nodes of the cluster.
const ENGINES: usize = 2;
/// Services of the test: name, runtime, maximum number of replicas during the faults, and number of replicas at the
/// end.
const SERVICES: [(&str, TestRuntime, usize, usize); 2] =
    [("web", TestRuntime::Process, 7, 4), ("box", TestRuntime::Docker, 4, 2)];
/// Size of the disk of each node, which is sufficient for the Raft log of one round.
const DISK_BYTES: u64 = 64 << 20;
const SHORT: Duration = Duration::from_secs(15);
const LONG: Duration = Duration::from_secs(90);
const CHANGE_PERIOD: Duration = Duration::from_millis(300);
/// Deadline for the recovery of the cluster on a busy machine.
const LATER: Duration = Duration::from_secs(180);

#[tokio::test]
async fn cluster_recovers_from_random_faults() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let (first, minutes) = (number("SWARM_CHAOS_SEED").unwrap_or(1), number("SWARM_CHAOS_MINUTES"));
    let (start, time) = (SystemClock.monotonic(), Duration::from_secs(60 * minutes.unwrap_or_default()));
    let mut stories = Vec::new();
    for seed in first.. {
        let told = run_round(seed, if minutes.is_some() { LONG } else { SHORT }).await;
        stories.push(told);
        write_results(&stories);
        if SystemClock.monotonic().since(start) >= time {
            return;
        }
    }
}

/// Measurements of a successful round.
struct ChaosResult {
    events: usize,
    acknowledged: usize,
    longest_silence: Duration,
    until_converged: Duration,
}

/// Writes the results to the folder `SWARM_CHAOS_OUT`. Called after each round, so that they exist even if the test is
/// killed later.
fn write_results(stories: &[ChaosResult]) {
    let Some(folder) = std::env::var_os("SWARM_CHAOS_OUT") else { return };
    let row = |what: &str, unit, value: fn(&ChaosResult) -> f64| {
        let figures = Measurements::from_values(stories.iter().map(value).collect())
            .expect("there is at least one round");
        MeasurementRow { what: what.into(), unit, figures, limits: vec![] }
    };
    let table = MeasurementTable(vec![
        row("starts and ends of faults", "events", |told| told.events as f64),
        row("acknowledged writes", "writes", |told| told.acknowledged as f64),
        row("longest time without a write", "ms", |told| told.longest_silence.as_secs_f64() * 1e3),
        row("end of last fault → services converged", "ms", |told| {
            told.until_converged.as_secs_f64() * 1e3
        }),
    ]);
    println!("{} rounds\n{table}", stories.len());
    record::write(folder.as_ref(), "chaos", "", &table).expect("the results can be written");
}

/// Runs a cluster with the faults of one seed.
async fn run_round(seed: u64, length: Duration) -> ChaosResult {
    let mut hosts = netns::hosts(NODES);
    let clocks: Vec<WallClock> = (0..NODES).map(|_| wall_clock()).collect();
    let nodes = hosts.options().into_iter().zip(&clocks);
    let mut nodes: Vec<_> =
        nodes.map(|(node, clock)| clock.apply_to(node.on_a_disk_of(DISK_BYTES))).collect();
    let (without_engine, with_engine) = nodes.split_at_mut(NODES - ENGINES);
    without_engine.iter_mut().for_each(|node| node.arguments.push("--engine=none".into()));
    let mut engines = start_engines(with_engine).await;
    let mut cluster = TestCluster::with_options(MANAGERS, nodes).await.unwrap();
    let managers: Vec<PathBuf> = cluster.nodes[..MANAGERS].iter().map(|node| node.socket()).collect();
    let registers = (0..NODES).map(|index| cluster.id(index).to_owned()).collect();
    let mut options = LoadOptions::new(managers.clone(), registers, seed);
    if length == LONG {
        (options.clients, options.pause) = (16, Duration::ZERO);
    }
    let load = WriteLoad::start(options);
    // Unique argument of `sleep`, which identifies the processes of this round's tasks.
    let marker = format!("{}", 1_000_000_000 + u64::from(std::process::id()) * 1_000 + seed % 1_000);
    for (name, runtime, ..) in SERVICES {
        let service = runtime
            .service(name, 2)
            .with("TaskTemplate.ContainerSpec.Command", json!(["sleep", marker]))
            .update(json!({ "Parallelism": 2, "FailureAction": "continue" }));
        cluster.client(0).create_service(&service).await.unwrap();
    }
    let changes = BackgroundTasks::new();
    changes.spawn_until_stopped(update_services_until_stopped(managers, seed));

    let start = SystemClock.monotonic();
    let events = plan(seed, NODES, ENGINES, length);
    for (at, event) in events.iter().copied() {
        tokio::time::sleep(at.saturating_sub(SystemClock.monotonic().since(start))).await;
        eprintln!("seed {seed}, {at:.1?}: {event:?}");
        apply_event(&mut cluster, &mut hosts, &clocks, &mut engines, event).await;
    }
    changes.stop().await;

    let over = SystemClock.monotonic();
    cluster.all_ready(LATER).await.unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));
    let leader = cluster.leader(LATER).await.unwrap();
    let report = load.finish(&cluster.client(leader)).await.unwrap();
    let (longest_silence, began) = report.longest_silence();
    eprintln!("seed {seed}: {report}");
    eprintln!(
        "seed {seed}: no acknowledged write for {longest_silence:.1?}, starting at {:.1?}",
        began.since(start)
    );
    report.check().unwrap_or_else(|error| panic!("seed {seed}: {error:#}"));

    let mut wanted_in_all = 0;
    for (name, _, _, replicas) in SERVICES {
        let last =
            |spec: TestSpec| spec.env(&["VERSION=last"]).with("Mode.Replicated.Replicas", json!(replicas));
        cluster.client(leader).change_service(name, last).await.unwrap();
        let wanted = |tasks: &[harness::services::TestTask]| {
            let runs = tasks.iter().filter(|task| task.runs() && task.env == ["VERSION=last"]).count();
            runs == replicas && tasks.iter().filter(|task| task.is_alive()).count() == replicas
        };
        let what = format!("seed {seed}: {name} matches its last update");
        cluster.tasks_until(&what, name, LATER, wanted).await.unwrap();
        wanted_in_all += replicas;
    }
    let none_left = async || match processes(&marker) {
        count if count == wanted_in_all => Ok(()),
        count => Err(format!("{count} processes for {wanted_in_all} tasks")),
    };
    cluster
        .wait_until(&format!("seed {seed}: no process of a stopped task remains"), LATER, none_left)
        .await
        .unwrap();
    let until_as_asked = SystemClock.monotonic().since(over);
    for node in &cluster.nodes {
        let log = node.log();
        let panicked = log.lines().find(|line| line.contains("panicked at"));
        assert_eq!(panicked, None, "seed {seed}: {}\n{}", node.name(), node.log_tail());
    }
    ChaosResult {
        events: events.len(),
        acknowledged: report.acknowledged.len(),
        longest_silence,
        until_converged: until_as_asked,
    }
}

async fn apply_event(
    cluster: &mut TestCluster,
    hosts: &mut NetworkHosts,
    clocks: &[WallClock],
    engines: &mut [TestEngine],
    event: ChaosEvent,
) {
    let disk = |node: usize| cluster.nodes[node].disk().unwrap();
    match event {
        ChaosEvent::Begins(ChaosFault::Killed(node)) => cluster.nodes[node].kill(),
        ChaosEvent::Ends(ChaosFault::Killed(node)) => cluster.nodes[node].launch().await.unwrap(),
        ChaosEvent::Begins(ChaosFault::Paused(node)) => cluster.nodes[node].pause().unwrap(),
        ChaosEvent::Ends(ChaosFault::Paused(node)) => cluster.nodes[node].resume().unwrap(),
        ChaosEvent::Begins(ChaosFault::Unplugged(node)) => hosts.unplug(node).unwrap(),
        ChaosEvent::Begins(ChaosFault::Partitioned(node, other)) => {
            let rest: Vec<usize> = (0..NODES).filter(|index| ![node, other].contains(index)).collect();
            hosts.partition(&[&rest, &[node, other]]).unwrap();
        }
        ChaosEvent::Ends(ChaosFault::Unplugged(_) | ChaosFault::Partitioned(..)) => hosts.heal().unwrap(),
        ChaosEvent::Begins(ChaosFault::ReceivesNothing(node)) => hosts.drop_incoming(node).unwrap(),
        ChaosEvent::Ends(ChaosFault::ReceivesNothing(node)) => hosts.accept_incoming(node).unwrap(),
        ChaosEvent::Begins(ChaosFault::ClockSet(node, seconds)) => clocks[node].set(seconds).unwrap(),
        ChaosEvent::Ends(ChaosFault::ClockSet(node, _)) => clocks[node].set(0).unwrap(),
        ChaosEvent::Begins(ChaosFault::NoSpace(node)) => disk(node).fill(0).unwrap(),
        ChaosEvent::Ends(ChaosFault::NoSpace(node)) => {
            disk(node).free().unwrap();
            // A manager that could not write to its full disk has stopped, and needs a restart.
            cluster.nodes[node].restart().await.unwrap();
        }
        ChaosEvent::Begins(ChaosFault::DiskHangs(node)) => disk(node).freeze().unwrap(),
        ChaosEvent::Ends(ChaosFault::DiskHangs(node)) => disk(node).unfreeze().unwrap(),
        ChaosEvent::Begins(ChaosFault::EngineKilled(node)) => engines[node + ENGINES - NODES].kill(),
        ChaosEvent::Ends(ChaosFault::EngineKilled(node)) => {
            engines[node + ENGINES - NODES].launch().await.unwrap()
        }
    }
}

/// Changes the services all the time through random managers, until the test stops this task.
async fn update_services_until_stopped(managers: Vec<PathBuf>, seed: u64) {
    let mut random = SeededRandom::new(seed, "changes");
    for version in 0..=u64::MAX {
        let client = NodeClient::new(managers[below(&mut random, managers.len())].clone());
        let (name, _, most, _) = SERVICES[below(&mut random, SERVICES.len())];
        let replicas = below(&mut random, most + 1);
        let version = format!("VERSION={version}");
        let change = |spec: TestSpec| spec.env(&[&version]).with("Mode.Replicated.Replicas", json!(replicas));
        // Ignore errors, because updates can fail during a fault. The test checks the services at the end.
        let _ = client.within(Duration::from_secs(5)).change_service(name, change).await;
        tokio::time::sleep(CHANGE_PERIOD).await;
    }
}

/// Returns the number of processes that run `sleep` with the argument `marker`.
fn processes(marker: &str) -> usize {
    let wanted = format!("sleep\0{marker}\0");
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    all.filter(|process| {
        std::fs::read(process.path().join("cmdline")).is_ok_and(|line| line == wanted.as_bytes())
    })
    .count()
}
