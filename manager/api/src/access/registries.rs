//! Decides which registries an operator may make the engines contact. Pure.
//!
//! An engine runs in the network of its node, and follows the redirects of a registry with GET and POST requests. An
//! operator's own registry could therefore send it to programs that only the node may use, or to any container.

use cluster_state::store::Tables;
use model::object::AccessRole;
use model::object::registry::{DOCKER_HUB, registry_of};

use super::privileges::{forbidden, is_limited};
use crate::http::error::ApiError;

/// The users of these registries cannot choose their redirects.
const PUBLIC_REGISTRIES: [&str; 8] = [
    DOCKER_HUB,
    "gcr.io",
    "ghcr.io",
    "mcr.microsoft.com",
    "public.ecr.aws",
    "quay.io",
    "registry.gitlab.com",
    "registry.k8s.io",
];

/// Rejects a registry that is not public, unless the cluster has credentials for it or a service already uses it. Both
/// have passed this check, so an admin has chosen the registry.
pub fn authorize_registry(role: AccessRole, tables: &Tables, registry: &str) -> Result<(), ApiError> {
    let has_login = || tables.cluster().is_some_and(|cluster| cluster.registry_logins.contains_key(registry));
    let is_in_use = || {
        let mut versions = tables.services.iter().flat_map(|service| service.versions());
        versions.any(|version| registry_of(&version.spec.task.container.image) == registry)
    };
    if !is_limited(role, tables) || PUBLIC_REGISTRIES.contains(&registry) || has_login() || is_in_use() {
        return Ok(());
    }
    Err(forbidden(format!(
        "the first use of the registry {registry} needs the role admin, because a registry can redirect the nodes to any \
         address. `swarm registry login {registry}` permits it"
    )))
}
