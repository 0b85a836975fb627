//! Carries out the steps of a scenario, and tells the checks what users have requested.
//!
//! - Here: steps about the stack, and `check`. `data`: volumes. `nodes`: the cluster and its faults. `attacks`: operators.
//! - `budgets`: the cost of an action. `ordinary`: events that must do no harm.
//! - A node is `n1` to `n4`, or `@db` for the node of the newest task of a service. `@entry` has the entry address.
//!   `n4` stands in for absent nodes.
//! - After the word `operator`, an operator runs the command instead of an admin.
//! - A step that is impossible at the moment does nothing, so that any part of a scenario is a scenario, too.

mod attacks;
mod budgets;
mod data;
mod nodes;
mod ordinary;

use std::fs;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;

use crate::application::STACK;
use crate::check::{ClusterReport, ReportedService};
use crate::machines::{MOMENT, MachineFault, NODES, hostname};
use crate::program::{items, text};
use crate::run::ScenarioRun;

const OPERATOR_NODE: usize = NODES - 1;
/// How long `check` waits first. This is the minute of G12, and the time in which an update ends.
const QUIET_TIME: Duration = Duration::from_secs(100);

impl ScenarioRun {
    pub fn step(&mut self, words: &[&str]) -> anyhow::Result<()> {
        let (user, words) = match words {
            ["operator", rest @ ..] => (OPERATOR_NODE, rest),
            _ => (self.checks.facts.manager(), words),
        };
        match *words {
            ["managers", count] => self.create_cluster(count.parse()?, &[]),
            ["managers", count, "without", ref absent @ ..] => self.create_cluster(count.parse()?, absent),
            ["wait", time] => self.wait(humantime::parse_duration(time)?),
            ["expect", role] => self.expect(role),
            ["check"] => self.check(),
            ["service", role, ref options @ ..] => {
                let is_bad = |quality: &str| !matches!(quality, "good" | "slow");
                self.checks.facts.had_obstacle |=
                    options.iter().filter_map(|option| option.strip_prefix("quality=")).any(is_bad);
                self.application.edit(role, options)?;
                if options.iter().any(|option| can_leave_without_node(option)) {
                    self.checks.facts.optional_services.insert(self.application.full_name(role));
                    self.checks.facts.had_obstacle |= role == "db"; // other services wait for the database
                }
                Ok(())
            }
            ["deploy", ref options @ ..] => self.deploy(user, &options.join(" ")),
            ["rollback"] => self.roll_back(user),
            ["remove"] => self.remove_stack(user),
            ["scale", role, replicas] => self.scale(user, role, replicas),
            [verb @ ("promote" | "abort")] => {
                self.checks.rollbacks.service_changed();
                self.checks.facts.had_obstacle |= verb == "abort";
                self.swarm(user, &format!("rollout {verb} -d {}", self.application.full_name("web")))
                    .map(drop)
            }
            ["rotate"] => self.rotate(user),
            ["note"] => self.write_note(user),
            ["move", node] => self.move_volume(user, self.node(node)?),
            ["cancel"] => self.volume_command(user, "cancel", "").map(drop),
            ["recover"] => self.recover(user, None),
            ["recover", node] => self.recover(user, Some(self.node(node)?)),
            ["release"] => self.release(user),
            ["backup"] => self.back_up_volume(user),
            ["restore"] => self.restore_volume(user),
            ["prune", node] => self.prune(self.node(node)?),
            ["replace-disk", node] => self.replace_disk(self.node(node)?),
            ["drain", node] => self.drain(user, self.node(node)?),
            ["entry"] => self.set_entry_address(user),
            ["activate"] => self.activate(user),
            ["fault", fault, node] => self.begin_fault(
                self.node(node)?,
                MachineFault::from_str(fault, false).map_err(anyhow::Error::msg)?,
            ),
            ["kill", role] => {
                self.kill(role);
                self.wait(Duration::from_secs(1))
            }
            ["interrupt", node, time] => self.interrupt(self.node(node)?, humantime::parse_duration(time)?),
            ["foreign-writer"] => self.run_foreign_writer(),
            ["heal"] => (0..NODES).try_for_each(|node| self.end_fault(node)),
            ["reinstall", node] => self.reinstall(self.node(node)?),
            ["replace-oldest"] => self.replace_oldest(user),
            ["backup-cluster"] => self.back_up_cluster(user),
            ["restore-cluster"] => self.restore_cluster(),
            ["vault"] => self.create_vault(user),
            ["attack", way] => self.attack(user, way),
            ["switch-off-absent"] => self.switch_off_absent(),
            ["budget", action, times, ref budgets @ ..] => self.check_budget(action, times.parse()?, budgets),
            _ => bail!("unknown step"),
        }
    }

    fn node(&self, word: &str) -> anyhow::Result<usize> {
        let node = match word.strip_prefix('@') {
            Some("entry") => self.checks.entry.nodes.first().copied().unwrap_or_default(),
            Some(role) => self.newest.get(role).map_or(0, |program| program.node),
            None => (0..NODES).find(|node| hostname(*node) == word).context("unknown node")?,
        };
        Ok(if self.checks.facts.absent.contains(&node) { OPERATOR_NODE } else { node })
    }

    fn write_file(&self, name: &str, content: &str) -> anyhow::Result<()> {
        Ok(fs::write(self.machines.project().join(name), content)?)
    }

    fn deploy(&mut self, user: usize, options: &str) -> anyhow::Result<()> {
        let file = self.application.compose_file(&self.machines.service_settings())?;
        self.write_file("compose.yaml", &format!("{file:#}"))?;
        self.write_file("key.txt", "first")?;
        self.checks.rollbacks.deployed(self.application.versions());
        self.swarm(user, &format!("stack deploy -d --yes --resolve-image never {options}")).map(drop)
    }

    fn roll_back(&mut self, user: usize) -> anyhow::Result<()> {
        if self.swarm(user, &format!("stack rollback -d {STACK}"))?.succeeded {
            self.checks.rollbacks.rolled_back();
        }
        Ok(())
    }

    fn remove_stack(&mut self, user: usize) -> anyhow::Result<()> {
        self.checks.facts.disturb();
        self.checks.changes.secret = None;
        self.swarm(user, &format!("stack rm {STACK}")).map(drop)
    }

    fn scale(&mut self, user: usize, role: &str, replicas: &str) -> anyhow::Result<()> {
        self.swarm(user, &format!("service scale -d {}={replicas}", self.application.full_name(role)))
            .map(drop)
    }

    fn rotate(&mut self, user: usize) -> anyhow::Result<()> {
        let value = format!("value {}", self.count("rotations"));
        self.write_file("rotated.txt", &value)?;
        self.checks.rollbacks.service_changed();
        let output = self.swarm(user, &format!("secret rotate -d {STACK}_key rotated.txt"))?;
        self.checks.changes.secret = output.succeeded.then_some(value);
        Ok(())
    }

    /// Creates a config with a unique name. The check of G1 later verifies that it still exists.
    fn write_note(&mut self, user: usize) -> anyhow::Result<()> {
        let name = format!("note-{}", self.count("notes"));
        self.write_file("note.txt", &name)?;
        if self.swarm(user, &format!("config create {name} note.txt"))?.succeeded {
            self.checks.changes.notes.insert(name);
        }
        Ok(())
    }

    /// Waits for a working task, also where `check` permits a wait. The first database must also acknowledge a row, so that
    /// later backups and copies are not empty.
    fn expect(&mut self, role: &str) -> anyhow::Result<()> {
        let deadline = self.machines.now() + QUIET_TIME;
        while self.checks.facts.working(role).next().is_none() {
            ensure!(self.machines.now() < deadline, "no task works");
            self.wait(MOMENT)?;
        }
        while role == "db" && !self.checks.data.has_writer() {
            ensure!(self.machines.now() < deadline, "no database acknowledges a row");
            self.wait(MOMENT)?;
        }
        Ok(())
    }

    /// Leaves the cluster alone, and then compares what it says with what the clients have seen.
    fn check(&mut self) -> anyhow::Result<()> {
        self.wait(QUIET_TIME)?;
        let disks = self.rows_on_disks();
        self.checks.data.check_disks(&disks)?;
        if !self.checks.facts.has_quorum() {
            return Ok(());
        }
        let report = self.read_report()?;
        Ok(self.checks.compare(&report, &disks)?)
    }

    fn read_report(&mut self) -> anyhow::Result<ClusterReport> {
        let manager = self.checks.facts.manager();
        let problems = self.swarm(manager, "doctor")?;
        let services = self.get(manager, "/services")?;
        let services = items(&services).map(|service| ReportedService {
            name: text(&service["Spec"]["Name"]).into(),
            replicas: service["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64().unwrap_or_default(),
            is_blamed: problems.text.contains(&format!("ERROR: service {},", text(&service["Spec"]["Name"]))),
            is_named: problems.text.contains(text(&service["Spec"]["Name"])),
            update: text(&service["UpdateStatus"]["State"]).into(),
        });
        let configs = self.get(manager, "/configs")?;
        Ok(ClusterReport {
            has_problems: !problems.succeeded,
            blames_machines: ["ERROR: node ", "ERROR: cluster"]
                .iter()
                .any(|head| problems.text.contains(head)),
            services: services.filter(|service| service.name.starts_with(STACK)).collect(),
            configs: items(&configs).map(|config| text(&config["Spec"]["Name"]).into()).collect(),
        })
    }
}

fn can_leave_without_node(option: &str) -> bool {
    let is_rule = option.starts_with("swarm.placement.") && !option.ends_with('=');
    option.starts_with("swarm.priority=-") || is_rule && !option.ends_with(":prefer")
}
