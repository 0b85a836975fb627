//! `swarm node inspect`: displays nodes as JSON, with a template, or as text.

use std::collections::BTreeMap;
use std::fmt::Write;

use model::engine_api::node::{ManagerStatus, Node};
use serde_json::{Value, json};

use super::resolve;
use crate::client::{ApiClient, escape};
use crate::command::inspected::InspectedObjects;
use crate::output::human::{go_time, title};
use crate::output::inspect::{self, InspectFormat};
use crate::output::{print, printable};
use crate::parse::size;

/// Display detailed information on one or more nodes
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm node inspect self --pretty
  swarm node inspect node1 --format '{{.Status.Addr}}'
  swarm node inspect node1 --format '{{json .Spec.Labels}}'")]
pub struct Args {
    /// Hostnames, IDs or ID prefixes of the nodes
    #[arg(required = true, value_name = "self|NODE")]
    pub nodes: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let request = async |reference: &str| {
        let id = resolve(client, reference).await?;
        Ok(client.get_bytes(&format!("/nodes/{}", escape(&id))).await?)
    };
    let found = InspectedObjects::request(&args.nodes, request).await;
    if !args.pretty {
        return found.show(args.format.as_ref(), add_defaults);
    }
    let texts: Result<Vec<String>, serde_json::Error> =
        found.bodies.iter().map(|body| printable::parse(body).map(|node| pretty(&node))).collect();
    print(&texts?.concat())?;
    found.into_result()
}

/// Adds the members that the daemon omits from the JSON of a node, with their defaults, so that templates can refer to
/// them.
fn add_defaults(node: &mut Value) -> Result<(), serde_json::Error> {
    let mut defaults = serde_json::to_value(Node::default())?;
    defaults["Spec"]["Name"] = "".into();
    defaults["Status"]["Message"] = "".into();
    defaults["Description"]["Engine"]["Labels"] = json!({});
    defaults["Description"]["Engine"]["Plugins"] = json!([]);
    if node.get("ManagerStatus").is_some_and(Value::is_object) {
        defaults["ManagerStatus"] = serde_json::to_value(ManagerStatus::default())?;
        defaults["ManagerStatus"]["Leader"] = false.into();
    } else {
        defaults["ManagerStatus"] = Value::Null;
    }
    inspect::fill_defaults(node, &defaults);
    Ok(())
}

fn pretty(node: &Node) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = write_pretty(&mut text, node);
    text
}

fn write_pretty(out: &mut String, node: &Node) -> std::fmt::Result {
    writeln!(out, "ID:\t\t\t{}", node.id)?;
    if !node.spec.name.is_empty() {
        writeln!(out, "Name:\t\t\t{}", node.spec.name)?;
    }
    write_labels(out, "Labels", &node.spec.labels)?;
    let description = &node.description;
    writeln!(out, "Hostname:              \t{}", description.hostname)?;
    writeln!(out, "Joined at:             \t{}", go_time(&node.created_at))?;
    writeln!(out, "Status:")?;
    writeln!(out, " State:\t\t\t{}", title(&node.status.state.to_string()))?;
    if !node.status.message.is_empty() {
        writeln!(out, " Message:              \t{}", title(&node.status.message))?;
    }
    writeln!(out, " Availability:         \t{}", title(&node.spec.availability))?;
    if !node.status.addr.is_empty() {
        writeln!(out, " Address:\t\t{}", node.status.addr)?;
    }
    if let Some(manager) = &node.manager_status {
        writeln!(out, "Manager Status:")?;
        writeln!(out, " Address:\t\t{}", manager.addr)?;
        writeln!(out, " Raft Status:\t\t{}", title(&manager.reachability.to_string()))?;
        writeln!(out, " Leader:\t\t{}", if manager.leader { "Yes" } else { "No" })?;
    }
    writeln!(out, "Platform:")?;
    writeln!(out, " Operating System:\t{}", description.platform.os)?;
    writeln!(out, " Architecture:\t\t{}", description.platform.architecture)?;
    writeln!(out, "Resources:")?;
    writeln!(out, " CPUs:\t\t\t{}", description.resources.nano_cpus / 1_000_000_000)?;
    writeln!(out, " Memory:\t\t{}", size::show(description.resources.memory_bytes))?;
    if !description.runtimes.is_empty() {
        writeln!(out, "Runtimes:\t\t{}", description.runtimes.join(", "))?;
    }
    if !description.problems.is_empty() {
        writeln!(out, "Problems:")?;
    }
    for problem in &description.problems {
        writeln!(out, " {problem}")?;
    }
    let mut plugins: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for plugin in &description.engine.plugins {
        plugins.entry(&plugin.kind).or_default().push(&plugin.name);
    }
    if !plugins.is_empty() {
        writeln!(out, "Plugins:")?;
    }
    for (kind, names) in plugins {
        writeln!(out, " {kind}:\t\t{}", names.join(", "))?;
    }
    writeln!(out, "Engine Version:\t\t{}", description.engine.engine_version)?;
    write_labels(out, "Engine Labels", &description.engine.labels)?;
    let tls = &description.tls_info;
    if !tls.trust_root.is_empty() {
        writeln!(out, "TLS Info:")?;
        // The certificate has several lines, whose line breaks were escaped.
        writeln!(out, " TrustRoot:\n{}", tls.trust_root.replace("\\n", "\n"))?;
        writeln!(out, " Issuer Subject:\t{}", tls.cert_issuer_subject)?;
        writeln!(out, " Issuer Public Key:\t{}", tls.cert_issuer_public_key)?;
    }
    Ok(())
}

fn write_labels(out: &mut String, heading: &str, labels: &BTreeMap<String, String>) -> std::fmt::Result {
    if !labels.is_empty() {
        writeln!(out, "{heading}:")?;
    }
    for (key, value) in labels {
        let equals = if value.is_empty() { "" } else { "=" };
        writeln!(out, " - {key}{equals}{value}")?;
    }
    Ok(())
}
