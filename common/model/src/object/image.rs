//! Digests that identify an image in all Docker Engines.
//!
//! The ID of an image depends on the image store of the engine: the classic store uses the digest of the image's
//! configuration, and the containerd store the digest of its manifest, or of the index that lists its manifests.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::TaskSpec;
use super::registry::{DOCKER_HUB, split_registry, without_tag};
use crate::identity::token::to_hex;

/// SHA-256 digest without the prefix `sha256:`. Identifies an image, or a layer together with all layers below it (its
/// *chain ID*).
pub type ImageDigest = [u8; 32];

/// Repository of the tags with which nodes protect images without a name from `docker image prune`.
pub const PROTECTED_REPOSITORY: &str = "swarm-keep";

/// What an image contains, as the Docker Engine of a manager has reported it. Nodes check images from other nodes
/// against this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageContent {
    /// Digest of the configuration, which contains the digests of all layers. It is the same in all image stores.
    pub config: ImageDigest,
    /// Digest of the manifest or index. `None` if the manager's engine uses the classic image store, which does not keep
    /// it.
    pub manifest: Option<ImageDigest>,
    /// Maximum size of all files in the layers.
    pub unpacked_bytes: u64,
}

impl ImageContent {
    /// Returns the ID of the image in the engine that has reported this content.
    pub fn id(&self) -> ImageDigest {
        self.manifest.unwrap_or(self.config)
    }
}

impl TaskSpec {
    /// Returns the image reference that nodes use. If the client has sent a reference without a digest, and a manager
    /// has pinned the image, adds the ID of the image: `shop:1` becomes `shop:1@sha256:…`.
    pub fn image_reference(&self) -> Cow<'_, str> {
        let image = &self.container.image;
        match &self.image_content {
            Some(content) if !image.contains('@') => {
                format!("{image}@{}", format_digest(&content.id())).into()
            }
            Some(_) | None => image.into(),
        }
    }
}

/// Returns the text by which nodes and managers compare references to images: the digest if the reference has one, and
/// otherwise the name as the engine lists it, such as `nginx:latest`.
pub fn image_key(reference: &str) -> String {
    if let Some(digest) = digest_of(reference).or(parse_digest(reference)).or(parse_hex(reference)) {
        return format_digest(&digest);
    }
    let name = match split_registry(reference) {
        (DOCKER_HUB, path) => path.strip_prefix("library/").unwrap_or(path),
        _ => reference,
    };
    if without_tag(name) == name { format!("{name}:latest") } else { name.into() }
}

/// Formats a digest as the engine does: `sha256:` and 64 digits.
pub fn format_digest(digest: &ImageDigest) -> String {
    format!("sha256:{}", to_hex(digest))
}

/// Parses a digest with the prefix `sha256:`.
pub fn parse_digest(text: &str) -> Option<ImageDigest> {
    text.strip_prefix("sha256:").and_then(parse_hex)
}

/// Parses 64 lowercase hexadecimal digits.
pub fn parse_hex(text: &str) -> Option<ImageDigest> {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    if text.len() != 64 || !text.bytes().all(is_digit) {
        return None;
    }
    let mut digest = [0; 32];
    for (index, byte) in digest.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok()?;
    }
    Some(digest)
}

/// Returns the digest in a reference such as `shop:1@sha256:…`, or `None` if it contains no valid SHA-256 digest.
pub fn digest_of(image: &str) -> Option<ImageDigest> {
    parse_digest(image.split_once('@')?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_reference_have_the_same_key() {
        let (digits, digest) = ("ab".repeat(32), format_digest(&[0xab; 32]));
        #[rustfmt::skip]
        let cases = [
            ("nginx",                        "nginx:latest"),
            ("docker.io/library/nginx:1",    "nginx:1"),
            ("index.docker.io/team/shop",    "team/shop:latest"),
            ("registry:5000/library/shop",   "registry:5000/library/shop:latest"),
            (&format!("shop:1@{digest}"),    &digest),
            (&digest,                        &digest),
            (&digits,                        &digest),
        ];
        for (reference, key) in cases {
            assert_eq!(image_key(reference), key);
        }
    }

    #[test]
    fn digests_are_parsed() {
        let hex = "0a".repeat(32);
        assert_eq!(parse_digest(&format!("sha256:{hex}")), Some([10; 32]));
        assert_eq!(format_digest(&[10; 32]), format!("sha256:{hex}"));
        assert_eq!(digest_of(&format!("r:5000/shop:1@sha256:{hex}")), Some([10; 32]));
        for invalid in [
            "",
            &hex,
            "sha256:",
            "sha256:0a",
            "sha512:0a",
            &format!("sha256:{}", hex.to_uppercase()),
            &format!("sha256:{}é", &hex[2..]),
        ] {
            assert_eq!(parse_digest(invalid), None, "{invalid}");
            assert_eq!(digest_of(&format!("shop@{invalid}")), None, "{invalid}");
        }
        assert_eq!(digest_of("shop:1"), None);
    }

    #[test]
    fn nodes_use_the_pinned_image() {
        let digest = format_digest(&[1; 32]);
        let (classic, containerd) = (None, Some([1; 32]));
        #[rustfmt::skip]
        let cases = [ // image in the spec, digests of configuration and manifest, reference for nodes
            ("shop:1",               None,                        "shop:1".into()),
            ("shop:1",               Some(([1; 32], classic)),    format!("shop:1@{digest}")),
            ("shop:1",               Some(([2; 32], containerd)), format!("shop:1@{digest}")),
            ("shop:1@sha256:ab",     Some(([1; 32], classic)),    "shop:1@sha256:ab".into()),
        ];
        for (image, content, expected) in cases {
            let mut task = TaskSpec::default();
            task.container.image = image.into();
            task.image_content =
                content.map(|(config, manifest)| ImageContent { config, manifest, unpacked_bytes: 1 });
            assert_eq!(task.image_reference(), expected, "{image} {content:?}");
        }
    }
}
