//! `swarm secret inspect` and `swarm config inspect`: display secrets or configs as JSON, with a template, or as text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::engine_api::payload::Payload;
use model::object::PayloadKind;
use serde_json::{Value, json};

use super::path;
use crate::client::{ApiClient, escape};
use crate::exit::join_errors;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{human, print, printable};

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Names, IDs or ID prefixes of the secrets or configs
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

pub async fn run(args: Args, kind: PayloadKind, client: &ApiClient) -> anyhow::Result<()> {
    let mut bodies = Vec::new();
    let mut errors: Vec<anyhow::Error> = Vec::new();
    for name in &args.names {
        match client.get_bytes(&format!("/{}/{}", path(kind), escape(name))).await {
            Ok(body) => bodies.push(body),
            Err(error) => errors.push(error.into()),
        }
    }
    match &args.format {
        None if args.pretty => {
            for body in &bodies {
                print(&pretty(&printable::parse(body)?, kind))?;
            }
        }
        None => print(&inspect::array(&bodies)?)?,
        Some(InspectFormat::Json) => print(&inspect::compact_array(&bodies))?,
        Some(format) => {
            for body in &bodies {
                let mut payload: Value = serde_json::from_slice(body)?;
                inspect::fill_defaults(&mut payload, &optional_members(kind));
                print(&inspect::show(format, &payload)?)?;
            }
        }
    }
    join_errors(errors)
}

/// Returns defaults for the members that the daemon can omit. They are added to the object, so that templates can
/// always refer to them.
fn optional_members(kind: PayloadKind) -> Value {
    match kind {
        PayloadKind::Secret => json!({"Spec": {"Data": "", "Driver": null, "Templating": null}}),
        PayloadKind::Config => json!({"Spec": {"Data": "", "Templating": null}}),
    }
}

/// Formats a secret or config like `docker secret inspect --pretty`. If the value was rotated, adds the number of the
/// newest version.
fn pretty(payload: &Payload, kind: PayloadKind) -> String {
    let secret = kind == PayloadKind::Secret;
    // Docker aligns the values with spaces for secrets, but with tabs for configs.
    let (id, name, created, updated) = match kind {
        PayloadKind::Secret => {
            ("ID:              ", "Name:              ", "Created at:        ", "Updated at:        ")
        }
        PayloadKind::Config => {
            ("ID:\t\t\t", "Name:\t\t\t", "Created at:            \t", "Updated at:            \t")
        }
    };
    let mut lines = vec![format!("{id}{}", payload.id), format!("{name}{}", payload.spec.name)];
    if !payload.spec.labels.is_empty() {
        lines.push("Labels:".into());
    }
    for (key, value) in &payload.spec.labels {
        lines.push(format!(" - {key}{}{value}", if value.is_empty() { "" } else { "=" }));
    }
    if secret {
        let driver = payload.spec.driver.as_ref().map_or("", |driver| &driver.name);
        lines.push(format!("Driver:            {driver}"));
    }
    lines.push(format!("{created}{}", human::go_time(&payload.created_at)));
    lines.push(format!("{updated}{}", human::go_time(&payload.updated_at)));
    if payload.version_number > 1 {
        let version = if secret { "Version:           " } else { "Version:               \t" };
        lines.push(format!("{version}{}", payload.version_number));
    }
    if let Some(data) = payload.spec.data.as_ref().filter(|_| !secret) {
        let bytes = STANDARD.decode(data.reveal()).unwrap_or_default();
        lines.push(format!("Data:\n{}", printable::lines(&String::from_utf8_lossy(&bytes))));
    }
    lines.join("\n") + "\n"
}
