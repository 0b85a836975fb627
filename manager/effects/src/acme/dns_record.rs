//! Creates and removes the DNS record of a challenge, with the program that an admin has set.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use control::topic::CertificateRequest;
use model::error_chain::Report;
use system::shutdown::BackgroundTasks;
use tracing::warn;

use crate::admin_program;

/// Maximum time of one call of the program, which then counts as failed.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(5 * 60);

/// Why the program has not changed the DNS record.
#[derive(Debug, thiserror::Error)]
pub enum DnsProgramError {
    #[error("cannot start the DNS program on the leader")]
    Start(#[source] io::Error),
    #[error("the DNS program has ended with {0}")]
    Failed(ExitStatus),
    #[error("the DNS program took too long")]
    TimedOut,
}

/// Also removes the record if it is dropped, because the order has timed out or the term has ended.
pub struct DnsRecord {
    call: ProgramCall,
    /// `None` after the record was removed.
    cleanups: Option<BackgroundTasks>,
}

#[derive(Clone)]
struct ProgramCall {
    program: String,
    name: String,
    value: String,
}

impl DnsRecord {
    pub fn new(request: &CertificateRequest, value: String, cleanups: BackgroundTasks) -> Self {
        let name = format!("_acme-challenge.{}.", request.domain.trim_start_matches("*."));
        let call = ProgramCall { program: request.account.dns_program.clone(), name, value };
        Self { call, cleanups: Some(cleanups) }
    }

    pub async fn present(&self) -> Result<(), DnsProgramError> {
        self.call.run("present").await
    }

    pub async fn remove(mut self) {
        self.call.clone().clean_up().await;
        self.cleanups = None;
    }
}

impl Drop for DnsRecord {
    fn drop(&mut self) {
        if let Some(cleanups) = &self.cleanups {
            cleanups.spawn_until_stopped(self.call.clone().clean_up());
        }
    }
}

impl ProgramCall {
    async fn clean_up(self) {
        if let Err(error) = self.run("cleanup").await {
            warn!(record = self.name, error = %Report(&error), "cannot remove the DNS record of a challenge");
        }
    }

    async fn run(&self, action: &str) -> Result<(), DnsProgramError> {
        let arguments = [action, &self.name, &self.value];
        match admin_program::exit_status(&self.program, &arguments, PROGRAM_TIME_MAX).await {
            Ok(Some(status)) if status.success() => Ok(()),
            Ok(Some(status)) => Err(DnsProgramError::Failed(status)),
            Ok(None) => Err(DnsProgramError::TimedOut),
            Err(error) => Err(DnsProgramError::Start(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn children_of_a_cancelled_program_are_killed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        // The program runs as `sh -c NAME VALUE`. Its child keeps the pipe open until it ends.
        let call = ProgramCall {
            program: "/bin/sh".into(),
            name: "sleep 100 > \"$0\" & wait".into(),
            value: path.to_str().unwrap().into(),
        };
        let mut pipe = tokio::select! {
            result = call.run("-c") => panic!("the program has ended: {result:?}"),
            pipe = tokio::fs::File::open(&path) => pipe.unwrap(),
        };
        let closed = timeout(Duration::from_secs(60), pipe.read_to_end(&mut Vec::new())).await;
        closed.expect("the child has ended").unwrap();
    }

    #[tokio::test]
    async fn record_of_a_cancelled_order_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let [name, value] = ["name", "value"].map(|file| folder.path().join(file));
        // The program runs as `cp cleanup NAME VALUE`, which copies the file `name` into the folder `value`.
        std::fs::write(&name, "").unwrap();
        std::fs::create_dir(&value).unwrap();
        let text = |path: &std::path::Path| path.to_string_lossy().into_owned();
        let call = ProgramCall { program: "cp".into(), name: text(&name), value: text(&value) };
        drop(DnsRecord { call, cleanups: Some(BackgroundTasks::new()) });
        let removal = async {
            while !value.join("name").exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), removal).await.expect("the program runs");
    }
}
