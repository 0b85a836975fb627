//! Runs the same probes on a bridge network of Docker and on a cluster network, and compares their results.
//!
//! The guide lists the accepted differences. No result may depend on whether the client and the server share a node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::ensure;
use harness::require;

use crate::table::cluster::{ClusterShape, TableCluster};

const GUIDE: &str = include_str!("../../../../cli/guide/networking.md");
const LIST_HEADING: &str = "## Differences from a bridge network";

#[derive(clap::Args)]
pub struct NetworkOptions {
    /// Omit the probes with pauses, updates and partitions, which take ten minutes
    #[arg(long)]
    quick: bool,
}

pub fn run(options: &NetworkOptions, out: &Path) -> anyhow::Result<ExitCode> {
    require::root();
    require::programs(&["dockerd", "containerd", "docker-init", "busybox", "pgrep", "python3"]);
    fs::create_dir_all(out)?;
    let cluster = TableCluster::without_kinds(ClusterShape::Workers, &out.join("network.log"))?;
    let project = cluster.project();
    fs::create_dir(project.join("../p"))?;
    fs::write(project.join("../p/probes.py"), include_str!("probes.py"))?;
    fs::write(project.join("compare.sh"), include_str!("compare.sh"))?;
    let slow = if options.quick { "" } else { "run_slow_probes" };
    cluster
        .run(&format!(". ./compare.sh; start_servers; run_quick_probes; {slow}"))
        .inspect_err(|_| cluster.log_state())?;

    let [bridge, near, far] = ["bridge", "near", "far"].map(|place| fs::read_to_string(project.join(place)));
    let [bridge, near, far] = [bridge?, near?, far?];
    let [bridge, near, far] = [&bridge, &near, &far].map(|text| results(text));
    ensure!(!bridge.is_empty() && bridge.keys().eq(far.keys()), "some probes have no result");
    let accepted = accepted_differences();
    let mut differences = 0;
    let mut failures = 0;
    for (name, expected) in &bridge {
        let found = far[name];
        let near = near.get(name).copied().unwrap_or(found);
        let verdict = match (found == *expected, accepted.contains(name)) {
            _ if near != found => "FAILED, depends on the placement",
            (true, false) => continue,
            (true, true) => "FAILED, is listed but does not differ",
            (false, false) => "FAILED, is not listed",
            (false, true) => "accepted",
        };
        differences += usize::from(found != *expected);
        failures += usize::from(verdict != "accepted");
        println!("{verdict}: {name}: bridge {expected}, same node {near}, other node {found}");
    }
    println!("{} probes: {differences} differ, {failures} failed.", bridge.len());
    Ok(if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn results(output: &str) -> BTreeMap<&str, &str> {
    output.lines().filter_map(|line| line.split_once('\t')).collect()
}

/// Returns the first column of the table in the guide.
fn accepted_differences() -> BTreeSet<&'static str> {
    let section = GUIDE.split_once(LIST_HEADING).unwrap_or_default().1;
    section.lines().filter_map(|line| Some(line.strip_prefix('|')?.split('|').next()?.trim())).collect()
}
