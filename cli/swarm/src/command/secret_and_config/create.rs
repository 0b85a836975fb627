//! `swarm secret create` and `swarm config create`: create a secret or config.

use model::engine_api::container::Driver;
use model::engine_api::payload::{PayloadCreated, PayloadSpec};
use model::object::PayloadKind;

use super::data::{self, DataArgs};
use super::path;
use crate::client::ApiClient;
use crate::exit::CommandFailure;
use crate::output::print_line;
use crate::parse::pair;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Name of the secret or config
    pub name: String,

    #[command(flatten)]
    pub data: DataArgs,

    /// Labels (can be repeated)
    #[arg(short, long = "label", value_name = "KEY=VALUE", value_parser = pair::label)]
    pub labels: Vec<(String, String)>,

    /// Template driver (only golang is supported)
    #[arg(long, value_name = "DRIVER")]
    pub template_driver: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct SecretArgs {
    #[command(flatten)]
    pub common: Args,

    /// Secret driver
    #[arg(short, long)]
    pub driver: Option<String>,
}

pub async fn run(
    args: Args,
    driver: Option<&str>,
    kind: PayloadKind,
    client: &ApiClient,
) -> anyhow::Result<()> {
    let data = args.data.read()?;
    match (driver, &data) {
        (Some(_), Some(_)) => {
            return Err(CommandFailure::usage("when using secret driver secret data must be empty").into());
        }
        (None, None) => return Err(data::missing_value()),
        (Some(_), None) | (None, Some(_)) => {}
    }
    let named = |name: &str| Driver { name: name.into(), ..Driver::default() };
    let spec = PayloadSpec {
        name: args.name,
        labels: args.labels.into_iter().collect(),
        data,
        driver: driver.map(named),
        templating: args.template_driver.as_deref().map(named),
    };
    let created: PayloadCreated = client.post_for(&format!("/{}/create", path(kind)), &spec).await?;
    Ok(print_line(&created.id)?)
}
