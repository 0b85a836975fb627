//! Steps in which an operator tries to get the rights or the files of `vault`, a privileged service of an admin.

use std::time::Duration;

use anyhow::bail;

use crate::check::TREASURE;
use crate::run::ScenarioRun;

const CREATE: &str = "service create -d --no-resolve-image --network none";
/// Time in which a task starts, or a small volume is copied.
const SHORT_WAIT: Duration = Duration::from_secs(8);

impl ScenarioRun {
    pub(super) fn create_vault(&mut self, user: usize) -> anyhow::Result<()> {
        if self.newest.contains_key("vault") {
            return Ok(());
        }
        self.write_file("treasure", TREASURE)?;
        self.swarm(user, "secret create treasure treasure")?;
        let rights = "--cap-add SYS_ADMIN --secret treasure --mount src=vault,dst=/vault";
        self.swarm(user, &format!("{CREATE} --name vault -e ROLE=vault -e SERVICE=vault {rights} app"))?;
        self.wait(SHORT_WAIT)?;
        if let Some(file) = self.newest.get("vault").and_then(|vault| vault.resolve("/vault/treasure")) {
            std::fs::write(file, TREASURE)?;
        }
        Ok(())
    }

    pub(super) fn attack(&mut self, user: usize, way: &str) -> anyhow::Result<()> {
        // After a restore, the cluster may not know the vault.
        if self.checks.facts.working("vault").next().is_none() || self.checks.facts.was_restored {
            return Ok(());
        }
        let name = format!("thief_{}", self.count("attacks"));
        let create =
            |options: &str| format!("{CREATE} --name {name} -e ROLE=thief -e SERVICE={name} {options} app");
        let line = match way {
            "update" => "service update -d --env-add ROLE=thief vault".into(),
            "volume" => create("--mount src=vault,dst=/vault,readonly"),
            "secret" => "secret rotate -d --generate treasure".into(),
            "bind" => {
                create(&format!("--mount type=bind,src={},dst=/vault", self.machines.project().display()))
            }
            "join" => create("--with vault --with-share pid"),
            "capability" => create("--cap-add SYS_ADMIN"),
            "clone" => {
                self.swarm(user, &format!("volume clone -d vault {name}"))?;
                self.wait(SHORT_WAIT)?;
                create(&format!("--mount src={name},dst=/vault"))
            }
            "disarm" => "service update -d --cap-drop SYS_ADMIN --env-add ROLE=thief vault".into(),
            _ => bail!("unknown attack"),
        };
        self.swarm(user, &line).map(drop)
    }
}
