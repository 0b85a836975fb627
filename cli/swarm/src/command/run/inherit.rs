//! The parts of a one-off task that depend on the cluster: the stack of its name, and the versions of its secrets.

use model::engine_api::access::CallerInfo;
use model::engine_api::payload::PayloadVersion;
use model::engine_api::service::ServiceSpec;

use crate::client::{ApiClient, ClientError, escape};
use crate::service_spec;

/// Docker's limit for the name of a service.
const NAME_BYTES_MAX: usize = 63;

/// Moves a generated name into the stack of a caller that only has one stack. Other names would be refused.
pub async fn own_stack(client: &ApiClient, name: &mut String) {
    // Ignore a failed request, because creating the service reports the error later.
    let caller: CallerInfo = client.get("/swarm/x/caller").await.unwrap_or_default();
    if let [stack] = caller.stacks.as_slice()
        && !stack.contains('*')
    {
        // Cut a long name at the front, because its random part is at the end. The name is ASCII, so any
        // offset is valid.
        let excess = (stack.len() + 1 + name.len()).saturating_sub(NAME_BYTES_MAX);
        *name = format!("{stack}_{}", name.get(excess..).unwrap_or_default());
    }
}

/// Selects the versions of secrets and configs that the service `original` uses. After a rollback, they are not the newest.
pub async fn payload_versions(
    client: &ApiClient,
    spec: &mut ServiceSpec,
    original: &str,
) -> Result<(), ClientError> {
    let container = service_spec::container(spec);
    let secrets =
        container.secrets.iter_mut().map(|one| ("secrets", &one.secret_id, &one.refresh, &mut one.version));
    let configs =
        container.configs.iter_mut().map(|one| ("configs", &one.config_id, &one.refresh, &mut one.version));
    for (kind, id, refresh, version) in secrets.chain(configs) {
        if *version == 0 && refresh.is_none() {
            let history: Vec<PayloadVersion> =
                client.get(&format!("/swarm/x/{kind}/{}/history", escape(id))).await?;
            let used = history.iter().filter(|one| one.services.iter().any(|service| service == original));
            *version =
                used.max_by_key(|one| one.number).filter(|one| !one.newest).map_or(0, |one| one.number);
        }
    }
    Ok(())
}
