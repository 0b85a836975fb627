//! Runs commands on another machine with the system's `ssh`, and connects to its daemon in this way.
//!
//! All commands for a machine share one SSH connection, which stays open for later commands.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::Stdio;
use std::str::FromStr;
use std::task::{Context, Poll};
use std::{fmt, io};

use model::foreign_text;
use system::paths;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, BufReader, ReadBuf};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStdout, Command};

use super::endpoint::{DaemonAddressError, host_and_port, url_host};

/// The line that precedes the output of a remote command. The login scripts of a user can print other lines before it.
pub const START_LINE: &str = "swarm: connected\n";
pub const SYSTEM_SOCKET: &str = "/run/swarm/swarm.sock";
/// Limit for the output of login scripts, and for error messages.
const TEXT_BYTES_MAX: u64 = 64 << 10;
const ERROR_CHARS_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshAddress {
    pub user: Option<String>,
    pub host: String,
    pub port: Option<u16>,
}

/// Whether `ssh` may ask for a password, or about an unknown host key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SshPrompts {
    Allowed,
    Forbidden,
}

/// The input and output of a remote command, which ends when this value is dropped.
pub struct SshStream {
    /// Unlike a pipe, a socket can be shut down through `AsyncWrite`.
    input: UnixStream,
    output: BufReader<ChildStdout>,
    child: Child,
}

impl SshAddress {
    /// Connects to the socket of root's daemon.
    pub async fn dial(&self, prompts: SshPrompts) -> io::Result<SshStream> {
        let script = format!(
            "program=$(command -v swarm) || {{ echo Swarm is not installed on this machine >&2; exit 1; }}; \
             if [ -w {SYSTEM_SOCKET} ] || [ $(id -u) = 0 ]; then exec $program machine dial-stdio; fi; \
             exec sudo -n $program machine dial-stdio"
        );
        self.start(&script, prompts).await
    }

    /// Starts a script, and waits until it has printed `START_LINE`.
    pub async fn start(&self, script: &str, prompts: SshPrompts) -> io::Result<SshStream> {
        let (input, of_ssh) = std::os::unix::net::UnixStream::pair()?;
        input.set_nonblocking(true)?;
        let options: &[&str] = if prompts == SshPrompts::Forbidden { &["-oBatchMode=yes"] } else { &[] };
        let mut child = self
            .command(options)?
            // Run the script with `sh`, because the login shell of the remote user may have another syntax.
            .arg(format!("sh -c {}", quote(&format!("PATH=/usr/local/bin:$PATH; {script}"))))
            .stdin(OwnedFd::from(of_ssh))
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                io::Error::other(format!("cannot run ssh: {error}. Install the OpenSSH client"))
            })?;
        let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));
        let mut stream = SshStream { input: UnixStream::from_std(input)?, output, child };
        let mut limited = (&mut stream.output).take(TEXT_BYTES_MAX);
        let mut text = Vec::new();
        while limited.read_until(b'\n', &mut text).await? > 0 {
            if text.ends_with(START_LINE.as_bytes()) {
                return Ok(stream);
            }
        }
        stream.finish().await?;
        Err(io::Error::other("the machine has not run the command"))
    }

    /// Makes the next command log in again, so that new groups of the user apply.
    pub async fn end_sharing(&self) -> io::Result<()> {
        self.command(&["-O", "stop"])?.output().await.map(drop)
    }

    fn command(&self, options: &[&str]) -> io::Result<Command> {
        // Use `/tmp`, because the path of a Unix socket must be short, and the temporary folder of macOS
        // has a long path.
        let folder = PathBuf::from(format!("/tmp/swarm-ssh-{}", nix::unistd::geteuid()));
        paths::ensure_private_dir(&folder)?;
        let mut command = Command::new("ssh");
        command.args(["-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes"]);
        command.args(["-oConnectTimeout=20", "-oServerAliveInterval=5", "-oServerAliveCountMax=4"]);
        command.args(["-oControlMaster=auto", "-oControlPersist=10m"]);
        command.arg(format!("-oControlPath={}/%C", folder.display()));
        command.args(self.user.iter().map(|user| format!("-l{user}")));
        command.args(self.port.map(|port| format!("-p{port}")));
        command.args(options).args(["--", &self.host]);
        Ok(command)
    }
}

impl SshStream {
    /// Closes the input, waits for the end of the command, and returns its remaining output.
    pub async fn finish(self) -> io::Result<String> {
        let Self { input, output, mut child } = self;
        drop(input);
        let errors = child.stderr.take().expect("the output is a pipe");
        let (output, errors) = tokio::try_join!(read_text(output), read_text(errors))?;
        let status = child.wait().await?;
        if status.success() {
            return Ok(output);
        }
        let reason = if errors.trim().is_empty() { format!("ssh has failed ({status})") } else { errors };
        Err(io::Error::other(foreign_text::clean(reason.trim().trim_end_matches('.'), ERROR_CHARS_MAX)))
    }
}

async fn read_text(input: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.take(TEXT_BYTES_MAX).read_to_end(&mut bytes).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns `text` as one word of a shell.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}

impl FromStr for SshAddress {
    type Err = DaemonAddressError;

    fn from_str(text: &str) -> Result<Self, DaemonAddressError> {
        let place = text.strip_prefix("ssh://").ok_or(DaemonAddressError::NotSsh)?;
        // Accept the path of Swarm's socket after the host, because the SSH addresses in Docker contexts
        // must contain it.
        let place = place.strip_suffix(SYSTEM_SOCKET).unwrap_or(place);
        let (user, place) = place.rsplit_once('@').map_or((None, place), |(user, place)| (Some(user), place));
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._@".contains(letter);
        if user.is_some_and(|user| user.is_empty() || user.starts_with('-') || !user.chars().all(is_plain)) {
            return Err(DaemonAddressError::NotSsh);
        }
        let (host, port) = host_and_port(place).ok_or(DaemonAddressError::NotSsh)?;
        Ok(Self { user: user.map(Into::into), host, port })
    }
}

impl fmt::Display for SshAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        write!(f, "ssh://{user}{}{port}", url_host(&self.host))
    }
}

impl AsyncRead for SshStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_read(context, buffer)
    }
}

impl AsyncWrite for SshStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.input).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.input).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_cannot_contain_options_or_commands() {
        for valid in ["ssh://m1", "ssh://root@10.0.0.1:22", "ssh://a@corp@[fd00::1]:2222"] {
            assert_eq!(valid.parse::<SshAddress>().unwrap().to_string(), valid);
        }
        assert_eq!("ssh://m1/run/swarm/swarm.sock".parse::<SshAddress>(), "ssh://m1".parse());
        for place in ["", "-V", "-V@m1", "@m1", "a:password@m1", "$(id)@m1", "m1;id", "m1/other.sock", "m1:0"]
        {
            assert_eq!(
                format!("ssh://{place}").parse::<SshAddress>(),
                Err(DaemonAddressError::NotSsh),
                "{place}"
            );
        }
    }
}
