//! The fields that the configuration of an uploaded image may have. Pure.
//!
//! Engines ignore the case of keys, so unknown keys are rejected. With the containerd store, one value of a wrong type breaks
//! the list of all images. With `container_config`, the classic builder could take an upload for a step of an admin's build.
#![expect(dead_code, reason = "parsing the fields is the check")]

use std::collections::BTreeMap;

use model::time::Timestamp;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The fields of the OCI image specification, and those that Docker adds.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UploadConfig {
    architecture: Option<String>,
    variant: Option<String>,
    os: Option<String>,
    #[serde(rename = "os.version")]
    os_version: Option<String>,
    author: Option<String>,
    comment: Option<String>,
    container: Option<String>,
    docker_version: Option<String>,
    #[serde(rename = "os.features")]
    os_features: Option<Vec<String>>,
    created: Option<CreationTime>,
    config: Option<UploadDefaults>,
    rootfs: Option<UploadLayers>,
    history: Option<Vec<BuildStep>>,
    #[serde(rename = "moby.buildkit.buildinfo.v1")]
    moby_buildkit_buildinfo_v1: Option<IgnoredAny>,
    #[serde(rename = "moby.buildkit.cache.v0")]
    moby_buildkit_cache_v0: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct UploadDefaults {
    hostname: Option<String>,
    domainname: Option<String>,
    user: Option<String>,
    image: Option<String>,
    working_dir: Option<String>,
    mac_address: Option<String>,
    stop_signal: Option<String>,
    attach_stdin: Option<bool>,
    attach_stdout: Option<bool>,
    attach_stderr: Option<bool>,
    tty: Option<bool>,
    open_stdin: Option<bool>,
    stdin_once: Option<bool>,
    args_escaped: Option<bool>,
    network_disabled: Option<bool>,
    env: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    on_build: Option<Vec<String>>,
    shell: Option<Vec<String>>,
    exposed_ports: Option<BTreeMap<String, BTreeMap<String, IgnoredAny>>>,
    volumes: Option<BTreeMap<String, BTreeMap<String, IgnoredAny>>>,
    labels: Option<BTreeMap<String, String>>,
    stop_timeout: Option<i32>,
    healthcheck: Option<UploadHealthCheck>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct UploadHealthCheck {
    test: Option<Vec<String>>,
    interval: Option<i64>,
    timeout: Option<i64>,
    start_period: Option<i64>,
    start_interval: Option<i64>,
    retries: Option<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UploadLayers {
    r#type: Option<String>,
    diff_ids: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct BuildStep {
    created: Option<CreationTime>,
    author: Option<String>,
    created_by: Option<String>,
    comment: Option<String>,
    empty_layer: Option<bool>,
}

#[derive(Deserialize)]
#[serde(try_from = "String")]
struct CreationTime;

impl TryFrom<String> for CreationTime {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        // Go, in which engines are written, accepts neither lowercase letters nor leap seconds.
        let is_strict = text.get(10..11) == Some("T") && !text.contains('z') && !text.contains(":60");
        let is_valid = text == "0001-01-01T00:00:00Z" || Timestamp::from_rfc3339(&text).is_some();
        if is_strict && is_valid { Ok(Self) } else { Err("invalid time") }
    }
}

/// Parses a configuration, only to check it.
pub fn check(config: &[u8]) -> serde_json::Result<()> {
    serde_json::from_slice::<UploadConfig>(config)?;
    // serde also accepts a list in the place of a struct, but engines do not.
    let value: serde_json::Value = serde_json::from_slice(config)?;
    let structs = [&value, &value["config"], &value["config"]["Healthcheck"], &value["rootfs"]];
    if structs.into_iter().chain(value["history"].as_array().into_iter().flatten()).any(|one| one.is_array())
    {
        return Err(serde::de::Error::custom("expected an object"));
    }
    Ok(())
}
