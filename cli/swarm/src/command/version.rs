//! `swarm version`: displays the versions of this program and of the daemon that it connects to.

use model::engine_api::API_VERSION;
use model::engine_api::system::VersionInfo;
use model::object::node::image_architecture;
use serde_json::{Value, json};

use super::edit::text;
use crate::client::ApiClient;
use crate::output::inspect::{self, InspectFormat};
use crate::output::print;

/// Show the version information
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm version
  swarm version --format '{{.Server.Version}}'")]
pub struct Args {
    /// Format output using a custom template: `json`, or a Go template with .Client and .Server
    #[arg(short, long)]
    pub format: Option<InspectFormat>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let this = json!({
        "Version": model::program::version(),
        "ApiVersion": API_VERSION,
        "Os": std::env::consts::OS,
        "Arch": image_architecture(std::env::consts::ARCH),
    });
    let server = client.get::<Value>("/version").await.map(with_version_of_swarm);
    let shown = server.as_ref().unwrap_or(&Value::Null);
    let text = match &args.format {
        Some(format) => inspect::show(format, &json!({ "Client": this, "Server": shown }))?,
        None => match shown {
            Value::Null => format!("Client:\n{}", block(&this)),
            server => format!("Client:\n{}\nServer:\n{}", block(&this), block(server)),
        },
    };
    print(&text)?;
    // The client's version is printed even if the daemon does not respond, but the command must still fail.
    server?;
    Ok(())
}

/// The API reports the version of the Docker Engine in the member `Version`.
fn with_version_of_swarm(mut server: Value) -> Value {
    if let Ok(info) = serde_json::from_value::<VersionInfo>(server.clone()) {
        server["Version"] = info.swarm_version().into();
    }
    server
}

fn block(version: &Value) -> String {
    let minimum = match text(version, &["MinAPIVersion"]) {
        "" => String::new(),
        minimum => format!(" (minimum version {minimum})"),
    };
    format!(
        " Version:           {}\n API version:       {}{minimum}\n OS/Arch:           {}/{}\n",
        text(version, &["Version"]),
        text(version, &["ApiVersion"]),
        text(version, &["Os"]),
        text(version, &["Arch"])
    )
}
