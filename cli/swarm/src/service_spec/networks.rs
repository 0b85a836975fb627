//! Attaches the tasks of a service to networks.

use model::engine_api::service::ServiceSpec;
use model::engine_api::task::NetworkAttachment;

use super::setting_error;
use crate::parse::network::NetworkOption;

/// A network to which a service is attached, with the ID of the network.
#[derive(Clone, Copy, Debug)]
pub struct ResolvedNetwork<'a> {
    pub network: &'a NetworkOption,
    pub id: &'a str,
}

/// Updates the networks of the tasks. `removed` contains IDs and names, because a spec can contain either.
///
/// Networks in the deprecated member `ServiceSpec::networks` move to the task template, unless it already has networks.
/// The networks are sorted, because a different order of the same networks would replace the tasks.
pub fn update_networks(
    spec: &mut ServiceSpec,
    added: &[ResolvedNetwork<'_>],
    removed: &[&str],
) -> anyhow::Result<()> {
    if added.is_empty() && removed.is_empty() {
        return Ok(());
    }
    let deprecated = std::mem::take(&mut spec.networks);
    let networks = &mut spec.task_template.networks;
    if networks.is_empty() {
        *networks = deprecated;
    }
    networks.retain(|network| !removed.contains(&network.target.as_str()));
    for ResolvedNetwork { network, id } in added {
        if networks.iter().any(|other| other.target == *id) {
            return Err(setting_error(format!("service is already attached to network {}", network.target)));
        }
        networks.push(NetworkAttachment {
            target: (*id).into(),
            aliases: network.aliases.clone(),
            driver_opts: network.driver_options.clone(),
        });
    }
    networks.sort_by(|left, right| left.target.cmp(&right.target));
    Ok(())
}
