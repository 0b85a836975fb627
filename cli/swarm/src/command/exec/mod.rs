//! `swarm exec`: runs a command in a running task, on any node. The daemon forwards Docker's requests for containers to
//! the node of the task.
//!
//! - `target`: finds the task. `streams`: transfers input and output. `terminal`: raw mode, window size and signals.

pub mod streams;
pub mod target;
pub mod terminal;

use std::io::{self, ErrorKind, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};

use super::cluster_flags::member_or_null;
use super::edit::text;
use crate::client::{ApiClient, ClientError, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::parse::environment;

/// Maximum number of requests for the exit code. Several can be necessary, because the output can end shortly before
/// the exit code is known.
const EXIT_CODE_ATTEMPTS_MAX: u32 = 20;
const EXIT_CODE_PERIOD: Duration = Duration::from_millis(50);

/// Execute a command in a running task
///
/// The task can run on any node. For a service, the command runs in one of its healthy tasks, and the name of this task
/// is printed to standard error. The exit code is the exit code of the command.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm exec -it web.1 sh
  swarm exec web cat /etc/hosts
  swarm exec -i db.1 psql -U postgres < dump.sql

Options must precede the task. All arguments after the command are passed to the command.")]
pub struct Args {
    /// Name or ID of the task or service, or ID of the container
    #[arg(value_name = "TASK|SERVICE")]
    pub target: String,

    /// Command and arguments
    #[arg(value_name = "COMMAND [ARG...]", required = true, trailing_var_arg = true, num_args = 1..)]
    pub command: Vec<String>,

    /// Detached mode: run command in the background
    #[arg(short, long)]
    pub detach: bool,

    /// Set environment variables (without a value, the value is copied from the current environment)
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = environment::variable)]
    pub env: Vec<String>,

    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    pub interactive: bool,

    /// Give extended privileges to the command
    #[arg(long)]
    pub privileged: bool,

    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,

    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    pub user: String,

    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR", default_value = "", hide_default_value = true)]
    pub workdir: String,
}

impl Args {
    /// Returns the body of the request that creates the command in the container.
    fn request(&self) -> Value {
        json!({
            "AttachStdin": self.interactive && !self.detach,
            "AttachStdout": !self.detach,
            "AttachStderr": !self.detach,
            "Tty": self.tty,
            "Cmd": self.command,
            "Env": self.env,
            "User": self.user,
            "WorkingDir": self.workdir,
            "Privileged": self.privileged,
        })
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<ExitCode> {
    if args.tty && args.interactive && !args.detach && !io::stdin().is_terminal() {
        return Err(CommandFailure::usage("the input device is not a TTY. Omit --tty").into());
    }
    let exec = create(client, &args.target, &args.request()).await?;
    let start = json!({ "Detach": args.detach, "Tty": args.tty });
    if args.detach {
        client.post(&format!("{exec}/start"), &start).await?;
        return Ok(ExitCode::SUCCESS);
    }
    let stream = client.attach(&format!("{exec}/start"), Some(&start), args.tty).await;
    let stream = stream.map_err(|error| target::explain(error, &args.target))?;
    let mode = SessionMode { interactive: args.interactive, tty: args.tty };
    match transfer(mode, client, &exec, stream).await {
        Ok(None) => exit_code(&args, client, &exec).await,
        Ok(Some(signal)) => Ok(signal),
        // The program that reads the output has closed the pipe, for example `head -1`. This is not an error.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        Err(error) => {
            Err(error).with_context(|| format!("the connection to the command in {} failed", args.target))
        }
    }
}

/// Creates a command in the container of a task or service, and returns the API path of the command.
pub async fn create(client: &ApiClient, target: &str, request: &Value) -> anyhow::Result<String> {
    let container = target::find(client, target).await?;
    let created: Value = client
        .post_for(&format!("/containers/{}/exec", escape(&container)), request)
        .await
        .map_err(|error| target::explain(error, target))?;
    Ok(format!("/exec/{}", escape(text(&created, &["Id"]))))
}

/// How the local terminal is connected to a command in a task.
#[derive(Clone, Copy, Debug)]
pub struct SessionMode {
    /// `true` if the command receives the standard input of this program.
    pub interactive: bool,
    pub tty: bool,
}

/// Transfers input and output until the output of the command ends, and then returns `None`. With a terminal (`tty`),
/// also handles signals such as SIGTERM: the transfer then ends early, and the function returns the exit code for the
/// signal. `resized` is the API path of the command or container that receives the size of the terminal.
pub async fn transfer(
    mode: SessionMode,
    client: &ApiClient,
    resized: &str,
    stream: impl AsyncRead + AsyncWrite,
) -> io::Result<Option<ExitCode>> {
    let input = mode.interactive.then(streams::read_input);
    let transfer = streams::transfer(stream, input, streams::write_output, mode.tty);
    if !mode.tty {
        return transfer.await.map(|()| None);
    }
    let mut signals = terminal::TerminalSignals::register()?;
    // Pass all keys to the command, including Ctrl-C. The terminal returns to its normal mode when `_raw` is dropped.
    let _raw = if mode.interactive { Some(terminal::RawTerminal::begin()?) } else { None };
    tokio::select! {
        result = transfer => result.map(|()| None),
        code = signals.termination.next() => Ok(Some(ExitCode::from(code))),
        never = terminal::send_sizes(client, resized, &mut signals.resized) => match never {},
    }
}

/// Returns the exit code of a command whose output has ended. If the command is still running, the user has detached
/// the terminal, which is a success. Without a terminal, the connection was lost, which is an error.
async fn exit_code(args: &Args, client: &ApiClient, exec: &str) -> anyhow::Result<ExitCode> {
    let code = wait_for_exit_code(client, exec).await;
    if let Some(code) =
        code.with_context(|| format!("the exit code of the command in {} is unknown", args.target))?
    {
        return Ok(ExitCode::from(code));
    }
    if args.tty {
        return Ok(ExitCode::SUCCESS); // the user has pressed the keys that detach the terminal: Ctrl-P, Ctrl-Q
    }
    let text =
        format!("the connection to the command in {} was lost. The command is still running", args.target);
    Err(CommandFailure::new(ExitReason::Failed, text).into())
}

/// Returns the exit code of a command whose output has ended, or `None` if the command is still running.
pub async fn wait_for_exit_code(client: &ApiClient, exec: &str) -> Result<Option<u8>, ClientError> {
    for _ in 0..EXIT_CODE_ATTEMPTS_MAX {
        let state: Value = client.get(&format!("{exec}/json")).await?;
        if member_or_null(&state, &["Running"]) != &Value::Bool(true) {
            let code = member_or_null(&state, &["ExitCode"]).as_u64().unwrap_or_default();
            return Ok(Some(u8::try_from(code).unwrap_or(ExitReason::Failed.code())));
        }
        tokio::time::sleep(EXIT_CODE_PERIOD).await;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;
    use crate::arguments::{self, Arguments, Command};

    fn parse(line: &str) -> Option<Args> {
        let matches = arguments::tree().try_get_matches_from(line.split(' ')).ok()?;
        match Arguments::from_arg_matches(&matches).ok()?.command {
            Command::Exec(args) => Some(args),
            _ => None,
        }
    }

    #[test]
    fn options_after_the_command_belong_to_the_command() {
        let args =
            parse("swarm exec -it -e A=1 -u root -w /tmp web.1 ls -l -t --user x").expect("valid command");
        assert_eq!(args.command, ["ls", "-l", "-t", "--user", "x"]);
        let request = args.request();
        assert_eq!((&request["Tty"], &request["AttachStdin"]), (&json!(true), &json!(true)));
        assert_eq!((&request["User"], &request["WorkingDir"]), (&json!("root"), &json!("/tmp")));
        assert_eq!(request["Env"], json!(["A=1"]));
        let args = parse("swarm exec -di web true").expect("valid command");
        assert_eq!(args.request()["AttachStdin"], json!(false));
        assert!(parse("swarm exec web.1").is_none(), "a command is required");
    }
}
