//! Runs a program that an admin has set, on the leader and with the rights of the daemon.
//!
//! The program does not inherit the environment of the daemon. Its output is dropped, because it can contain credentials.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use control::topic::AdminProgramError;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::timeout;

const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Kills a program that has not ended, together with its children. Otherwise, the commands of a script would continue while
/// the next leader calls the script again.
struct RunningAdminProgram(Child);

/// Runs the program until it ends. Kills it after `time_max`, or if the future is dropped.
pub async fn run(path: &str, arguments: &[&str], time_max: Duration) -> Result<(), AdminProgramError> {
    match exit_status(path, arguments, time_max).await {
        Ok(Some(status)) if status.success() => Ok(()),
        Ok(Some(status)) => Err(status.code().map_or(AdminProgramError::Killed, AdminProgramError::Exited)),
        Ok(None) => Err(AdminProgramError::TimedOut(time_max)),
        Err(error) => Err(AdminProgramError::Run(Arc::new(error))),
    }
}

/// Runs the program like `run`, and returns its status, or `None` if it has timed out.
pub async fn exit_status(
    path: &str,
    arguments: &[&str],
    time_max: Duration,
) -> io::Result<Option<ExitStatus>> {
    let mut command = Command::new(path);
    command.args(arguments).env_clear().env("PATH", SEARCH_PATH).current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut program = RunningAdminProgram(command.spawn()?);
    timeout(time_max, program.0.wait()).await.ok().transpose()
}

impl Drop for RunningAdminProgram {
    fn drop(&mut self) {
        // A child only has an ID until its end was observed, so the ID cannot belong to another process.
        if let Some(id) = self.0.id() {
            let _ = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL); // the program may have just ended
        }
    }
}

#[cfg(test)]
mod tests {
    use model::error_chain::Report;
    use tokio::io::AsyncReadExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn each_failure_has_its_error() {
        let short = Duration::from_millis(10);
        #[rustfmt::skip]
        let cases = [ // program, script, time limit, expected result
            ("/bin/sh",  "test -z \"$HOME$CARGO\"", LONG,  Ok(())),
            ("/bin/sh",  "exit 3",                  LONG,  Err("the program has exited with code 3")),
            ("/bin/sh",  "kill -9 $$",              LONG,  Err("the program was killed by a signal")),
            ("/bin/sh",  "sleep 600",               short, Err("the program has not ended within 0 s")),
            ("/missing", "",                        LONG,  Err("cannot run the program on the leader: No such file or directory (os error 2)")),
        ];
        for (path, script, time_max, expected) in cases {
            let result = run(path, &["-c", script], time_max).await;
            assert_eq!(
                result.map_err(|error| Report(&error).to_string()),
                expected.map_err(String::from),
                "{script}"
            );
        }
    }

    #[tokio::test]
    async fn children_of_a_cancelled_program_are_killed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let arguments = ["-c", "sleep 100 > \"$0\" & wait", path.to_str().unwrap()];
        let mut pipe = tokio::select! {
            result = run("/bin/sh", &arguments, LONG) => panic!("the program has ended: {result:?}"),
            pipe = tokio::fs::File::open(&path) => pipe.unwrap(),
        };
        timeout(LONG, pipe.read_to_end(&mut Vec::new())).await.expect("the child has ended").unwrap();
    }
}
