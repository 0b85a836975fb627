//! Steps about the volume of the database.

use crate::check::DataPermit;
use crate::machines::{MachineFault, hostname};
use crate::run::ScenarioRun;

impl ScenarioRun {
    /// Returns `true` if the command may have had an effect. Only a refusal is known to have none.
    pub(super) fn volume_command(&mut self, user: usize, verb: &str, options: &str) -> anyhow::Result<bool> {
        let Some(volume) = self.volume_name() else { return Ok(false) };
        let output = self.swarm(user, &format!("volume {verb} {volume} {options}"))?;
        Ok(!output.text.contains("Error response from daemon") || output.text.contains("unknown outcome"))
    }

    pub(super) fn move_volume(&mut self, user: usize, node: usize) -> anyhow::Result<()> {
        self.volume_command(user, "move", &format!("-d --to {}", hostname(node))).map(drop)
    }

    pub(super) fn recover(&mut self, user: usize, node: Option<usize>) -> anyhow::Result<()> {
        let mut options = node.map(|node| format!("--node {}", hostname(node))).unwrap_or_default();
        // `--node-is-off` is only given if it is true: all faulty machines have crashed.
        if self.checks.facts.faults.values().all(|fault| *fault == MachineFault::Crash) {
            options += " --node-is-off";
        }
        self.select_data(user, DataPermit::Older, "recover", &options)
    }

    pub(super) fn release(&mut self, user: usize) -> anyhow::Result<()> {
        self.select_data(user, DataPermit::Empty, "release", "")
    }

    pub(super) fn back_up_volume(&mut self, user: usize) -> anyhow::Result<()> {
        let project = self.machines.project();
        if !project.join("backup.key").exists() {
            std::fs::create_dir_all(project.join("backups"))?;
            self.swarm(user, "volume target keygen backup.key")?;
            let place = format!("--node n4 --folder {}", project.join("backups").display());
            self.swarm(user, &format!("volume target create default --key-file backup.key {place}"))?;
        }
        self.volume_command(user, "backup", "-d --target default").map(drop)
    }

    pub(super) fn restore_volume(&mut self, user: usize) -> anyhow::Result<()> {
        if !self.machines.project().join("backup.key").exists() {
            return Ok(());
        }
        self.select_data(user, DataPermit::Older, "restore", "-d --target default --key-file backup.key")
    }

    pub(super) fn prune(&mut self, node: usize) -> anyhow::Result<()> {
        if self.checks.facts.faults.contains_key(&node) {
            return Ok(());
        }
        self.destroy_data(|run| run.machines.prune(node))
    }

    pub(super) fn replace_disk(&mut self, node: usize) -> anyhow::Result<()> {
        self.end_fault(node)?;
        self.begin_fault(node, MachineFault::Crash)?;
        self.destroy_data(|run| run.machines.replace_engine_disk(node))?;
        self.end_fault(node)
    }

    /// Checks that no row is lost so far, runs `destroy`, and then stops expecting the rows that `destroy` has deleted.
    fn destroy_data(&mut self, destroy: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.checks.facts.had_obstacle = true;
        self.checks.data.check_disks(&self.rows_on_disks())?;
        destroy(self)?;
        self.checks.data.forget_destroyed(&self.rows_on_disks());
        Ok(())
    }

    /// Runs a command that permits other data. A task can start with this data before the command has returned.
    fn select_data(
        &mut self,
        user: usize,
        permit: DataPermit,
        verb: &str,
        options: &str,
    ) -> anyhow::Result<()> {
        self.checks.data.permits.push(permit);
        if self.volume_command(user, verb, options)? {
            self.checks.facts.had_obstacle = true
        } else {
            self.checks.data.permits.pop();
        }
        Ok(())
    }

    fn volume_name(&self) -> Option<String> {
        let database = self.newest.get("db")?;
        match database.variable("DATA") {
            "anonymous" => Some(format!("{}.{}", database.service(), database.variable("SLOT"))),
            _ => Some(database.resolve("/data")?.parent()?.file_name()?.to_str()?.into()),
        }
    }
}
