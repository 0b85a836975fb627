//! Resolves names in the options of a service with requests to the daemon: the IDs of secrets, configs and networks,
//! and the digest of the image.

use std::collections::BTreeMap;
use std::time::Duration;

use model::engine_api::image::CONFIGURATION_TYPE;
use model::engine_api::node::Platform;
use model::engine_api::service::ServiceSpec;
use model::object::similar_name;
use serde_json::{Value, json};

use super::flags::lists::RepeatableFlags;
use super::flags::merge::{ResolvedReference, ResolvedReferences};
use super::flags::removals::RemoveFlags;
use crate::client::{ApiClient, ClientError, escape};
use crate::command::edit::text;
use crate::output::note;
use crate::parse::filter::{FilterOption, with_filters};
use crate::parse::image;
use crate::parse::members::member_or_null;
use crate::parse::secret_reference::PayloadReference;
use crate::service_spec::{self, setting_error};

/// How long the CLI waits for a registry to resolve the digest of an image.
const IMAGE_LOOK_UP_TIME_MAX: Duration = Duration::from_secs(10);

pub async fn resolve(
    client: &ApiClient,
    items: &RepeatableFlags,
    removals: &RemoveFlags,
    credential_config: Option<&str>,
) -> anyhow::Result<ResolvedReferences> {
    let mut resolved = ResolvedReferences {
        secrets: find_references(client, "secret", &items.secrets).await?,
        configs: find_references(client, "config", &items.configs).await?,
        ..ResolvedReferences::default()
    };
    for network in &items.networks {
        resolved.networks.push(network_id(client, &network.target).await?);
    }
    for network in &removals.networks {
        resolved.networks_removed.push(network_id(client, network).await?);
    }
    if let Some(name) = credential_config {
        let reference = crate::parse::secret_reference::config(name).map_err(setting_error)?;
        resolved.credential_config = find_references(client, "config", &[reference]).await?.pop();
    }
    Ok(resolved)
}

async fn network_id(client: &ApiClient, reference: &str) -> Result<String, ClientError> {
    let network: Value = client.get(&format!("/networks/{}?scope=swarm", escape(reference))).await?;
    let id = text(&network, &["Id"]);
    Ok(if id.is_empty() { reference.into() } else { id.into() })
}

/// Finds the IDs of the referenced secrets or configs, with one request for all of them.
async fn find_references(
    client: &ApiClient,
    kind: &str,
    references: &[PayloadReference],
) -> anyhow::Result<Vec<ResolvedReference>> {
    if references.is_empty() {
        return Ok(Vec::new());
    }
    for (at, reference) in references.iter().enumerate() {
        if references[..at].iter().any(|other| other.target == reference.target) {
            let name = &reference.name;
            return Err(setting_error(format!("duplicate {kind} target for {name} not allowed")));
        }
    }
    let filters: Vec<FilterOption> = references
        .iter()
        .map(|reference| FilterOption { key: "name".into(), value: reference.name.clone() })
        .collect();
    let objects: Vec<Value> = client.get(&with_filters(&format!("/{kind}s"), &filters)).await?;
    // The daemon also returns objects whose names only start with a requested name. This map selects the exact names.
    let named: BTreeMap<&str, &Value> =
        objects.iter().map(|object| (text(object, &["Spec", "Name"]), object)).collect();
    let mut resolved = Vec::new();
    for reference in references {
        let Some(object) = named.get(reference.name.as_str()) else {
            return Err(not_found(client, kind, &reference.name).await);
        };
        let mut reference = reference.clone();
        // An option without a version selects the newest version. The spec must contain the number of this version,
        // because the daemon would otherwise keep the version that the service already uses.
        if reference.version == 0 {
            reference.version = member_or_null(object, &["VersionNumber"]).as_u64().unwrap_or_default();
        }
        resolved.push(ResolvedReference { reference, id: text(object, &["ID"]).into() });
    }
    Ok(resolved)
}

/// Returns the error for an unknown secret or config, with the existing name that the user could have meant.
async fn not_found(client: &ApiClient, kind: &str, name: &str) -> anyhow::Error {
    // Without the list of names, the error contains no suggestion.
    let existing: Vec<Value> = client.get(&format!("/{kind}s")).await.unwrap_or_default();
    let similar = similar_name(name, existing.iter().map(|object| text(object, &["Spec", "Name"])));
    let hint = similar.map_or_else(String::new, |similar| format!(" (did you mean {similar}?)"));
    setting_error(format!("{kind} not found: {name}{hint}"))
}

/// Image reference with its digest, and the platforms for which the image is available.
#[derive(Clone, Debug, PartialEq)]
pub struct PinnedImage {
    pub image: String,
    pub platforms: Vec<Value>,
    pub has_registry: bool,
}

/// Requests the digest and the platforms of an image from its registry, through the daemon. If they are not available,
/// prints the warning that nodes may run different versions of the image, and returns `None`.
pub async fn pin(
    client: &ApiClient,
    image: &str,
    registry_auth: Option<&str>,
) -> Result<Option<PinnedImage>, ClientError> {
    let pinned = find(client, image, registry_auth).await?;
    if pinned.is_none() {
        note(&digest_warning(image));
    }
    Ok(pinned)
}

/// Requests the digest and the platforms of an image from its registry, through the daemon. Returns `None` if they are
/// not available, for example because the registry does not respond.
pub async fn find(
    client: &ApiClient,
    image: &str,
    registry_auth: Option<&str>,
) -> Result<Option<PinnedImage>, ClientError> {
    let path = format!("/distribution/{}/json", escape_path(image));
    let answer =
        tokio::time::timeout(IMAGE_LOOK_UP_TIME_MAX, client.get_with::<Value>(&path, registry_auth)).await;
    match answer {
        Ok(Ok(found)) => Ok(pinned(image, &found)),
        // The daemon itself does not respond or denies access. The next requests would fail, too, so the command stops.
        Ok(Err(error @ (ClientError::Unreachable { .. } | ClientError::AccessDenied { .. }))) => Err(error),
        Ok(Err(_)) | Err(_) => Ok(None),
    }
}

fn pinned(image: &str, found: &Value) -> Option<PinnedImage> {
    let digest = text(found, &["Descriptor", "digest"]);
    let digest = if digest.is_empty() { text(found, &["Descriptor", "Digest"]) } else { digest };
    let image = image::parse(image).filter(|_| !digest.is_empty())?.pinned(digest);
    let mut platforms = Vec::new();
    for platform in member_or_null(found, &["Platforms"]).as_array().into_iter().flatten() {
        let word = |upper: &str, lower: &str| match text(platform, &[upper]) {
            "" => text(platform, &[lower]),
            word => word,
        };
        let architecture = word("Architecture", "architecture");
        let os = word("OS", "os");
        // Attestations and signatures are listed as unknown platforms. No node can run them.
        if architecture == "unknown" || os == "unknown" {
            continue;
        }
        // Omits the architecture `arm`, because the scheduler could not compare it: nodes report `armv7l`, but images
        // are labelled `arm`.
        let architecture = if architecture.eq_ignore_ascii_case("arm") { "" } else { architecture };
        let mut shown = json!({"OS": os});
        if !architecture.is_empty() {
            shown["Architecture"] = architecture.into();
        }
        if !platforms.contains(&shown) {
            platforms.push(shown);
        }
    }
    let has_registry = found["Descriptor"]["mediaType"] != CONFIGURATION_TYPE;
    Some(PinnedImage { image, platforms, has_registry })
}

/// Sets the image and its platforms in a service spec.
pub fn put_pinned(spec: &mut ServiceSpec, pinned: &PinnedImage) {
    service_spec::container(spec).image.clone_from(&pinned.image);
    if !pinned.platforms.is_empty() {
        let platform = |shown: &Value| Platform {
            architecture: text(shown, &["Architecture"]).into(),
            os: text(shown, &["OS"]).into(),
        };
        spec.task_template.placement.get_or_insert_default().platforms =
            pinned.platforms.iter().map(platform).collect();
    }
}

fn digest_warning(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will access {image} \
         independently,\npossibly leading to different nodes running different\nversions of the image.\n"
    )
}

/// Percent-encodes an image reference for a URL path. The slashes in the reference are kept.
fn escape_path(image: &str) -> String {
    image.split('/').map(escape).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_pinned_to_its_digest_and_platforms() {
        let digest = format!("sha256:{}", "0".repeat(64));
        let found = json!({
            "Descriptor": {"mediaType": "x", "digest": digest, "size": 1},
            "Platforms": [
                {"architecture": "amd64", "os": "linux"}, {"architecture": "arm", "os": "linux", "variant": "v7"},
                {"architecture": "arm", "os": "linux", "variant": "v5"}, {"architecture": "unknown", "os": "unknown"},
            ],
        });
        let expected = PinnedImage {
            has_registry: true,
            image: format!("nginx:1@{digest}"),
            platforms: vec![json!({"Architecture": "amd64", "OS": "linux"}), json!({"OS": "linux"})],
        };
        assert_eq!(pinned("nginx:1", &found), Some(expected));
        for wrong in [json!({}), json!([]), json!({"Descriptor": {"digest": 1}})] {
            assert_eq!(pinned("nginx:1", &wrong), None, "{wrong}");
        }
        assert_eq!(escape_path("r:5000/a b:1"), "r%3A5000/a%20b%3A1");
    }
}
