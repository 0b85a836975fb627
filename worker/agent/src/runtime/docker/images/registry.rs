//! Pulls images from registries, and reports the progress of all layers together.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::StreamExt;
use model::limits::ENGINE_REGISTRY_SILENCE_MAX;
use model::object::sensitive::Sensitive;
use tokio::time::timeout;

use super::reference::{find_image, is_name_only};
use crate::runtime::ProgressCallback;
use crate::runtime::docker::engine::{EngineCallError, EngineClient};

/// How long an image pull can make no progress before it fails.
const ENGINE_PULL_STALL_MAX: Duration = Duration::from_secs(300);
/// Maximum number of image layers that count towards the progress of a pull. Further layers are ignored.
const ENGINE_PULL_LAYERS_MAX: usize = 1024;

/// Pulls an image from its registry. `auth` are the credentials in the format of the header `X-Registry-Auth`.
pub async fn pull(
    engine: &EngineClient,
    image: &str,
    auth: Option<&Sensitive>,
    report: ProgressCallback<'_>,
) -> Result<(), EngineCallError> {
    let mut client = engine.client().await?;
    if let Some(auth) = auth {
        // Send the credentials exactly as the client encoded them. The library would encode them in a way that engines
        // do not accept.
        let Ok(mut value) = hyper::header::HeaderValue::from_str(auth.reveal()) else {
            return Err(EngineCallError::Refused {
                status: 400,
                message: "invalid registry credentials: expected base64".into(),
            });
        };
        value.set_sensitive(true);
        client = client.with_request_modifier(move |mut request| {
            request.headers_mut().insert("x-registry-auth", value.clone());
            request
        });
    }
    let mut options = CreateImageOptionsBuilder::default().from_image(image);
    if is_name_only(image) {
        // Without a tag, the engine would pull all tags of the image.
        options = options.tag("latest");
    }
    let mut parts = pin!(client.create_image(Some(options.build()), None, None).peekable());
    let is_silent = timeout(ENGINE_REGISTRY_SILENCE_MAX, parts.as_mut().peek()).await.is_err();
    if is_silent && find_image(engine, image).await?.is_some() {
        let message = format!("no response from the registry within {ENGINE_REGISTRY_SILENCE_MAX:?}");
        return Err(EngineCallError::Refused { status: 504, message });
    }
    let mut progress = PullProgress::default();
    loop {
        let part = timeout(ENGINE_PULL_STALL_MAX, parts.next()).await.map_err(|_| {
            let message = format!("pull of {image}: no progress within {ENGINE_PULL_STALL_MAX:?}");
            EngineCallError::Refused { status: 504, message }
        })?;
        let Some(part) = part.transpose().inspect_err(|_| engine.reset_client())? else { return Ok(()) };
        report(progress.note(&part));
    }
}

/// Adds up the progress of all layers of an image.
#[derive(Default)]
struct PullProgress {
    /// Downloaded bytes and total bytes of each layer.
    layers: BTreeMap<String, (i64, i64)>,
}

impl PullProgress {
    fn note(&mut self, part: &CreateImageInfo) -> String {
        if let Some(layer) = &part.id {
            self.note_layer(layer, part);
        }
        let here: i64 = self.layers.values().map(|(here, _)| *here).sum();
        let all: i64 = self.layers.values().map(|(_, all)| *all).sum();
        let megabytes = |bytes: i64| bytes / 1_000_000;
        match (megabytes(here), megabytes(all)) {
            (_, 0) => "pulling".into(),
            (here, all) if here < all => format!("pulling {here} of {all} MB"),
            (_, all) => format!("unpacking {all} MB"),
        }
    }

    fn note_layer(&mut self, layer: &str, part: &CreateImageInfo) {
        let detail = part.progress_detail.as_ref();
        match part.status.as_deref() {
            Some("Downloading") => {
                let here = detail.and_then(|detail| detail.current).unwrap_or_default().clamp(0, 1 << 50);
                let all = detail.and_then(|detail| detail.total).unwrap_or_default().clamp(here, 1 << 50);
                if self.layers.len() < ENGINE_PULL_LAYERS_MAX || self.layers.contains_key(layer) {
                    self.layers.insert(layer.into(), (here, all));
                }
            }
            Some("Download complete") => {
                if let Some((here, all)) = self.layers.get_mut(layer) {
                    *here = *all;
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use super::*;

    #[test]
    fn progress_is_the_sum_of_the_layers() {
        let part = |layer: &str, status: &str, current, total| CreateImageInfo {
            id: Some(layer.into()),
            status: Some(status.into()),
            progress_detail: Some(ProgressDetail { current, total }),
            ..CreateImageInfo::default()
        };
        let mut progress = PullProgress::default();
        #[rustfmt::skip]
        let cases = [
            (part("latest", "Pulling from nginx", None, None), "pulling"),
            (part("a", "Downloading", Some(12_000_000), Some(40_000_000)), "pulling 12 of 40 MB"),
            (part("b", "Downloading", Some(0), Some(10_000_000)), "pulling 12 of 50 MB"),
            (part("a", "Download complete", None, None), "pulling 40 of 50 MB"),
            (part("c", "Already exists", None, None), "pulling 40 of 50 MB"),
            (part("b", "Download complete", None, None), "unpacking 50 MB"),
            (part("a", "Extracting", Some(1), Some(40_000_000)), "unpacking 50 MB"),
            (part("d", "Downloading", Some(i64::MAX), Some(-1)), "unpacking 1125899956 MB"),
        ];
        for (part, text) in cases {
            assert_eq!(progress.note(&part), text, "{part:?}");
        }
    }
}
