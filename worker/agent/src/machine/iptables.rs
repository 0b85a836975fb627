//! Adds and removes single rules with the program `iptables`. All other rules of a node are in its own tables (`nft`).

use tokio::process::Command;

use super::program;

pub struct IptablesRule {
    pub table: &'static str,
    pub chain: &'static str,
    /// The matches and the target, separated by spaces.
    pub words: String,
}

impl IptablesRule {
    /// Inserts the rule at the beginning of its chain, unless the chain contains it.
    pub async fn ensure(&self) -> anyhow::Result<()> {
        match self.run("--check").await {
            Ok(()) => Ok(()),
            Err(_) => self.run("--insert").await,
        }
    }

    pub async fn delete(&self) -> anyhow::Result<()> {
        self.run("--delete").await
    }

    async fn run(&self, action: &str) -> anyhow::Result<()> {
        let mut command = Command::new("iptables");
        command.args(["--wait", "--table", self.table, action, self.chain]).args(self.words.split(' '));
        program::run(command.kill_on_drop(true), "iptables", "").await.map(drop)
    }
}
