//! `swarm lab status`: lists the nodes of a lab, with the state of their processes and their roles in the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::node::Node;
use serde::Serialize;

use super::process::ProcessState;
use super::record::{self, LabName, LabNode, LabRecord};
use super::select::LabSelection;
use crate::output::{print, table};

/// Maximum time for one node to return the list of the cluster's nodes.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    which: LabSelection,

    /// Format of the output (json: an array with one object per node)
    #[arg(long, value_enum, default_value_t = StatusFormat::Table)]
    format: StatusFormat,

    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum StatusFormat {
    Table,
    Json,
}

/// A node of the lab in the output of `--format json`. The field names are part of the interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct NodeStatusRow {
    name: String,
    id: String,
    /// Current role of the node in the cluster: `manager` or `worker`. If no node responds, the role with which it
    /// joined.
    role: String,
    leader: bool,
    /// State of the node's daemon: `running`, `paused`, `cut` or `killed`.
    state: &'static str,
    /// Process ID of the node's daemon, or `None` if the daemon has ended.
    pid: Option<u32>,
    address: String,
    socket: String,
    state_folder: String,
    log: String,
}

pub async fn run(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    let record = record::read(&args.which.find(current)?)?;
    let cluster = cluster_nodes(&record).await;
    let rows: Vec<NodeStatusRow> = record.nodes.iter().map(|node| row(node, &cluster)).collect();
    let text = match args.format {
        StatusFormat::Json => serde_json::to_string_pretty(&rows)? + "\n",
        StatusFormat::Table => show(&rows, args.no_trunc),
    };
    Ok(print(&text)?)
}

/// Returns the nodes of the cluster by ID, from the first lab node that responds. The map is empty if none responds.
async fn cluster_nodes(record: &LabRecord) -> BTreeMap<String, Node> {
    let able = record.nodes.iter().filter(|node| node.process_state() == ProcessState::Running);
    // Queries disconnected nodes last, because their information can be outdated.
    let (cut, connected): (Vec<&LabNode>, Vec<&LabNode>) = able.partition(|node| node.is_cut());
    // Without a quorum, no node responds to `/nodes`. With `consistency=local`, each manager responds with its own copy
    // of the cluster state.
    for path in ["/nodes", "/nodes?consistency=local"] {
        for node in connected.iter().chain(&cut) {
            let client = node.client();
            if let Ok(Ok(nodes)) = tokio::time::timeout(ANSWER_TIME_MAX, client.get::<Vec<Node>>(path)).await
            {
                return nodes.into_iter().map(|node| (node.id.clone(), node)).collect();
            }
        }
    }
    BTreeMap::new()
}

fn row(node: &LabNode, cluster: &BTreeMap<String, Node>) -> NodeStatusRow {
    let state = node.process_state();
    let known = cluster.get(&node.id);
    NodeStatusRow {
        name: node.name.clone(),
        id: node.id.clone(),
        role: known.map_or_else(|| node.role().to_string(), |known| known.spec.role.clone()),
        leader: known.and_then(|known| known.manager_status.as_ref()).is_some_and(|manager| manager.leader),
        state: match state {
            ProcessState::Gone => "killed",
            ProcessState::Paused => "paused",
            ProcessState::Running if node.is_cut() => "cut",
            ProcessState::Running => "running",
        },
        pid: node.process.filter(|_| state != ProcessState::Gone).map(|process| process.pid),
        address: node.addr.to_string(),
        socket: node.socket().display().to_string(),
        state_folder: node.state_dir().display().to_string(),
        log: node.log().display().to_string(),
    }
}

fn show(rows: &[NodeStatusRow], no_trunc: bool) -> String {
    let mut lines = vec!["NAME\tID\tROLE\tSTATE\tPID\tADDRESS\tSOCKET".to_owned()];
    lines.extend(rows.iter().map(|row| {
        let role = if row.leader { format!("{} (leader)", row.role) } else { row.role.clone() };
        let pid = row.pid.map_or_else(|| "-".into(), |pid| pid.to_string());
        [&row.name, &row.id, &role, row.state, &pid, &row.address, &row.socket].join("\t")
    }));
    table::show(&(lines.join("\n") + "\n"), no_trunc)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::engine_api::node::{ManagerStatus, NodeSpec};

    fn node() -> LabNode {
        LabNode {
            name: "manager1".into(),
            id: "n1".into(),
            manager: true,
            addr: "127.200.1.1:2377".parse().expect("address"),
            folder: "/labs/lab/manager1".into(),
            process: None,
            cut: None,
        }
    }

    #[test]
    fn current_role_comes_from_the_cluster() {
        let alone = row(&node(), &BTreeMap::new());
        assert_eq!(
            (alone.role.as_str(), alone.leader, alone.state, alone.pid),
            ("manager", false, "killed", None)
        );

        let spec = NodeSpec { role: "worker".into(), ..NodeSpec::default() };
        let demoted = Node { id: "n1".into(), spec, ..Node::default() };
        assert_eq!(row(&node(), &BTreeMap::from([("n1".into(), demoted)])).role, "worker");

        let manager_status = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
        let leader = Node { id: "n1".into(), manager_status, ..Node::default() };
        assert!(row(&node(), &BTreeMap::from([("n1".into(), leader)])).leader);
    }

    #[test]
    fn json_contains_documented_fields() {
        let json = serde_json::to_value(row(&node(), &BTreeMap::new())).expect("plain data");
        let members: Vec<&str> = json.as_object().expect("an object").keys().map(String::as_str).collect();
        for name in
            ["name", "id", "role", "leader", "state", "pid", "address", "socket", "state_folder", "log"]
        {
            assert!(members.contains(&name), "{name} in {members:?}");
        }
        assert!(show(&[row(&node(), &BTreeMap::new())], true).contains("127.200.1.1:2377"));
    }
}
