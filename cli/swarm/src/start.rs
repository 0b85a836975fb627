//! Starts a daemon in the background for `swarm init`, `swarm join` and `swarm restore`, if no daemon is running.
//!
//! The daemon creates its own session (`daemon --new-session`), so that closing the terminal does not stop it. It logs
//! to a file in its state directory. This module only spawns the process and waits until the API responds.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use model::limits::{DAEMON_LOG_TAIL_BYTES, DAEMON_START_POLL};
use system::paths::{self, DaemonSocket};

use crate::client::{ApiClient, ClientError};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::progress::ProgressMessage;

/// How long `init` and `join` wait for a response of the daemon that they have started.
const DAEMON_START_TIME_MAX: Duration = Duration::from_secs(20);
/// Size of the daemon's log file above which `init` and `join` rename it before they start the daemon again.
const DAEMON_LOG_BYTES_MAX: u64 = 16 << 20;

/// Program, arguments and state directory of a daemon to start in the background.
#[derive(Clone, Debug)]
pub struct DaemonLaunch {
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub state_dir: PathBuf,
}

/// Why the daemon could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cannot determine the path of the swarm program")]
    Program(#[source] io::Error),
    #[error("cannot prepare the daemon's state directory {}", .0.display())]
    Folder(PathBuf, #[source] io::Error),
    #[error("cannot open the daemon's log {}", .0.display())]
    Log(PathBuf, #[source] io::Error),
    #[error("cannot start {}", .0.display())]
    Spawn(PathBuf, #[source] io::Error),
}

impl DaemonLaunch {
    /// Prepares to start this program as a daemon that listens on `host` and stores its state in `state_dir`.
    pub fn this_program(host: &DaemonSocket, state_dir: &Path) -> Result<Self, StartError> {
        let program = std::env::current_exe().map_err(StartError::Program)?;
        let arguments = ["--host", &host.to_string(), "daemon", "--new-session", "--state-dir"];
        let mut arguments: Vec<String> = arguments.map(str::to_owned).into();
        arguments.push(state_dir.display().to_string());
        Ok(Self { program, arguments, state_dir: state_dir.into() })
    }

    fn log(&self) -> PathBuf {
        self.state_dir.join("daemon.log")
    }

    fn spawn(&self) -> Result<Child, StartError> {
        let folder = |error| StartError::Folder(self.state_dir.clone(), error);
        paths::ensure_private_dir(&self.state_dir).map_err(folder)?;
        let log = self.log();
        let opened = || -> io::Result<(File, File)> {
            rotate_large_log(&log)?;
            let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&log)?;
            Ok((file.try_clone()?, file))
        };
        let (stdout, stderr) = opened().map_err(|error| StartError::Log(log.clone(), error))?;
        Command::new(&self.program)
            .args(&self.arguments)
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .map_err(|error| StartError::Spawn(self.program.clone(), error))
    }
}

/// Starts a daemon if none is running at the address of `client`, reports this on standard error, and waits until the
/// daemon responds.
pub async fn ensure_daemon(client: &ApiClient, launch: &DaemonLaunch) -> anyhow::Result<()> {
    match client.ping().await {
        Ok(()) => return Ok(()),
        Err(error) if !error.is_unreachable() => return Err(error.into()),
        Err(_) => {}
    }
    crate::output::note(&format!("No swarm daemon is running at {}. Starting a daemon.", client.endpoint()));
    crate::output::note(&format!(
        "State directory: {}. Log file: {}.",
        launch.state_dir.display(),
        launch.log().display()
    ));
    let log_start = std::fs::metadata(launch.log()).map(|metadata| metadata.len()).unwrap_or(0);
    let mut child = launch.spawn()?;
    let waiting = ProgressMessage::begin("waiting for the daemon to respond");
    let outcome =
        tokio::time::timeout(DAEMON_START_TIME_MAX, wait_for_response_or_exit(client, &mut child)).await;
    drop(waiting);
    match outcome {
        Ok(Ok(StartOutcome::Responding)) => {
            crate::output::note(&format!("Daemon started (process {}).", child.id()));
            Ok(())
        }
        Ok(Ok(StartOutcome::Exited(status))) => {
            let why = format!("the daemon exited during startup ({status})");
            Err(CommandFailure::new(ExitReason::Failed, with_log_tail(why, &launch.log(), log_start)).into())
        }
        Ok(Err(error)) => Err(error.into()),
        Err(_) => {
            // The daemon keeps running, because it may still become ready, and the user can inspect it.
            let seconds = DAEMON_START_TIME_MAX.as_secs();
            let why = format!(
                "the daemon (process {}) did not respond at {} within {seconds} s",
                child.id(),
                client.endpoint()
            );
            Err(CommandFailure::new(ExitReason::TimedOut, with_log_tail(why, &launch.log(), log_start))
                .into())
        }
    }
}

enum StartOutcome {
    Responding,
    Exited(ExitStatus),
}

async fn wait_for_response_or_exit(
    client: &ApiClient,
    child: &mut Child,
) -> Result<StartOutcome, ClientError> {
    loop {
        match client.ping().await {
            Ok(()) => return Ok(StartOutcome::Responding),
            Err(error) if !error.is_unreachable() => return Err(error),
            Err(_) => {}
        }
        if let Ok(Some(status)) = child.try_wait() {
            return Ok(StartOutcome::Exited(status));
        }
        tokio::time::sleep(DAEMON_START_POLL).await;
    }
}

fn rotate_large_log(log: &Path) -> io::Result<()> {
    match std::fs::metadata(log) {
        Ok(metadata) if metadata.len() > DAEMON_LOG_BYTES_MAX => {
            std::fs::rename(log, log.with_extension("log.1"))
        }
        _ => Ok(()),
    }
}

/// Appends the end of the daemon's log to the error message `why`. Omits everything before byte `start` of the log,
/// because earlier runs wrote it.
fn with_log_tail(why: String, log: &Path, start: u64) -> String {
    let tail = read_tail(log, start).unwrap_or_default();
    match tail.trim_end() {
        "" => format!("{why}; its log {} contains no new lines", log.display()),
        tail => format!("{why}; last lines of its log {}:\n{tail}", log.display()),
    }
}

fn read_tail(log: &Path, start: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    // If the file is shorter than `start`, the log was rotated, and everything in the new file is from this run.
    let start = if start > length { 0 } else { start };
    file.seek(SeekFrom::Start(start.max(length.saturating_sub(DAEMON_LOG_TAIL_BYTES))))?;
    let mut bytes = Vec::new();
    file.take(DAEMON_LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn shell(folder: &Path, script: &str) -> DaemonLaunch {
        DaemonLaunch {
            program: "/bin/sh".into(),
            arguments: vec!["-c".into(), script.into()],
            state_dir: folder.join("state"),
        }
    }

    #[tokio::test]
    async fn failed_start_reports_last_log_lines() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let client = ApiClient::new(DaemonSocket::from_socket(folder.path().join("swarm.sock")));
        let launch = shell(folder.path(), "echo address in use >&2; exit 7");
        for _ in 0..2 {
            let error = ensure_daemon(&client, &launch).await.unwrap_err();
            let text = error.to_string();
            assert!(text.starts_with("the daemon exited during startup (exit status: 7)"), "{text}");
            assert_eq!(
                text.matches("address in use").count(),
                1,
                "only the log of the last start is shown: {text}"
            );
            assert_eq!(ExitReason::for_error(&error), ExitReason::Failed);
        }
        let mode = std::fs::metadata(launch.log()).expect("the log exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[tokio::test]
    async fn missing_program_is_reported() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let client = ApiClient::new(DaemonSocket::from_socket(folder.path().join("swarm.sock")));
        let launch = DaemonLaunch { program: "/does/not/exist".into(), ..shell(folder.path(), "") };
        let error = ensure_daemon(&client, &launch).await.unwrap_err();
        assert_eq!(error.to_string(), "cannot start /does/not/exist");
    }

    #[tokio::test]
    async fn running_daemon_is_reused() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let listener = tokio::net::UnixListener::bind(&socket).expect("listen");
        let serve = async {
            let (mut stream, _) = listener.accept().await.expect("accept a connection");
            let mut request = [0; 1024];
            let length = stream.read(&mut request).await.expect("read the request");
            assert!(request[..length].starts_with(b"GET /_ping "));
            let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nOK";
            stream.write_all(answer).await.expect("send the response");
        };
        let client = ApiClient::new(DaemonSocket::from_socket(&socket));
        let launch = DaemonLaunch { program: "/does/not/exist".into(), ..shell(folder.path(), "") };
        let (result, ()) = tokio::join!(ensure_daemon(&client, &launch), serve);
        result.expect("the running daemon is used");
    }

    #[test]
    fn large_log_is_rotated() {
        let folder = tempfile::tempdir().expect("temporary folder");
        let log = folder.path().join("daemon.log");
        let file = File::create(&log).expect("create the log");
        file.set_len(DAEMON_LOG_BYTES_MAX).expect("set the length");
        rotate_large_log(&log).expect("keep the log");
        assert!(log.exists());
        file.set_len(DAEMON_LOG_BYTES_MAX + 1).expect("set the length");
        rotate_large_log(&log).expect("rotate the log");
        assert!(!log.exists() && folder.path().join("daemon.log.1").exists());
    }
}
