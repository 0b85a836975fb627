//! `swarm service create`: creates a service and waits until it converges.

use clap::builder::ArgPredicate;
use model::engine_api::service::{ServiceCreated, ServiceSpec};

use super::flags::container::CredentialSpecArg;
use super::flags::extra::RuntimeArg;
use super::flags::lists::{EnvFiles, RepeatableFlags};
use super::flags::removals::RemoveFlags;
use super::flags::scale::ServiceModeArg;
use super::flags::wait::WaitFlags;
use super::flags::{SpecFlags, merge};
use super::image_flags::ImageFlags;
use super::{convergence, lookups, registry_auth};
use crate::client::ApiClient;
use crate::exit::CommandFailure;
use crate::output::{note, print_line};
use crate::parse::{environment, image};
use crate::progress::WaitPurpose;
use crate::service_spec::{self, setting_error};

/// Create a new service
///
/// Prints the ID of the service and waits until the service converges. The exit code is then 0. It is 3 after
/// --timeout, and 1 if the service cannot converge. In this case, the error and the last log lines of a failed task are
/// displayed.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "swarm service create [OPTIONS] IMAGE [COMMAND] [ARG...]")]
#[command(after_help = "\
Examples:
  swarm service create --name web --replicas 3 -p 8080:80 nginx
  swarm service create --name agent --mode global --mount type=bind,src=/var/log,dst=/logs,ro example/agent
  swarm service create --name api --secret db-password --health-cmd 'curl -f localhost/health' \\
    --ready-http 8080/ready --update-order start-first --update-failure-action rollback example/api:1.4
  swarm service create --name job --mode replicated-job --replicas 10 --max-concurrent 2 alpine sh -c 'sleep 3'
  swarm service create --name clock --runtime process sh -c 'while date; do sleep 1; done'

Options must precede the image. All arguments after the image are passed to the task.")]
pub struct Args {
    /// Image, command and arguments of the tasks (with --runtime process: program and arguments)
    #[arg(value_name = "IMAGE [COMMAND] [ARG...]", trailing_var_arg = true, num_args = 0..)]
    pub what: Vec<String>,

    /// Service name [default: a random name]
    #[arg(long)]
    pub name: Option<String>,

    /// Service mode [default: replicated, or replicated-job with --schedule]
    #[arg(long, value_enum, default_value = "replicated", hide_default_value = true)]
    #[arg(default_value_if("schedule", ArgPredicate::IsPresent, "replicated-job"))]
    pub mode: ServiceModeArg,

    #[command(flatten)]
    pub wait: WaitFlags,
    #[command(flatten)]
    pub image: ImageFlags,
    #[command(flatten)]
    pub flags: SpecFlags,
    #[command(flatten)]
    pub items: RepeatableFlags,
    #[command(flatten)]
    pub env_files: EnvFiles,
}

pub async fn run(mut args: Args, client: &ApiClient) -> anyhow::Result<()> {
    args.items.env = variables(&args)?;
    let mut spec = new_spec(&args)?;
    let credential_config = match &args.flags.container.credential_spec {
        Some(CredentialSpecArg(Some(("Config", name)))) => Some(name.as_str()),
        _ => None,
    };
    let resolved = lookups::resolve(client, &args.items, &RemoveFlags::default(), credential_config).await?;
    merge::apply(&mut spec, &args.items, &RemoveFlags::default(), &resolved)?;

    let image = service_spec::container(&mut spec).image.clone();
    let auth =
        if args.image.with_registry_auth { Some(registry_auth::for_image(&image).await?) } else { None };
    if args.image.resolves(&image)
        && let Some(pinned) = lookups::pin(client, &image, auth.as_deref()).await?
    {
        lookups::put_pinned(&mut spec, &pinned);
    }
    let created: ServiceCreated = client.post_with("/services/create", &spec, auth.as_deref()).await?;
    for warning in &created.warnings {
        note(warning);
    }
    print_line(&created.id)?;
    convergence::wait(client, &args.wait, &created.id, WaitPurpose::Apply).await
}

/// Returns the environment variables of the service. Variables from files come first, so that `--env` overrides them.
fn variables(args: &Args) -> anyhow::Result<Vec<String>> {
    let mut variables = Vec::new();
    for path in &args.env_files.env_files {
        variables.extend(environment::file(path).map_err(setting_error)?);
    }
    variables.extend(args.items.env.iter().cloned());
    Ok(environment::merge(variables))
}

/// Builds the service spec from the options. Settings that require requests to the daemon are added later, for example
/// the IDs of secrets.
fn new_spec(args: &Args) -> anyhow::Result<ServiceSpec> {
    let name = args.name.as_deref().unwrap_or_default();
    let mut spec = service_spec::new_spec(name, args.flags.scale.new_mode(args.mode)?);
    let container = service_spec::container(&mut spec);
    match (args.flags.extra.runtime, args.what.split_first()) {
        (None | Some(RuntimeArg::Container), None) => {
            let text = "\"swarm service create\" requires at least 1 argument: the image. See 'swarm service create --help'";
            return Err(CommandFailure::usage(text).into());
        }
        // A process task has no image. Its first argument is the program, which takes the place of an image's
        // entrypoint.
        (Some(RuntimeArg::Process), Some((program, rest))) if args.flags.container.entrypoint.is_none() => {
            container.command = vec![program.clone()];
            container.args = rest.to_vec();
        }
        (Some(RuntimeArg::Process), _) => container.args.clone_from(&args.what),
        (Some(RuntimeArg::Fake), None) => {}
        (None | Some(RuntimeArg::Container | RuntimeArg::Fake), Some((written, rest))) => {
            container.image = image::parse(written).map_or_else(|| written.clone(), |image| image.tagged());
            container.args = rest.to_vec();
        }
    }
    args.flags.apply(&mut spec)?;
    Ok(spec)
}
