//! Searches for counterexamples to the guarantees, with random users and faults. `tests/search/README.md` explains its use.
//!
//! - `campaign`: runs many scenarios. `generate`: writes one. `reduce`: shortens one that fails.
//! - `run`: plays one. `steps`: what its lines mean. `application`, `client`, `program`: the stack and its clients.
//! - `check`: the guarantees.
//! - `machines`: the interface of `simulated` and `real`.
//! - `table`: applies each ordinary event to each kind of service, instead of random ones.
//! - `compose`, `network`: comparisons with Docker Compose and with a bridge network.

mod application;
mod campaign;
mod check;
mod client;
mod compose;
mod generate;
mod machines;
mod network;
mod program;
mod real;
mod reduce;
mod run;
mod simulated;
mod steps;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use self::machines::SearchMachines;

/// Search for counterexamples to the guarantees of Swarm (needs root)
#[derive(Parser)]
pub struct SearchOptions {
    /// Play these scenarios instead of random ones
    scenarios: Vec<PathBuf>,
    /// Use real daemons, engines and databases, in real time
    #[arg(long)]
    real: bool,
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Start further seeds for this time [default: one seed]
    #[arg(long, value_parser = humantime::parse_duration, conflicts_with = "scenarios")]
    time: Option<std::time::Duration>,
    /// Continue after a counterexample, instead of reducing it
    #[arg(long)]
    keep_going: bool,
    /// Directory for the counterexamples and their logs
    #[arg(long, global = true, default_value = "target/search")]
    out: PathBuf,
    /// Play the scenario on standard input in this process, and print the outcome
    #[arg(long, hide = true)]
    play: bool,
    #[command(subcommand)]
    mode: Option<SearchMode>,
}

#[derive(clap::Subcommand)]
enum SearchMode {
    /// Apply each event to each kind of service, on real machines
    Table(table::TableOptions),
    /// Compare the files that containers see with Docker Compose and with Swarm (needs root)
    Compose(compose::ComposeOptions),
    /// Compare what programs notice on a bridge network and on a cluster network (needs root)
    Network(network::NetworkOptions),
}

fn main() -> anyhow::Result<ExitCode> {
    // Simulated daemons start this program as the guard of a lease. It only has to keep the file locked.
    if std::env::args().nth(1).as_deref() == Some(agent::lease::guard::ENTRY) {
        simulated::kernel::sleep_forever();
    }
    let options = SearchOptions::parse();
    match &options.mode {
        Some(SearchMode::Table(table)) => return table::run(table, &options.out),
        Some(SearchMode::Compose(compose)) => return compose::run(compose, &options.out),
        Some(SearchMode::Network(network)) => return network::run(network, &options.out),
        None => {}
    }
    if !options.play {
        return campaign::run(&options);
    }
    let steps = campaign::parse(&std::io::read_to_string(std::io::stdin())?);
    let machines: Box<dyn SearchMachines> = if options.real {
        Box::new(real::RealMachines::start()?)
    } else {
        Box::new(simulated::SimulatedMachines::start()?)
    };
    println!("{}", serde_json::to_string(&run::ScenarioRun::play(machines, &steps))?);
    Ok(ExitCode::SUCCESS)
}
