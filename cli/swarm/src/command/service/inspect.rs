//! `swarm service inspect`: displays services as JSON, with a template, or as text.

use std::collections::BTreeMap;

use model::engine_api::service::Service;
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::pretty::pretty;
use crate::client::{ApiClient, escape};
use crate::command::edit::text;
use crate::command::inspected::InspectedObjects;
use crate::output::inspect::{self, InspectFormat};
use crate::output::{print, printable};

/// Display detailed information on one or more services
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  swarm service inspect --pretty web
  swarm service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' web
  swarm service inspect --format '{{json .UpdateStatus}}' web")]
pub struct Args {
    /// Names, IDs or ID prefixes of the services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,

    /// Format output using a custom template: `json`, or a Go template
    #[arg(short, long)]
    pub format: Option<InspectFormat>,

    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let request = async |reference: &str| {
        Ok(client.get_bytes(&format!("/services/{}?insertDefaults=true", escape(reference))).await?)
    };
    let found = InspectedObjects::request(&args.services, request).await;
    if !args.pretty {
        return found.show(args.format.as_ref(), |service| {
            add_defaults(service);
            Ok(())
        });
    }
    for body in &found.bodies {
        let service: Service = printable::parse(body)?;
        let networks = network_names(client, &service).await;
        print(&pretty(&service, &networks, SystemClock.now()))?;
    }
    found.into_result()
}

/// Requests the names of the service's networks and returns them by network ID. Networks whose name cannot be requested
/// are omitted, and `--pretty` shows their IDs instead.
async fn network_names(client: &ApiClient, service: &Service) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for network in service.spec.task_networks() {
        let found = client.get::<Value>(&format!("/networks/{}", escape(&network.target))).await;
        if let Ok(found) = found
            && !text(&found, &["Name"]).is_empty()
        {
            names.insert(network.target.clone(), text(&found, &["Name"]).to_owned());
        }
    }
    names
}

/// Adds the members that the daemon omits from the JSON of a service, with their default values, so that templates can
/// refer to them.
fn add_defaults(service: &mut Value) {
    let container = json!({
        "Image": "", "Labels": {}, "Command": [], "Args": [], "Hostname": "", "Env": [], "Dir": "", "User": "",
        "Groups": [], "Privileges": null, "Init": null, "StopSignal": "", "TTY": false, "OpenStdin": false,
        "ReadOnly": false, "Mounts": [], "StopGracePeriod": null, "Healthcheck": null, "Hosts": [],
        "DNSConfig": null, "Secrets": [], "Configs": [], "Isolation": "", "Sysctls": {}, "CapabilityAdd": [],
        "CapabilityDrop": [], "Ulimits": [], "OomScoreAdj": 0,
    });
    inspect::fill_defaults(
        service,
        &json!({
            "Spec": {
                "Name": "", "Labels": {}, "UpdateConfig": null, "RollbackConfig": null, "EndpointSpec": null,
                "Mode": {"Replicated": null, "Global": null, "ReplicatedJob": null, "GlobalJob": null},
                "TaskTemplate": {
                    "ContainerSpec": container, "Resources": null, "RestartPolicy": null, "Placement": null,
                    "Networks": [], "LogDriver": null, "ForceUpdate": 0, "Runtime": "",
                },
            },
            "PreviousSpec": null, "UpdateStatus": null, "ServiceStatus": null, "JobStatus": null,
            "Endpoint": {"Spec": {"Mode": "", "Ports": []}, "Ports": [], "VirtualIPs": []},
        }),
    );
}
