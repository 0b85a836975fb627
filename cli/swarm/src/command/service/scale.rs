//! `swarm service scale`: changes the number of tasks of services.

use model::policy::scaling::{ReplicaRange, SCALE_LABEL};
use serde_json::Value;

use super::autoscale::{AutoRange, AutoscaleFlags};
use super::convergence;
use super::flags::wait::WaitFlags;
use crate::client::ApiClient;
use crate::command::edit::{self, ServiceWrite};
use crate::command::selection::{SelectedObject, SelectionFlags};
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::{note, print_line};
use crate::parse::number;
use crate::progress::WaitPurpose;
use crate::service_spec::{self, mode, setting_error};

/// Scale one or multiple replicated services
///
/// With --auto, the managers scale the services by their load. See `swarm help scaling`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service scale web=5
  swarm service scale web=5 api=2 --detach
  swarm service scale -l team=shop 3
  swarm service scale --auto 2..10 --cpu 70% web
  swarm service scale --auto 0..1 --idle 10m wiki")]
pub struct Args {
    /// Services with their new number of tasks. With --auto, only their names. With --selector, only the number
    #[arg(required_unless_present = "selectors", value_name = "SERVICE=REPLICAS")]
    pub services: Vec<String>,

    #[command(flatten)]
    pub selection: SelectionFlags,

    #[command(flatten)]
    pub wait: WaitFlags,

    #[command(flatten)]
    pub automatic: AutoscaleFlags,
}

/// Argument of the form `SERVICE=REPLICAS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Specifier {
    pub service: SelectedObject,
    /// Number of tasks as typed by the user. This text is parsed when the service is scaled, so that an invalid number
    /// does not prevent the command from scaling the other services.
    pub count: String,
}

impl Specifier {
    fn parse(text: &str) -> Result<Self, CommandFailure> {
        match text.split_once('=') {
            Some((service, count)) if !service.is_empty() && !count.is_empty() => {
                Ok(Self { service: SelectedObject::named(service), count: count.into() })
            }
            _ => {
                Err(CommandFailure::usage(format!("invalid scale specifier '{text}': use SERVICE=REPLICAS")))
            }
        }
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let mut errors = Vec::new();
    let mut scaled = Vec::new();
    let specifiers = specifiers(&args, client).await?;
    for Specifier { service, count } in &specifiers {
        let result = match args.automatic.auto {
            Some(AutoRange(range)) => set_range(client, service, range, &args.automatic).await,
            None => scale_service(client, service, count).await,
        };
        match result {
            Ok(id) => scaled.push((service, id)),
            Err(error) => errors.push(with_service_name(service, &error)),
        }
    }
    for (service, id) in scaled {
        if let Err(error) = convergence::wait(client, &args.wait, &id, WaitPurpose::Scale).await {
            errors.push(with_service_name(service, &error));
        }
    }
    join_errors(errors)
}

async fn specifiers(args: &Args, client: &ApiClient) -> anyhow::Result<Vec<Specifier>> {
    let count = match (args.selection.selector.is_set(), args.automatic.auto, args.services.as_slice()) {
        (false, None, texts) => return texts.iter().map(|text| Ok(Specifier::parse(text)?)).collect(),
        (false, Some(_), _) | (true, Some(_), []) => "",
        (true, None, [count]) if number::decimal(count, 64).is_ok() => count.as_str(),
        (true, _, _) => {
            let text = "with --selector, pass either the number of tasks or --auto, and no services";
            return Err(CommandFailure::usage(text).into());
        }
    };
    let services = args.selection.services(client, &args.services).await?;
    Ok(services.into_iter().map(|service| Specifier { service, count: count.into() }).collect())
}

/// Changes the number of tasks of one service. Returns the service's ID.
async fn scale_service(client: &ApiClient, service: &SelectedObject, count: &str) -> anyhow::Result<String> {
    let replicas = number::decimal(count, 64).map_err(|error| {
        let text = format!("invalid replicas value {count}: strconv.ParseUint: parsing {count:?}: {error}");
        CommandFailure::new(ExitReason::Failed, text)
    })?;
    let change = |document: &mut Value| {
        service_spec::edit(document, |spec| {
            let range = spec.labels.get(SCALE_LABEL).and_then(|range| range.parse::<ReplicaRange>().ok());
            if let Some(range) = range.filter(|range| !range.contains(replicas)) {
                anyhow::bail!(
                    "the service is scaled automatically, with {range} replicas. Change this with --auto MIN..MAX, or \
                     --auto off"
                );
            }
            if mode::set_replicas(&mut spec.mode, replicas) {
                Ok(())
            } else {
                Err(setting_error("scale can only be used with replicated or replicated-job mode"))
            }
        })
    };
    let (id, warnings) = edit::service(client, &service.reference, ServiceWrite::default(), change).await?;
    for warning in warnings {
        note(&warning);
    }
    print_line(&format!("{} scaled to {replicas}", service.name))?;
    Ok(id)
}

/// Turns automatic scaling of one service on or off. Returns the service's ID.
async fn set_range(
    client: &ApiClient,
    service: &SelectedObject,
    range: Option<ReplicaRange>,
    flags: &AutoscaleFlags,
) -> anyhow::Result<String> {
    let change = |document: &mut Value| {
        service_spec::edit(document, |spec| {
            flags.apply(range, &mut spec.labels);
            Ok(())
        })
    };
    let (id, warnings) = edit::service(client, &service.reference, ServiceWrite::default(), change).await?;
    warnings.iter().for_each(|warning| note(warning));
    print_line(&match range {
        Some(range) => format!("{} is scaled automatically, with {range} replicas", service.name),
        None => format!("{} keeps its current replicas", service.name),
    })?;
    Ok(id)
}

/// Adds the name of the service to an error, because the command can have several services.
fn with_service_name(service: &SelectedObject, error: &anyhow::Error) -> anyhow::Error {
    let text = model::error_chain::Report(error.as_ref()).to_string();
    CommandFailure::new(ExitReason::for_error(error), format!("{}: {text}", service.name)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specifiers() {
        let specifier = Specifier { service: SelectedObject::named("web"), count: "3".into() };
        assert_eq!(Specifier::parse("web=3").unwrap(), specifier);
        for wrong in ["web", "web=", "=3", ""] {
            assert_eq!(
                Specifier::parse(wrong).map_err(|error| error.to_string()),
                Err(format!("invalid scale specifier '{wrong}': use SERVICE=REPLICAS"))
            );
        }
    }
}
