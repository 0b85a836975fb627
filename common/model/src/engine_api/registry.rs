//! `/swarm/x/registries`, an extension to Docker's API: the cluster's credentials for image registries.

use super::document::document;
use crate::object::sensitive::Sensitive;

document! {
    /// Body of `POST /swarm/x/registries`, with the same members as Docker's `POST /auth`.
    pub struct RegistryLoginRequest {
        when_set:
        pub username: String,
        pub password: Option<Sensitive>,
        /// Host or URL of the registry. Empty for Docker Hub.
        pub server_address: String,
    }

    /// Response of `POST /swarm/x/registries`.
    pub struct RegistryLoginResult {
        always:
        /// Host of the registry, as in image names.
        pub registry: String,

        when_set:
        /// Why the credentials were stored without a check.
        pub warnings: Vec<String>,
    }

    /// A registry for which the cluster has credentials, as returned by `GET /swarm/x/registries`.
    pub struct RegistrySummary {
        always:
        pub registry: String,
        pub username: String,
        /// Time of the last login.
        pub updated_at: String,
    }
}
