//! Compares the conversion with `docker stack deploy`.
//!
//! The JSON files in `docker` contain the requests that version 28.2 of Docker's client sends for the Compose files
//! next to them, with the option `--resolve-image never`. The IDs of secrets and configs are omitted, because the
//! manager sets them.

use model::engine_api::stack::StackDeployRequest;
use serde_json::Value;

use super::convert::TestFiles;

#[test]
fn specs_are_those_that_docker_sends() {
    let files = TestFiles::new(include_str!(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/samples/docker-stack/equal.yaml"
    )))
    .with("password.txt", "hunter2")
    .with("app.conf", "a=1")
    .with("web.env", "FROM_FILE=1\n");
    let converted = files.convert("shop").unwrap_or_else(|error| panic!("{error}")).request;
    let sent: StackDeployRequest = serde_json::from_str(include_str!(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/samples/docker-stack/equal.json"
    )))
    .expect("valid request");
    for (converted, sent) in converted.services.iter().zip(&sent.services) {
        assert_eq!(converted, sent);
    }
    assert_eq!(converted, sent);
}

/// Members in which the specs differ from those of Docker, and the reasons.
#[rustfmt::skip]
const DIFFERENCES: [(&str, &str); 17] = [
    ("/0/Spec/Labels/swarm.after",        "Docker ignores `depends_on`"),
    ("/0/Spec/Labels/swarm.host-ip.8080", "Docker ignores the address, and publishes the port on all addresses"),
    ("/0/Spec/TaskTemplate/ContainerSpec/CgroupParent", "Docker ignores the key"),
    ("/0/Spec/TaskTemplate/ContainerSpec/Devices",      "Docker ignores the key"),
    ("/0/Spec/TaskTemplate/ContainerSpec/Env/0",        "Docker keeps quotes in environment files"),
    ("/0/Spec/TaskTemplate/ContainerSpec/Env/1",        "Docker replaces empty values by variables of the client"),
    ("/0/Spec/TaskTemplate/ContainerSpec/Mounts",       "Docker ignores `tmpfs`, and `nocopy` of a volume without a name"),
    ("/0/Spec/TaskTemplate/ContainerSpec/OomScoreAdj",  "Docker loses the value"),
    ("/0/Spec/TaskTemplate/ContainerSpec/Privileged",   "Docker ignores the key"),
    ("/0/Spec/TaskTemplate/ContainerSpec/SecurityOpt",  "Docker ignores the key"),
    ("/0/Spec/TaskTemplate/ContainerSpec/ShmSize",      "Docker ignores the key"),
    ("/0/Spec/TaskTemplate/Networks/0/Aliases", "Docker ignores `container_name`"),
    ("/0/Spec/TaskTemplate/RestartPolicy",      "Docker restarts tasks although `restart` is `no`"),
    ("/1/Spec/Name",                            "the cluster rejects names with dots"),
    ("/1/Spec/TaskTemplate/Networks/0/Aliases", "Docker ignores `links`"),
    ("/2/Spec/TaskTemplate/Networks/0/Aliases", "the network of the node has no aliases"),
    ("/2/Spec/TaskTemplate/Networks/0/Target",  "Docker ignores `network_mode`"),
];

#[test]
fn differences_from_docker_have_reasons() {
    let files = TestFiles::new(include_str!(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/samples/docker-stack/different.yaml"
    )))
    .with("quoted.env", "QUOTED='a b'\n");
    let sent: StackDeployRequest = serde_json::from_str(include_str!(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/samples/docker-stack/different.json"
    )))
    .expect("valid request");
    let sent = serde_json::to_value(sent).expect("valid JSON");
    let mut found = Vec::new();
    add_differences(&files.request()["Services"], &sent["Services"], String::new(), &mut found);
    assert_eq!(found, DIFFERENCES.map(|(member, _)| member));
}

/// Adds the paths of the members in which two JSON values differ.
fn add_differences(left: &Value, right: &Value, path: String, found: &mut Vec<String>) {
    match (left, right) {
        (Value::Object(left), Value::Object(right)) => {
            let mut keys: Vec<&String> = left.keys().chain(right.keys()).collect();
            keys.sort();
            keys.dedup();
            for key in keys {
                let member = |map: &serde_json::Map<String, Value>| map.get(key).cloned().unwrap_or_default();
                add_differences(&member(left), &member(right), format!("{path}/{key}"), found);
            }
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                add_differences(left, right, format!("{path}/{index}"), found);
            }
        }
        _ if left == right => {}
        _ => found.push(path),
    }
}
