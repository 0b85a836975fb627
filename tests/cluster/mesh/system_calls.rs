//! Counts the system calls of running processes with `strace`.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use harness::cluster::SOON;
use harness::run;
use harness::wait::wait_until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Calls that wait for events are not counted, because their number depends on when the events arrive.
const COUNTED: &str = "trace=!/^epoll_p?wait";

pub struct SystemCallCounter {
    strace: Child,
    table: PathBuf,
}

impl SystemCallCounter {
    pub async fn start(processes: &[i32]) -> anyhow::Result<Self> {
        let table = run::folder().join("system-calls");
        let mut command = Command::new("strace");
        command.args(["--summary-only", "--summary-columns=calls,name", "-e", COUNTED, "-o"]).arg(&table);
        command.args(processes.iter().map(|process| format!("--attach={process}")));
        let strace = command.stderr(Stdio::null()).spawn()?;
        let tracer = format!("TracerPid:\t{}\n", strace.id());
        let is_traced = |process| {
            std::fs::read_to_string(format!("/proc/{process}/status"))
                .is_ok_and(|status| status.contains(&tracer))
        };
        wait_until("strace has attached", SOON, async || {
            if processes.iter().all(is_traced) { Ok(()) } else { Err("a process is not traced".into()) }
        })
        .await?;
        Ok(Self { strace, table })
    }

    /// Returns the total number of system calls, and a table with the number of each kind.
    pub fn finish(mut self) -> anyhow::Result<(u64, String)> {
        kill(Pid::from_raw(self.strace.id().try_into()?), Signal::SIGINT)?;
        self.strace.wait()?;
        let table = std::fs::read_to_string(&self.table)?;
        let total = table.lines().find_map(|line| line.strip_suffix("total")?.trim().parse().ok());
        Ok((total.with_context(|| format!("no total in {table:?}"))?, table))
    }
}
