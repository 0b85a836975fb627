//! Copies the archive of an image from one stream to another, and applies the rules of `archive` to its entries.
//!
//! All headers are written again, so that the copy contains nothing that the rules do not know. Only the small metadata
//! files are kept in memory.

use std::future::Future;
use std::io;

use aws_lc_rs::digest::{SHA256, digest};
use model::limits::{IMAGE_COPY_BUFFER_BYTES, IMAGE_METADATA_BYTES_MAX, IMAGE_STALL_MAX};
use model::object::image::ImageContent;
use system::tar::{self, ArchiveError, BLOCK_BYTES, TAR_END, TarEntry, TarEntryKind, padding};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::archive::{EntryAction, OCI_LAYOUT, entry_action, layer_digests, rewrite_index, rewrite_manifest};
use super::check::ArchiveCheck;
use super::layers::LayerNames;

/// Maximum size of an image that one node sends to another node.
const IMAGE_TRANSFER_BYTES_MAX: u64 = 100 << 30;

/// Copies the archive of one image.
pub struct ArchiveCopy<'a, R, W> {
    pub input: R,
    pub output: W,
    /// Content of the image that the archive must contain.
    pub content: &'a ImageContent,
    /// Layers that are not copied.
    pub dropped: &'a LayerNames,
    /// Checks the layers of the archive. `None` if the archive comes from the engine of this node.
    pub check: Option<ArchiveCheck>,
    /// Called with the number of bytes that were written so far.
    pub progress: &'a (dyn Fn(u64) + Send + Sync),
    pub written: u64,
}

impl<R: AsyncRead + Unpin, W: AsyncWrite + Unpin> ArchiveCopy<'_, R, W> {
    /// Copies the archive up to its end marker, and returns the size of the copy. The end marker is only written if the
    /// archive contains the expected image. Does not shut down the output.
    pub async fn run(mut self) -> Result<u64, ArchiveError> {
        let mut layers = None;
        let mut digests = None;
        let mut has_index = false;
        while let Some(entry) = within_limit(tar::read_entry(&mut self.input)).await? {
            match entry_action(&entry, &self.content.config, self.dropped)? {
                EntryAction::Copy => self.copy_entry(&entry).await?,
                EntryAction::Drop => self.skip(entry.size).await?,
                EntryAction::Config => {
                    let config = self.read_small(&entry).await?;
                    if digest(&SHA256, &config).as_ref() != self.content.config.as_slice() {
                        return Err(ArchiveError::invalid(
                            "the archive contains another image than requested",
                        ));
                    }
                    self.check.iter().try_for_each(|check| check.check_config(&config))?;
                    digests = Some(layer_digests(&config)?);
                    self.write_file(&entry.path, &config).await?;
                }
                EntryAction::Manifest if layers.is_none() => {
                    let manifest = self.read_small(&entry).await?;
                    let (manifest, paths) = rewrite_manifest(&manifest, &self.content.config)?;
                    layers = Some(paths);
                    self.write_file(&entry.path, &manifest).await?;
                }
                EntryAction::Index if !has_index => {
                    has_index = true;
                    let index = self.read_small(&entry).await?;
                    if let Some(index) = rewrite_index(&index, self.content.manifest)? {
                        self.write_file(&entry.path, &index).await?;
                        self.write_file("oci-layout", OCI_LAYOUT).await?;
                    }
                }
                EntryAction::Manifest | EntryAction::Index => {
                    return Err(ArchiveError::Invalid(format!("the archive contains {} twice", entry.path)));
                }
            }
        }
        let (Some(layers), Some(digests)) = (layers, digests) else {
            return Err(ArchiveError::invalid("the archive does not contain the requested image"));
        };
        if let Some(check) = &self.check {
            check.check_layers(&layers, &digests)?;
        }
        self.write(&TAR_END).await?;
        within_limit(async { Ok(self.output.flush().await?) }).await?;
        Ok(self.written)
    }

    async fn copy_entry(&mut self, entry: &TarEntry) -> Result<(), ArchiveError> {
        self.write_header(entry).await?;
        let mut buffer = vec![0; IMAGE_COPY_BUFFER_BYTES];
        let mut left = entry.size;
        while left > 0 {
            let read = self.read_part(&mut buffer, left).await?;
            if let Some(check) = &mut self.check {
                check.add(&buffer[..read])?;
            }
            self.write(&buffer[..read]).await?;
            left -= read as u64;
        }
        if let Some(check) = &mut self.check {
            check.end_entry(entry)?;
        }
        self.skip_exactly(padding(entry.size)).await?;
        self.write(&[0; BLOCK_BYTES][..padding(entry.size) as usize]).await
    }

    /// Reads a metadata file and its padding.
    async fn read_small(&mut self, entry: &TarEntry) -> Result<Vec<u8>, ArchiveError> {
        if entry.size > IMAGE_METADATA_BYTES_MAX {
            return Err(ArchiveError::Invalid(format!("{} is too large", entry.path)));
        }
        let mut content = vec![0; entry.size as usize];
        within_limit(async { Ok(self.input.read_exact(&mut content).await?) }).await?;
        self.skip_exactly(padding(entry.size)).await?;
        Ok(content)
    }

    async fn write_file(&mut self, path: &str, content: &[u8]) -> Result<(), ArchiveError> {
        let size = content.len() as u64;
        self.write_header(&TarEntry { path: path.into(), kind: TarEntryKind::RegularFile, size }).await?;
        self.write(content).await?;
        self.write(&[0; BLOCK_BYTES][..padding(size) as usize]).await
    }

    async fn write_header(&mut self, entry: &TarEntry) -> Result<(), ArchiveError> {
        let header = tar::header(entry).ok_or_else(|| ArchiveError::invalid("a name is too long"))?;
        self.write(&header).await
    }

    /// Skips the content of an entry and its padding.
    async fn skip(&mut self, size: u64) -> Result<(), ArchiveError> {
        self.skip_exactly(size + padding(size)).await
    }

    async fn skip_exactly(&mut self, mut left: u64) -> Result<(), ArchiveError> {
        let mut buffer = vec![0; IMAGE_COPY_BUFFER_BYTES.min(left as usize)];
        while left > 0 {
            left -= self.read_part(&mut buffer, left).await? as u64;
        }
        Ok(())
    }

    /// Reads at least one byte and at most `max` bytes. Returns an error at the end of the input.
    async fn read_part(&mut self, buffer: &mut [u8], max: u64) -> Result<usize, ArchiveError> {
        let length = buffer.len().min(usize::try_from(max).unwrap_or(usize::MAX));
        match within_limit(async { Ok(self.input.read(&mut buffer[..length]).await?) }).await? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            read => Ok(read),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        within_limit(async { Ok(self.output.write_all(bytes).await?) }).await?;
        self.written += bytes.len() as u64;
        if self.written > IMAGE_TRANSFER_BYTES_MAX {
            return Err(ArchiveError::invalid("the archive is too large"));
        }
        (self.progress)(self.written);
        Ok(())
    }
}

async fn within_limit<T>(step: impl Future<Output = Result<T, ArchiveError>>) -> Result<T, ArchiveError> {
    timeout(IMAGE_STALL_MAX, step).await.unwrap_or(Err(ArchiveError::Stalled(IMAGE_STALL_MAX)))
}

#[cfg(test)]
mod tests {
    use super::super::test_archive::{archive, config, gzip, hex, sha256};
    use super::*;

    /// Copies the archive as its receiver, which expects the image with this content.
    async fn received(input: &[u8], content: &ImageContent) -> Result<Vec<u8>, ArchiveError> {
        let mut output = Vec::new();
        let copy = ArchiveCopy {
            input,
            output: &mut output,
            content,
            dropped: &LayerNames::default(),
            check: Some(ArchiveCheck::new(content)),
            progress: &|_| (),
            written: 0,
        };
        let written = copy.run().await?;
        assert_eq!(written, output.len() as u64);
        Ok(output)
    }

    #[tokio::test]
    async fn archive_is_copied_only_if_it_contains_the_image() {
        let layer = archive(&[("file", &vec![7; 3 * IMAGE_COPY_BUFFER_BYTES + 1])]);
        let config = &config(&[&layer])[..];
        let content = ImageContent { config: sha256(config), manifest: None, unpacked_bytes: 200_000 };
        let name = format!("{}.json", hex(config));
        let layer_name = format!("{}/layer.tar", "ab".repeat(32));
        let manifest = format!(r#"[{{"Config":"{name}","RepoTags":["nginx:1"],"Layers":["{layer_name}"]}}]"#);
        let unnamed = manifest.replace(r#"["nginx:1"]"#, "null");
        let (manifest, unnamed) =
            (("manifest.json", manifest.as_bytes()), ("manifest.json", unnamed.as_bytes()));
        let complete = archive(&[(&name, config), (&layer_name, &layer), manifest, ("repositories", b"{}")]);
        let expected = archive(&[(&name, config), (&layer_name, &layer), unnamed]);
        assert!(received(&complete, &content).await.unwrap() == expected, "the archives differ");
        let other_layer = archive(&[("file", b"other")]);
        let large = vec![b' '; IMAGE_METADATA_BYTES_MAX as usize + 1];
        #[rustfmt::skip]
        let refused = [
            ("another image", archive(&[(&name, b"{}"), manifest])),
            ("another image after the right one", archive(&[(&name, config), (&name, b"{}"), manifest])),
            ("another layer", archive(&[(&name, config), (&layer_name, &other_layer), manifest])),
            ("no image", archive(&[manifest])),
            ("no manifest", archive(&[(&name, config)])),
            ("two manifests", archive(&[(&name, config), manifest, manifest])),
            ("too large", archive(&[(&name, config), ("manifest.json", &large)])),
            ("truncated content", complete[..2000].into()),
            ("truncated between entries", complete[..1024].into()),
            ("no end", complete[..complete.len() - TAR_END.len()].into()),
        ];
        for (case, archive) in refused {
            assert!(received(&archive, &content).await.is_err(), "{case}");
        }
        let smaller = ImageContent { unpacked_bytes: 190_000, ..content };
        assert!(received(&complete, &smaller).await.is_err(), "the image is larger than pinned");
    }

    /// An archive of the containerd image store has compressed layers. It is accepted by its configuration, whatever the
    /// image store of the manager is.
    #[tokio::test]
    async fn archives_of_both_image_stores_are_accepted() {
        let layer = archive(&[("file", b"content")]);
        let (packed, config) = (gzip(&layer), &config(&[&layer])[..]);
        let blob = |content: &[u8]| format!("blobs/sha256/{}", hex(content));
        let oci_manifest = format!(
            r#"{{"schemaVersion":2,"config":{{"digest":"sha256:{}"}},"layers":[{{"digest":"sha256:{}"}}]}}"#,
            hex(config),
            hex(&packed)
        );
        let oci_manifest = oci_manifest.as_bytes();
        let index = format!(
            r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"m","digest":"sha256:{}","size":{}}}]}}"#,
            hex(oci_manifest),
            oci_manifest.len()
        );
        let manifest =
            format!(r#"[{{"Config":"{}","RepoTags":null,"Layers":["{}"]}}]"#, blob(config), blob(&packed));
        let (blobs, manifest) = (
            [(blob(config), config), (blob(oci_manifest), oci_manifest), (blob(&packed), &packed[..])],
            ("manifest.json", manifest.as_bytes()),
        );
        let [config_blob, manifest_blob, layer_blob] =
            blobs.each_ref().map(|(path, bytes)| (&**path, *bytes));
        let (index, layout) = (("index.json", index.as_bytes()), ("oci-layout", OCI_LAYOUT));
        let sent = archive(&[config_blob, manifest_blob, layer_blob, index, manifest, layout]);
        let kept = archive(&[config_blob, manifest_blob, layer_blob, index, layout, manifest]);
        let translated = archive(&[config_blob, manifest_blob, layer_blob, manifest]);
        let config = sha256(config);
        #[rustfmt::skip]
        let cases = [ // image store of the manager, manifest that it has pinned, archive for the engine
            ("containerd", Some(sha256(oci_manifest)), kept),
            ("classic",    None,                       translated),
        ];
        for (store, manifest, expected) in cases {
            let content = ImageContent { config, manifest, unpacked_bytes: 7 };
            assert!(received(&sent, &content).await.unwrap() == expected, "{store}: the archives differ");
            let smaller = ImageContent { unpacked_bytes: 6, ..content };
            assert!(received(&sent, &smaller).await.is_err(), "{store}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_transfer_is_an_error() {
        let (_sender, input) = tokio::io::duplex(1024);
        let copy = ArchiveCopy {
            input,
            output: tokio::io::sink(),
            content: &ImageContent { config: [0; 32], manifest: None, unpacked_bytes: 0 },
            dropped: &LayerNames::default(),
            check: None,
            progress: &|_| (),
            written: 0,
        };
        assert!(matches!(copy.run().await, Err(ArchiveError::Stalled(_))));
    }
}
