//! `swarm stack share`, `unshare` and `shares`: what stacks may use although they do not own it.

use model::engine_api::access::{ShareRequest, ShareSummary};
use model::object::name_pattern::NamePattern;
use serde_json::json;

use crate::client::ApiClient;
use crate::output::listing::{ListFlags, Listing};
use crate::output::{print, print_line};

/// Let a stack use objects of others
///
/// After an operator has changed a stack, it can only use its own objects and shared ones. Other stacks then also need a
/// share to use its objects. The stack and the objects need not exist yet.
///
/// The operators of the stack can read a shared secret, write to a shared volume, and connect to all services on a shared
/// network.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm stack share shop domain=shop.example.com network=proxy port=8080
  swarm stack share 'preview-*' 'domain=*.preview.example.com' secret=preview-password
  swarm stack share shop server=metadata      # the metadata service of the cloud, for new tasks")]
pub struct ShareArgs {
    #[command(flatten)]
    pub objects: SharedObjects,
}

/// Stop sharing objects with a stack
#[derive(Clone, Debug, clap::Args)]
pub struct UnshareArgs {
    #[command(flatten)]
    pub objects: SharedObjects,
}

#[derive(Clone, Debug, clap::Args)]
pub struct SharedObjects {
    /// Name of the stack, or a pattern with one *
    #[arg(value_name = "STACK")]
    stack: NamePattern,

    /// A network, secret, config, volume, registry, image, domain, port, or the server metadata or prometheus. A name can
    /// contain one *
    #[arg(value_name = "KIND=NAME", required = true)]
    names: Vec<String>,
}

/// List the objects that are shared with stacks
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Columns for --format:
  .Stack .Kind .Name")]
pub struct ListSharesArgs {
    #[command(flatten)]
    list: ListFlags,
}

const LISTING: Listing<'_> = Listing {
    columns: &[("Stack", "STACK"), ("Kind", "KIND"), ("Name", "NAME")],
    table: "{{.Stack}}\t{{.Kind}}\t{{.Name}}",
};

/// `action` is `share` or `unshare`.
pub async fn change(action: &str, objects: SharedObjects, client: &ApiClient) -> anyhow::Result<()> {
    let request = ShareRequest { objects: objects.names };
    client.post(&format!("{}/{action}", super::path(objects.stack.as_str())), &request).await?;
    Ok(print_line(&request.objects.join("\n"))?)
}

pub async fn list(args: &ListSharesArgs, client: &ApiClient) -> anyhow::Result<()> {
    let shares: Vec<ShareSummary> = client.get("/swarm/x/shares").await?;
    let rows: Vec<_> = shares.iter().map(|share| json!(share)).collect();
    Ok(print(&LISTING.show(&args.list, false, &rows)?)?)
}
