//! Converts between Docker's JSON documents and the objects of the store.
//!
//! Converting an object to JSON fails only if the root CA certificate is damaged. Converting JSON to a spec returns an
//! error that names the invalid member. A member that the store cannot represent is rejected, never dropped.

mod container;
pub(super) mod mount;
mod network;
mod payload;
mod policy;
mod secret_provider;
mod service;
mod task;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::node::{self as api_node, ManagerStatus};
use super::swarm as api_swarm;
use super::{ObjectVersion, swarm::SwarmSpec};
pub use container::{container_from_api, container_to_api};
pub use network::{
    network_container_to_api, network_spec_from_api, network_to_api, task_network_to_api, virtual_ip_to_api,
};
pub use payload::{payload_data_from_api, payload_spec_from_api, payload_to_api};
pub use secret_provider::{SecretRequestContext, secret_request, secret_value_from_api};
pub use service::{
    ISOLATION_DEFAULT, complete_settings, insert_defaults, port_to_api, service_spec_from_api,
    service_spec_to_api, service_to_api,
};
pub use task::{task_name, task_spec_from_api, task_spec_to_api, task_to_api};

use crate::object::cluster::{Authority, ExternalAuthority, LivenessPreset};
use crate::object::{
    Cluster, ClusterSpec, Node, NodeAvailability, NodeRole, NodeSpec, ObjectMeta, PayloadKind, node,
};

/// Minimum validity of node certificates that users can configure.
const CERTIFICATE_EXPIRY_MIN: Duration = Duration::from_secs(3600);
/// Maximum number of external CAs of a cluster.
const EXTERNAL_CAS_MAX: usize = 16;

/// Why a JSON document cannot be converted to a spec, or the cluster to a JSON document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    #[error("invalid {member}: {word:?}")]
    Word { member: &'static str, word: String },
    #[error("{member} is out of range: {value}")]
    Range { member: &'static str, value: i64 },
    #[error("minimum certificate expiry time is: 1h0m0s")]
    ExpiryTooShort,
    #[error("heartbeat time period cannot be a negative duration")]
    NegativeHeartbeat,
    #[error("invalid protocol: {protocol:?}")]
    ExternalProtocol { protocol: String },
    #[error("invalid external CA URL {url:?}: it must begin with https://")]
    ExternalUrl { url: String },
    #[error(r#"swarm spec must be named "default""#)]
    ClusterName,
    /// The request uses a feature of Docker that this version of Swarm does not have.
    #[error("{what} is not supported in this version yet")]
    Unsupported { what: &'static str },
    #[error("cannot read the cluster's root CA certificate: {reason}")]
    RootCertificate { reason: String },
    #[error("unrecognized {what} {word}")]
    Unrecognized { what: &'static str, word: String },
    #[error("{what} cannot be negative")]
    Negative { what: &'static str },
    #[error("TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1")]
    FailureRatio,
    #[error("must specify only one service mode")]
    SeveralModes,
    #[error("TaskSpec: missing runtime")]
    MissingRuntime,
    #[error("ContainerSpec: {member} in HealthConfig cannot be less than 1ms")]
    HealthDuration { member: &'static str },
    #[error("ContainerSpec: Retries in HealthConfig cannot be negative")]
    HealthRetries,
    #[error("malformed {kind} reference")]
    Reference { kind: &'static str },
    #[error("malformed {kind} reference, no target provided")]
    ReferenceTarget { kind: &'static str },
    #[error("invalid CredentialSpec: {0}")]
    CredentialSpec(String),
    #[error("a placement preference must be a spread")]
    NotSpread,
    #[error("ipam configuration: {0}")]
    Ipam(String),
    /// The data of a secret or config is not valid base64. The message ends with the same text as in Docker, but
    /// `offset` does not count the line breaks in the data.
    #[error("invalid data of a {kind}: illegal base64 data at input byte {offset}")]
    Data { kind: PayloadKind, offset: usize },
    #[error("ContainerSpec: a ready check needs exactly one of a command, an HTTP request and a TCP port")]
    ReadyProbe,
}

/// Converts a node to the API's format. `manager` is the node's state in the Raft group, which the store does not
/// contain.
pub fn node_to_api(node: &Node, manager: Option<ManagerStatus>) -> api_node::Node {
    api_node::Node {
        id: node.id.to_string(),
        version: version_to_api(&node.meta),
        created_at: node.meta.created_at.to_rfc3339(),
        updated_at: node.meta.updated_at.to_rfc3339(),
        spec: node_spec_to_api(&node.spec),
        description: node.description.as_ref().map(description_to_api).unwrap_or_default(),
        status: api_node::NodeStatus {
            state: node.status.state,
            message: node.status.reason.to_string(),
            addr: node.status.addr.clone(),
            certificate_expires_at: node
                .status
                .issued
                .as_ref()
                .map(|issued| issued.until.to_rfc3339())
                .unwrap_or_default(),
        },
        manager_status: manager,
    }
}

/// Converts the cluster to the API's format: with join tokens for `/swarm`, without them for `/info`.
pub fn cluster_to_api(cluster: &Cluster, with_tokens: bool) -> Result<api_swarm::Swarm, ConvertError> {
    let authority = &cluster.authority;
    Ok(api_swarm::Swarm {
        id: cluster.id.to_string(),
        version: version_to_api(&cluster.meta),
        created_at: cluster.meta.created_at.to_rfc3339(),
        updated_at: cluster.meta.updated_at.to_rfc3339(),
        spec: cluster_spec_to_api(&cluster.spec),
        tls_info: tls_info_to_api(authority)?,
        root_rotation_in_progress: authority.rotation.is_some(),
        data_path_port: cluster.data_path_port,
        default_addr_pool: cluster.address_pools.clone(),
        subnet_size: cluster.subnet_size,
        join_tokens: with_tokens.then(|| api_swarm::JoinTokens {
            worker: authority.worker_token.reveal().into(),
            manager: authority.manager_token.reveal().into(),
        }),
    })
}

pub fn node_spec_to_api(spec: &NodeSpec) -> api_node::NodeSpec {
    api_node::NodeSpec {
        name: spec.name.clone(),
        labels: spec.labels.to_map(),
        role: spec.role.to_string(),
        availability: spec.availability.to_string(),
    }
}

/// Converts the spec of a node. As in Docker, a missing role or availability is an error, not a default.
pub fn node_spec_from_api(spec: api_node::NodeSpec) -> Result<NodeSpec, ConvertError> {
    Ok(NodeSpec {
        role: role_from_api(&spec.role)?,
        availability: availability_from_api(&spec.availability)?,
        name: spec.name,
        labels: spec.labels.into(),
    })
}

pub fn role_from_api(word: &str) -> Result<NodeRole, ConvertError> {
    parse_word("Role", word)
}

pub fn availability_from_api(word: &str) -> Result<NodeAvailability, ConvertError> {
    parse_word("Availability", word)
}

pub fn cluster_spec_to_api(spec: &ClusterSpec) -> SwarmSpec {
    SwarmSpec {
        name: spec.name.clone(),
        labels: spec.labels.to_map(),
        orchestration: api_swarm::Orchestration {
            task_history_retention_limit: Some(spec.task_history_limit),
        },
        raft: api_swarm::Raft {
            snapshot_interval: spec.snapshot_interval,
            keep_old_snapshots: Some(spec.snapshots_kept),
            log_entries_for_slow_followers: spec.log_entries_for_slow_followers,
            election_tick: spec.election_tick.into(),
            heartbeat_tick: spec.heartbeat_tick.into(),
        },
        dispatcher: api_swarm::Dispatcher { heartbeat_period: nanoseconds(spec.dispatcher_heartbeat) },
        ca_config: api_swarm::CaConfig {
            node_cert_expiry: nanoseconds(spec.node_certificate_expiry),
            external_cas: spec.external_authorities.iter().map(external_to_api).collect(),
            force_rotate: spec.force_rotate,
            // The signing CA certificate and its key are omitted: clients send the whole spec back in an update, and
            // these members would then request another root CA rotation.
            ..Default::default()
        },
        task_defaults: api_swarm::TaskDefaults::default(),
        encryption_config: api_swarm::EncryptionConfig { auto_lock_managers: Some(spec.autolock_managers) },
        api_port: Some(spec.api_port).filter(|port| *port != 0),
        liveness: match spec.liveness {
            LivenessPreset::Local => "local",
            LivenessPreset::Lan => "lan",
            LivenessPreset::Wan => "wan",
        }
        .into(),
    }
}

/// Applies the settings in `spec` to `base`. Settings that the client has not set keep the value of `base`. An empty
/// text or list counts as not set. So does 0, except in `task_history_retention_limit` and `keep_old_snapshots`.
pub fn cluster_spec_from_api(spec: SwarmSpec, base: ClusterSpec) -> Result<ClusterSpec, ConvertError> {
    refuse_unsupported(&spec)?;
    let SwarmSpec {
        name,
        labels,
        orchestration,
        raft,
        dispatcher,
        ca_config,
        encryption_config,
        api_port,
        liveness,
        ..
    } = spec;
    if !name.is_empty() && name != base.name {
        return Err(ConvertError::ClusterName);
    }
    let heartbeat =
        u64::try_from(dispatcher.heartbeat_period).map_err(|_| ConvertError::NegativeHeartbeat)?;
    let expiry = u64::try_from(ca_config.node_cert_expiry).map_err(|_| ConvertError::ExpiryTooShort)?;
    let node_certificate_expiry =
        if expiry == 0 { base.node_certificate_expiry } else { Duration::from_nanos(expiry) };
    if node_certificate_expiry < CERTIFICATE_EXPIRY_MIN {
        return Err(ConvertError::ExpiryTooShort);
    }
    Ok(ClusterSpec {
        name: base.name,
        labels: if labels.is_empty() { base.labels } else { labels.into() },
        task_history_limit: orchestration.task_history_retention_limit.unwrap_or(base.task_history_limit),
        snapshot_interval: value_or_base(raft.snapshot_interval, base.snapshot_interval),
        snapshots_kept: raft.keep_old_snapshots.unwrap_or(base.snapshots_kept),
        log_entries_for_slow_followers: value_or_base(
            raft.log_entries_for_slow_followers,
            base.log_entries_for_slow_followers,
        ),
        election_tick: value_or_base(tick("ElectionTick", raft.election_tick)?, base.election_tick),
        heartbeat_tick: value_or_base(tick("HeartbeatTick", raft.heartbeat_tick)?, base.heartbeat_tick),
        dispatcher_heartbeat: if heartbeat == 0 {
            base.dispatcher_heartbeat
        } else {
            Duration::from_nanos(heartbeat)
        },
        node_certificate_expiry,
        autolock_managers: encryption_config.auto_lock_managers.unwrap_or(base.autolock_managers),
        liveness: match liveness.as_str() {
            "" => base.liveness,
            "local" => LivenessPreset::Local,
            "lan" => LivenessPreset::Lan,
            "wan" => LivenessPreset::Wan,
            _ => return Err(word_error("Liveness", &liveness)),
        },
        external_authorities: match ca_config.external_cas {
            external if external.is_empty() => base.external_authorities,
            external => external_from_api(external)?,
        },
        api_port: api_port.unwrap_or(base.api_port),
        force_rotate: value_or_base(ca_config.force_rotate, base.force_rotate),
    })
}

fn external_to_api(external: &ExternalAuthority) -> api_swarm::ExternalCa {
    api_swarm::ExternalCa {
        protocol: "cfssl".into(),
        url: external.url.clone(),
        options: external.options.clone(),
        ca_cert: external.certificate_pem.clone(),
    }
}

fn external_from_api(external: Vec<api_swarm::ExternalCa>) -> Result<Vec<ExternalAuthority>, ConvertError> {
    if external.len() > EXTERNAL_CAS_MAX {
        return Err(ConvertError::Range { member: "ExternalCAs", value: external.len() as i64 });
    }
    external.into_iter().map(one_external_from_api).collect()
}

fn one_external_from_api(external: api_swarm::ExternalCa) -> Result<ExternalAuthority, ConvertError> {
    let api_swarm::ExternalCa { protocol, url, options, ca_cert } = external;
    // Docker's clients may omit the protocol, because there is only one.
    if !protocol.is_empty() && !protocol.eq_ignore_ascii_case("cfssl") {
        return Err(ConvertError::ExternalProtocol { protocol: shortened(&protocol) });
    }
    if !url.starts_with("https://") {
        return Err(ConvertError::ExternalUrl { url: shortened(&url) });
    }
    Ok(ExternalAuthority { url, options, certificate_pem: ca_cert })
}

fn refuse_unsupported(spec: &SwarmSpec) -> Result<(), ConvertError> {
    let unsupported = [(spec.task_defaults.log_driver.is_some(), "a default log driver for tasks")];
    match unsupported.into_iter().find(|(is_set, _)| *is_set) {
        Some((_, what)) => Err(ConvertError::Unsupported { what }),
        None => Ok(()),
    }
}

fn description_to_api(description: &node::NodeDescription) -> api_node::NodeDescription {
    api_node::NodeDescription {
        hostname: description.hostname.clone(),
        feature_level: Some(description.level_max.0),
        platform: api_node::Platform {
            architecture: description.platform.architecture.clone(),
            os: description.platform.os.clone(),
        },
        resources: api_node::Resources {
            nano_cpus: description.resources.nano_cpus,
            memory_bytes: description.resources.memory_bytes,
            generic_resources: description
                .resources
                .generic
                .iter()
                .flat_map(|(kind, stock)| task::generic_resources_to_api(kind, stock))
                .collect(),
        },
        engine: api_node::EngineDescription {
            engine_version: description.engine.version.clone(),
            labels: description.engine.labels.clone(),
            plugins: description
                .engine
                .plugins
                .iter()
                .map(|(kind, name)| api_node::Plugin { kind: kind.clone(), name: name.clone() })
                .collect(),
        },
        tls_info: api_swarm::TlsInfo {
            trust_root: description.tls.trust_root_pem.clone(),
            cert_issuer_subject: BASE64.encode(&description.tls.issuer_subject),
            cert_issuer_public_key: BASE64.encode(&description.tls.issuer_public_key),
        },
        runtimes: description.runtimes.clone(),
        problems: description.problems.iter().map(|problem| problem.text.clone()).collect(),
    }
}

/// Returns the certificate of the current root CA, and the issuer of new node certificates. During a CA rotation, the
/// issuer is already the new root CA.
fn tls_info_to_api(authority: &Authority) -> Result<api_swarm::TlsInfo, ConvertError> {
    let failed = |reason: String| ConvertError::RootCertificate { reason };
    let (_, pem) = x509_parser::pem::parse_x509_pem(authority.signer().certificate_pem.as_bytes())
        .map_err(|error| failed(error.to_string()))?;
    let issuer = pem.parse_x509().map_err(|error| failed(error.to_string()))?;
    Ok(api_swarm::TlsInfo {
        trust_root: authority.certificate_pem.clone(),
        cert_issuer_subject: BASE64.encode(issuer.subject().as_raw()),
        cert_issuer_public_key: BASE64.encode(issuer.public_key().raw),
    })
}

fn version_to_api(meta: &ObjectMeta) -> ObjectVersion {
    ObjectVersion { index: meta.version.0 }
}

/// Parses a word such as a role. Does not distinguish upper and lower case, as in Docker.
fn parse_word<T: std::str::FromStr>(member: &'static str, word: &str) -> Result<T, ConvertError> {
    word.to_ascii_lowercase().parse().map_err(|_| word_error(member, word))
}

fn word_error(member: &'static str, word: &str) -> ConvertError {
    ConvertError::Word { member, word: shortened(word) }
}

/// Returns the first 64 characters of a client's input, for use in an error message.
fn shortened(word: &str) -> String {
    word.chars().take(64).collect()
}

fn optional_duration(what: &'static str, value: Option<i64>) -> Result<Option<Duration>, ConvertError> {
    value.map(|value| duration(what, value)).transpose()
}

fn duration(what: &'static str, nanoseconds: i64) -> Result<Duration, ConvertError> {
    let nanoseconds = u64::try_from(nanoseconds).map_err(|_| ConvertError::Negative { what })?;
    Ok(Duration::from_nanos(nanoseconds))
}

fn tick(member: &'static str, value: i64) -> Result<u32, ConvertError> {
    u32::try_from(value).map_err(|_| ConvertError::Range { member, value })
}

fn value_or_base<T: Default + PartialEq>(value: T, default: T) -> T {
    if value == T::default() { default } else { value }
}

/// Converts a duration to Docker's format, a signed number of nanoseconds. A duration of more than 292 years is
/// replaced by the maximum of this format.
fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    mod spec;

    use super::*;
    use proptest::prelude::*;

    fn swarm_spec(json: &str) -> SwarmSpec {
        serde_json::from_str(json).expect("valid swarm spec")
    }

    #[test]
    fn init_request_of_docker_client_gives_default_spec() {
        let sent = swarm_spec(
            r#"{"Labels":null,"Orchestration":{},"Raft":{"ElectionTick":0,"HeartbeatTick":0},"Dispatcher":{},
                "CAConfig":{},"TaskDefaults":{},"EncryptionConfig":{"AutoLockManagers":false}}"#,
        );
        assert_eq!(cluster_spec_from_api(sent, ClusterSpec::default()), Ok(ClusterSpec::default()));
    }

    #[test]
    fn null_is_the_same_as_missing() {
        let sent = swarm_spec(
            r#"{"Name":null,"Raft":{"SnapshotInterval":null,"ElectionTick":null},"Dispatcher":{"HeartbeatPeriod":null},
                "CAConfig":{"NodeCertExpiry":null,"ForceRotate":null,"ExternalCAs":null},"EncryptionConfig":{"AutoLockManagers":null}}"#,
        );
        assert_eq!(sent, SwarmSpec::default());
    }

    #[test]
    fn invalid_swarm_specs_are_rejected() {
        let cases = [
            (r#"{"Name":"other"}"#, r#"swarm spec must be named "default""#),
            (
                r#"{"CAConfig":{"NodeCertExpiry":3599999999999}}"#,
                "minimum certificate expiry time is: 1h0m0s",
            ),
            (r#"{"CAConfig":{"NodeCertExpiry":-1}}"#, "minimum certificate expiry time is: 1h0m0s"),
            (
                r#"{"Dispatcher":{"HeartbeatPeriod":-1}}"#,
                "heartbeat time period cannot be a negative duration",
            ),
            (r#"{"Raft":{"ElectionTick":-3}}"#, "ElectionTick is out of range: -3"),
            (r#"{"Liveness":"moon"}"#, r#"invalid Liveness: "moon""#),
            (
                r#"{"CAConfig":{"ExternalCAs":[{"Protocol":"acme","URL":"https://ca"}]}}"#,
                r#"invalid protocol: "acme""#,
            ),
            (
                r#"{"CAConfig":{"ExternalCAs":[{"Protocol":"cfssl","URL":"http://ca"}]}}"#,
                r#"invalid external CA URL "http://ca": it must begin with https://"#,
            ),
            (
                r#"{"TaskDefaults":{"LogDriver":{"Name":"x"}}}"#,
                "a default log driver for tasks is not supported in this version yet",
            ),
        ];
        for (json, text) in cases {
            let error = cluster_spec_from_api(swarm_spec(json), ClusterSpec::default()).expect_err(json);
            assert_eq!(error.to_string(), text, "{json}");
        }
    }

    #[test]
    fn role_and_availability_ignore_case_but_are_required() {
        assert_eq!(role_from_api("MANAGER"), Ok(NodeRole::Manager));
        assert_eq!(role_from_api("").unwrap_err().to_string(), r#"invalid Role: """#);
        assert_eq!(availability_from_api("gone").unwrap_err().to_string(), r#"invalid Availability: "gone""#);
    }

    #[test]
    fn damaged_root_certificate_is_reported() {
        let none = || crate::object::sensitive::Sensitive::new(String::new());
        let authority = Authority::new("not a certificate".into(), none(), none(), none());
        let error = tls_info_to_api(&authority).expect_err("the certificate is invalid");
        assert!(error.to_string().starts_with("cannot read the cluster's root CA certificate: "), "{error}");
    }

    prop_compose! {
        fn any_cluster_spec()(
            labels in prop::collection::btree_map("[a-z]{1,4}", ".{0,4}", 0..4),
            task_history_limit: i64,
            snapshot_interval in 1u64..,
            snapshots_kept: u64,
            log_entries_for_slow_followers in 1u64..,
            election_tick in 1u32..,
            heartbeat_tick in 1u32..,
            heartbeat in 1..i64::MAX as u64,
            expiry in CERTIFICATE_EXPIRY_MIN.as_nanos() as u64..i64::MAX as u64,
            autolock_managers: bool,
            liveness in prop_oneof![
                Just(LivenessPreset::Local), Just(LivenessPreset::Lan), Just(LivenessPreset::Wan)
            ],
            urls in prop::collection::vec("https://[a-z]{1,8}", 0..3),
            options in prop::collection::btree_map("[a-z]{1,4}", ".{0,4}", 0..3),
            force_rotate: u64,
        ) -> ClusterSpec {
            ClusterSpec {
                name: "default".into(),
                labels: labels.into(),
                task_history_limit,
                snapshot_interval,
                snapshots_kept,
                log_entries_for_slow_followers,
                election_tick,
                heartbeat_tick,
                dispatcher_heartbeat: Duration::from_nanos(heartbeat),
                node_certificate_expiry: Duration::from_nanos(expiry),
                autolock_managers,
                liveness,
                external_authorities: urls
                    .into_iter()
                    .map(|url| ExternalAuthority {
                        url,
                        options: options.clone(),
                        certificate_pem: "root".into(),
                    })
                    .collect(),
                force_rotate,
                api_port: 2376,
            }
        }
    }

    proptest! {
        #[test]
        fn a_cluster_spec_survives_its_json(spec in any_cluster_spec()) {
            let json = serde_json::to_string(&cluster_spec_to_api(&spec)).unwrap();
            let read = cluster_spec_from_api(swarm_spec(&json), ClusterSpec::default());
            prop_assert_eq!(read, Ok(spec));
        }

        #[test]
        fn a_node_spec_survives_its_json(
            name in ".{0,8}",
            labels in prop::collection::btree_map(".{0,4}", ".{0,4}", 0..4),
            manager: bool,
            availability in 0usize..3,
        ) {
            let spec = NodeSpec {
                name,
                labels: labels.into(),
                role: if manager { NodeRole::Manager } else { NodeRole::Worker },
                availability:
                    [NodeAvailability::Active, NodeAvailability::Pause, NodeAvailability::Drain][availability],
            };
            let json = serde_json::to_string(&node_spec_to_api(&spec)).unwrap();
            let read = node_spec_from_api(serde_json::from_str(&json).unwrap());
            prop_assert_eq!(read, Ok(spec));
        }
    }
}
