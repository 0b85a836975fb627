//! Uploads an image of the user's own engine to the manager, without the layers that the manager already has.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use model::engine_api::image::EngineImage;
use model::engine_api::stack::BlobList;
use model::object::image::format_digest;
use model::object::project_blobs::sha256;
use serde_json::{Value, json};
use system::tar::{self, TAR_END, TarEntry, TarEntryKind, padding};
use tokio::io::AsyncSeekExt;
use tokio::process::Command;

use crate::client::ApiClient;
use crate::output::note;

const MANIFEST: &str = "manifest.json";

type ArchiveStream = Box<dyn Read + Send + Sync>;

/// The output of `docker save`.
struct SavedImage<'a> {
    file: &'a Path,
    /// The entries by their path, each with the position of its content in the file.
    entries: BTreeMap<String, (TarEntry, u64)>,
}

/// Uploads the first of `names` that the engine has, and returns the image with its ID on the manager.
/// The image is first saved to the temporary path `file`.
pub async fn run(client: &ApiClient, names: &[String], file: &Path) -> anyhow::Result<EngineImage> {
    save(names, file).await?;
    let saved = SavedImage::open(file).await?;
    let manifest: Value = serde_json::from_slice(&saved.read(MANIFEST)?)?;
    let config_path = manifest[0]["Config"].as_str().context("the archive has no configuration")?;
    let mut config: Value = serde_json::from_slice(&saved.read(config_path)?)?;
    // Remove `container_config` and `parent`, which the manager rejects. Only the cache of the classic
    // builder needs them.
    let fields = config.as_object_mut().context("the configuration is invalid")?;
    fields.retain(|name, _| name != "container_config" && name != "parent");
    let config_text = config.to_string();
    let id = format_digest(&sha256(config_text.as_bytes()));
    let config_path = format!("{}.json", id.trim_start_matches("sha256:"));
    let layers: Vec<String> = serde_json::from_value(manifest[0]["Layers"].clone())?;
    let digests = serde_json::from_value(config["rootfs"]["diff_ids"].clone())?;

    let known: usize = client.post_for("/swarm/x/images/known-layers", &BlobList { digests }).await?;
    let mut paths: Vec<&str> = layers.iter().skip(known).map(String::as_str).collect();
    note(&format!("Uploading {} of {} layers", paths.len(), layers.len()));
    paths.sort_unstable();
    paths.dedup();
    let mut archive: ArchiveStream = Box::new(io::empty());
    for path in paths {
        let content = saved.content(path)?;
        archive = append(archive, path, content.limit(), content)?;
    }
    let manifest = json!([{"Config": config_path, "Layers": layers}]).to_string();
    for (path, text) in [(config_path.as_str(), config_text), (MANIFEST, manifest)] {
        archive = append(archive, path, text.len() as u64, io::Cursor::new(text))?;
    }
    let archive: ArchiveStream = Box::new(archive.chain(&TAR_END[..]));
    let uploaded: EngineImage =
        client.upload(&format!("/swarm/x/images/upload?config={id}"), &[], archive).await?;
    let text = |name: &str| config[name].as_str().unwrap_or_default().to_owned();
    Ok(EngineImage { os: text("os"), architecture: text("architecture"), ..uploaded })
}

async fn save(names: &[String], file: &Path) -> anyhow::Result<()> {
    let mut error = Vec::new();
    for name in names {
        let output = Command::new("docker").args(["save", "--output"]).arg(file).arg(name).output().await?;
        if output.status.success() {
            return Ok(());
        }
        error = output.stderr;
    }
    bail!("`docker save` failed: {}", String::from_utf8_lossy(&error).trim())
}

impl<'a> SavedImage<'a> {
    async fn open(file: &'a Path) -> anyhow::Result<Self> {
        let mut input = tokio::fs::File::open(file).await?;
        let mut entries = BTreeMap::new();
        while let Some(entry) = tar::read_entry(&mut input).await? {
            let start = input.stream_position().await?;
            input.seek(SeekFrom::Start(start + entry.size + padding(entry.size))).await?;
            entries.insert(entry.path.clone(), (entry, start));
        }
        Ok(Self { file, entries })
    }

    fn content(&self, path: &str) -> anyhow::Result<io::Take<File>> {
        let find = |path: &str| self.entries.get(path).with_context(|| format!("the archive lacks {path}"));
        // Before Docker 25, a repeated layer is a link.
        let (entry, start) = match &find(path)?.0.kind {
            TarEntryKind::Link { target } => find(target.trim_start_matches("../"))?,
            _ => find(path)?,
        };
        ensure!(entry.kind == TarEntryKind::RegularFile, "{path} in the archive is no file");
        let mut file = File::open(self.file)?;
        file.seek(SeekFrom::Start(*start))?;
        Ok(file.take(entry.size))
    }

    fn read(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.content(path)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

fn append(
    archive: ArchiveStream,
    path: &str,
    size: u64,
    content: impl Read + Send + Sync + 'static,
) -> anyhow::Result<ArchiveStream> {
    let entry = TarEntry { path: path.into(), kind: TarEntryKind::RegularFile, size };
    let header = io::Cursor::new(tar::header(&entry).context("a name in the archive is too long")?);
    Ok(Box::new(archive.chain(header).chain(content).chain(io::repeat(0).take(padding(size)))))
}
