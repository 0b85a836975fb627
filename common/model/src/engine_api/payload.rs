//! `/secrets` and `/configs`, which have the same format, and the extensions to them under `/swarm/x/`.

use std::collections::BTreeMap;

use super::ObjectVersion;
use super::container::Driver;
use super::document::document;
use crate::object::sensitive::Sensitive;

document! {
    pub struct Payload {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub version: ObjectVersion,
        pub created_at: String,
        pub updated_at: String,
        pub spec: PayloadSpec,

        when_set:
        /// Extension to Docker's API: number of the newest version of the data, which new references use.
        pub version_number: u64,
    }

    pub struct PayloadSpec {
        always:
        pub name: String,
        pub labels: BTreeMap<String, String>,

        when_set:
        /// Data of the secret or config, base64-encoded. Responses never contain the data of a secret.
        pub data: Option<Sensitive>,
        /// Driver that provides the value of a secret. Not available for configs.
        pub driver: Option<Driver>,
        pub templating: Option<Driver>,
    }

    /// Body of `POST /swarm/x/{secrets,configs}/{name}/rotate`, an extension to Docker's API.
    pub struct RotateRequest {
        when_set:
        /// New data of the secret or config, base64-encoded.
        pub data: Option<Sensitive>,
    }

    /// Response of `POST /swarm/x/{secrets,configs}/{name}/rotate`.
    pub struct Rotated {
        always:
        /// Number of the new version.
        pub version: u64,
        /// Services that were updated to the new version. Services with a `refresh` setting for the secret or config
        /// are not included: they always use the newest version.
        pub services: Vec<RotatedService>,
    }

    pub struct RotatedService {
        always:
        #[serde(rename = "ID")]
        pub id: String,
        pub name: String,
    }

    /// A version of a secret or config, in the response of `GET /swarm/x/{secrets,configs}/{name}/history`.
    pub struct PayloadVersion {
        always:
        pub number: u64,
        pub created_at: String,
        pub newest: bool,
        pub bytes: u64,
        /// Names of the services that use this version.
        pub services: Vec<String>,
        /// Number of tasks that use this version.
        pub tasks: u64,

        when_set:
        /// Names of the services of these tasks.
        pub services_of_tasks: Vec<String>,
    }

    pub struct PayloadCreated {
        always:
        #[serde(rename = "ID")]
        pub id: String,
    }
}
