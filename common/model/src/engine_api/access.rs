//! `/swarm/x/client-certs` and `/swarm/x/audit`, extensions to Docker's API: client certificates and the audit log.

use serde::{Deserialize, Serialize};

use crate::object::AccessRole;
use crate::object::client::ClientState;
use crate::object::words::words;

/// Body of `POST /swarm/x/client-certs`. The private key stays with the client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientCertRequest {
    pub name: String,
    pub role: String,
    /// Names or patterns of the stacks to which the role applies. Empty for the whole cluster.
    pub stacks: Vec<String>,
    /// Validity period of the certificate in nanoseconds. 0 means 30 days.
    pub valid_for: i64,
    /// Certificate signing request in PEM format.
    #[serde(rename = "CSR")]
    pub csr: String,
    /// Further names and addresses at which the client reaches managers, for example through NAT.
    pub hosts: Vec<String>,
}

/// Response of `POST /swarm/x/client-certs`: the client certificate, and the root CA certificates with which the client
/// verifies managers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientCertIssued {
    pub serial: String,
    pub expires: String,
    pub certificate: String,
    #[serde(rename = "CA")]
    pub ca: String,
    /// TCP port of the API on the responding manager, or 0 if the port is closed.
    #[serde(rename = "APIPort")]
    pub api_port: u16,
}

/// A client certificate, as returned by `GET /swarm/x/client-certs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientCert {
    pub serial: String,
    pub name: String,
    pub role: AccessRole,
    /// Empty for the whole cluster.
    pub stacks: Vec<String>,
    pub issued: String,
    pub expires: String,
    /// Time at which the certificate was revoked. Empty if it was not.
    pub revoked: String,
    pub state: ClientState,
}

/// Response of `DELETE /swarm/x/client-certs/{name or serial}`: serial numbers of the certificates that were revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientCertsRevoked {
    pub serials: Vec<String>,
}

/// An entry of `GET /swarm/x/shares`, which permits stacks to use an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ShareSummary {
    pub stack: String,
    pub kind: String,
    pub name: String,
}

/// Body of `POST /swarm/x/stacks/{pattern}/share` and `unshare`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ShareRequest {
    /// Kinds and names, such as `network=proxy`.
    pub objects: Vec<String>,
}

/// A record of the audit log. It never contains a request body, a token or a secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditRecord {
    /// Time at which the request arrived.
    pub time: String,
    /// ID of the request. The response contains the same ID in the header `Swarm-Request-Id`.
    #[serde(rename = "ID")]
    pub id: String,
    /// ID of the node that handled the request and wrote this record.
    pub node: String,
    pub who: AuditWho,
    /// Path of the local socket on which the request arrived, or IP address and port of the remote sender.
    pub from: String,
    /// Action that was requested, such as `service create` or `node join`.
    pub action: String,
    pub method: String,
    /// Path of the request, without the query, which can contain secrets.
    pub path: String,
    /// Query parameters that describe the request. Parameters that can contain secrets are omitted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<String>,
    pub object: AuditObject,
    pub outcome: AuditOutcome,
    /// HTTP status of the response. 0 if the client disconnected before the response, or if the request did not use
    /// HTTP, for example when a node requests a certificate.
    pub status: u16,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// Duration of the request in milliseconds.
    pub duration: f64,
}

/// Sender of a request to the API, in audit records and as returned by `GET /swarm/x/caller`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditWho {
    /// Type of the caller: `user` (local socket), `client` (client certificate), `node` (node certificate),
    /// `node-user` (local socket of another node), `task` (socket of tasks) or `stranger` (any other caller, such as a new node without a
    /// certificate).
    pub kind: String,
    /// Name in the client certificate, or ID of the other node for `node` and `node-user`. Empty for users of this
    /// node's own socket.
    pub name: String,
    /// `None` if the caller has no access.
    #[serde(with = "super::optional_word")]
    pub role: Option<AccessRole>,
    /// ID of the local user. For `node-user`, the other node has reported the IDs of the user, the group and the process,
    /// and the manager cannot verify them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gid: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pid: Option<i32>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub serial: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditObject {
    pub kind: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
}

/// Response of `GET /swarm/x/audit`: the newest records that match the request, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditAnswer {
    pub records: Vec<AuditRecord>,
    /// Reasons why records may be missing, one sentence each: damaged lines, or managers that did not respond.
    pub missing: Vec<String>,
}

/// The response of `GET /swarm/x/caller`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CallerInfo {
    #[serde(flatten)]
    pub who: AuditWho,
    /// Patterns of the stacks to which the caller is limited. Empty if the caller has access to the whole cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<String>,
}

/// Result of a request in the audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuditOutcome {
    Done,
    /// The caller has no access, or sends too many requests.
    Refused,
    /// The request ended with any other error.
    Failed,
    /// The client disconnected before the response.
    #[default]
    Abandoned,
}

words!(
    AuditOutcome,
    "outcome",
    "done, refused, failed or abandoned",
    Done = "done",
    Refused = "refused",
    Failed = "failed",
    Abandoned = "abandoned"
);
