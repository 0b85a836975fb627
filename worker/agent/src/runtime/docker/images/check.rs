//! Checks an image archive while a node receives it: it must not be larger than the image, and its layers must be those
//! of the image's configuration.
//!
//! Engines also compare the layers with the configuration, but only after they have unpacked them.

use std::collections::BTreeMap;

use model::object::image::{ImageContent, ImageDigest};
use system::tar::{ArchiveError, BLOCK_BYTES, TarEntry, TarEntryKind};

use super::archive::linked_layer;
use super::unpacked::{SizeBudget, UnpackedFile, spend};
use super::upload_config;

/// Maximum number of files in the archive of an image that a node receives. An image has at most 127 layers.
const IMAGE_FILES_MAX: usize = 10_000;
/// Maximum size of everything in the archive of an image that is not the content of a file: tar headers, the padding
/// after files, and metadata. It is sufficient for a million files.
const IMAGE_OVERHEAD_BYTES_MAX: u64 = 1 << 30;

pub struct ArchiveCheck {
    budget: SizeBudget,
    /// The file that is being received.
    file: Option<UnpackedFile>,
    /// Digests of the received files without compression, by path.
    digests: BTreeMap<String, ImageDigest>,
    /// Layers that are links to other layers, by path.
    links: BTreeMap<String, String>,
    is_upload: bool,
}

impl ArchiveCheck {
    pub fn new(content: &ImageContent) -> Self {
        let budget = SizeBudget { files: content.unpacked_bytes, overhead: IMAGE_OVERHEAD_BYTES_MAX };
        Self { budget, file: None, digests: BTreeMap::new(), links: BTreeMap::new(), is_upload: false }
    }

    pub fn of_upload(content: &ImageContent) -> Self {
        Self { is_upload: true, ..Self::new(content) }
    }

    /// Rejects an upload whose configuration could affect other images or builds.
    pub fn check_config(&self, config: &[u8]) -> Result<(), ArchiveError> {
        if !self.is_upload {
            return Ok(());
        }
        upload_config::check(config)
            .map_err(|error| ArchiveError::Invalid(format!("invalid configuration: {error}")))
    }

    /// Adds a part of the current file.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        let Some(first) = bytes.first() else { return Ok(()) };
        self.file.get_or_insert_with(|| UnpackedFile::new(*first, self.budget)).add(bytes)
    }

    /// Ends the current entry.
    pub fn end_entry(&mut self, entry: &TarEntry) -> Result<(), ArchiveError> {
        // Engines use the last file with a path, so a second file could replace a layer that was checked.
        if self.digests.contains_key(&entry.path) || self.links.contains_key(&entry.path) {
            return Err(ArchiveError::Invalid(format!("the archive contains {} twice", entry.path)));
        }
        if let Some(file) = self.file.take() {
            let (digest, budget) = file.finish()?;
            self.budget = budget;
            self.digests.insert(entry.path.clone(), digest);
        }
        if let TarEntryKind::Link { target } = &entry.kind
            && let Some(layer) = linked_layer(target)
        {
            self.links.insert(entry.path.clone(), layer.to_owned());
        }
        if self.digests.len() + self.links.len() > IMAGE_FILES_MAX {
            return Err(ArchiveError::invalid("it contains too many files"));
        }
        spend(&mut self.budget.overhead, BLOCK_BYTES as u64)
            .map_err(|error| ArchiveError::Invalid(error.to_string()))
    }

    /// Compares the received layers with the configuration of the image. `paths` are the layers in `manifest.json`, and
    /// `expected` their digests. Layers that this node already has are missing in the archive.
    pub fn check_layers(&self, paths: &[String], expected: &[ImageDigest]) -> Result<(), ArchiveError> {
        let is_expected = |(path, expected): (&String, &ImageDigest)| {
            let path = self.links.get(path).unwrap_or(path);
            let received = self.digests.get(path);
            !self.links.contains_key(path) && received.is_none_or(|received| received == expected)
        };
        if paths.len() == expected.len() && paths.iter().zip(expected).all(is_expected) {
            return Ok(());
        }
        Err(ArchiveError::invalid(
            "its layers differ from those of the image, or use another compression than gzip",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_archive::sha256;
    use super::*;

    #[test]
    fn layers_must_be_those_of_the_image() {
        let [first, second, third, missing] =
            ["01", "02", "03", "04"].map(|byte| format!("{}/layer.tar", byte.repeat(32)));
        let mut check =
            ArchiveCheck::new(&ImageContent { config: [0; 32], manifest: None, unpacked_bytes: 1_000 });
        check.add(b"layer").unwrap();
        let file = TarEntry { path: first.clone(), kind: TarEntryKind::RegularFile, size: 5 };
        check.end_entry(&file).unwrap();
        for (path, target) in [(&second, &first), (&third, &second)] {
            let kind = TarEntryKind::Link { target: format!("../{target}") };
            check.end_entry(&TarEntry { path: path.clone(), kind, size: 0 }).unwrap();
        }
        assert!(check.end_entry(&file).is_err(), "a file must not replace a layer");
        let layer = sha256(b"layer");
        let other = [7; 32];
        #[rustfmt::skip]
        let cases = [ // layers in the manifest, digests in the configuration, accepted
            (vec![&first],                    vec![layer],               true),
            (vec![&first, &second],           vec![layer, layer],        true),
            (vec![&missing, &first],          vec![other, layer],        true),
            (vec![&first],                    vec![other],               false),
            (vec![&second],                   vec![other],               false),
            (vec![&third],                    vec![layer],               false), // a link to a link
            (vec![&first, &first],            vec![layer],               false),
            (vec![],                          vec![layer],               false),
        ];
        for (paths, expected, is_accepted) in cases {
            let paths: Vec<String> = paths.into_iter().cloned().collect();
            assert_eq!(check.check_layers(&paths, &expected).is_ok(), is_accepted, "{paths:?}");
        }
    }

    #[test]
    fn an_upload_cannot_enter_the_cache_of_the_builder() {
        let content = ImageContent { config: [0; 32], manifest: None, unpacked_bytes: 0 };
        let cached = br#"{"Container_Config":{}}"#;
        assert!(ArchiveCheck::new(&content).check_config(cached).is_ok());
        assert!(ArchiveCheck::of_upload(&content).check_config(cached).is_err());
        assert!(ArchiveCheck::of_upload(&content).check_config(br#"{"config":{}}"#).is_ok());
    }

    #[test]
    fn values_of_an_upload_must_have_the_types_that_engines_expect() {
        for config in [
            r#"{"config":{"Healthcheck":5}}"#,
            r#"{"config":{"healthcheck":5}}"#,
            r#"{"created":"now"}"#,
            r#"{"rootfs":["layers",[]]}"#,
        ] {
            assert!(upload_config::check(config.as_bytes()).is_err(), "{config}");
        }
    }

    #[test]
    fn number_of_files_is_limited() {
        let mut check =
            ArchiveCheck::new(&ImageContent { config: [0; 32], manifest: None, unpacked_bytes: 0 });
        let mut add = |number: usize| {
            check.add(b"{}")?;
            check.end_entry(&TarEntry { path: number.to_string(), kind: TarEntryKind::RegularFile, size: 2 })
        };
        assert!((0..IMAGE_FILES_MAX).all(|number| add(number).is_ok()));
        assert!(add(IMAGE_FILES_MAX).is_err());
    }
}
