//! Removes private values from responses of the API, before they are added to a diagnostics archive. Pure.
//!
//! The API does not return secrets, but users often put passwords into other settings: environment variables, command
//! lines, labels, and options of log and volume drivers.

use serde_json::Value;

/// Names of the JSON members whose strings are replaced, at any depth of a document.
const HIDDEN: [&str; 10] = [
    "Args",
    "Command",
    "CredentialSpec",
    "Env",
    "HttpProxy",
    "HttpsProxy",
    "Labels",
    "Options",
    "PreStop",
    "Test",
];
const PLACEHOLDER: &str = "(hidden)";

/// Replaces the strings in all members that `HIDDEN` lists with a placeholder.
pub fn hide(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(members) => {
            for (name, member) in members {
                if HIDDEN.contains(&name.as_str()) { replace_strings(name, member) } else { hide(member) }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Replaces all strings in `value`, the value of the JSON member `of`. Keeps the names of environment variables, labels
/// and options. Labels that start with `swarm.` also keep their values, because they contain settings of the cluster,
/// such as the addresses of published ports.
fn replace_strings(of: &str, value: &mut Value) {
    match value {
        Value::String(text) => {
            *text = match text.split_once('=') {
                Some((name, _)) if of == "Env" => format!("{name}={PLACEHOLDER}"),
                _ => PLACEHOLDER.into(),
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| replace_strings(of, item)),
        Value::Object(members) => {
            let others = members.iter_mut().filter(|(name, _)| !name.starts_with("swarm."));
            others.for_each(|(_, member)| replace_strings(of, member));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hide_keeps_names_and_replaces_values() {
        let mut service = json!([{ "Spec": {
            "Name": "web",
            "Labels": { "auth.users": "admin:x", "swarm.balance": "local" },
            "TaskTemplate": { "ContainerSpec": {
                "Image": "nginx:1", "Env": ["PASSWORD=a=b", "UNSET"], "Args": ["--token", "--key=c2VjcmV0=="],
                "Mounts": [{ "VolumeOptions": { "DriverConfig": { "Name": "nfs", "Options": { "o": "password=x" } } } }],
            } },
        } }]);
        hide(&mut service);
        let expected = json!([{ "Spec": {
            "Name": "web",
            "Labels": { "auth.users": "(hidden)", "swarm.balance": "local" },
            "TaskTemplate": { "ContainerSpec": {
                "Image": "nginx:1", "Env": ["PASSWORD=(hidden)", "(hidden)"], "Args": ["(hidden)", "(hidden)"],
                "Mounts": [{ "VolumeOptions": { "DriverConfig": { "Name": "nfs", "Options": { "o": "(hidden)" } } } }],
            } },
        } }]);
        assert_eq!(service, expected);
    }
}
