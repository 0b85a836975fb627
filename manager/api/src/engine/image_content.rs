//! Finds out what an image in a Docker Engine contains, independently of the engine's image store.

use std::time::Duration;

use anyhow::{Context, anyhow};
use http_body_util::BodyDataStream;
use hyper::Response;
use hyper::body::Incoming;
use model::engine_api::image::{EngineImage, is_snapshotter};
use model::limits::IMAGE_METADATA_BYTES_MAX;
use model::object::image::{ImageContent, ImageDigest, parse_digest, parse_hex};
use serde::Deserialize;
use system::chunk_reader::ChunkReader;
use system::tar::{self, ArchiveError, TarEntryKind, padding};
use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tokio::time::timeout;

/// The containerd image store of some versions of the Docker Engine only reports the compressed size of an image. Its
/// files can then be larger by this factor.
const IMAGE_COMPRESSION_MAX: u64 = 20;

/// Returns the content of an image. `export` requests the archive of the image from its engine. It is only used for the
/// containerd image store, which does not report the digest of the image's configuration in any other way. Reading a large
/// image takes at most `time_max`.
pub async fn image_content<E: std::error::Error + Send + Sync + 'static>(
    image: &EngineImage,
    export: impl Future<Output = Result<Response<Incoming>, E>>,
    time_max: Duration,
) -> anyhow::Result<ImageContent> {
    let id =
        parse_digest(&image.id).with_context(|| format!("the image has the invalid ID {:?}", image.id))?;
    if image.descriptor.is_none()
        && !image.graph_driver.as_ref().is_some_and(|driver| is_snapshotter(&driver.name))
    {
        return Ok(ImageContent { config: id, manifest: None, unpacked_bytes: image.size });
    }
    let reading = async {
        let archive = export.await?.into_body();
        let archive = ChunkReader::new(BodyDataStream::new(archive));
        read_config_digest(archive).await.context("cannot read the image")
    };
    let late = || Err(anyhow!("the engine did not send the image within {time_max:?}"));
    let config = timeout(time_max, reading).await.unwrap_or_else(|_| late())?;
    Ok(ImageContent { config, manifest: Some(id), unpacked_bytes: unpacked_bytes(image) })
}

/// Returns the maximum size of the files in an image of the containerd image store. Adds up all platforms, because the
/// archive of the image contains all of them.
fn unpacked_bytes(image: &EngineImage) -> u64 {
    let all = image.manifests.iter().map(|manifest| manifest.size.total).fold(0, u64::saturating_add);
    if all > 0 { all } else { image.size.saturating_mul(IMAGE_COMPRESSION_MAX) }
}

/// Reads the archive of an image up to `manifest.json`, which contains the digest of the image's configuration.
async fn read_config_digest(mut archive: impl AsyncRead + Unpin) -> Result<ImageDigest, ArchiveError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct ManifestItem {
        config: String,
    }
    while let Some(entry) = tar::read_entry(&mut archive).await? {
        if (entry.kind, entry.path.as_str()) != (TarEntryKind::RegularFile, "manifest.json") {
            copy(&mut (&mut archive).take(entry.size + padding(entry.size)), &mut sink()).await?;
            continue;
        }
        let mut manifest = Vec::new();
        archive.take(entry.size.min(IMAGE_METADATA_BYTES_MAX)).read_to_end(&mut manifest).await?;
        let items: Vec<ManifestItem> = serde_json::from_slice(&manifest)
            .map_err(|error| ArchiveError::Invalid(format!("manifest.json: {error}")))?;
        let digest = match items.as_slice() {
            [item] => item.config.strip_prefix("blobs/sha256/").and_then(parse_hex),
            _ => None,
        };
        return digest.ok_or_else(|| ArchiveError::invalid("manifest.json does not refer to one image"));
    }
    Err(ArchiveError::invalid("manifest.json is missing"))
}

#[cfg(test)]
mod tests {
    use model::engine_api::image::{EngineImageManifest, EngineImageSize, ImageDescriptor};
    use model::object::image::format_digest;
    use system::tar::{BLOCK_BYTES, TAR_END, TarEntry, header};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(10);

    fn archive(files: &[(&str, &str)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (path, content) in files {
            let size = content.len() as u64;
            let entry = TarEntry { path: (*path).into(), kind: TarEntryKind::RegularFile, size };
            bytes.extend(header(&entry).expect("the name is short"));
            bytes.extend(content.as_bytes());
            bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        }
        bytes.extend(TAR_END);
        bytes
    }

    #[tokio::test]
    async fn configuration_is_read_from_the_archive() {
        let manifest = |config: &str| format!(r#"[{{"Config":"{config}","RepoTags":null,"Layers":[]}}]"#);
        let hex = "0a".repeat(32);
        #[rustfmt::skip]
        let cases = [
            (vec![("manifest.json", manifest(&format!("blobs/sha256/{hex}")))], Some([10; 32])),
            (vec![("blobs/sha256/x", "x".repeat(600)), ("manifest.json", manifest(&format!("blobs/sha256/{hex}")))], Some([10; 32])),
            (vec![("manifest.json", manifest("x"))], None),
            (vec![("manifest.json", "[]".into())], None),
            (vec![], None),
        ];
        for (files, expected) in cases {
            let files: Vec<(&str, &str)> = files.iter().map(|(path, content)| (*path, &**content)).collect();
            assert_eq!(read_config_digest(&archive(&files)[..]).await.ok(), expected, "{files:?}");
        }
    }

    #[tokio::test]
    async fn classic_image_store_needs_no_archive() {
        let image = EngineImage { id: format_digest(&[1; 32]), size: 7, ..EngineImage::default() };
        let content =
            image_content(&image, async { Err(std::io::Error::other("no request expected")) }, LIMIT).await;
        assert_eq!(content.unwrap(), ImageContent { config: [1; 32], manifest: None, unpacked_bytes: 7 });
        let descriptor = Some(ImageDescriptor { size: 1, ..ImageDescriptor::default() });
        let image = EngineImage { descriptor, ..image };
        let content =
            image_content(&image, async { Err(std::io::Error::other("not available")) }, LIMIT).await;
        assert_eq!(content.unwrap_err().to_string(), "not available");
    }

    #[test]
    fn all_platforms_of_an_image_count() {
        let manifest = |total| EngineImageManifest { size: EngineImageSize { total } };
        let mut image = EngineImage { size: 5, ..EngineImage::default() };
        assert_eq!(unpacked_bytes(&image), 5 * IMAGE_COMPRESSION_MAX);
        image.manifests = vec![manifest(100), manifest(20)];
        assert_eq!(unpacked_bytes(&image), 120);
    }
}
