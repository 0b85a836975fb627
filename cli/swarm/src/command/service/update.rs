//! `swarm service update`: changes the spec of a service and waits until the service converges.

use serde_json::Value;

use super::flags::container::CredentialSpecArg;
use super::flags::lists::{AddFlags, RepeatableFlags};
use super::flags::removals::RemoveFlags;
use super::flags::wait::WaitFlags;
use super::flags::{SpecFlags, merge};
use super::image_flags::ImageFlags;
use super::{convergence, lookups, registry_auth, rollback};
use crate::client::{ApiClient, escape};
use crate::command::edit::{self, ServiceWrite, text};
use crate::command::selection::{SelectedObject, SelectionFlags, change_in_turn};
use crate::output::{note, print_line};
use crate::parse::image;
use crate::parse::number::boolean;
use crate::parse::shell_words::ShellWords;
use crate::progress::WaitPurpose;
use crate::service_spec::{self, setting_error};

/// Update a service
///
/// Changes only the given settings. If they affect the tasks, the tasks are replaced according to the service's update
/// settings. The command waits until the service converges. The exit code is then 0. It is 2 if the update was rolled
/// back, 3 after --timeout, and 1 if the update was paused or cannot succeed.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service update --image nginx:1.27 web
  swarm service update --env-add LEVEL=debug --env-rm TRACE web
  swarm service update --update-parallelism 2 --update-delay 10s --update-failure-action rollback web
  swarm service update --secret-rm key-1 --secret-add source=key-2,target=key web
  swarm service update --publish-rm 80 --publish-add 8081:80 web
  swarm service update --env-add TZ=UTC -l team=shop
  swarm service update --force web                 # replace all tasks
  swarm service update --rollback web              # return to the previous specification

`swarm rollout pause web` pauses an update, and `swarm rollout resume web` continues it.")]
pub struct Args {
    /// Name, ID or ID prefix of the service
    #[arg(required_unless_present = "selectors", conflicts_with = "selectors")]
    pub service: Option<String>,

    #[command(flatten)]
    pub selection: SelectionFlags,

    /// Service image tag
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,

    /// Service command args (an empty string restores the arguments of the image)
    #[arg(long, value_name = "LINE", allow_hyphen_values = true)]
    pub args: Option<ShellWords>,

    /// Force update even if no changes require it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub force: Option<bool>,

    /// Rollback to previous specification (cannot be combined with other changes)
    #[arg(long)]
    pub rollback: bool,

    #[command(flatten)]
    pub wait: WaitFlags,
    #[command(flatten)]
    pub image_flags: ImageFlags,
    #[command(flatten)]
    pub flags: SpecFlags,
    #[command(flatten)]
    pub added: AddFlags,
    #[command(flatten)]
    pub removed: RemoveFlags,
}

impl Args {
    /// Returns `true` if an option changes the service. Ignores `--rollback` and the options that only control the
    /// wait.
    fn changes_anything(&self) -> bool {
        self.image.is_some()
            || self.args.is_some()
            || self.force.is_some()
            || self.image_flags != ImageFlags::default()
            || self.flags != SpecFlags::default()
            || self.added.0 != RepeatableFlags::default()
            || self.removed != RemoveFlags::default()
    }
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    if args.rollback && args.changes_anything() {
        return Err(setting_error("other flags may not be combined with --rollback"));
    }
    let services = args.selection.services(client, args.service.as_slice()).await?;
    change_in_turn(&services, async |service| update(&args, service, client).await).await
}

async fn update(args: &Args, service: &SelectedObject, client: &ApiClient) -> anyhow::Result<()> {
    if args.rollback {
        return rollback::roll_back_to_previous(client, &service.reference, &args.wait).await;
    }
    if !args.changes_anything() {
        // No option changes the service, so send no request. Even an identical spec would restart an update that was
        // paused after a failure.
        note(&format!(
            "Nothing to change. Select a setting, for example `swarm service update --image IMAGE {name}`, or replace all \
             tasks with `swarm service update --force {name}`.",
            name = service.name
        ));
        print_line(&service.name)?;
        return Ok(());
    }
    let credential_config = match &args.flags.container.credential_spec {
        Some(CredentialSpecArg(Some(("Config", name)))) => Some(name.as_str()),
        _ => None,
    };
    let resolved = lookups::resolve(client, &args.added.0, &args.removed, credential_config).await?;
    let named = args.image.as_deref().map(|written| match image::parse(written) {
        Some(image) => image.tagged(),
        None => written.to_owned(),
    });
    let auth = auth(args, service, named.as_deref(), client).await?;
    let pinned = match named.as_deref().filter(|image| args.image_flags.resolves(image)) {
        Some(image) => lookups::pin(client, image, auth.as_deref()).await?,
        None => None,
    };
    let write = ServiceWrite {
        query: if auth.is_some() { "" } else { "registryAuthFrom=spec" },
        registry_auth: auth.as_deref(),
    };
    let edited = edit::service(client, &service.reference, write, |document| {
        change(document, args, &resolved)?;
        service_spec::edit(document, |spec| {
            if let Some(image) = &named {
                service_spec::container(spec).image.clone_from(image);
            }
            if let Some(pinned) = &pinned {
                lookups::put_pinned(spec, pinned);
            }
            Ok(())
        })
    });
    let (id, warnings) = edited.await?;
    for warning in warnings {
        note(&warning);
    }
    print_line(&service.name)?;
    convergence::wait(client, &args.wait, &id, WaitPurpose::Apply).await
}

/// Returns the credentials for the registry of the service's image, or `None` without `--with-registry-auth`. `named`
/// is the new image, or `None` if the service keeps its current image.
async fn auth(
    args: &Args,
    service: &SelectedObject,
    named: Option<&str>,
    client: &ApiClient,
) -> anyhow::Result<Option<String>> {
    if !args.image_flags.with_registry_auth {
        return Ok(None);
    }
    let image = match named {
        Some(image) => image.to_owned(),
        None => {
            let service: Value = client.get(&format!("/services/{}", escape(&service.reference))).await?;
            text(&service, &["Spec", "TaskTemplate", "ContainerSpec", "Image"]).to_owned()
        }
    };
    registry_auth::for_image(&image).await.map(Some)
}

/// Applies the options, except `--image`, to the JSON document with the spec of a service.
fn change(document: &mut Value, args: &Args, resolved: &merge::ResolvedReferences) -> anyhow::Result<()> {
    service_spec::edit(document, |spec| {
        args.flags.apply(spec)?;
        if let Some(ShellWords(words)) = &args.args {
            service_spec::container(spec).args.clone_from(words);
        }
        merge::apply(spec, &args.added.0, &args.removed, resolved)?;
        if args.force == Some(true) {
            spec.task_template.force_update = spec.task_template.force_update.saturating_add(1);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests;
