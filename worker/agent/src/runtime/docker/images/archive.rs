//! Decides what happens to each entry of an image archive, so that the copied archive contains one image without names,
//! and only the layers that the receiver needs.
//!
//! Pure. Both the sender and the receiver of an image apply these rules. The receiver must not rely on the sender:
//! without the rules, an archive could replace a tag such as `nginx:latest` on the receiving node.
//!
//! ```text
//! containerd image store            classic image store        classic image store, before Docker 25
//! blobs/sha256/DIGEST               blobs/sha256/DIGEST        ID.json            configuration of the image
//!   compressed layers                 layers                   FOLDER/layer.tar   one folder per layer
//! index.json, oci-layout            index.json, oci-layout     repositories       names of images
//! manifest.json                     manifest.json              manifest.json      configuration and layers
//! ```
//!
//! All engines can load an image from `manifest.json`. An engine with the containerd image store then creates a new
//! manifest, so that the image has another ID on this node. If the archive has an `index.json`, this engine uses it
//! instead. The file is therefore only kept if it refers to the manifest that the manager has pinned.

use model::object::image::{ImageDigest, parse_digest, parse_hex};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use system::tar::{ArchiveError, TarEntry, TarEntryKind};

use super::layers::LayerNames;

/// Content of the file `oci-layout`, without which engines ignore `index.json`.
pub const OCI_LAYOUT: &[u8] = br#"{"imageLayoutVersion":"1.0.0"}"#;

/// What to do with an entry of an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryAction {
    Copy,
    Drop,
    /// Copy the configuration of the image, and check its digest.
    Config,
    /// Replace the content with the result of `rewrite_manifest`.
    Manifest,
    /// Replace the content with the result of `rewrite_index`.
    Index,
}

/// Decides what to do with an entry of the archive of an image. `dropped` are the layers that the receiver already has.
///
/// Drops all files that the engine does not need to load the image, such as `repositories`. Returns an error for a path
/// that leads outside the archive, because no engine creates such an archive.
pub fn entry_action(
    entry: &TarEntry,
    config: &ImageDigest,
    dropped: &LayerNames,
) -> Result<EntryAction, ArchiveError> {
    let path =
        entry.path.strip_suffix('/').filter(|_| entry.kind == TarEntryKind::Folder).unwrap_or(&entry.path);
    if path.starts_with('/') || path.split('/').any(|part| part == "..") {
        return Err(ArchiveError::Invalid(format!("unsafe path {path:?}")));
    }
    let parts: Vec<&str> = path.split('/').collect();
    Ok(match (&entry.kind, parts.as_slice()) {
        (TarEntryKind::RegularFile, ["manifest.json"]) => EntryAction::Manifest,
        (TarEntryKind::RegularFile, ["index.json"]) => EntryAction::Index,
        (TarEntryKind::RegularFile, _) if config_digest(path) == Some(*config) => EntryAction::Config,
        (TarEntryKind::Folder, ["blobs"] | ["blobs", "sha256"]) => EntryAction::Copy,
        (TarEntryKind::RegularFile, ["blobs", "sha256", name]) => match parse_hex(name) {
            Some(digest) if !dropped.blobs.contains(&digest) => EntryAction::Copy,
            _ => EntryAction::Drop,
        },
        (TarEntryKind::Folder, [folder]) if parse_hex(folder).is_some() => EntryAction::Copy,
        (TarEntryKind::RegularFile, [folder, "VERSION" | "json"]) if parse_hex(folder).is_some() => {
            EntryAction::Copy
        }
        (TarEntryKind::RegularFile, [folder, "layer.tar"]) => match parse_hex(folder) {
            Some(folder) if !dropped.folders.contains(&folder) => EntryAction::Copy,
            _ => EntryAction::Drop,
        },
        // If an image contains the same layer twice, the second one is a link to the first one.
        (TarEntryKind::Link { target }, [folder, "layer.tar"])
            if parse_hex(folder).is_some() && linked_layer(target).is_some() =>
        {
            EntryAction::Copy
        }
        _ => EntryAction::Drop,
    })
}

/// Returns the digest in the path of an image's configuration: `DIGEST.json` or `blobs/sha256/DIGEST`.
fn config_digest(path: &str) -> Option<ImageDigest> {
    path.strip_suffix(".json").or_else(|| path.strip_prefix("blobs/sha256/")).and_then(parse_hex)
}

/// Returns `true` if a layer can have this path: `FOLDER/layer.tar` or `blobs/sha256/DIGEST`. Engines accept other
/// spellings of the same path, which would bypass the check of the layer.
fn is_layer(path: &str) -> bool {
    path.strip_suffix("/layer.tar")
        .or_else(|| path.strip_prefix("blobs/sha256/"))
        .and_then(parse_hex)
        .is_some()
}

/// Returns the path of the layer to which a link in the folder of another layer refers.
pub fn linked_layer(target: &str) -> Option<&str> {
    target.strip_prefix("../").filter(|path| path.ends_with("/layer.tar") && is_layer(path))
}

/// An image in `manifest.json`. When the file is rewritten, only the fields of this type are kept.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestItem {
    config: String,
    #[serde(skip_deserializing)]
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

/// The content of `index.json`. When the file is rewritten, only the fields of this type are kept.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImageIndex {
    schema_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    media_type: Option<String>,
    #[serde(default)]
    manifests: Option<Vec<ManifestDescriptor>>,
}

/// A reference to an image in `index.json`. Its annotations, which can contain names, are not copied.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestDescriptor {
    media_type: String,
    digest: String,
    size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    platform: Option<Box<RawValue>>,
}

/// Removes the names of the image from `manifest.json`. Also returns the paths of the layers. Returns an error unless the
/// file contains exactly one image, which has the expected configuration.
pub fn rewrite_manifest(
    content: &[u8],
    config: &ImageDigest,
) -> Result<(Vec<u8>, Vec<String>), ArchiveError> {
    let mut items: Vec<ManifestItem> = parse("manifest.json", content)?;
    let [item] = items.as_mut_slice() else {
        let count = items.len();
        return Err(ArchiveError::Invalid(format!("the archive contains {count} images instead of one")));
    };
    if config_digest(&item.config) != Some(*config) {
        return Err(ArchiveError::invalid("the archive contains another image than requested"));
    }
    let layers = item.layers.clone();
    if !layers.iter().all(|path| is_layer(path)) {
        return Err(ArchiveError::invalid("manifest.json contains an invalid path"));
    }
    Ok((serde_json::to_vec(&items).expect("the types have no maps with invalid keys"), layers))
}

/// Removes the names of the image from `index.json`. Returns `None` if the file does not refer to the manifest that the
/// manager has pinned. The file must then be dropped.
pub fn rewrite_index(content: &[u8], manifest: Option<ImageDigest>) -> Result<Option<Vec<u8>>, ArchiveError> {
    let mut index: ImageIndex = parse("index.json", content)?;
    // An image with several names is listed once per name. Signatures of the image are listed, too.
    let manifests = index.manifests.take().unwrap_or_default();
    let is_pinned =
        |found: &ManifestDescriptor| manifest.is_some() && parse_digest(&found.digest) == manifest;
    let Some(pinned) = manifests.into_iter().find(is_pinned) else { return Ok(None) };
    index.manifests = Some(vec![pinned]);
    Ok(Some(serde_json::to_vec(&index).expect("the types have no maps with invalid keys")))
}

/// Returns the digests of the layers that the configuration of an image lists, from bottom to top.
pub fn layer_digests(config: &[u8]) -> Result<Vec<ImageDigest>, ArchiveError> {
    #[derive(Deserialize)]
    struct Config {
        rootfs: RootFs,
    }
    #[derive(Deserialize)]
    struct RootFs {
        #[serde(default)]
        diff_ids: Option<Vec<String>>,
    }
    let config: Config = parse("the configuration", config)?;
    let digests = config.rootfs.diff_ids.unwrap_or_default();
    let digests: Option<Vec<ImageDigest>> = digests.iter().map(|digest| parse_digest(digest)).collect();
    digests.ok_or_else(|| ArchiveError::invalid("the configuration contains an invalid digest"))
}

fn parse<'a, T: Deserialize<'a>>(name: &str, content: &'a [u8]) -> Result<T, ArchiveError> {
    serde_json::from_slice(content).map_err(|error| ArchiveError::Invalid(format!("{name}: {error}")))
}

#[cfg(test)]
mod tests {
    use model::object::image::format_digest;

    use super::*;

    #[test]
    fn entries_are_copied_dropped_or_rewritten() {
        let [config, known, new] = [1, 2, 3].map(|byte: u8| [byte; 32]);
        let [config_hex, known_hex, new_hex] = ["01", "02", "03"].map(|byte| byte.repeat(32));
        let dropped = LayerNames { blobs: [known].into(), folders: [known].into() };
        let (file, folder) = (TarEntryKind::RegularFile, TarEntryKind::Folder);
        let link = |target: String| TarEntryKind::Link { target };
        use EntryAction::*;
        #[rustfmt::skip]
        let cases = [
            (file.clone(), "manifest.json".to_string(), Some(Manifest)),
            (file.clone(), "index.json".into(), Some(Index)),
            (file.clone(), "oci-layout".into(), Some(Drop)),
            (file.clone(), "repositories".into(), Some(Drop)),
            (file.clone(), "something-new".into(), Some(Drop)),
            (folder.clone(), "blobs/".into(), Some(Copy)),
            (folder.clone(), "blobs/sha256/".into(), Some(Copy)),
            (file.clone(), format!("blobs/sha256/{config_hex}"), Some(Config)),
            (file.clone(), format!("blobs/sha256/{new_hex}"), Some(Copy)),
            (file.clone(), format!("blobs/sha256/{known_hex}"), Some(Drop)),
            (file.clone(), "blobs/sha256/x".into(), Some(Drop)),
            (file.clone(), format!("{config_hex}.json"), Some(Config)),
            (file.clone(), format!("{new_hex}.json"), Some(Drop)),
            (folder.clone(), format!("{known_hex}/"), Some(Copy)),
            (file.clone(), format!("{known_hex}/json"), Some(Copy)),
            (file.clone(), format!("{known_hex}/VERSION"), Some(Copy)),
            (file.clone(), format!("{known_hex}/layer.tar"), Some(Drop)),
            (file.clone(), format!("{new_hex}/layer.tar"), Some(Copy)),
            (link(format!("../{new_hex}/layer.tar")), format!("{config_hex}/layer.tar"), Some(Copy)),
            (link("../manifest.json".into()), format!("{config_hex}/layer.tar"), Some(Drop)),
            (link("/etc/shadow".into()), "manifest.json".into(), Some(Drop)),
            (link(format!("../{new_hex}/layer.tar")), format!("{config_hex}.json"), Some(Drop)),
            (TarEntryKind::Other, "manifest.json".into(), Some(Drop)),
            (file.clone(), format!("{new_hex}/layer.tar/"), Some(Drop)),
            (file.clone(), "./manifest.json".into(), Some(Drop)),
            (file.clone(), "/manifest.json".into(), None),
            (file.clone(), format!("{new_hex}/../manifest.json"), None),
            (folder.clone(), "../".into(), None),
            (file, String::new(), Some(Drop)),
        ];
        assert_ne!(new, config);
        for (kind, path, expected) in cases {
            let entry = TarEntry { path: path.clone(), kind, size: 0 };
            assert_eq!(entry_action(&entry, &config, &dropped).ok(), expected, "{path}");
        }
    }

    #[test]
    fn manifest_keeps_the_image_without_its_names() {
        let config = "0a".repeat(32);
        let (old, new) = (format!("{config}.json"), format!("blobs/sha256/{config}"));
        let other = "0b".repeat(32);
        let layer = format!("{other}/layer.tar");
        let expected =
            |config: &str| format!(r#"[{{"Config":"{config}","RepoTags":null,"Layers":["{layer}"]}}]"#);
        #[rustfmt::skip]
        let manifests = [
            (format!(r#"[{{"Config":"{old}","RepoTags":["nginx:latest"],"Layers":["{layer}"],"Parent":"x"}}]"#), Some(expected(&old))),
            // The engine ignores the case of JSON keys, so `repotags` must be removed, too.
            (format!(r#"[{{"Config":"{new}","repotags":["nginx:latest"],"Layers":["{layer}"]}}]"#), Some(expected(&new))),
            (format!(r#"[{{"Config":"{other}.json","Layers":[]}}]"#), None),
            (format!(r#"[{{"Config":"x/../{old}","Layers":[]}}]"#), None),
            (format!(r#"[{{"Config":"{old}","Layers":["./{layer}"]}}]"#), None),
            (format!(r#"[{{"Config":"{old}","Layers":[]}},{{"Config":"{old}","Layers":[]}}]"#), None),
            ("[]".into(), None),
            ("null".into(), None),
            ("{".into(), None),
        ];
        for (content, expected) in manifests {
            let rewritten = rewrite_manifest(content.as_bytes(), &[10; 32]).ok();
            let expected = expected.map(|expected| (expected.into_bytes(), vec![layer.clone()]));
            assert_eq!(rewritten, expected, "{content}");
        }
    }

    #[test]
    fn index_is_kept_if_it_refers_to_the_pinned_manifest() {
        let named = |digest: u8, name: &str| {
            let digest = format_digest(&[digest; 32]);
            format!(
                r#"{{"mediaType":"m","digest":"{digest}","size":1,"annotations":{{"io.containerd.image.name":"{name}"}}}}"#
            )
        };
        let index = |items: &[String]| format!(r#"{{"schemaVersion":2,"manifests":[{}]}}"#, items.join(","));
        let unnamed = format!(r#"{{"mediaType":"m","digest":"{}","size":1}}"#, format_digest(&[1; 32]));
        let unnamed = index(&[unnamed]);
        #[rustfmt::skip]
        let indexes = [
            (index(&[named(1, "nginx:latest")]),                     true),
            (index(&[named(1, "nginx:latest"), named(1, "nginx:1")]), true),
            (index(&[named(2, "signature"), named(1, "nginx:1")]),    true),
            (index(&[named(2, "nginx:1")]),                           false),
            (r#"{"schemaVersion":2,"manifests":null}"#.into(),        false),
        ];
        for (content, is_kept) in indexes {
            let rewritten = rewrite_index(content.as_bytes(), Some([1; 32])).unwrap();
            assert_eq!(rewritten, is_kept.then(|| unnamed.clone().into_bytes()), "{content}");
            assert_eq!(rewrite_index(content.as_bytes(), None).unwrap(), None);
        }
        assert!(rewrite_index(b"{", None).is_err());
    }

    #[test]
    fn layers_are_read_from_the_configuration() {
        let digest = format_digest(&[1; 32]);
        #[rustfmt::skip]
        let cases = [
            (format!(r#"{{"os":"linux","rootfs":{{"type":"layers","diff_ids":["{digest}"]}}}}"#), Some(vec![[1; 32]])),
            (r#"{"rootfs":{"type":"layers"}}"#.into(),      Some(Vec::new())),
            (r#"{"rootfs":{"diff_ids":["sha256:1"]}}"#.into(), None),
            ("{}".into(),                                   None),
        ];
        for (config, expected) in cases {
            assert_eq!(layer_digests(config.as_bytes()).ok(), expected, "{config}");
        }
    }
}
