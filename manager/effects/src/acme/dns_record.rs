//! Creates and removes the DNS record of a challenge, with the program that an admin has set.

use std::process::Stdio;
use std::time::Duration;

use control::topic::CertificateRequest;
use system::shutdown::BackgroundTasks;
use tokio::time::timeout;
use tracing::warn;

/// Maximum time of one call of the program, which then counts as failed.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(5 * 60);

model::message_error! {
    /// Why the program has not changed the DNS record.
    pub struct DnsProgramError;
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
            warn!(record = self.name, %error, "cannot remove the DNS record of a challenge");
        }
    }

    /// The output of the program is dropped, because it can contain credentials.
    async fn run(&self, action: &str) -> Result<(), DnsProgramError> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args([action, &self.name, &self.value]).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        match timeout(PROGRAM_TIME_MAX, command.status()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("the DNS program has ended with {status}").into()),
            Ok(Err(error)) => Err(format!("cannot start the DNS program on the leader: {error}").into()),
            Err(_) => Err("the DNS program took too long".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
