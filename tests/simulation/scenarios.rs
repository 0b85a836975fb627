//! Scenarios of services: commands of an operator, a separator line, and the expected output.
//!
//! One test runs all files in `scenarios/`. `SWARM_REWRITE=1` replaces the expected output with the actual output.
//! Review the difference like code. `services/script.rs` implements the commands.

use std::path::{Path, PathBuf};

use harness::sample;

use crate::services::{self, script};
use crate::world::seeds;

const RULE: &str = "----\n";

#[test]
fn scenarios_match_expected_output() {
    let rewrite = std::env::var_os("SWARM_REWRITE").is_some_and(|value| value == "1");
    let mut wrong = Vec::new();
    for path in files() {
        let text = std::fs::read_to_string(&path).expect("read the scenario");
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let (commands, expected) = text.split_once(RULE).unwrap_or((&text, ""));
        let shown = match std::panic::catch_unwind(|| script::run(commands)) {
            Ok(Ok(shown)) => shown,
            Ok(Err(error)) => {
                wrong.push(format!("{name}: {error:#}"));
                continue;
            }
            Err(_) => {
                wrong.push(format!("{name}: an invariant was violated, see above"));
                continue;
            }
        };
        if shown == expected {
            continue;
        }
        if rewrite {
            std::fs::write(&path, format!("{commands}{RULE}{shown}")).expect("write the scenario");
        } else {
            wrong.push(format!("{name}: expected\n{expected}\nactual\n{shown}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Runs random operations and faults. The invariants must hold after every write. Afterwards, all services must
/// converge, and then the planner must have nothing left to do.
#[test]
fn services_converge_after_random_operations() {
    seeds(sample::rounds(15, 40), |seed| services::convergence::run_with_faults(seed, 40));
}

#[test]
fn full_network_assigns_unique_addresses_and_recovers() {
    seeds(sample::rounds(15, 40), services::networks::run_on_small_network);
}

#[test]
fn updates_keep_enough_tasks_serving() {
    seeds(sample::rounds(20, 60), services::convergence::run_without_faults);
}

fn files() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let entries = std::fs::read_dir(folder).expect("read the folder of the scenarios");
    let mut files: Vec<PathBuf> =
        entries.map(|entry| entry.expect("read the folder of the scenarios").path()).collect();
    files.sort();
    assert!(files.len() > 10, "found only {} scenarios", files.len());
    files
}
