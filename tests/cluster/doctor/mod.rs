//! `swarm doctor` on broken clusters: it reports exactly the fault that a test has injected, and nothing on a healthy
//! cluster.

mod evidence;
mod faults;
mod nodes;
mod services;

use std::collections::BTreeMap;

use harness::cluster::TestCluster;
use harness::commands::run_swarm;
use serde_json::Value;

/// Returns the problems that `swarm doctor` reports on a node, by the name of the object and the type of the problem.
/// Panics if the exit code does not match the list.
pub async fn doctor(cluster: &TestCluster, index: usize) -> BTreeMap<(String, String), Value> {
    let ran = run_swarm(&cluster.nodes[index], &["doctor", "--format", "json"], "").await.unwrap();
    let rows = ran.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let text = |row: &Value, member: &str| row[member].as_str().unwrap().to_owned();
    let problems: BTreeMap<_, _> = rows.map(|row| ((text(&row, "Name"), text(&row, "Kind")), row)).collect();
    assert_eq!(ran.code, Some(i32::from(!problems.is_empty())), "{ran:?}");
    problems
}
