//! `swarm raft`: displays the state of the Raft group from the view of one manager, and rotates the managers' data
//! keys.

use std::fmt::Write;

use clap::Subcommand;
use model::engine_api::system::{RaftMemberStatus, RaftStatus};

use crate::client::ApiClient;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{natural, print, print_text, table};

#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    Status(Args),
    RotateDataKeys(RotateArgs),
}

/// Rotate the data keys of all managers
///
/// Each manager encrypts its data on disk with its own key, and rotates the key without interruption.
/// `swarm raft status` displays the key version of the connected manager. The keys are also rotated when a manager is
/// demoted or autolocking is enabled.
#[derive(Clone, Debug, clap::Args)]
pub struct RotateArgs {}

/// Show the Raft status of the managers
///
/// The columns MATCHED, LAG and HEARD are only available on the leader. Use `swarm -H …` to connect to it.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
}

pub async fn run(command: Command, client: &ApiClient) -> anyhow::Result<()> {
    let args = match command {
        Command::Status(args) => args,
        Command::RotateDataKeys(RotateArgs {}) => {
            client.post_empty("/swarm/x/rotate-data-keys").await?;
            print("Started to rotate the data keys of all managers.\n")?;
            return Ok(());
        }
    };
    if let Some(format) = &args.format {
        print(&inspect::show(format, &client.get("/swarm/x/raft").await?)?)?;
        return Ok(());
    }
    let status: RaftStatus = client.get("/swarm/x/raft").await?;
    print_text(&status_text(status, args.no_trunc))?;
    Ok(())
}

fn status_text(mut status: RaftStatus, no_trunc: bool) -> String {
    status.members.sort_by(|left, right| {
        natural::compare(&left.hostname, &right.hostname).then(left.raft_id.cmp(&right.raft_id))
    });
    let leader = status.members.iter().find(|member| member.leader);
    let leader = match (leader, status.leader_id.as_str()) {
        (Some(member), _) => format!("{} ({})", member.hostname, member.node_id),
        (None, "") => "none".into(),
        (None, id) => id.into(),
    };
    let mut out = String::new();
    // Writing to a `String` cannot fail.
    let _ = write!(
        out,
        "State:     {}\nTerm:      {}\nLeader:    {leader}\n\
         Log:       last {}, committed {}, applied {}\nSnapshot:  {} (log removed up to {})\n\
         At rest:   data key {}, unlock key {}\n\n",
        status.state,
        status.term,
        status.last_log_index,
        status.committed_index,
        status.applied_index,
        status.snapshot_index,
        status.purged_index,
        status.data_key_version,
        status.unlock_key_version,
    );
    let mut rows = "ID\tHOSTNAME\tADDRESS\tRAFT ID\tROLE\tMATCHED\tLAG\tHEARD".to_owned();
    for member in &status.members {
        rows.push('\n');
        rows.push_str(&row(member));
    }
    out.push_str(&table::show(&rows, no_trunc));
    out.push('\n');
    out
}

fn row(member: &RaftMemberStatus) -> String {
    let role = match (member.leader, member.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let number = |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
    let last_contact = match member.heard_ms_ago {
        Some(_) if member.leader => "-".into(),
        Some(milliseconds) => format!("{milliseconds} ms ago"),
        None => "-".to_owned(),
    };
    format!(
        "{}\t{}\t{}\t{}\t{role}\t{}\t{}\t{last_contact}",
        member.node_id,
        member.hostname,
        member.addr,
        member.raft_id,
        number(member.matched_index),
        number(member.lag),
    )
}
