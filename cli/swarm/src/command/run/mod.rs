//! `swarm run`: runs a one-off task on the cluster, shows its output, and returns its exit code.
//!
//! The task belongs to a service of its own, a job. `--rm` removes this service afterwards.
//!
//! - `spec`: creates the spec of the service. `start`: waits until the task runs. `output`: transfers input and output.

mod inherit;
mod output;
mod spec;
mod start;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use model::engine_api::service::ServiceCreated;

use super::exec::terminal::TerminationSignals;
use super::service::flags::container::ContainerFlags;
use super::service::flags::extra::ExtraFlags;
use super::service::flags::lists::{EnvFiles, RepeatableFlags};
use super::service::flags::resources::ResourceFlags;
use super::service::image_flags::ImageFlags;
use crate::client::{ApiClient, escape};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::{is_closed_pipe, note, print_line};
use crate::service_spec;

/// How long `swarm run -it` waits for the end of the task after its output has ended. If the task is still running
/// after this time, the user has detached the terminal.
const RUN_DETACHED_AFTER: Duration = Duration::from_secs(2);
/// How long `swarm run -i` waits for the end of the task after its output has ended. If the task is still running after
/// this time, the connection was lost.
const RUN_LOST_AFTER: Duration = Duration::from_secs(30);

/// Exit code if the reader of the output has closed the pipe. Shells use the same code: 128 + SIGPIPE.
const OUTPUT_CLOSED: u8 = 141;

/// Run a one-off task on the cluster
///
/// The task runs once, on any suitable node. Its output is displayed, and its exit code is the exit code of this
/// command.
///
/// With --like, the task gets the environment of a service: its image, networks, environment variables, secrets,
/// configs, mounts, user, working directory, resources, placement and registry credentials. It does not get the
/// published ports, labels and health check of the service. Without IMAGE, write -- before the command.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "swarm run [OPTIONS] IMAGE [COMMAND] [ARG...]
       swarm run [OPTIONS] --like SERVICE [-- COMMAND [ARG...]]
       swarm run [OPTIONS] --like SERVICE IMAGE [COMMAND] [ARG...]")]
#[command(
    mut_arg("limit_memory", |flag| flag.short('m').visible_alias("memory")),
    mut_arg("limit_cpu", |flag| flag.visible_alias("cpus"))
)]
#[command(after_help = "\
Examples:
  swarm run --rm --like web -- rake db:migrate
  swarm run --rm --like web shop:2 rake db:migrate    # the same with another image
  swarm run --rm -it --network shop_default postgres psql -h db -U postgres
  swarm run --rm --runtime process --constraint node.hostname==n1 df -h

Options must precede the image. All arguments after the image are passed to the task.")]
pub struct Args {
    /// Image, command and arguments of the task (with --runtime process: program and arguments)
    #[arg(value_name = "IMAGE [COMMAND] [ARG...]", trailing_var_arg = true, num_args = 0..)]
    pub what: Vec<String>,

    /// Copy the image, networks, variables, secrets and other settings of this service
    #[arg(long, value_name = "SERVICE")]
    pub like: Option<String>,

    /// Remove the service of the task when the command exits
    #[arg(long, conflicts_with = "detach")]
    pub rm: bool,

    /// Name of the service that is created for the task [default: run-IMAGE-RANDOM]
    #[arg(long)]
    pub name: Option<String>,

    /// Run the task in the background and print the name of its service
    #[arg(short, long)]
    pub detach: bool,

    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    pub interactive: bool,

    /// Suppress messages about the state of the task
    #[arg(short, long)]
    pub quiet: bool,

    #[command(flatten)]
    pub image: ImageFlags,
    #[command(flatten)]
    pub container: ContainerFlags,
    #[command(flatten)]
    pub resources: ResourceFlags,
    #[command(flatten)]
    pub extra: ExtraFlags,
    #[command(flatten)]
    pub items: RepeatableFlags,
    #[command(flatten)]
    pub env_files: EnvFiles,
}

/// How `swarm run` ends if no error occurs.
enum RunEnd {
    /// The task has ended with this exit code.
    Exited(u8),
    /// The user has detached the terminal from the task, which continues to run.
    Detached,
    /// A signal or the reader of the output (`… | head -1`) has ended this program. The task can still be running.
    Interrupted(u8),
}

/// Service that is created for one task.
struct OneOffService {
    id: String,
    name: String,
    /// Image of the task. Empty for a process task.
    image: String,
    /// Value of `--like`, if the user may have forgotten the `--` between this service and the command. Used to explain
    /// errors.
    like_without_separator: Option<String>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<ExitCode> {
    let is_terminal = args.container.tty == Some(true);
    if is_terminal && args.interactive && !args.detach && !io::stdin().is_terminal() {
        return Err(CommandFailure::usage("the input device is not a TTY. Omit --tty").into());
    }
    let mut request = spec::request(&args, client).await?;
    // From here on, handle Ctrl-C, so that the program can remove the service before it exits.
    let mut signals = TerminationSignals::register()?;
    let created: ServiceCreated =
        client.post_with(&request.path, &request.spec, request.registry_auth.as_deref()).await?;
    let service = OneOffService {
        id: created.id,
        image: service_spec::container(&mut request.spec).image.clone(),
        name: request.spec.name,
        like_without_separator: args.like.clone().filter(|_| request.may_lack_separator),
    };
    for warning in &created.warnings {
        note(warning);
    }
    if args.detach {
        print_line(&service.name)?;
        return Ok(ExitCode::SUCCESS);
    }
    let result = tokio::select! {
        result = follow(&args, client, &service) => result,
        code = signals.next() => Ok(RunEnd::Interrupted(code)),
    };
    let result = match result {
        Err(error) if is_closed_pipe(&error) => Ok(RunEnd::Interrupted(OUTPUT_CLOSED)),
        result => result,
    };
    end(&args, client, &service, &result).await;
    Ok(match result? {
        RunEnd::Exited(code) | RunEnd::Interrupted(code) => ExitCode::from(code),
        RunEnd::Detached => ExitCode::SUCCESS,
    })
}

/// Waits until the task runs, and then transfers its input and output until the task ends.
async fn follow(args: &Args, client: &ApiClient, service: &OneOffService) -> anyhow::Result<RunEnd> {
    let task = start::wait(client, service, args.quiet).await?;
    let is_terminal = args.container.tty == Some(true);
    if args.interactive && !start::has_ended(&task) {
        output::attach(client, &task, is_terminal).await?;
        // The output has ended, but the task may still be running. Wait a short time for its end, because the daemon
        // reports it with a delay. If the task is still running then, the user has detached the terminal or, without a
        // terminal, the connection was lost.
        let patience = if is_terminal { RUN_DETACHED_AFTER } else { RUN_LOST_AFTER };
        if !output::ends_within(client, &task, patience).await? {
            if is_terminal {
                return Ok(RunEnd::Detached);
            }
            let text = format!("the connection to {} was lost, so its output is incomplete", task.name);
            return Err(CommandFailure::new(ExitReason::Failed, text).into());
        }
    } else {
        output::print_log(client, &task).await?;
    }
    output::exit_code(client, service, &task).await.map(RunEnd::Exited)
}

/// With `--rm`, removes the service of the task, unless the user has detached the terminal from the running task.
/// Otherwise, prints how to remove the service. `--quiet` suppresses this message if the task has ended.
async fn end(args: &Args, client: &ApiClient, service: &OneOffService, result: &anyhow::Result<RunEnd>) {
    let name = &service.name;
    let is_running = matches!(result, Ok(RunEnd::Detached | RunEnd::Interrupted(_)));
    if args.rm && !matches!(result, Ok(RunEnd::Detached)) {
        match client.delete(&format!("/services/{}", escape(&service.id))).await {
            Err(error) if error.exit() != ExitReason::NotFound => {
                note(&format!(
                    "cannot remove the service {name}: {error}. Remove it with: swarm service rm {name}"
                ));
            }
            _ => {}
        }
    } else if is_running {
        note(&format!(
            "The task continues in the background.\nShow its output:  swarm service logs --follow {name}\nStop and remove:  swarm service rm {name}"
        ));
    } else if !args.quiet {
        note(&format!("Remove the service of this task with: swarm service rm {name}"));
    }
}
