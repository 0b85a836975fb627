//! Measures the machine and processes: description, load, and resource usage. Can also keep all processors busy.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use harness::cluster::{TestCluster, options};
use harness::node::NodeOptions;
use harness::{binary, run};
use model::time::{Clock, Monotonic};
use system::clock::SystemClock;

/// Time over which the load of the machine is measured.
const LOOK: Duration = Duration::from_secs(1);
/// Unit in which the kernel counts the processor time of a process.
const TICK: Duration = Duration::from_millis(10);

pub fn now() -> Monotonic {
    SystemClock.monotonic()
}

pub fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// Starts a cluster without Docker, so that engines do not affect the measurements. The daemons can simulate network
/// failures.
pub async fn cluster(managers: usize, workers: usize) -> anyhow::Result<TestCluster> {
    TestCluster::with_options(managers, options(managers, workers).into_iter().map(without_engine).collect())
        .await
}

pub fn without_engine(options: NodeOptions) -> NodeOptions {
    options.with_argument("--lab").with_argument("--engine").with_argument("none")
}

/// Describes the program and the machine. Measurements are only meaningful with this information.
pub fn describe() -> String {
    let program = binary::swarm();
    let profile = program.parent().and_then(Path::file_name).unwrap_or_default();
    let size = std::fs::metadata(program).map_or(0, |metadata| metadata.len());
    let folder = run::folder();
    let measured = if cfg!(debug_assertions) { "debug" } else { "release" };
    format!(
        "program: {} ({}, {:.1} MiB); benchmark: {measured}; {} processors; files: {} on {}",
        program.display(),
        profile.display(),
        size as f64 / f64::from(1 << 20),
        processors(),
        folder.display(),
        filesystem(&folder),
    )
}

fn filesystem(folder: &Path) -> String {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let mounted = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let place = words.next()?;
        folder.starts_with(place).then_some((place.len(), words.next()?))
    });
    mounted.max().map_or("an unknown file system".into(), |(_, kind)| kind.into())
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Describes how busy the machine is with other processes.
pub async fn load() -> String {
    let before = ticks();
    tokio::time::sleep(LOOK).await;
    let after = ticks();
    let average = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let average = average.split(' ').next().unwrap_or("?").to_owned();
    match (before, after) {
        (Some(before), Some(after)) if after.1 > before.1 => {
            let busy = 100.0 * (after.0 - before.0) as f64 / (after.1 - before.1) as f64;
            format!("{busy:.0} % busy, load average {average}")
        }
        _ => format!("load average {average}"),
    }
}

/// Returns the busy ticks and the total ticks of all processors.
fn ticks() -> Option<(u64, u64)> {
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.lines().next()?.split_whitespace().skip(1).take(8);
    let fields: Vec<u64> = fields.map(str::parse).collect::<Result<_, _>>().ok()?;
    let all: u64 = fields.iter().sum();
    Some((all - fields.get(3)? - fields.get(4)?, all))
}

/// Threads that only use processor time, until this value is dropped.
pub struct BusyThreads {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl BusyThreads {
    /// Starts this number of threads, or one per processor for `None`.
    pub fn start(threads: Option<usize>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let spin = |_| {
            let stop = stop.clone();
            std::thread::spawn(move || {
                let mut sum = 0_u64;
                while !stop.load(Ordering::Relaxed) {
                    sum = black_box(sum.wrapping_mul(31).wrapping_add(7));
                }
            })
        };
        let threads = (0..threads.unwrap_or_else(processors)).map(spin).collect();
        Self { stop, threads }
    }
}

impl Drop for BusyThreads {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("the thread does not panic");
        }
    }
}

/// Resources that a process uses.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    /// Proportional set size in MiB: private memory, and a share of the memory that is shared with other processes.
    pub memory: f64,
    /// Part of `memory` that is not backed by a file, in MiB.
    pub anonymous: f64,
    pub time: ProcessorTime,
}

impl ProcessUsage {
    pub fn of_all(processes: impl IntoIterator<Item = u32>) -> anyhow::Result<Self> {
        let mut sum = Self { memory: 0.0, anonymous: 0.0, time: ProcessorTime::default() };
        for process in processes {
            let one = Self::of(process)?;
            sum.memory += one.memory;
            sum.anonymous += one.anonymous;
            sum.time += one.time;
        }
        Ok(sum)
    }

    pub fn of(process: u32) -> anyhow::Result<Self> {
        let rollup = read(&format!("/proc/{process}/smaps_rollup"))?;
        let mebibytes = |name: &str| {
            let line = rollup.lines().find(|line| line.split(':').next() == Some(name));
            let words = line.and_then(|line| line.split_whitespace().nth(1));
            words.and_then(|number| number.parse::<f64>().ok()).map(|number| number / 1024.0)
        };
        let missing = || format!("/proc contains no memory usage of process {process}");
        Ok(Self {
            memory: mebibytes("Pss").with_context(missing)?,
            anonymous: mebibytes("Pss_Anon").with_context(missing)?,
            time: ProcessorTime::of(process)?,
        })
    }
}

/// Processor time since the start of a process, counted in two ways. Neither is complete, so `since` uses the larger
/// difference.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessorTime {
    /// Time of the current threads in nanoseconds. It does not include threads that have ended.
    threads: Duration,
    /// Time of all current and ended threads, in whole ticks.
    ticks: Duration,
}

impl ProcessorTime {
    fn of(process: u32) -> anyhow::Result<Self> {
        let mut nanoseconds = 0;
        for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
            let text = std::fs::read_to_string(thread?.path().join("schedstat")).unwrap_or_default();
            let counted = text.split(' ').next().and_then(|word| word.parse::<u64>().ok());
            nanoseconds += counted.unwrap_or_default();
        }
        let stat = read(&format!("/proc/{process}/stat"))?;
        let fields =
            stat.rsplit_once(") ").map(|(_, rest)| rest.split(' ')).context("read a process' times")?;
        let ticks: u32 = fields.skip(11).take(2).filter_map(|word| word.parse::<u32>().ok()).sum();
        Ok(Self { threads: Duration::from_nanos(nanoseconds), ticks: TICK * ticks })
    }

    pub fn since(self, before: Self) -> Duration {
        // The kernel adds two rounded values, so the difference can be up to two ticks too large.
        let ticks = self.ticks.saturating_sub(before.ticks).saturating_sub(2 * TICK);
        self.threads.saturating_sub(before.threads).max(ticks)
    }
}

impl std::ops::AddAssign for ProcessorTime {
    fn add_assign(&mut self, other: Self) {
        self.threads += other.threads;
        self.ticks += other.ticks;
    }
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("read {path}"))
}
