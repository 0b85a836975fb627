//! Steps about the cluster and its machines.

use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::OPERATOR_NODE;
use crate::check::DataPermit;
use crate::machines::{ENTRY_ADDRESS, MOMENT, MachineFault, hostname, read_response, send_json};
use crate::run::ScenarioRun;

/// How long an admin repeats a command that must succeed, and the pause between the attempts.
const PATIENCE: Duration = Duration::from_secs(120);
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);
/// How long the cluster has a maximum age for its nodes.
const REPLACEMENT_TIME: Duration = Duration::from_secs(30);

impl ScenarioRun {
    pub(super) fn create_cluster(&mut self, managers: usize, absent: &[&str]) -> anyhow::Result<()> {
        self.checks.facts.managers = managers;
        self.checks.facts.absent = absent.iter().map(|name| self.node(name)).collect::<Result<_, _>>()?;
        self.wait(MOMENT)?; // the daemons create their sockets
        self.insist(0, &format!("init {}", self.address_options(0)))?;
        let others: Vec<usize> = self.checks.facts.healthy_nodes().skip(1).collect();
        others.into_iter().try_for_each(|node| self.join(node, 0))
    }

    pub(super) fn set_entry_address(&mut self, user: usize) -> anyhow::Result<()> {
        self.checks.entry.is_configured = true;
        self.insist(user, &format!("entry --address {ENTRY_ADDRESS}")).map(drop)
    }

    pub(super) fn drain(&mut self, user: usize, node: usize) -> anyhow::Result<()> {
        self.checks.facts.drained.insert(node);
        self.checks.data.permits.push(DataPermit::LostNode);
        self.swarm(user, &format!("node update --availability drain {}", hostname(node))).map(drop)
    }

    pub(super) fn activate(&mut self, user: usize) -> anyhow::Result<()> {
        for node in self.checks.facts.drained.clone() {
            if self.swarm(user, &format!("node update --availability active {}", hostname(node)))?.succeeded {
                self.checks.facts.drained.remove(&node);
            }
        }
        Ok(())
    }

    /// A machine has one fault at a time.
    pub(super) fn begin_fault(&mut self, node: usize, fault: MachineFault) -> anyhow::Result<()> {
        if self.checks.facts.faults.contains_key(&node) {
            return Ok(());
        }
        self.count("faults");
        self.log(format_args!("  {fault:?} on {}", hostname(node)));
        self.checks.facts.begin_fault(node, fault);
        self.checks.data.permits.push(DataPermit::LostNode);
        self.machines.begin(node, fault)
    }

    pub(super) fn end_fault(&mut self, node: usize) -> anyhow::Result<()> {
        let Some(fault) = self.checks.facts.faults.remove(&node) else { return Ok(()) };
        self.checks.facts.disturb();
        self.machines.end(node, fault)
    }

    /// The machine loses the state of its daemon, keeps its volumes, and joins again as the guide describes.
    pub(super) fn reinstall(&mut self, node: usize) -> anyhow::Result<()> {
        let facts = &self.checks.facts;
        let other = (0..facts.managers).find(|other| *other != node);
        let Some(manager) = other.filter(|_| facts.faults.is_empty()) else { return Ok(()) };
        self.checks.facts.had_obstacle = true;
        self.begin_fault(node, MachineFault::Crash)?;
        std::fs::remove_dir_all(self.machines.layout(node).state)?;
        // Keeps later steps from restoring a cluster backup that lacks the new node ID of this machine.
        let _ = std::fs::remove_file(self.machines.project().join("cluster.backup"));
        let name = hostname(node);
        self.insist(manager, &format!("node update --role worker {name}"))?;
        self.insist(manager, &format!("node rm --force {name}"))?;
        self.end_fault(node)?;
        self.join(node, manager)?;
        self.swarm(manager, &format!("volume recover --all --node {name}")).map(drop)
    }

    /// Makes all nodes overdue for a while, and reinstalls the machine for which the leader calls the program. In contrast to
    /// the drain of a user, this drain does not permit the loss of anonymous volumes.
    pub(super) fn replace_oldest(&mut self, user: usize) -> anyhow::Result<()> {
        if !self.checks.facts.faults.is_empty() {
            return Ok(());
        }
        let program = self.machines.project().join("replace");
        self.write_file("replace", "#!/bin/sh\necho \"$2\" >> \"$0.calls\"\n")?;
        self.write_file("replace.calls", "")?;
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))?;
        self.insist(user, &format!("update --node-max-age 1s --node-replace-program {}", program.display()))?;
        self.wait(REPLACEMENT_TIME)?;
        self.insist(user, "update --node-max-age=")?;
        self.wait(ATTEMPT_PAUSE)?;
        let calls = std::fs::read_to_string(program.with_extension("calls"))?;
        let Some(name) = calls.lines().next() else {
            // A node stays drained if its replacement was cancelled just before the call.
            let facts = &self.checks.facts;
            let active: Vec<_> = facts.healthy_nodes().filter(|node| !facts.drained.contains(node)).collect();
            return active.into_iter().try_for_each(|node| {
                self.swarm(user, &format!("node update --availability active {}", hostname(node))).map(drop)
            });
        };
        let node = self.node(name)?;
        ensure!(calls.lines().all(|other| other == name), "several nodes are replaced at once: {calls}");
        ensure!(self.checks.facts.programs.iter().all(|task| task.node != node), "{name} still runs a task");
        self.reinstall(node)
    }

    pub(super) fn back_up_cluster(&mut self, user: usize) -> anyhow::Result<()> {
        let _ = std::fs::remove_file(self.machines.project().join("cluster.backup")); // the first backup has no predecessor
        self.write_file("passphrase", "correct horse battery staple")?;
        self.swarm(user, "backup --passphrase-file passphrase cluster.backup").map(drop)
    }

    pub(super) fn restore_cluster(&mut self) -> anyhow::Result<()> {
        let facts = &self.checks.facts;
        if facts.managers > 1
            || !facts.has_quorum()
            || !self.machines.project().join("cluster.backup").exists()
        {
            return Ok(());
        }
        self.checks.cluster_restored();
        self.insist(0, "leave --force")?;
        self.insist(
            0,
            &format!("restore --passphrase-file passphrase {} cluster.backup", self.address_options(0)),
        )?;
        self.checks.facts.disturb();
        Ok(())
    }

    /// Sends a request to the API of a node, like a Docker client.
    pub(super) fn get(&mut self, node: usize, path: &str) -> anyhow::Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.request(
            &self.machines.layout(node).socket,
            &format!("GET {path}"),
            "",
        )?)?)
    }

    /// Lets time pass until the response has arrived.
    pub(super) fn request(&mut self, socket: &Path, request: &str, body: &str) -> anyhow::Result<String> {
        let stream = send_json(socket, request, body)?;
        let deadline = self.machines.now() + PATIENCE;
        while poll(&mut [PollFd::new(stream.as_fd(), PollFlags::POLLHUP)], PollTimeout::ZERO)? == 0 {
            ensure!(self.machines.now() < deadline, "no response to {request}");
            self.wait(MOMENT)?;
        }
        Ok(read_response(stream)?)
    }

    fn join(&mut self, node: usize, manager: usize) -> anyhow::Result<()> {
        let role = if node < self.checks.facts.managers { "manager" } else { "worker" };
        let token = self.insist(manager, &format!("join-token -q {role}"))?;
        let remote = self.machines.layout(manager).address;
        self.insist(
            node,
            &format!("join --token {} {} {remote}:2377", token.trim(), self.address_options(node)),
        )?;
        if node == OPERATOR_NODE {
            self.insist(manager, "stack share * domain=* port=8080")?;
            self.insist(
                manager,
                &format!(
                    "node update --label-add swarm.access=operator --label-add swarm.access.stacks=* {}",
                    hostname(node)
                ),
            )?;
        }
        Ok(())
    }

    /// Repeats a command until it succeeds, for example after the election of a leader. Returns its output.
    pub(super) fn insist(&mut self, node: usize, line: &str) -> anyhow::Result<String> {
        let deadline = self.machines.now() + PATIENCE;
        loop {
            let output = self.swarm(node, line)?;
            if output.succeeded {
                return Ok(output.text);
            }
            ensure!(self.machines.now() < deadline, "swarm {line}: {}", output.text);
            self.wait(ATTEMPT_PAUSE)?;
        }
    }

    fn address_options(&self, node: usize) -> String {
        format!("--listen-addr {0} --advertise-addr {0}", self.machines.layout(node).address)
    }
}
