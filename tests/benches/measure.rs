//! Benchmarks of the real program, compared with the limits of this machine.
//!
//! `cargo measure [SECTION…] [--out FOLDER] [--short] [--times N] [--seconds N] [--minutes N]` runs the given sections,
//! or all except those that take very long. `cargo compare` and `cargo soak` run two of these.
//!
//! Each section prints a table with the measured values, their limits and the ratio. A missed limit does not cause a
//! failure, because it also depends on the machine. A section that does not work does.

mod api;
mod ask;
mod compare;
mod dashboard;
mod disk;
mod dns;
mod failover;
mod gossip;
mod group;
mod https;
mod idle;
mod join;
mod machine;
mod mesh;
mod options;
mod placing;
mod quorum;
mod services;
mod silent;
mod soak;
mod spare;
mod writes;

use std::process::ExitCode;

use anyhow::Context;
use harness::figures::MeasurementTable;
use harness::record;

use self::options::{BenchmarkOptions, BenchmarkSection};

#[tokio::main]
async fn main() -> ExitCode {
    harness::machine::use_normal_priority();
    let options = match BenchmarkOptions::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}\n{}", options::USAGE);
            return ExitCode::from(2);
        }
    };
    let machine = machine::describe();
    println!("{machine}");
    let mut misses = Vec::new();
    for section in &options.sections {
        println!("\n== {section:?}; load before the measurement: {}", machine::load().await);
        match run(*section, &options).await.with_context(|| format!("measure {section:?}")) {
            Ok(table) => {
                print!("{table}");
                if let Some(folder) = &options.out
                    && let Err(error) =
                        record::write(folder, &format!("{section:?}").to_lowercase(), &machine, &table)
                {
                    eprintln!("{error:#}");
                    return ExitCode::FAILURE;
                }
                misses.extend(table.0.iter().flat_map(|row| row.violations()));
            }
            Err(error) => {
                eprintln!("{error:#}");
                return ExitCode::FAILURE;
            }
        }
    }
    if misses.is_empty() {
        println!("\nall limits are met");
    } else {
        println!("\n{} limits missed:\n{}", misses.len(), misses.join("\n"));
    }
    ExitCode::SUCCESS
}

async fn run(section: BenchmarkSection, options: &BenchmarkOptions) -> anyhow::Result<MeasurementTable> {
    match section {
        BenchmarkSection::Writes => writes::measure(options).await,
        BenchmarkSection::Failover => failover::measure(options).await,
        BenchmarkSection::Silent => silent::measure(options).await,
        BenchmarkSection::Idle => idle::measure(options).await,
        BenchmarkSection::Join => join::measure(options).await,
        BenchmarkSection::Quorum => quorum::measure(options).await,
        BenchmarkSection::Placing => placing::measure(options),
        BenchmarkSection::Replicas => services::replicas::measure(options).await,
        BenchmarkSection::Rolling => services::rolling::measure(options).await,
        BenchmarkSection::Moving => services::moving::measure(options).await,
        BenchmarkSection::Creates => services::creates::measure(options).await,
        BenchmarkSection::Objects => services::objects::measure(options).await,
        BenchmarkSection::Reports => services::reports::measure(options).await,
        BenchmarkSection::Standing => services::standing::measure(options).await,
        BenchmarkSection::Dns => dns::measure(options).await,
        BenchmarkSection::Mesh => mesh::measure(options).await,
        BenchmarkSection::Https => https::measure(options).await,
        BenchmarkSection::Dashboard => dashboard::measure(options).await,
        BenchmarkSection::Compare => compare::measure(options).await,
        BenchmarkSection::Soak => soak::measure(options).await,
        BenchmarkSection::Scale => services::scale::measure(options).await,
        BenchmarkSection::Gossip => gossip::measure(options).await,
    }
}
