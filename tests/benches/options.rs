//! Command line options of the benchmarks.

use std::path::PathBuf;
use std::time::Duration;

pub const USAGE: &str = "usage: measure [SECTION…] [OPTIONS]

Sections that run by default:
  writes failover silent idle join quorum placing replicas rolling moving creates objects reports standing dns mesh
  dashboard
Sections that only run if you name them:
  scale         100 to 10,000 nodes, in about ten minutes
  gossip        100 and 1,000 nodes, in a few minutes
  compare       comparison with Docker Swarm mode, in about 15 minutes
  https         comparison of routes with nginx and Traefik, in about two minutes; needs h2load
  soak          creates and removes services for an hour

  --out FOLDER  also write each table to this folder, as JSON and as an image
  --short       run the minimum, to check that the benchmarks work
  --times N     number of repetitions of short measurements
  --seconds N   duration of each rate measurement, and of the observation of an idle daemon
  --minutes N   duration of the test for false alarms under full load
  --managers N  only compare clusters with this number of managers: 1 or 3
  --busy N      number of threads that keep the processors busy in sections that need load";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BenchmarkSection {
    Writes,
    Failover,
    Silent,
    Idle,
    Join,
    Quorum,
    Placing,
    Replicas,
    Rolling,
    Moving,
    Creates,
    Objects,
    Reports,
    Standing,
    Dns,
    Mesh,
    Https,
    Dashboard,
    Compare,
    Soak,
    Scale,
    Gossip,
}

const KNOWN: [(&str, BenchmarkSection); 22] = [
    ("writes", BenchmarkSection::Writes),
    ("failover", BenchmarkSection::Failover),
    ("silent", BenchmarkSection::Silent),
    ("idle", BenchmarkSection::Idle),
    ("join", BenchmarkSection::Join),
    ("quorum", BenchmarkSection::Quorum),
    ("placing", BenchmarkSection::Placing),
    ("replicas", BenchmarkSection::Replicas),
    ("rolling", BenchmarkSection::Rolling),
    ("moving", BenchmarkSection::Moving),
    ("creates", BenchmarkSection::Creates),
    ("objects", BenchmarkSection::Objects),
    ("reports", BenchmarkSection::Reports),
    ("standing", BenchmarkSection::Standing),
    ("dns", BenchmarkSection::Dns),
    ("mesh", BenchmarkSection::Mesh),
    ("https", BenchmarkSection::Https),
    ("dashboard", BenchmarkSection::Dashboard),
    ("compare", BenchmarkSection::Compare),
    ("soak", BenchmarkSection::Soak),
    ("scale", BenchmarkSection::Scale),
    ("gossip", BenchmarkSection::Gossip),
];

#[derive(Clone, Debug, Default)]
pub struct BenchmarkOptions {
    pub sections: Vec<BenchmarkSection>,
    short: bool,
    times: Option<usize>,
    seconds: Option<f64>,
    minutes: Option<f64>,
    pub busy_threads: Option<usize>,
    /// Number of managers in the compared clusters, or `None` for both sizes.
    pub managers: Option<usize>,
    /// Folder to which the tables are written as files.
    pub out: Option<PathBuf>,
}

impl BenchmarkOptions {
    pub fn parse(mut arguments: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let mut options = Self::default();
        while let Some(argument) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| anyhow::anyhow!("{argument} needs a value"));
            match argument.as_str() {
                // Cargo passes this option to every benchmark.
                "--bench" => {}
                "--out" => options.out = Some(value()?.into()),
                "--short" => options.short = true,
                "--times" => options.times = Some(value()?.parse()?),
                "--seconds" => options.seconds = Some(value()?.parse()?),
                "--minutes" => options.minutes = Some(value()?.parse()?),
                "--managers" => options.managers = Some(value()?.parse()?),
                "--busy" => options.busy_threads = Some(value()?.parse()?),
                name => {
                    let found = KNOWN.iter().find(|(known, _)| *known == name);
                    let (_, section) =
                        found.ok_or_else(|| anyhow::anyhow!("unknown section or option: {name}"))?;
                    options.sections.push(*section);
                }
            }
        }
        if options.sections.is_empty() {
            let is_long = |section: &BenchmarkSection| match section {
                BenchmarkSection::Compare | BenchmarkSection::Https | BenchmarkSection::Soak => true,
                BenchmarkSection::Scale | BenchmarkSection::Gossip => !options.short,
                _ => false,
            };
            options.sections =
                KNOWN.iter().map(|(_, section)| *section).filter(|section| !is_long(section)).collect();
        }
        Ok(options)
    }

    pub fn is_short(&self) -> bool {
        self.short
    }

    /// Returns the number of repetitions: the value of `--times`, 1 with `--short`, or else `usual`.
    pub fn times(&self, usual: usize) -> usize {
        self.times.unwrap_or(if self.short { 1 } else { usual }).max(1)
    }

    pub fn seconds(&self, usual: f64) -> Duration {
        Duration::from_secs_f64(
            self.seconds.unwrap_or(if self.short { 0.3 } else { usual }).clamp(0.1, 3600.0),
        )
    }

    pub fn minutes(&self, usual: f64) -> Duration {
        let minutes = self.minutes.unwrap_or(if self.short { 0.05 } else { usual });
        Duration::from_secs_f64(60.0 * minutes.clamp(0.01, 600.0))
    }
}
