//! Ordinary events: a crashed container, a short interruption of the network, and a container that Swarm has not started.

use std::time::Duration;

use serde_json::json;

use super::QUIET_TIME;
use crate::check::harm;
use crate::machines::MachineFault;
use crate::program::RunningProgram;
use crate::run::ScenarioRun;

/// Time in which Swarm reacts to such an event.
const REACTION_TIME: Duration = Duration::from_secs(30);

impl ScenarioRun {
    /// Kills one program with this role, and returns it.
    pub(super) fn kill(&mut self, role: &str) -> Option<RunningProgram> {
        let facts = &self.checks.facts;
        let has_engine = |program: &&RunningProgram| {
            matches!(facts.faults.get(&program.node), None | Some(MachineFault::Cut))
        };
        let program = facts.working(role).find(has_engine)?.clone();
        self.checks.facts.disturb();
        // The program can have ended since the last look.
        self.call_engine(program.node, &format!("POST /containers/{}/kill", program.id), "").ok()?;
        Some(program)
    }

    /// Cuts a node of a quiet cluster off for a short time.
    pub(super) fn interrupt(&mut self, node: usize, time: Duration) -> anyhow::Result<()> {
        if !self.checks.facts.faults.is_empty() {
            return Ok(());
        }
        self.wait(QUIET_TIME)?;
        let before = self.checks.facts.programs.clone();
        self.begin_fault(node, MachineFault::Cut)?;
        self.wait(time)?;
        self.end_fault(node)?;
        self.wait(REACTION_TIME)?;
        if self.application.stops_tasks_by_itself() {
            return Ok(());
        }
        Ok(harm::check_survivors(&self.checks.facts, &before, node)?)
    }

    /// Runs another container with the image and the files of the database, which starts during a restart delay.
    pub(super) fn run_foreign_writer(&mut self) -> anyhow::Result<()> {
        self.wait(REACTION_TIME)?; // the successor in an update would start without a delay
        let Some(database) = self.kill("db") else { return Ok(()) };
        let image = if database.variable("DATA") == "anonymous" { "app-with-volume" } else { "app" };
        let mount = json!({ "Type": "bind", "Source": database.resolve("/data"), "Target": "/data" });
        let container =
            json!({ "Image": image, "Env": ["ROLE=foreign"], "HostConfig": { "Mounts": [mount] } });
        self.call_engine(database.node, "POST /containers/create?name=foreign", &container.to_string())?;
        self.call_engine(database.node, "POST /containers/foreign/start", "")?;
        self.wait(REACTION_TIME)?;
        self.call_engine(database.node, "DELETE /containers/foreign?force=true", "").map(drop)
    }

    fn call_engine(&mut self, node: usize, request: &str, body: &str) -> anyhow::Result<String> {
        self.request(&self.machines.layout(node).engine, request, body)
    }
}
