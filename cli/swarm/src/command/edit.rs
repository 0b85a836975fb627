//! Updates of nodes, services and the cluster: reads an object's spec, edits it, and writes it back. If another client
//! has changed the object in the meantime, the update is repeated on the new version.

use serde_json::Value;

use super::cluster_flags::member_or_null;
use crate::client::{ApiClient, escape};

/// Maximum number of attempts of the CLI to change an object. An attempt fails if the object has changed since the CLI
/// has read it. The next attempt applies the same change to the new version.
const EDIT_ATTEMPTS_MAX: u32 = 4;

/// Result of an edit: whether the spec must be written back.
pub enum EditOutcome {
    /// The edit has changed the spec, so the spec must be written back.
    Changed,
    /// The spec already had the requested values, so nothing is written.
    Unchanged,
}

/// Updates the spec of the node `reference` with `edit`. Returns the node's ID, or `None` if `edit` changed nothing.
///
/// If another client has changed the node in the meantime, `edit` is called again with the new node and its spec.
pub async fn node(
    client: &ApiClient,
    reference: &str,
    edit: impl Fn(&Value, &mut Value) -> anyhow::Result<EditOutcome>,
) -> anyhow::Result<Option<String>> {
    let mut attempt = 1;
    loop {
        let node: Value = client.get(&format!("/nodes/{}", escape(reference))).await?;
        let mut spec = member_or_null(&node, &["Spec"]).clone();
        if let EditOutcome::Unchanged = edit(&node, &mut spec)? {
            return Ok(None);
        }
        let id = text(&node, &["ID"]).to_owned();
        let path = format!("/nodes/{}/update?version={}", escape(&id), version(&node));
        match client.post(&path, &spec).await {
            Ok(()) => return Ok(Some(id)),
            Err(error) if error.is_conflict() && attempt < EDIT_ATTEMPTS_MAX => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Additional parts of the request that writes an edited service spec.
#[derive(Clone, Debug, Default)]
pub struct ServiceWrite<'a> {
    /// Query parameters in addition to the service's version, for example `registryAuthFrom=spec`.
    pub query: &'a str,
    /// Credentials for the registry of the service's image, as the value of the header `X-Registry-Auth`.
    pub registry_auth: Option<&'a str>,
}

/// Updates the spec of the service `reference` with `edit`. Returns the service's ID, and the daemon's warnings and notes.
pub async fn service(
    client: &ApiClient,
    reference: &str,
    write: ServiceWrite<'_>,
    edit: impl Fn(&mut Value) -> anyhow::Result<()>,
) -> anyhow::Result<(String, Vec<String>)> {
    let mut attempt = 1;
    loop {
        let path = format!("/services/{}?insertDefaults=false", escape(reference));
        let service: Value = client.get(&path).await?;
        let mut spec = member_or_null(&service, &["Spec"]).clone();
        edit(&mut spec)?;
        let id = text(&service, &["ID"]).to_owned();
        let separator = if write.query.is_empty() { "" } else { "&" };
        let query = format!("{}{separator}version={}", write.query, version(&service));
        let path = format!("/services/{}/update?{query}", escape(&id));
        match client.post_with::<Value>(&path, &spec, write.registry_auth).await {
            Ok(answer) => return Ok((id, warnings(&answer))),
            Err(error) if error.is_conflict() && attempt < EDIT_ATTEMPTS_MAX => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the warnings and the notes in a response of the daemon.
pub fn warnings(answer: &Value) -> Vec<String> {
    let lists = ["Warnings", "Notes"].map(|key| member_or_null(answer, &[key]).as_array());
    lists.into_iter().flatten().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Selects the join tokens and keys that an update of the cluster rotates.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeysToRotate {
    pub worker_token: bool,
    pub manager_token: bool,
    pub unlock_key: bool,
}

/// Updates the cluster's spec with `edit`. Returns the cluster as it was before the update.
pub async fn cluster(
    client: &ApiClient,
    rotate: KeysToRotate,
    edit: impl Fn(&mut Value),
) -> anyhow::Result<Value> {
    let mut attempt = 1;
    loop {
        let cluster: Value = client.get("/swarm").await?;
        let mut spec = member_or_null(&cluster, &["Spec"]).clone();
        edit(&mut spec);
        let path = format!(
            "/swarm/update?rotateManagerToken={}&rotateManagerUnlockKey={}&rotateWorkerToken={}&version={}",
            rotate.manager_token,
            rotate.unlock_key,
            rotate.worker_token,
            version(&cluster)
        );
        match client.post(&path, &spec).await {
            Ok(()) => return Ok(cluster),
            Err(error) if error.is_conflict() && attempt < EDIT_ATTEMPTS_MAX => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the version of an object. An update must contain this version, so that the daemon can reject the update if
/// another client has changed the object in the meantime.
pub fn version(object: &Value) -> u64 {
    member_or_null(object, &["Version", "Index"]).as_u64().unwrap_or_default()
}

/// Returns the string at `path` in a JSON document, or an empty string if there is none.
pub fn text<'v>(value: &'v Value, path: &[&str]) -> &'v str {
    member_or_null(value, path).as_str().unwrap_or_default()
}
