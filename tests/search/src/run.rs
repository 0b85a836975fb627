//! One run of a scenario: lets time pass while clients use the application, and passes what they see to the checks.
//!
//! Not here: what the steps mean (`steps`).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::application::Application;
use crate::check::{GuaranteeChecks, Violation};
use crate::client::WebRequest;
use crate::machines::{NODES, SearchMachines, hostname};
use crate::program::{Rows, RunningProgram, parse_rows};

const COMMAND_TIME_MAX: Duration = Duration::from_secs(600);
/// Interval at which the running containers are listed, and one row is written to each database.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RunOutcome {
    /// Numbers of commands, faults, requests, rows and seconds.
    pub counts: BTreeMap<String, u64>,
    /// Number of the steps that have begun.
    pub steps: usize,
    pub violation: Option<Violation>,
}

pub struct ScenarioRun {
    pub machines: Box<dyn SearchMachines>,
    pub application: Application,
    pub checks: GuaranteeChecks,
    /// The newest program of each role, also if it has ended.
    pub newest: BTreeMap<String, RunningProgram>,
    requests: Vec<WebRequest>,
    began_at: Duration,
    next_look_at: Duration,
    outcome: RunOutcome,
}

pub struct CommandOutput {
    pub succeeded: bool,
    pub text: String,
}

impl ScenarioRun {
    pub fn play(machines: Box<dyn SearchMachines>, steps: &[String]) -> RunOutcome {
        let mut run = Self {
            began_at: machines.now(),
            machines,
            application: Application::default(),
            checks: GuaranteeChecks::default(),
            newest: BTreeMap::new(),
            requests: Vec::new(),
            next_look_at: Duration::ZERO,
            outcome: RunOutcome::default(),
        };
        let result = steps.iter().try_for_each(|step| {
            run.outcome.steps += 1;
            run.log(format_args!("> {step}"));
            run.step(&Vec::from_iter(step.split_whitespace())).with_context(|| step.clone())
        });
        if let Err(error) = result {
            run.log(format_args!("FAILED: {error:#}"));
            run.outcome.violation = Some(error.downcast().unwrap_or_else(|error| Violation::of_run(&error)));
            let _ = run.show_state(); // only for the reader of the log
        }
        run.outcome.counts.insert("seconds".into(), (run.machines.now() - run.began_at).as_secs());
        run.outcome
    }

    pub fn log(&self, text: impl Display) {
        eprintln!("{:7.2} {text}", (self.machines.now() - self.began_at).as_secs_f64());
    }

    /// Adds one to a number of the outcome, and returns the sum.
    pub fn count(&mut self, name: &str) -> u64 {
        let count = self.outcome.counts.entry(name.into()).or_default();
        *count += 1;
        *count
    }

    pub fn wait(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = self.machines.now() + time;
        while self.machines.now() < end {
            self.pass_moment()?;
        }
        Ok(())
    }

    /// Runs the real `swarm` command on a node. A refusal is no error.
    pub fn swarm(&mut self, node: usize, line: &str) -> anyhow::Result<CommandOutput> {
        self.count("commands");
        let project = self.machines.project();
        let output = File::create(project.join("output"))?;
        let mut command = Command::new(harness::binary::swarm());
        command.args(line.split_whitespace()).current_dir(&project).env_clear().env("HOME", &project);
        command.env("SWARM_HOST", format!("unix://{}", self.machines.layout(node).socket.display()));
        let mut child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?;
        let deadline = self.machines.now() + COMMAND_TIME_MAX;
        while child.try_wait()?.is_none() {
            ensure!(self.machines.now() < deadline, "`swarm {line}` does not end");
            self.pass_moment()?;
        }
        let succeeded = child.wait()?.success();
        let text = fs::read_to_string(project.join("output"))?;
        let shown: String = text.lines().map(|line| format!("\n            {line}")).collect();
        self.log(format_args!(
            "  {}$ swarm {line}{}{shown}",
            hostname(node),
            if succeeded { "" } else { " (fails)" }
        ));
        ensure!(!text.contains("panicked at") && !text.contains("Usage:"), "swarm {line}: {text}");
        Ok(CommandOutput { succeeded, text })
    }

    /// Returns the rows in all volumes of each machine.
    pub fn rows_on_disks(&self) -> Vec<Rows> {
        let of_node = |node| {
            let volumes = fs::read_dir(self.machines.layout(node).volumes).into_iter().flatten().flatten();
            // While a volume is replaced, its previous content is next to its data.
            let folders = volumes.filter_map(|volume| fs::read_dir(volume.path()).ok()).flatten().flatten();
            let files = folders.filter_map(|folder| fs::read_to_string(folder.path().join("rows")).ok());
            files.flat_map(|text| parse_rows(&text)).collect()
        };
        (0..NODES).map(of_node).collect()
    }

    fn pass_moment(&mut self) -> anyhow::Result<()> {
        self.machines.pass_moment()?;
        let now = self.machines.now();
        self.checks.facts.now = now;
        if self.outcome.violation.is_some() {
            return Ok(());
        }
        if now >= self.next_look_at {
            self.next_look_at = now + LOOK_PERIOD;
            self.look_at_programs()?;
            self.write_rows()?;
            self.look_at_entry()?;
        }
        Ok(self.send_requests()?)
    }

    fn look_at_programs(&mut self) -> Result<(), Violation> {
        let programs = self.machines.programs();
        let before = std::mem::replace(&mut self.checks.facts.programs, programs.clone());
        for program in before.iter().filter(|old| programs.iter().all(|new| new.id != old.id)) {
            self.log(format_args!("  - {program}"));
        }
        for program in programs.iter().filter(|new| before.iter().all(|old| new.id != old.id)) {
            self.log(format_args!("  + {program}"));
            self.newest.insert(program.variable("ROLE").into(), program.clone());
            self.checks.program_started(program)?;
        }
        self.checks.programs_seen();
        Ok(())
    }

    fn look_at_entry(&mut self) -> Result<(), Violation> {
        let has_address =
            |node: &usize| self.checks.entry.is_configured && self.machines.has_entry_address(*node);
        let nodes: Vec<usize> = (0..NODES).filter(has_address).collect();
        if nodes != self.checks.entry.nodes {
            self.log(format_args!(
                "  entry address on {:?}",
                Vec::from_iter(nodes.iter().copied().map(hostname))
            ));
        }
        self.checks.entry.seen(&self.checks.facts, nodes)
    }

    fn write_rows(&mut self) -> Result<(), Violation> {
        let databases: Vec<_> = self.checks.facts.working("db").cloned().collect();
        for database in databases {
            let row = self.count("rows sent");
            if let Some(rows) = self.machines.add_row(&database, row) {
                self.count("rows acknowledged");
                self.checks.data.row_written(&self.checks.facts, &database, row, rows)?;
            }
        }
        Ok(())
    }

    fn send_requests(&mut self) -> Result<(), Violation> {
        let now = self.machines.now();
        for mut request in std::mem::take(&mut self.requests) {
            match request.poll(now) {
                Some(result) => {
                    if result.is_ok() {
                        self.count("requests answered");
                    }
                    self.checks.requests.ended(&self.checks.facts, request.sent_at, result)?;
                }
                None => self.requests.push(request),
            }
        }
        let healthy: Vec<usize> = self.checks.facts.healthy_nodes().collect();
        if let Some(port) = self.application.port().filter(|_| !healthy.is_empty()) {
            let node = healthy[self.count("requests sent") as usize % healthy.len()];
            self.requests.push(WebRequest::send(self.machines.connect(node, port), now));
        }
        Ok(())
    }

    fn show_state(&mut self) -> anyhow::Result<()> {
        for line in ["node ls", "service ls", "stack ps --no-trunc", "stack history", "volume ls", "doctor"] {
            self.swarm(self.checks.facts.manager(), line)?;
        }
        Ok(())
    }
}
