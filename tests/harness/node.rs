//! Runs a daemon as a separate process: start, stop, kill, pause and restart. Prints its log if a test fails.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use model::identity::NodeIdentity;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use traffic::process as traffic;
use transport::identity_file;
use transport::identity_file::IdentityFile;

use crate::client::NodeClient;
use crate::disk::SmallDisk;
use crate::wait::wait_until;
use crate::{binary, machine, netns, run};

/// Maximum time until the socket of a new daemon responds, on a busy machine.
const START_DEADLINE: Duration = Duration::from_secs(30);
/// Maximum time for a daemon to shut down after SIGTERM.
const STOP_DEADLINE: Duration = Duration::from_secs(30);
/// Number of bytes from the end of a daemon's log that are printed if a test fails.
const LOG_SHOWN_BYTES: u64 = 16 << 10;

/// Settings with which a daemon is started.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Name of the node in messages of the test. The daemon does not receive it.
    pub name: String,
    /// Address on which the daemon listens for other nodes, and which it advertises to them.
    pub addr: SocketAddr,
    /// Network namespace in which the daemon runs, or `None` for that of the machine.
    pub namespace: Option<String>,
    /// If `true`, the daemon listens on all addresses of its host and selects the advertised address itself, which is
    /// its default behaviour.
    pub chooses_address: bool,
    /// Size of a separate disk for the state folder, or `None` to use the disk of the temporary folder.
    pub disk_bytes: Option<u64>,
    /// Folder for the secrets of tasks, or `None` for a folder next to the state folder.
    pub secrets_folder: Option<PathBuf>,
    /// Additional command line arguments after `daemon --state-dir …`.
    pub arguments: Vec<String>,
    /// Environment variables for the daemon, in addition to those of the test process.
    pub environment: Vec<(String, String)>,
    pub program: PathBuf,
}

impl NodeOptions {
    /// Returns the default options for a node with this name and an unused loopback address.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            addr: run::address(),
            namespace: None,
            chooses_address: false,
            disk_bytes: None,
            secrets_folder: None,
            arguments: Vec::new(),
            environment: Vec::new(),
            program: binary::swarm().into(),
        }
    }

    pub fn at(self, addr: SocketAddr) -> Self {
        Self { addr, ..self }
    }

    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.into()), ..self }
    }

    pub fn with_argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.into());
        self
    }

    pub fn with_environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    pub fn choosing_its_address(self) -> Self {
        Self { chooses_address: true, ..self }
    }

    /// Stores the state folder on a separate disk with this size. Needs root.
    pub fn on_a_disk_of(self, bytes: u64) -> Self {
        Self { disk_bytes: Some(bytes), ..self }
    }
}

/// Running daemon and its folder. Dropping it kills the daemon and removes the folder.
pub struct TestDaemon {
    options: NodeOptions,
    folder: PathBuf,
    process: Option<Child>,
    disk: Option<SmallDisk>,
}

impl TestDaemon {
    /// Starts a daemon in a new folder, and waits until its socket responds.
    pub async fn start(options: NodeOptions) -> anyhow::Result<TestDaemon> {
        let mut node = TestDaemon { options, folder: run::folder(), process: None, disk: None };
        if let Some(bytes) = node.options.disk_bytes {
            node.disk = Some(SmallDisk::mount(&node.state_folder(), bytes)?);
        }
        node.launch().await?;
        Ok(node)
    }

    /// Starts the daemon again with its existing state, and waits until its socket responds.
    pub async fn launch(&mut self) -> anyhow::Result<()> {
        self.spawn()?;
        self.wait_until_responding().await
    }

    /// Starts the daemon again without waiting until it responds.
    pub fn spawn(&mut self) -> anyhow::Result<()> {
        anyhow::ensure!(self.process.is_none(), "{} is already running", self.name());
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let mut command = machine::daemon(&self.options.program);
        if let Some(namespace) = &self.options.namespace {
            let daemon = command;
            command = netns::enter(namespace);
            command.arg(daemon.get_program()).args(daemon.get_args());
        }
        let host = format!("unix://{}", self.socket().display());
        command
            .args(["--host", &host, "daemon", "--state-dir"])
            .arg(self.state_folder())
            .arg("--secrets-dir")
            .arg(self.secrets_folder())
            .args(&self.options.arguments)
            .env("SWARM_REBOOT_PROGRAM", "false") // no test may reboot this machine
            .envs(self.options.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0);
        let process = command.spawn().with_context(|| format!("start {:?}", command.get_program()))?;
        self.process = Some(process);
        Ok(())
    }

    /// Waits until the daemon's socket responds.
    pub async fn wait_until_responding(&mut self) -> anyhow::Result<()> {
        let client = self.client();
        let what = format!("the socket of {} responds", self.name());
        let answered = wait_until(&what, START_DEADLINE, async || {
            if let Some(status) = self.exited() {
                // Return immediately if the daemon has exited, because waiting for the deadline would hide the reason.
                return Ok(Err(status));
            }
            client.get("/_ping").await.map(Ok).map_err(|error| format!("{error:#}"))
        })
        .await;
        match answered {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => anyhow::bail!("{} exited with {status}:\n{}", self.name(), self.log_tail()),
            Err(error) => Err(error.context(self.log_tail())),
        }
    }

    /// Stops the daemon and its traffic process, like a shutdown of the machine. Returns the daemon's exit status.
    pub async fn stop(&mut self) -> anyhow::Result<ExitStatus> {
        let status = self.stop_daemon().await?;
        traffic::end(&self.state_folder());
        Ok(status)
    }

    /// Stops the daemon with SIGTERM, like a service manager, and returns its exit status. Its traffic process continues.
    pub async fn stop_daemon(&mut self) -> anyhow::Result<ExitStatus> {
        self.signal(Signal::SIGTERM)?;
        let what = format!("{} exits", self.name());
        let status = wait_until(&what, STOP_DEADLINE, async || self.exited().ok_or("still running".into()))
            .await
            .context(self.log_tail())?;
        self.process = None;
        Ok(status)
    }

    /// Kills the daemon and its traffic process with SIGKILL, like a power failure.
    pub fn kill(&mut self) {
        self.kill_daemon();
        traffic::end(&self.state_folder());
    }

    /// Kills the daemon with SIGKILL, like a crash. Does nothing if the daemon is not running.
    pub fn kill_daemon(&mut self) {
        if let Some(mut process) = self.process.take() {
            if let Some(disk) = &self.disk {
                let _ = disk.unfreeze(); // A process that waits for a frozen disk cannot exit. This fails if the disk is not frozen.
            }
            // This also ends a paused process. It fails if the process has already exited, which is not a problem.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Suspends the daemon and its traffic process with SIGSTOP. Other nodes get no response, but the sockets remain open.
    pub fn pause(&self) -> anyhow::Result<()> {
        traffic::signal(&self.state_folder(), Signal::SIGSTOP);
        self.signal(Signal::SIGSTOP)?;
        // On a busy machine, other threads can still respond until the thread that receives the signal runs.
        let daemon = Id::Pid(Pid::from_raw(i32::try_from(self.id().context("the daemon has ended")?)?));
        waitid(daemon, WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)?;
        Ok(())
    }

    pub fn resume(&self) -> anyhow::Result<()> {
        traffic::signal(&self.state_folder(), Signal::SIGCONT);
        self.signal(Signal::SIGCONT)
    }

    /// Stops the daemon with SIGTERM and starts it again.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.stop_daemon().await?;
        self.launch().await
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let id = self.id().with_context(|| format!("{} is not running", self.name()))?;
        kill(Pid::from_raw(i32::try_from(id)?), signal)
            .with_context(|| format!("send {signal} to {}", self.name()))
    }

    /// Returns the process ID if the daemon is running.
    pub fn id(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Returns the IDs of the node's traffic processes.
    pub fn traffic_processes(&self) -> Vec<i32> {
        traffic::find(&self.state_folder())
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the exit status if the daemon has exited.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.try_wait().ok().flatten()
    }

    pub fn name(&self) -> &str {
        &self.options.name
    }

    pub fn addr(&self) -> SocketAddr {
        self.options.addr
    }

    /// Changes the address that later requests of the test use for this node, such as `join`. Does not change the
    /// configuration of a running daemon.
    pub fn set_addr(&mut self, addr: SocketAddr) {
        self.options.addr = addr;
    }

    /// Replaces the additional arguments of the daemon, from its next start on.
    pub fn set_arguments(&mut self, arguments: &[&str]) {
        self.options.arguments = arguments.iter().map(ToString::to_string).collect();
    }

    pub fn socket(&self) -> PathBuf {
        self.folder.join("swarm.sock")
    }

    pub fn state_folder(&self) -> PathBuf {
        self.folder.join("state")
    }

    /// Reads the node's certificate and private key from its disk. Fails for a manager with autolock.
    pub fn identity(&self) -> anyhow::Result<NodeIdentity> {
        match identity_file::load(&self.state_folder().join("identity.pem"))?
            .context("the node has no identity")?
        {
            IdentityFile::Open(stored) => Ok(stored.identity),
            IdentityFile::Locked(_) => anyhow::bail!("the node's identity is locked"),
        }
    }

    /// Returns the folder for the secrets and configs of the node's tasks. If temporary files are stored on a disk, the
    /// daemon mounts a tmpfs there when a task needs a secret.
    pub fn secrets_folder(&self) -> PathBuf {
        self.options.secrets_folder.clone().unwrap_or_else(|| self.folder.join("secrets"))
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the separate disk of the state folder, if `disk_bytes` was set.
    pub fn disk(&self) -> Option<&SmallDisk> {
        self.disk.as_ref()
    }

    /// Returns the listen address and the advertised address for `init` and `join` requests.
    pub fn listen_and_advertise(&self) -> (String, String) {
        let addr = self.addr();
        if self.options.chooses_address {
            (format!("0.0.0.0:{}", addr.port()), String::new())
        } else {
            (addr.to_string(), addr.to_string())
        }
    }

    pub fn client(&self) -> NodeClient {
        NodeClient::new(self.socket())
    }

    /// Returns everything that the daemon has logged since its first start.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn log_tail(&self) -> String {
        let tail = || -> std::io::Result<Vec<u8>> {
            let mut file = File::open(self.log_path())?;
            let from = file.metadata()?.len().saturating_sub(LOG_SHOWN_BYTES);
            file.seek(SeekFrom::Start(from))?;
            let mut bytes = Vec::new();
            file.take(LOG_SHOWN_BYTES).read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let text =
            tail().map_or_else(|error| error.to_string(), |bytes| String::from_utf8_lossy(&bytes).into());
        format!("--- log of {} ({})\n{text}---", self.name(), self.addr())
    }

    fn log_path(&self) -> PathBuf {
        self.folder.join("log")
    }
}

impl Drop for TestDaemon {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
        drop(self.disk.take());
        let _ = nix::mount::umount(&self.secrets_folder()); // fails for most nodes, because they have no tmpfs
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Returns options with a shell script instead of the daemon, so that these tests only check this module.
    fn script(folder: &Path, body: &str) -> NodeOptions {
        let program = folder.join("stand-in");
        // Write the script in a separate process. If this process wrote it, a child process that another thread starts
        // at the same time could keep the file open for writing, and the kernel refuses to run such a file.
        let write = "printf '#!/bin/sh\\n%s\\n' \"$1\" >\"$0\" && chmod 755 \"$0\"";
        let written = Command::new("sh").args(["-c", write]).arg(&program).arg(body).status().unwrap();
        assert!(written.success());
        NodeOptions {
            name: "stand-in".into(),
            addr: "127.0.0.1:1".parse().unwrap(),
            namespace: None,
            chooses_address: false,
            disk_bytes: None,
            secrets_folder: None,
            arguments: vec!["--lab".into()],
            environment: Vec::new(),
            program,
        }
    }

    fn state_of(id: u32) -> String {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").map_or("gone", |(_, rest)| &rest[..1]).into()
    }

    async fn wait_for_process_state(id: u32, state: &str) {
        wait_until(state, Duration::from_secs(20), async || {
            let found = state_of(id);
            if found == state { Ok(()) } else { Err(found) }
        })
        .await
        .unwrap();
    }

    #[tokio::test]
    async fn error_of_exited_daemon_contains_its_log() {
        let folder = run::folder();
        let options = script(&folder, "echo \"cannot start: $*\"; exit 3");
        let error = format!("{:#}", TestDaemon::start(options).await.err().expect("the start must fail"));
        assert!(error.contains("exit status: 3"), "{error}");
        assert!(error.contains("cannot start: --host unix://"), "{error}");
        assert!(error.contains("--lab"), "{error}");
    }

    #[tokio::test]
    async fn daemon_can_be_paused_resumed_stopped_and_killed() {
        let folder = run::folder();
        let options = script(&folder, "trap 'exit 7' TERM; echo up; while :; do sleep 0.02; done");
        let mut node = TestDaemon { options, folder: run::folder(), process: None, disk: None };
        node.spawn().unwrap();
        assert!(node.spawn().is_err(), "a second start must fail");
        let up = async || if node.log().contains("up") { Ok(()) } else { Err(String::new()) };
        wait_until("the script has started", START_DEADLINE, up).await.unwrap();
        let id = node.id().unwrap();
        node.pause().unwrap();
        wait_for_process_state(id, "T").await;
        node.resume().unwrap();
        wait_for_process_state(id, "S").await;
        assert_eq!(node.stop().await.unwrap().code(), Some(7));
        assert!(node.signal(Signal::SIGTERM).is_err());

        node.spawn().unwrap();
        let id = node.id().unwrap();
        node.pause().unwrap();
        node.kill();
        wait_for_process_state(id, "gone").await;

        node.spawn().unwrap();
        let id = node.id().unwrap();
        let home = node.folder().to_path_buf();
        drop(node);
        wait_for_process_state(id, "gone").await;
        assert!(!home.exists());
    }
}
