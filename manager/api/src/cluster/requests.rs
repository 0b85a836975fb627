//! Validates the requests `POST /swarm/init` and `POST /swarm/join`, and replaces empty values by defaults. Pure.

use control::services::start::allocate::check_not_reserved;
use model::engine_api::convert::{availability_from_api, cluster_spec_from_api};
use model::engine_api::swarm::{InitRequest, JoinRequest};
use model::object::cidr::{Cidr, InvalidCidr};
use model::object::sensitive::Sensitive;
use model::object::{ClusterSpec, NodeAvailability};
use model::policy::check::check_labels;
use model::policy::table::LabelledObject;

use crate::host::{InitOptions, JoinOptions};
use crate::http::error::ApiError;
use crate::http::request::shortened;

const SUBNET_SIZE: u32 = 24;
const SUBNET_SIZE_MAX: u32 = 29;
const ADDRESS_POOL: &str = "10.0.0.0/8";
const DATA_PATH_PORT: u32 = 4789;

pub fn validate_init(request: InitRequest) -> Result<InitOptions, ApiError> {
    let ca = &request.spec.ca_config;
    if !ca.signing_ca_cert.is_empty() || !ca.signing_ca_key.is_empty() {
        return Err(model::engine_api::convert::ConvertError::Unsupported {
            what: "initialization with a custom CA (rotate the CA afterwards)",
        }
        .into());
    }
    let mut spec = cluster_spec_from_api(request.spec, ClusterSpec::default())?;
    check_unused_settings(&spec)?;
    check_labels(LabelledObject::Cluster, &spec.labels)
        .map_err(|error| ApiError::invalid(error.to_string()))?;
    spec.autolock_managers |= request.auto_lock_managers;
    if !matches!(request.data_path_port, 0 | DATA_PATH_PORT) {
        return Err(ApiError::invalid(format!(
            "cannot use the data path port {}: all traffic between nodes uses the port of --listen-addr. Omit --data-path-port",
            request.data_path_port
        )));
    }
    let subnet_size = if request.subnet_size == 0 { SUBNET_SIZE } else { request.subnet_size };
    Ok(InitOptions {
        listen_addr: request.listen_addr,
        advertise_addr: request.advertise_addr,
        data_path_addr: request.data_path_addr,
        data_path_port: DATA_PATH_PORT,
        address_pools: address_pools(request.default_addr_pool, subnet_size)?,
        subnet_size,
        force_new_cluster: request.force_new_cluster,
        spec,
        availability: availability(&request.availability)?,
    })
}

/// Refuses other values than the defaults for Docker's settings that nothing reads. The responses cannot contain warnings.
pub fn check_unused_settings(spec: &ClusterSpec) -> Result<(), ApiError> {
    let default = ClusterSpec::default();
    let settings = [
        (spec.dispatcher_heartbeat != default.dispatcher_heartbeat, "heartbeat period of the dispatcher"),
        (spec.election_tick != default.election_tick, "election tick"),
        (spec.heartbeat_tick != default.heartbeat_tick, "heartbeat tick"),
    ];
    match settings.into_iter().find(|(is_changed, _)| *is_changed) {
        Some((_, name)) => Err(ApiError::invalid(format!(
            "cannot change the {name}, because it has no effect. Control the detection of failures with --liveness"
        ))),
        None => Ok(()),
    }
}

/// Refuses settings in a request with `force_new_cluster`, because the cluster keeps its previous settings.
pub fn check_forced_init(init: &InitOptions) -> Result<(), ApiError> {
    let has_defaults = init.spec == ClusterSpec::default()
        && init.address_pools == [ADDRESS_POOL]
        && init.subnet_size == SUBNET_SIZE
        && init.availability == NodeAvailability::default();
    if has_defaults {
        return Ok(());
    }
    Err(ApiError::invalid(
        "--force-new-cluster keeps the settings of the cluster and of this node. Omit them, and run `swarm update` or \
         `swarm node update` afterwards",
    ))
}

pub fn validate_join(request: JoinRequest) -> Result<JoinOptions, ApiError> {
    let remote_addrs: Vec<String> =
        request.remote_addrs.into_iter().filter(|addr| !addr.trim().is_empty()).collect();
    if remote_addrs.is_empty() {
        return Err(ApiError::invalid("at least 1 RemoteAddr is required to join"));
    }
    if request.join_token.is_empty() {
        return Err(ApiError::invalid("invalid join token"));
    }
    Ok(JoinOptions {
        listen_addr: request.listen_addr,
        advertise_addr: request.advertise_addr,
        data_path_addr: request.data_path_addr,
        remote_addrs,
        token: Sensitive::new(request.join_token),
        availability: availability(&request.availability)?,
    })
}

/// Parses the availability of a new node. Docker's clients can send an empty text, which means `active`.
fn availability(word: &str) -> Result<NodeAvailability, ApiError> {
    if word.is_empty() { Ok(NodeAvailability::default()) } else { Ok(availability_from_api(word)?) }
}

fn address_pools(pools: Vec<String>, subnet_size: u32) -> Result<Vec<String>, ApiError> {
    if pools.is_empty() {
        // Use the default pool, but check `subnet_size` against it: the Docker CLI sends a subnet size even if the user
        // has specified no address pool.
        return address_pools(vec![ADDRESS_POOL.into()], subnet_size);
    }
    if subnet_size > SUBNET_SIZE_MAX {
        return Err(ApiError::invalid(format!("subnet size is out of range: {subnet_size}")));
    }
    let mut read: Vec<(String, Cidr)> = Vec::new();
    for text in pools.iter().map(|pool| pool.trim()) {
        let pool = parse_pool(text).map_err(|reason| {
            ApiError::invalid(format!("invalid base pool {}: {reason}", shortened(text)))
        })?;
        if subnet_size < u32::from(pool.length()) {
            return Err(ApiError::invalid(format!(
                "invalid CIDR: {text:?}. Subnet size is too small for pool: {subnet_size}"
            )));
        }
        check_not_reserved(pool).map_err(|error| ApiError::invalid(error.to_string()))?;
        if let Some((other, _)) = read.iter().find(|(_, other)| other.overlaps(&pool)) {
            return Err(ApiError::invalid(format!("address pools {other} and {text} overlap")));
        }
        read.push((text.into(), pool));
    }
    Ok(read.into_iter().map(|(text, _)| text).collect())
}

/// Parses an address pool, from which networks get their subnets. As in Docker, bits after the prefix are ignored:
/// `10.1.2.3/8` means `10.0.0.0/8`.
fn parse_pool(text: &str) -> Result<Cidr, InvalidCidr> {
    match text.parse() {
        Err(InvalidCidr::HostBits(pool)) => Ok(pool),
        parsed => parsed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn init_of(json: &str) -> Result<InitOptions, String> {
        validate_init(serde_json::from_str(json).expect("valid JSON")).map_err(|error| error.message)
    }

    #[test]
    fn empty_members_get_defaults() {
        let made = init_of(
            r#"{"ListenAddr":"0.0.0.0:2377","Availability":"","DefaultAddrPool":[],"SubnetSize":24,"DataPathPort":4789}"#,
        )
        .expect("the Docker CLI sends this request");
        assert_eq!(made.address_pools, [ADDRESS_POOL]);
        assert_eq!((made.subnet_size, made.data_path_port), (24, 4789));
        assert_eq!((made.availability, made.spec), (NodeAvailability::Active, ClusterSpec::default()));
    }

    #[test]
    fn invalid_init_requests_are_rejected() {
        #[rustfmt::skip]
        let cases = [ // request, error message
            (
                r#"{"DataPathPort":7789}"#,
                "cannot use the data path port 7789: all traffic between nodes uses the port of --listen-addr. Omit --data-path-port",
            ),
            (r#"{"SubnetSize":30}"#,      "subnet size is out of range: 30"),
            (r#"{"SubnetSize":7}"#,       "invalid CIDR: \"10.0.0.0/8\". Subnet size is too small for pool: 7"),
            (r#"{"DefaultAddrPool":["10.0.0.0/25"]}"#, "invalid CIDR: \"10.0.0.0/25\". Subnet size is too small for pool: 24"),
            (r#"{"DefaultAddrPool":["10.0.0.0"]}"#,    "invalid base pool 10.0.0.0: expected address/length"),
            (r#"{"DefaultAddrPool":["10.0.0.0/33"]}"#, "invalid base pool 10.0.0.0/33: the length is too large"),
            (r#"{"DefaultAddrPool":["x/8"]}"#,         "invalid base pool x/8: the address is invalid"),
            (r#"{"DefaultAddrPool":["10.0.0.0/8","10.1.0.0/16"]}"#, "address pools 10.0.0.0/8 and 10.1.0.0/16 overlap"),
            (
                r#"{"DefaultAddrPool":["127.0.0.0/8"]}"#,
                "subnet 127.0.0.0/8 overlaps with 127.0.0.0/8, which is reserved for loopback addresses: use a private subnet, for example in 10.0.0.0/8",
            ),
            (r#"{"Availability":"gone"}"#,             "invalid Availability: \"gone\""),
        ];
        for (json, sentence) in cases {
            assert_eq!(init_of(json), Err(sentence.to_string()), "{json}");
        }
        for json in
            [r#"{"AutoLockManagers":true}"#, r#"{"Spec":{"EncryptionConfig":{"AutoLockManagers":true}}}"#]
        {
            assert!(init_of(json).expect("both members enable autolock").spec.autolock_managers, "{json}");
        }
        let apart =
            init_of(r#"{"DefaultAddrPool":[" 10.0.0.0/16 ","10.1.0.0/16","fd00::/20"],"SubnetSize":28}"#);
        assert_eq!(apart.expect("no overlap").address_pools, ["10.0.0.0/16", "10.1.0.0/16", "fd00::/20"]);
    }

    #[test]
    fn unused_settings_must_have_their_defaults() {
        #[rustfmt::skip]
        let cases = [ // spec, refused setting
            (r#"{"Dispatcher":{"HeartbeatPeriod":5000000000}}"#,  None),
            (r#"{"Raft":{"ElectionTick":10,"HeartbeatTick":1}}"#, None),
            (r#"{"Dispatcher":{"HeartbeatPeriod":9000000000}}"#,  Some("heartbeat period")),
            (r#"{"Raft":{"ElectionTick":20}}"#,                   Some("election tick")),
            (r#"{"Raft":{"HeartbeatTick":2}}"#,                   Some("heartbeat tick")),
        ];
        for (spec, refused) in cases {
            let error = init_of(&format!(r#"{{"Spec":{spec}}}"#)).err();
            assert_eq!(error.is_some(), refused.is_some(), "{spec}");
            assert!(error.unwrap_or_default().contains(refused.unwrap_or_default()), "{spec}");
        }
    }

    #[test]
    fn force_new_cluster_accepts_no_settings() {
        #[rustfmt::skip]
        let cases = [
            (r#"{"AdvertiseAddr":"eth0","SubnetSize":24,"Availability":"active"}"#, true),
            (r#"{"AutoLockManagers":true}"#,                                        false),
            (r#"{"DefaultAddrPool":["10.0.0.0/16"]}"#,                              false),
            (r#"{"SubnetSize":26}"#,                                                false),
            (r#"{"Availability":"drain"}"#,                                         false),
        ];
        for (json, is_accepted) in cases {
            assert_eq!(check_forced_init(&init_of(json).expect("valid")).is_ok(), is_accepted, "{json}");
        }
    }

    #[test]
    fn join_requires_an_address_and_a_token() {
        let join_of = |json| {
            validate_join(serde_json::from_str(json).expect("valid JSON")).map_err(|error| error.message)
        };
        assert_eq!(
            join_of(r#"{"RemoteAddrs":[""],"JoinToken":"t"}"#),
            Err("at least 1 RemoteAddr is required to join".into())
        );
        assert_eq!(join_of(r#"{"RemoteAddrs":["a:1"]}"#), Err("invalid join token".into()));
        let made =
            join_of(r#"{"RemoteAddrs":["a:1"],"JoinToken":"t","Availability":"drain"}"#).expect("valid");
        assert_eq!((made.availability, made.token.reveal()), (NodeAvailability::Drain, "t"));
    }
}
