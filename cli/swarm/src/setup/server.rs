//! A machine on which the client runs commands as root, over SSH.

use std::io::IsTerminal;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use install::layout::SETUP_PROGRAM;
use model::object::sensitive::Sensitive;
use model::time::{Clock, Timestamp};
use system::clock::SystemClock;
use tokio::io::AsyncWriteExt;

use crate::client::ApiClient;
use crate::context::endpoint::DaemonEndpoint;
use crate::context::ssh::{START_LINE, SshAddress, SshPrompts, SshStream, quote};
use crate::prompt;

/// Prints one line for each fact. An installed program is in the same hierarchy as its units.
const EXAMINE: &str = "date +%s; uname -s; uname -m; id -u; \
    echo $SSH_CONNECTION $(cat /proc/sys/kernel/random/boot_id 2>/dev/null); \
    if [ -e /usr/lib/systemd/system/swarm-upgrade.service ]; then echo /usr/bin/swarm; \
    elif [ -e /etc/systemd/system/swarm-upgrade.service ] && [ -x /usr/local/bin/swarm ]; then echo /usr/local/bin/swarm; \
    else echo; fi";

pub struct Server {
    pub address: SshAddress,
    /// CPU architecture as the kernel names it, such as `x86_64`.
    pub architecture: String,
    /// The address at which the machine has accepted the SSH connection.
    pub ssh_ip: Option<IpAddr>,
    /// Distinguishes virtual machines that have the same `ssh_ip` behind NAT.
    pub boot_id: String,
    /// Difference to the clock of the client.
    pub clock_skew: Duration,
    pub installed_program: Option<String>,
    root_access: RootAccess,
}

enum RootAccess {
    Login,
    Sudo,
    SudoWithPassword(Sensitive),
}

impl Server {
    /// Can ask the user for passwords, so callers log in to one machine after the other.
    pub async fn log_in(address: &SshAddress) -> anyhow::Result<Self> {
        let started = address.start(&announced(EXAMINE), SshPrompts::Allowed).await;
        let output = started.with_context(|| format!("cannot log in to {address}"))?.finish().await?;
        let [seconds, system, architecture, user, connection, program] =
            output.lines().collect::<Vec<_>>()[..]
        else {
            bail!("cannot examine {address}: unexpected output {output:?}");
        };
        ensure!(system == "Linux", "{address} runs {system:?}, but nodes need Linux");
        let there = Timestamp(0).plus(Duration::from_secs(seconds.parse::<u32>()?.into()));
        let here = SystemClock.now();
        let mut server = Self {
            address: address.clone(),
            architecture: architecture.into(),
            ssh_ip: connection.split(' ').nth(2).and_then(|ip| ip.parse().ok()),
            boot_id: connection.split(' ').nth(4).unwrap_or_default().into(),
            clock_skew: here.since(there).max(there.since(here)),
            installed_program: (!program.is_empty()).then(|| program.into()),
            root_access: RootAccess::Login,
        };
        if user != "0" {
            server.use_sudo().await.with_context(|| {
                format!("cannot become root on {address}. Log in as root, or let this user run sudo")
            })?;
        }
        Ok(server)
    }

    async fn use_sudo(&mut self) -> anyhow::Result<()> {
        self.root_access = RootAccess::Sudo;
        let result = self.run("true", &[]).await;
        if result.is_ok() || !std::io::stdin().is_terminal() {
            return result.map(drop);
        }
        let password = prompt::read_secret(&format!("Password for sudo on {}: ", self.address))?;
        self.root_access = RootAccess::SudoWithPassword(password);
        self.run("true", &[]).await.map(drop)
    }

    pub fn uses_password(&self) -> bool {
        matches!(self.root_access, RootAccess::SudoWithPassword(_))
    }

    pub fn client(&self) -> ApiClient {
        ApiClient::for_endpoint(DaemonEndpoint::Ssh(self.address.clone()))
    }

    /// Returns the command line for the installed program, or else for its temporary copy.
    pub fn swarm_line(&self, arguments: &str) -> String {
        format!("exec {} {arguments}", self.installed_program.as_deref().unwrap_or(SETUP_PROGRAM))
    }

    pub async fn swarm(&self, arguments: &str) -> anyhow::Result<String> {
        self.run(&self.swarm_line(arguments), &[]).await
    }

    /// Runs a script as root, and returns its output.
    pub async fn run(&self, script: &str, input: &[u8]) -> anyhow::Result<String> {
        let mut stream = self.start(script).await?;
        let written = stream.write_all(input).await;
        let output = stream.finish().await?; // explains a failed write
        written?;
        Ok(output)
    }

    pub async fn start(&self, script: &str) -> anyhow::Result<SshStream> {
        let sudo = match self.root_access {
            RootAccess::Login => "",
            RootAccess::Sudo => "sudo -k -n",
            RootAccess::SudoWithPassword(_) => "sudo -k -S --prompt=",
        };
        let script = announced(&format!("exec {sudo} sh -ec {}", quote(script)));
        let mut stream = self.address.start(&script, SshPrompts::Forbidden).await?;
        if let RootAccess::SudoWithPassword(password) = &self.root_access {
            stream.write_all(password.reveal().as_bytes()).await?;
            stream.write_all(b"\n").await?;
        }
        Ok(stream)
    }
}

pub fn announced(script: &str) -> String {
    format!("echo {}; {script}", START_LINE.trim_end())
}
