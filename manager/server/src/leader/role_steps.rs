//! Carries out the steps of `control::roles::steps`, one at a time. A step can wait for a slow learner, so it runs in the
//! background and does not block the control loop.

use std::future::pending;

use anyhow::anyhow;
use control::roles::steps::RoleStep;
use control::topic::PlannedRoleStep;
use model::error_chain::Report;
use model::limits::ROLE_STEP_WAIT;
use raft::RaftHandle;
use system::shutdown::BackgroundTasks;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::writer::TermWriter;

pub(super) struct RoleStepRunner {
    raft: RaftHandle,
    writer: TermWriter,
    tasks: BackgroundTasks,
    running: Option<JoinHandle<bool>>,
}

impl RoleStepRunner {
    pub fn new(raft: RaftHandle, writer: TermWriter, tasks: BackgroundTasks) -> Self {
        Self { raft, writer, tasks, running: None }
    }

    /// Starts one step of a change to the managers in the background, such as adding a promoted node to the Raft group.
    pub fn begin(&mut self, planned: PlannedRoleStep) {
        let raft = self.raft.clone();
        let writer = self.writer.clone();
        let token = self.tasks.token();
        self.running = Some(self.tasks.spawn(async move {
            let name = format!("{:?}", planned.step);
            let carry_out = tokio::time::timeout(ROLE_STEP_WAIT, carry_out(&raft, &writer, planned));
            let result = tokio::select! {
                result = carry_out => result.unwrap_or_else(|_| Err(anyhow!("timed out"))),
                () = token.cancelled() => Err(anyhow!("this manager is no longer the leader")),
            };
            match &result {
                Ok(()) => info!(step = name, "role step completed"),
                Err(reason) => warn!(step = name, reason = %Report(&**reason), "role step failed"),
            }
            result.is_ok()
        }));
    }

    /// Waits until the current step ends, and returns `true` if it succeeded. Waits forever if no step is running.
    pub async fn finished(&mut self) -> bool {
        match &mut self.running {
            None => pending().await,
            Some(running) => {
                let outcome = running.await.unwrap_or(false);
                self.running = None;
                outcome
            }
        }
    }

    pub async fn stop(&mut self) {
        self.tasks.stop().await;
        self.running = None;
    }
}

async fn carry_out(raft: &RaftHandle, writer: &TermWriter, planned: PlannedRoleStep) -> anyhow::Result<()> {
    let changed = match planned.step {
        RoleStep::Admit { .. } | RoleStep::Dismiss { .. } => Ok(()),
        RoleStep::UpdateAddress { raft_id, addr, .. } => raft.update_address(raft_id, &addr).await,
        RoleStep::AddLearner { raft_id, node, addr } => raft.add_learner(raft_id, node, &addr).await,
        RoleStep::AddVoter { raft_id } => raft.add_voter(raft_id).await,
        RoleStep::Remove { raft_id } => raft.remove(raft_id).await,
        RoleStep::TransferLeadership { to } => raft.transfer_leadership(to).await,
    };
    changed?;
    if !planned.changes.is_empty() {
        writer.write(planned.changes).await?;
    }
    Ok(())
}
