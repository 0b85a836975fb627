//! Loads an image that another node sends into the engine of this node.
//!
//! The archive is checked while the engine receives it. The engine stores the image only after it has received the whole
//! archive. If the transfer fails, the request is aborted, and nothing remains.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, anyhow, bail};
use bollard::query_parameters::InspectImageOptions;
use bollard::query_parameters::{ImportImageOptions, RemoveImageOptions, TagImageOptionsBuilder};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use model::limits::{
    ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX, IMAGE_COPY_BUFFER_BYTES, IMAGE_SEND_TIME_MAX, IMAGE_STALL_MAX,
};
use model::metrics::{Counter, MetricsPage};
use model::object::NodeId;
use model::object::image::{ImageContent, parse_digest};
use model::wire::images::ImageTransferStart;
use system::tar::ArchiveError;
use tokio::io::{AsyncRead, AsyncReadExt, DuplexStream};
use tokio::time::timeout;
use tracing::warn;
use transport::TransportStream;

use super::ImageProgress;
use super::check::ArchiveCheck;
use super::copy::ArchiveCopy;
use super::layers::LayerNames;
use super::reference::{PinnedImage, find_image};
use super::request::FetchError;
use crate::runtime::docker::engine::{EngineCallError, EngineCallKind, EngineClient};

/// Number of image bytes that this node has received from other nodes, including those of failed transfers.
static RECEIVED_BYTES: Counter = Counter::new();

/// A transfer of an image from another node. Its ticket is valid. The archive of the image follows on the stream.
pub struct IncomingTransfer {
    pub from: NodeId,
    pub start: ImageTransferStart,
    pub stream: TransportStream,
}

/// Receives the image with this content from the node `hostname`, and loads it into the engine of this node. Returns the
/// ID of the image, which is only valid in this engine.
pub async fn load(
    engine: &EngineClient,
    mut transfer: IncomingTransfer,
    content: &ImageContent,
    hostname: &str,
    report: &(dyn Fn(ImageProgress) + Send + Sync),
) -> Result<String, FetchError> {
    check_platform(engine, &transfer.start).await?;
    load_archive(
        engine,
        &mut transfer.stream.recv,
        transfer.start.image_bytes,
        content,
        ArchiveCheck::new(content),
        hostname,
        report,
    )
    .await
}

/// Like `load`, for an archive from any sender. The image gets no name, whatever the archive contains.
pub async fn load_archive(
    engine: &EngineClient,
    archive: &mut (dyn AsyncRead + Send + Unpin),
    image_bytes: u64,
    content: &ImageContent,
    check: ArchiveCheck,
    hostname: &str,
    report: &(dyn Fn(ImageProgress) + Send + Sync),
) -> Result<String, FetchError> {
    let receiving = |received_bytes| {
        report(ImageProgress::Receiving { hostname: hostname.into(), received_bytes, image_bytes });
    };
    let (mut near, far) = tokio::io::duplex(4 * IMAGE_COPY_BUFFER_BYTES);
    let is_complete = Arc::new(AtomicBool::new(false));
    let body = archive_body(far, is_complete.clone());
    let copied = async {
        let copy = ArchiveCopy {
            input: archive,
            output: &mut near,
            content,
            dropped: &LayerNames::default(),
            check: Some(check),
            progress: &receiving,
            written: 0,
        };
        let slow = Err(ArchiveError::Slow(IMAGE_SEND_TIME_MAX));
        timeout(IMAGE_SEND_TIME_MAX, copy.run()).await.unwrap_or(slow)?;
        is_complete.store(true, Ordering::Release);
        drop(near);
        report(ImageProgress::Loading);
        Ok(())
    };
    let client = engine.client().await?;
    let mut responses = pin!(client.import_image_stream(ImportImageOptions::default(), body, None));
    let mut copied = pin!(copied);
    let mut is_copied = false;
    let mut output = Vec::new();
    loop {
        tokio::select! {
            biased;
            outcome = &mut copied, if !is_copied => match outcome {
                Ok(()) => is_copied = true,
                // The engine closed the request early. Continue with its response, which contains the reason.
                Err(ArchiveError::Interrupted(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
                    is_copied = true;
                }
                // Return the error of the transfer. The response of the engine would only contain that the request was
                // aborted.
                Err(source) => return Err(FetchError::Transfer { hostname: hostname.into(), source }),
            },
            response = timeout(IMAGE_STALL_MAX, responses.next()) => match response {
                Ok(Some(response)) => output.extend(response.map_err(EngineCallError::from)?.stream),
                Ok(None) => break,
                Err(_) if is_copied => {
                    let message = format!("no progress within {IMAGE_STALL_MAX:?} while loading the image");
                    return Err(EngineCallError::Refused { status: 504, message }.into());
                }
                Err(_) => {} // the copy has its own time limits
            }
        }
    }
    match loaded_image(&output) {
        Ok(id) if find_image(engine, &id).await?.is_some() => Ok(id),
        outcome => {
            remove_unnamed(engine, &output).await;
            let reason = outcome.err().unwrap_or_else(|| anyhow!("it removed the image immediately"));
            Err(FetchError::NotLoaded { hostname: hostname.into(), reason: format!("{reason:#}") })
        }
    }
}

/// Returns the ID of the image that an engine has loaded. `output` is the text that the engine has sent. An engine with
/// the containerd image store reports some errors only there.
fn loaded_image(output: &[String]) -> anyhow::Result<String> {
    let lines = || output.iter().flat_map(|text| text.lines());
    if let Some(error) = lines().find(|line| line.starts_with("Error ")) {
        bail!("{error}");
    }
    let ids = lines().filter_map(|line| line.strip_prefix("Loaded image ID: "));
    let id = ids.map(str::trim).find(|id| parse_digest(id).is_some());
    id.map(str::to_owned).with_context(|| format!("it reported {:?}", output.concat()))
}

/// Writes the Prometheus metrics of the images that this node has received.
pub fn write_metrics(page: &mut MetricsPage) {
    let help = "Bytes of images that other nodes have sent to this node";
    page.counter("swarm_image_bytes_received_total", help, RECEIVED_BYTES.get());
}

/// Returns the body of the request to the engine. If `archive` ends before `is_complete` is set, the body ends with an
/// error, so that the engine rejects the incomplete archive.
fn archive_body(
    archive: DuplexStream,
    is_complete: Arc<AtomicBool>,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
    stream::unfold((archive, is_complete), async |(mut archive, is_complete)| {
        let mut buffer = BytesMut::with_capacity(IMAGE_COPY_BUFFER_BYTES);
        let chunk = match archive.read_buf(&mut buffer).await {
            Ok(0) if is_complete.load(Ordering::Acquire) => return None,
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(read) => {
                RECEIVED_BYTES.add(read as u64);
                Ok(buffer.freeze())
            }
            Err(error) => Err(error),
        };
        Some((chunk, (archive, is_complete)))
    })
}

/// Returns an error if the image is for another platform. Otherwise, the container would fail to start with `exec
/// format error`, which does not name the cause.
async fn check_platform(engine: &EngineClient, start: &ImageTransferStart) -> Result<(), FetchError> {
    let version =
        engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
            client.version().await
        });
    let version = version.await?;
    let os = version.os.unwrap_or_default();
    let architecture = version.arch.unwrap_or_default();
    if runs_on(&start.os, &os) && runs_on(&start.architecture, &architecture) {
        return Ok(());
    }
    Err(FetchError::Platform {
        image: format!("{}/{}", start.os, start.architecture),
        node: format!("{os}/{architecture}"),
    })
}

/// Compares the operating system or the architecture of an image with that of the node. Returns `true` if the node can
/// run the image, or if one of the names is empty, and therefore unknown.
fn runs_on(image: &str, node: &str) -> bool {
    image.is_empty()
        || node.is_empty()
        || image == node
        || matches!((image, node), ("386", "amd64") | ("arm", "arm64"))
}

/// Removes the images that the engine has loaded instead of the requested one. `responses` contains their IDs. Images
/// with a name are kept.
async fn remove_unnamed(engine: &EngineClient, responses: &[String]) {
    for id in
        responses.iter().flat_map(|text| text.split_whitespace()).filter(|word| parse_digest(word).is_some())
    {
        let removed =
            engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, async |client: bollard::Docker| {
                let image = client.inspect_image(id, None::<InspectImageOptions>).await?;
                if image.repo_tags.unwrap_or_default().is_empty() {
                    client.remove_image(id, None::<RemoveImageOptions>, None).await?;
                }
                Ok(())
            });
        if let Err(error) = removed.await {
            warn!(image = id, error = %error, "could not remove unexpected image");
        }
    }
}

/// Tags the existing image `known` with the name in the reference `image`, like `docker tag`. If another image has this
/// name, it loses the name.
pub async fn name_image(
    engine: &EngineClient,
    image: &PinnedImage,
    known: &str,
) -> Result<(), EngineCallError> {
    let Some((repository, tag)) = image.tag() else { return Ok(()) };
    let options = TagImageOptionsBuilder::default().repo(repository).tag(tag).build();
    let tagged =
        engine.call(EngineCallKind::Change, ENGINE_CALL_TIME_MAX, async |client: bollard::Docker| {
            client.tag_image(known, Some(options)).await
        });
    tagged.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_reports_the_id_of_the_loaded_image() {
        let id = format!("sha256:{}", "0a".repeat(32));
        let loaded = format!("Loaded image ID: {id}\n");
        #[rustfmt::skip]
        let cases = [ // output of the engine, ID or a part of the error
            (vec![loaded.clone()],                                          Ok(id.as_str())),
            (vec!["Loading layer\n".into(), loaded.clone()],                Ok(&id)),
            (vec![loaded, format!("Error unpacking image {id}: no space")], Err("no space")),
            (vec!["Loaded image: nginx:latest\n".into()],                   Err("nginx:latest")),
            (vec!["Loaded image ID: sha256:1\n".into()],                    Err("sha256:1")),
            (vec![],                                                        Err("it reported")),
        ];
        for (output, expected) in cases {
            match (loaded_image(&output), expected) {
                (Ok(id), Ok(expected)) => assert_eq!(id, expected),
                (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
                (outcome, _) => panic!("{output:?}: {outcome:?}"),
            }
        }
    }

    #[test]
    fn images_run_on_their_own_and_on_newer_architectures() {
        #[rustfmt::skip]
        let cases = [ // image, node, runs
            ("amd64", "amd64", true),
            ("386",   "amd64", true),
            ("amd64", "386",   false),
            ("arm64", "amd64", false),
            ("arm",   "arm64", true),
            ("",      "arm64", true),
        ];
        for (image, node, runs) in cases {
            assert_eq!(runs_on(image, node), runs, "{image} on {node}");
        }
    }
}
