//! `swarm lab down`: removes all processes and files of a lab.
//!
//! It finds the daemons in the list of processes, not in the lab's record: they are the processes whose state directory
//! is inside the lab's directory. It therefore also works after a crash, with a damaged record, and during `up`.

use std::path::{Path, PathBuf};

use anyhow::Context;
use daemon::leftovers;
use model::limits::LAB_STOP_TIME_MAX;
use nix::sys::signal::Signal;

use super::process::daemons_within;
use super::record::{self, LabName, LockedLab};
use super::select::LabSelection;
use super::tasks;
use crate::output;

/// Maximum number of searches for daemons of the lab. After the daemons were killed, the search is repeated, because
/// another command could have started a daemon in the meantime.
const SEARCHES_MAX: usize = 5;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    which: LabSelection,

    /// Remove all labs of this user
    #[arg(long)]
    all: bool,
}

pub async fn run(args: Args, current: Option<LabName>) -> anyhow::Result<()> {
    let names = if args.all { record::all() } else { vec![args.which.for_removal(current)] };
    for name in names {
        down(&name).await?;
    }
    Ok(())
}

async fn down(name: &LabName) -> anyhow::Result<()> {
    match LockedLab::open(name)? {
        Some(lab) => {
            remove(lab).await?;
            output::note(&format!("Lab {name} removed."));
        }
        None => match record::all().as_slice() {
            [] => output::note(&format!("Lab {name} does not exist.")),
            existing @ [first, ..] => output::note(&format!(
                "Lab {name} does not exist. Existing labs: {}. Remove one with {}.",
                record::list(existing),
                record::lab_command("down", first)
            )),
        },
    }
    Ok(())
}

/// Kills the daemons and tasks of a lab, and deletes its directory.
pub async fn remove(lab: LockedLab) -> anyhow::Result<()> {
    for _ in 0..SEARCHES_MAX {
        let daemons = daemons_within(&lab.folder).context("cannot list the processes of this machine")?;
        if daemons.is_empty() {
            tasks::end_processes(&lab.folder).await?;
            for state in state_folders(&lab.folder) {
                if let Err(error) = leftovers::remove_all(&state).await {
                    let state = state.display();
                    output::note(&format!("Could not remove the containers of the node in {state}: {error}"));
                }
            }
            // Containers of several nodes can use the same volume, so all containers must be removed first.
            for state in state_folders(&lab.folder) {
                if let Err(error) = leftovers::remove_volumes(&state).await {
                    output::note(&format!("Could not remove the volumes of lab {}: {error}", lab.name));
                }
            }
            return lab.remove();
        }
        // Kills the daemons. An orderly stop is not necessary, because the state of the lab is deleted anyway.
        for (process, state_dir) in &daemons {
            process
                .signal(state_dir, Signal::SIGKILL)
                .with_context(|| format!("cannot kill process {}", process.pid))?;
        }
        for (process, state_dir) in &daemons {
            let has_ended = process.wait_until_gone(state_dir, LAB_STOP_TIME_MAX).await;
            anyhow::ensure!(
                has_ended,
                "process {} of lab {} does not end after SIGKILL",
                process.pid,
                lab.name
            );
        }
    }
    anyhow::bail!("another program keeps starting daemons of lab {}", lab.name)
}

/// Returns the state directories of all nodes of a lab, including nodes that are missing in the record.
fn state_folders(lab: &Path) -> impl Iterator<Item = PathBuf> {
    let nodes = std::fs::read_dir(lab).into_iter().flatten().flatten();
    nodes.map(|node| node.path().join("state")).filter(|state| state.is_dir())
}
