//! Image references, and the names under which the engine knows an image.

use bollard::models::ImageInspect;
use bollard::query_parameters::InspectImageOptions;
use model::limits::ENGINE_CALL_TIME_MAX;
use model::object::image::{ImageDigest, parse_digest, parse_hex};

use crate::runtime::docker::engine::{EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};

/// An image that is identified by a digest. Its content therefore never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedImage {
    /// The name and the tag, such as `shop:1`. Empty if the reference only consists of the digest.
    pub name: String,
    /// Digest of a registry's manifest, or the ID of an image without a registry.
    pub digest: ImageDigest,
}

impl PinnedImage {
    /// Parses a reference such as `shop:1@sha256:…`, or an image ID with or without `sha256:`. Returns `None` for all
    /// other references.
    pub fn parse(image: &str) -> Option<Self> {
        let (name, digest) = image.split_once('@').unwrap_or(("", image));
        let digest = parse_digest(digest).or_else(|| parse_hex(image))?;
        Some(Self { name: name.into(), digest })
    }

    /// Returns the repository and the tag, or `None` if the reference contains no tag.
    pub fn tag(&self) -> Option<(&str, &str)> {
        let (repository, tag) = self.name.rsplit_once(':')?;
        (!tag.contains('/')).then_some((repository, tag))
    }
}

/// How to create a container of an image.
#[derive(Clone, Debug)]
pub struct LocalImage {
    /// Name or ID of the image in the engine of this node.
    pub name: String,
    /// Expected ID of the image, if `name` could refer to another image in the meantime.
    pub id: Option<String>,
}

/// An image in the engine of this node.
pub struct FoundImage {
    /// Name or ID under which the engine has found the image.
    pub name: String,
    pub image: ImageInspect,
}

/// Returns the description of an image, or `None` if the engine does not have the image.
pub async fn find_image(engine: &EngineClient, name: &str) -> Result<Option<ImageInspect>, EngineCallError> {
    let found = engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
        client.inspect_image(name, None::<InspectImageOptions>).await
    });
    match found.await {
        Ok(image) => Ok(Some(image)),
        Err(error) if error.has_status(NOT_FOUND) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns `true` if the image reference has neither a tag nor a digest. A colon before the last slash belongs to the
/// port of the registry.
pub fn is_name_only(image: &str) -> bool {
    let last = image.rsplit('/').next().unwrap_or_default();
    !image.contains('@') && !last.contains(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_references_are_classified() {
        let id = "0a".repeat(32);
        #[rustfmt::skip]
        let cases = [ // image reference, name if it is pinned, its tag, is a name only
            ("nginx".to_string(), None, None, true),
            ("nginx:1.27".into(), None, None, false),
            ("localhost:5000/nginx".into(), None, None, true),
            ("localhost:5000/nginx:1".into(), None, None, false),
            (format!("nginx@sha256:{id}"), Some("nginx"), None, false),
            (format!("nginx:1@sha256:{id}"), Some("nginx:1"), Some(("nginx", "1")), false),
            (format!("r:5000/a/b@sha256:{id}"), Some("r:5000/a/b"), None, false),
            (format!("r:5000/a/b:1@sha256:{id}"), Some("r:5000/a/b:1"), Some(("r:5000/a/b", "1")), false),
            (format!("sha256:{id}"), Some(""), None, false),
            (id.clone(), Some(""), None, true),
            (format!("nginx@{id}"), None, None, false),
            ("nginx@sha256:0a".into(), None, None, false),
            (String::new(), None, None, true),
        ];
        for (image, name, tag, is_name) in cases {
            let pinned = PinnedImage::parse(&image);
            assert_eq!(pinned.as_ref().map(|pinned| pinned.name.as_str()), name, "{image}");
            assert_eq!(pinned.as_ref().and_then(PinnedImage::tag), tag, "{image}");
            assert!(pinned.is_none_or(|pinned| pinned.digest == [10; 32]), "{image}");
            assert_eq!(is_name_only(&image), is_name, "{image}");
        }
    }
}
