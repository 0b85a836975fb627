//! Reads the networks from a request to create a container, and converts a request with networks of the cluster to a
//! request that the Docker Engine accepts. Pure.
//!
//! The engine does not know the networks of the cluster. A container on such networks is therefore connected to a local
//! Docker network of the node, and uses the node as its DNS server. Labels identify the container, so that the node can
//! assign its connections and DNS queries to the right cluster networks.

use model::object::container_networks::NAMESERVERS_LABEL;
use model::wire::attach::{AttachNetwork, AttachRequest};
use serde_json::{Map, Value, json};

use crate::host::ContainerAttachment;
use crate::http::error::ApiError;
use crate::http::members::member_at;

/// Returns the names of the networks that the request contains, without duplicates. Skips names that never refer to a
/// network of the cluster, such as `bridge`.
pub fn networks(body: &Value) -> Vec<String> {
    let mode = member_at(body, &["HostConfig", "NetworkMode"]).and_then(Value::as_str).unwrap_or_default();
    let endpoints = member_at(body, &["NetworkingConfig", "EndpointsConfig"]).and_then(Value::as_object);
    let endpoints = endpoints.into_iter().flatten().map(|(name, _)| name.as_str());
    let mut named: Vec<String> = Vec::new();
    for name in std::iter::once(mode).chain(endpoints) {
        let is_known = named.iter().any(|known| known == name);
        if !is_known && !is_default_network(name) {
            named.push(name.into());
        }
    }
    named
}

/// Returns `true` if the name refers to a default network of every Docker Engine, or to the network of another
/// container.
fn is_default_network(name: &str) -> bool {
    ["", "default", "bridge", "host", "none"].contains(&name) || name.starts_with("container:")
}

/// Creates the request to attach a container to networks of the cluster. `name` is the name of the container, or empty
/// if the engine generates it.
pub fn attach(body: &Value, name: &str, networks: &[String]) -> Result<AttachRequest, ApiError> {
    let name = name.trim_start_matches('/');
    let endpoints = member_at(body, &["NetworkingConfig", "EndpointsConfig"]);
    let wanted = networks.iter().map(|network| {
        attached_network(network, endpoints.and_then(|endpoints| endpoints.get(network)), name, body)
    });
    let networks = wanted.collect::<Result<_, _>>()?;
    let nameservers = string_list(member_at(body, &["HostConfig", "Dns"]));
    Ok(AttachRequest { container: name.into(), networks, nameservers, existing: None })
}

/// Converts Docker's settings of an endpoint. `name` is the name of the container, and `config` contains its hostname.
pub fn attached_network(
    network: &str,
    endpoint: Option<&Value>,
    name: &str,
    config: &Value,
) -> Result<AttachNetwork, ApiError> {
    let within = |path: &[&str]| string_list(endpoint.and_then(|endpoint| member_at(endpoint, path)));
    if ["IPv4Address", "IPv6Address"].iter().any(|address| !within(&["IPAMConfig", address]).is_empty()) {
        return Err(ApiError::invalid(format!(
            "cannot use a fixed address on cluster network {network}: remove --ip and --ip6"
        )));
    }
    let mut aliases = string_list(Some(&json!(name)));
    aliases.extend(within(&["Aliases"]).into_iter().filter(|alias| alias != name));
    let hostname = string_list(member_at(config, &["Hostname"])).pop();
    aliases.extend(hostname.filter(|hostname| !aliases.contains(hostname)));
    Ok(AttachNetwork { network: network.into(), aliases })
}

/// Returns the strings in a JSON value, which is either a string or a list of strings. Skips empty strings.
fn string_list(value: Option<&Value>) -> Vec<String> {
    let list = value.map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    list.into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Converts the client's request to the request that the engine receives: replaces the cluster networks and the DNS
/// server, and adds the labels of the attachment.
pub fn for_engine(mut body: Value, cluster_networks: &[String], attached: &ContainerAttachment) -> Value {
    let mode = member_at(&body, &["HostConfig", "NetworkMode"]).and_then(Value::as_str).unwrap_or_default();
    let has_local_mode = !["", "default"].contains(&mode) && cluster_networks.iter().all(|name| name != mode);
    let nameservers = member_at(&body, &["HostConfig", "Dns"]).unwrap_or(&Value::Null).to_string();
    let Some(members) = body.as_object_mut() else { return body };
    let endpoints = object(object(members, "NetworkingConfig"), "EndpointsConfig");
    endpoints.retain(|name, _| !cluster_networks.contains(name));
    if has_local_mode || !endpoints.is_empty() {
        endpoints.insert(attached.network.clone(), json!({}));
    } else {
        remove(members, "NetworkingConfig");
    }
    let host = object(members, "HostConfig");
    if !has_local_mode {
        remove(host, "NetworkMode");
        host.insert("NetworkMode".into(), json!(attached.network));
    }
    if let Some(resolver) = attached.resolver {
        remove(host, "Dns");
        host.insert("Dns".into(), json!([resolver]));
        object(members, "Labels").insert(NAMESERVERS_LABEL.into(), nameservers.into());
    }
    object(members, "Labels")
        .extend(attached.labels.iter().map(|(label, value)| (label.clone(), json!(value))));
    body
}

/// Removes the members with this name. Ignores the case of names.
fn remove(members: &mut Map<String, Value>, name: &str) {
    members.retain(|spelled, _| !spelled.eq_ignore_ascii_case(name));
}

/// Returns the object in the member `name`. Creates an empty object if the member is missing or has another type.
fn object<'a>(members: &'a mut Map<String, Value>, name: &str) -> &'a mut Map<String, Value> {
    let spelled = members.keys().find(|spelled| spelled.eq_ignore_ascii_case(name));
    let spelled = spelled.cloned().unwrap_or_else(|| name.into());
    let member = members.entry(spelled).or_insert(Value::Null);
    if !member.is_object() {
        *member = json!({});
    }
    member.as_object_mut().expect("replaced unless it is an object")
}

#[cfg(test)]
mod tests {
    use model::object::TaskId;

    use super::*;

    #[test]
    fn networks_are_read_from_both_members() {
        #[rustfmt::skip]
        let cases: [(Value, &[&str]); 8] = [
            (json!({}), &[]),
            (json!([1]), &[]),
            (json!({"HostConfig": null, "NetworkingConfig": null}), &[]),
            (json!({"HostConfig": {"NetworkMode": "default"}, "NetworkingConfig": {"EndpointsConfig": {}}}), &[]),
            (json!({"HostConfig": {"NetworkMode": "container:web"}}), &[]),
            (json!({"HostConfig": {"NetworkMode": "front"}}), &["front"]),
            (json!({"HostConfig": {"NetworkMode": "front"}, "NetworkingConfig": {"EndpointsConfig": {"back": null, "front": {}}}}), &["front", "back"]),
            (json!({"NetworkingConfig": {"EndpointsConfig": {"bridge": {}, "front": {}}}}), &["front"]),
        ];
        for (body, expected) in cases {
            assert_eq!(networks(&body), expected, "{body}");
        }
    }

    #[test]
    fn engine_request_uses_the_local_network() {
        let body = json!({
            "Image": "busybox",
            "Labels": {"own": "1"},
            "HostConfig": {"NetworkMode": "front", "Dns": ["1.1.1.1"], "AutoRemove": true},
            "NetworkingConfig": {"EndpointsConfig": {"front": {"Aliases": ["www", "web"]}}},
        });
        let asked = attach(&body, "/web", &["front".into()]).unwrap();
        let front = AttachNetwork { network: "front".into(), aliases: vec!["web".into(), "www".into()] };
        let expected = AttachRequest {
            container: "web".into(),
            networks: vec![front],
            nameservers: vec!["1.1.1.1".into()],
            existing: None,
        };
        assert_eq!(asked, expected);
        let mut attached = ContainerAttachment {
            task: TaskId(1),
            network: "swarm-n".into(),
            resolver: Some([172, 18, 0, 1].into()),
            labels: [("task".to_owned(), "t".to_owned())].into(),
        };
        let expected = json!({
            "Image": "busybox",
            "Labels": {"own": "1", "task": "t", NAMESERVERS_LABEL: r#"["1.1.1.1"]"#},
            "HostConfig": {"NetworkMode": "swarm-n", "Dns": ["172.18.0.1"], "AutoRemove": true},
        });
        assert_eq!(for_engine(body.clone(), &["front".into()], &attached), expected);
        attached.resolver = None;
        assert_eq!(for_engine(body, &["front".into()], &attached)["HostConfig"]["Dns"], json!(["1.1.1.1"]));
        let bare = for_engine(json!({"Labels": null}), &[], &attached);
        assert_eq!(bare, json!({"Labels": {"task": "t"}, "HostConfig": {"NetworkMode": "swarm-n"}}));
    }

    #[test]
    fn names_of_members_match_in_any_case() {
        let body = json!({
            "labels": {"Own": "1"},
            "hostconfig": {"networkMode": "front", "DNS": ["1.1.1.1"], "autoRemove": true},
            "networkingconfig": {"endpointsconfig": {"front": {"aliases": ["www"]}}},
        });
        assert_eq!(networks(&body), ["front"]);
        let asked = attach(&body, "web", &["front".into()]).unwrap();
        assert_eq!(asked.networks[0].aliases, ["web", "www"]);
        assert_eq!(asked.nameservers, ["1.1.1.1"]);
        let attached = ContainerAttachment {
            task: TaskId(1),
            network: "swarm-n".into(),
            resolver: Some([172, 18, 0, 1].into()),
            labels: [("task".to_owned(), "t".to_owned())].into(),
        };
        let expected = json!({
            "labels": {"Own": "1", "task": "t", NAMESERVERS_LABEL: r#"["1.1.1.1"]"#},
            "hostconfig": {"NetworkMode": "swarm-n", "Dns": ["172.18.0.1"], "autoRemove": true},
        });
        assert_eq!(for_engine(body, &["front".into()], &attached), expected);
    }

    #[test]
    fn networks_of_the_engine_stay_in_the_request() {
        let attached = ContainerAttachment {
            task: TaskId(1),
            network: "node".into(),
            resolver: None,
            labels: [].into(),
        };
        for (mode, expected) in [("local", "local"), ("front", "node")] {
            let body = json!({
                "HostConfig": {"NetworkMode": mode},
                "NetworkingConfig": {"EndpointsConfig": {"front": {}, "local": {"Aliases": ["db"]}}},
            });
            let sent = for_engine(body, &["front".into()], &attached);
            assert_eq!(sent["HostConfig"]["NetworkMode"], expected);
            assert_eq!(
                sent["NetworkingConfig"]["EndpointsConfig"],
                json!({"node": {}, "local": {"Aliases": ["db"]}})
            );
        }
    }

    #[test]
    fn fixed_addresses_are_rejected() {
        let body = json!({"NetworkingConfig": {"EndpointsConfig": {"front": {"IPAMConfig": {"IPv4Address": "10.0.1.9"}}}}});
        assert!(attach(&body, "", &["front".into()]).unwrap_err().message.contains("--ip"));
        let plain = attach(&json!({}), "", &["front".into()]).unwrap();
        assert!(plain.networks[0].aliases.is_empty());
    }
}
