//! Selects the source of an image. Tasks that need the same image share one transfer, and each task gets its progress.
//!
//! A transfer continues as long as at least one task waits for it, even if this is not the task that started it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::error_chain::Report;
use model::limits::ENGINE_PULLS_MAX;
use model::object::sensitive::Sensitive;
use model::object::task_error::{TaskCause, TaskError};
use model::time::Clock;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::sync::{Semaphore, watch};
use tracing::warn;

use super::reference::{PinnedImage, find_image};
use super::request::DISK_FULL;
use super::{FetchError, ImageExchange, ImagePurpose, cleanup, registry};
use crate::runtime::docker::engine::{EngineCallError, EngineClient, NOT_FOUND};
use crate::runtime::{ProgressCallback, RunError};

/// After an image did not fit on the disk of a node, the node does not receive it again for this time.
const IMAGE_DISK_FULL_PAUSE: Duration = Duration::from_secs(60);

pub struct ImagePuller {
    engine: Arc<EngineClient>,
    exchange: Arc<ImageExchange>,
    tasks: BackgroundTasks,
    /// Use only images that are on the node and never pull any.
    prefer_offline: bool,
    active_pulls: Arc<Mutex<Vec<ImagePull>>>,
    turns: Arc<Semaphore>,
}

/// A pull in progress, from another node or a registry. All tasks that need the same image with the same credentials
/// wait for it.
#[derive(Clone)]
struct ImagePull {
    image: String,
    auth: Option<Sensitive>,
    state: watch::Sender<PullState>,
}

#[derive(Clone, Default)]
struct PullState {
    text: String,
    /// The name under which the engine has the image, or why the pull failed.
    outcome: Option<Result<String, EngineCallError>>,
}

impl ImagePuller {
    pub fn new(exchange: Arc<ImageExchange>, tasks: BackgroundTasks, prefer_offline: bool) -> Self {
        let turns = Arc::new(Semaphore::new(ENGINE_PULLS_MAX));
        let engine = exchange.engine.clone();
        Self { engine, exchange, tasks, prefer_offline, active_pulls: Arc::default(), turns }
    }

    /// Provides an image, and returns the name under which the engine has it.
    ///
    /// If the reference contains a digest, tries this node first, then other nodes, and then the registry. Otherwise,
    /// always pulls the image, because the registry may have a newer version, and uses the local image if the pull
    /// fails. With `prefer_offline`, only images on this node are used.
    pub async fn ensure(
        &self,
        image: &str,
        auth: Option<&Sensitive>,
        progress: ProgressCallback<'_>,
    ) -> Result<String, RunError> {
        if let Some(pinned) = PinnedImage::parse(image)
            && let Some(found) = self.exchange.find(image, &[pinned.digest]).await?
        {
            return Ok(found.name);
        }
        if self.prefer_offline {
            return Ok(image.into());
        }
        let error = match self.pull(image, auth, progress).await {
            Ok(name) => return Ok(name),
            Err(error) => error,
        };
        match &error {
            EngineCallError::Unavailable(_) => Err(error.into()),
            EngineCallError::Refused { message, .. } if find_image(&self.engine, image).await?.is_some() => {
                warn!(image, error = message, "image pull failed, using local image");
                Ok(image.into())
            }
            // The pull failed, and this node does not have the image. Fail now, with the error of the pull. If the task
            // continued, creating the container would fail, too, but that error would only say that the image does not
            // exist.
            EngineCallError::Refused { message, .. } => {
                Err(RunError::Fatal(TaskError::new(pull_cause(message), pull_error(image, message))))
            }
        }
    }

    async fn pull(
        &self,
        image: &str,
        auth: Option<&Sensitive>,
        report_progress: ProgressCallback<'_>,
    ) -> Result<String, EngineCallError> {
        let mut state = self.join(image, auth);
        let mut last_text = String::new();
        loop {
            let now = state.borrow_and_update().clone();
            if now.text != last_text {
                report_progress(now.text.clone());
                last_text = now.text;
            }
            if let Some(outcome) = now.outcome {
                return outcome;
            }
            if state.changed().await.is_err() {
                return Err(EngineCallError::Unavailable(
                    "cancelled the image pull, because the node is stopping".into(),
                ));
            }
        }
    }

    /// Joins a pull of this image that is in progress, or starts a new one.
    fn join(&self, image: &str, auth: Option<&Sensitive>) -> watch::Receiver<PullState> {
        let mut active_pulls = self.active_pulls.lock().expect("no holder panics");
        if let Some(pull) = active_pulls.iter().find(|pull| pull.image == image && pull.auth.as_ref() == auth)
        {
            return pull.state.subscribe();
        }
        let pull = ImagePull { image: image.into(), auth: auth.cloned(), state: watch::Sender::default() };
        let state = pull.state.subscribe();
        active_pulls.push(pull.clone());
        let exchange = self.exchange.clone();
        let turns = self.turns.clone();
        let list = self.active_pulls.clone();
        self.tasks
            .spawn_until_stopped(async move { run_while_awaited(&exchange, &turns, &list, pull).await });
        state
    }
}

/// Determines why a pull has failed. The engine passes on the registry's message without a code.
fn pull_cause(message: &str) -> TaskCause {
    let contains = |texts: &[&str]| texts.iter().any(|text| message.contains(text));
    match () {
        () if message.contains(DISK_FULL) => TaskCause::DiskFull,
        () if contains(&["denied", "unauthorized", "authentication required", "no basic auth"]) => {
            TaskCause::NoCredentials
        }
        () if contains(&["not found", "manifest unknown", "No such image"]) => TaskCause::ImageNotFound,
        () => TaskCause::ImageUnavailable,
    }
}

/// Returns an error message that names the image and its registry. If the engine cannot connect to a registry, its own
/// message only contains a URL: `Get "https://r.example/v2/": dial tcp: lookup r.example: no such host`.
fn pull_error(image: &str, message: &str) -> String {
    let request = message.strip_prefix("Get \"").or(message.strip_prefix("Head \""));
    let Some((url, error)) = request.and_then(|request| request.split_once("\": ")) else {
        let is_named = message.contains(image);
        return if is_named { message.into() } else { format!("cannot pull {image}: {message}") };
    };
    let registry = url.split('/').nth(2).unwrap_or(url);
    let reason = error.rsplit(": ").next().unwrap_or(error);
    format!("cannot pull {image} from {registry}: {reason}")
}

async fn run_while_awaited(
    exchange: &ImageExchange,
    turns: &Semaphore,
    active_pulls: &Mutex<Vec<ImagePull>>,
    pull: ImagePull,
) {
    let leave = |list: &mut Vec<ImagePull>| list.retain(|other| !other.state.same_channel(&pull.state));
    let wanted = async {
        loop {
            pull.state.closed().await;
            // The last task has stopped waiting for this pull. Cancel the pull, unless another task has joined it in
            // the meantime. The list is locked during this check, so that no task can join a cancelled pull.
            let mut list = active_pulls.lock().expect("no holder panics");
            if pull.state.receiver_count() == 0 {
                leave(&mut list);
                return;
            }
        }
    };
    let done = async {
        let _turn = turns.acquire().await.expect("the semaphore is never closed");
        provide(exchange, &pull).await
    };
    tokio::select! {
        () = wanted => {}
        outcome = done => {
            leave(&mut active_pulls.lock().expect("no holder panics"));
            pull.state.send_modify(|state| state.outcome = Some(outcome));
        }
    }
}

/// Gets an image from other nodes if it is pinned by a digest, and from its registry if that fails. Gets an image
/// without a digest only from its registry.
async fn provide(exchange: &ImageExchange, pull: &ImagePull) -> Result<String, EngineCallError> {
    let report = |text: String| {
        pull.state.send_if_modified(|state| {
            let differs = state.text != text;
            state.text = text;
            differs
        });
    };
    let image = &pull.image;
    let from_registry = async || pull_and_record(exchange, pull, &report).await;
    let Some(pinned) = PinnedImage::parse(image) else {
        return from_registry().await.map(|()| image.clone());
    };
    // Each new task would otherwise receive the whole image again, and fill the disk again.
    let full = exchange.disk_full.lock().expect("no holder panics").get(image).cloned();
    if let Some((since, error)) = full
        && SystemClock.monotonic().since(since) < IMAGE_DISK_FULL_PAUSE
    {
        return Err(error);
    }
    let error = match exchange.fetch(image, None, &|progress| report(progress.to_string())).await {
        Ok(name) => return Ok(name),
        Err(FetchError::Engine(error @ EngineCallError::Unavailable(_))) => return Err(error),
        Err(FetchError::Engine(EngineCallError::Refused { message, .. })) if message.contains(DISK_FULL) => {
            let message = format!(
                "cannot store image {image}: {message}. Free disk space. `swarm node df` shows what uses it"
            );
            let error = EngineCallError::Refused { status: 507, message };
            let mut full = exchange.disk_full.lock().expect("no holder panics");
            full.retain(|_, (since, _)| SystemClock.monotonic().since(*since) < IMAGE_DISK_FULL_PAUSE);
            full.insert(image.clone(), (SystemClock.monotonic(), error.clone()));
            return Err(error);
        }
        Err(error) => error,
    };
    let reason = Report(&error).to_string();
    let (status, message) = if pinned.name.is_empty() {
        (NOT_FOUND, format!("image {image} is not on this node, and {reason}"))
    } else {
        match from_registry().await {
            Ok(()) => return Ok(image.clone()),
            Err(EngineCallError::Refused { status, message }) => {
                let message = format!(
                    "cannot get image {image} from the cluster ({reason}) or from its registry ({message}). Run \
                     `swarm image push {}` on a node that has the image, or push it to a registry",
                    pinned.name
                );
                (status, message)
            }
            Err(error) => return Err(error),
        }
    };
    Err(match error {
        // No manager responded, so other nodes may still have the image. Return an error that makes the task try again
        // later.
        FetchError::NoManager(_) => {
            EngineCallError::Unavailable(format!("does not have the image yet: {message}"))
        }
        _ => EngineCallError::Refused { status, message },
    })
}

/// Pulls an image from its registry, and records it as an image of Swarm unless the engine already had it.
async fn pull_and_record(
    exchange: &ImageExchange,
    ImagePull { image, auth, .. }: &ImagePull,
    report: ProgressCallback<'_>,
) -> Result<(), EngineCallError> {
    let before = cleanup::list(&exchange.engine, "").await;
    registry::pull(&exchange.engine, image, auth.as_ref(), report).await?;
    if let Ok(Some(id)) =
        find_image(&exchange.engine, image).await.map(|found| found.and_then(|found| found.id))
    {
        let is_new = before.is_ok_and(|images| images.iter().all(|other| other.id != id));
        exchange.records.add(&id, is_new, &[image], ImagePurpose::StoredSpec);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use model::limits::ENGINE_REGISTRY_SILENCE_MAX;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;
    use tokio::time::timeout;

    use super::*;

    fn puller(socket: &std::path::Path, tasks: &BackgroundTasks, prefer_offline: bool) -> ImagePuller {
        let exchange = Arc::new(ImageExchange::new(Arc::new(EngineClient::at(socket)), None));
        ImagePuller::new(exchange, tasks.clone(), prefer_offline)
    }

    #[test]
    fn errors_contain_the_image() {
        #[rustfmt::skip]
        let cases = [
            ("Get \"https://r.example/v2/\": dial tcp: lookup r.example on 127.0.0.11:53: no such host", "cannot pull a/b:9 from r.example: no such host"),
            ("Head \"https://r.example/v2/a/b/manifests/9\": unauthorized", "cannot pull a/b:9 from r.example: unauthorized"),
            ("no matching manifest for linux/amd64",                         "cannot pull a/b:9: no matching manifest for linux/amd64"),
            ("manifest for a/b:9 not found",                                 "manifest for a/b:9 not found"),
        ];
        for (message, expected) in cases {
            assert_eq!(pull_error("a/b:9", message), expected);
        }
    }

    #[tokio::test]
    async fn prefer_offline_disables_pulls() {
        let tasks = BackgroundTasks::new();
        for (prefer_offline, wanted) in [(true, true), (false, false)] {
            let images = puller(std::path::Path::new("/no/engine.sock"), &tasks, prefer_offline);
            let outcome = images.ensure("nginx:1", None, &|_| ()).await;
            assert_eq!(outcome.is_ok(), wanted, "{outcome:?}");
        }
        tasks.stop().await;
    }

    /// Simulates an engine whose registry is unreachable. The engine has the image `here`, and never responds to a
    /// pull.
    async fn serve_cut_off(listener: UnixListener, tasks: BackgroundTasks) {
        while let Ok((mut stream, _)) = listener.accept().await {
            tasks.spawn_until_stopped(async move {
                let mut asked = [0; 4096];
                while let Ok(length @ 1..) = stream.read(&mut asked).await {
                    let asked = String::from_utf8_lossy(&asked[..length]).into_owned();
                    let answer = match asked.split(' ').nth(1).unwrap_or_default() {
                        path if path.contains("/images/create") => continue,
                        path if path.contains("/images/") && !path.contains("here") => {
                            "HTTP/1.1 404 Not Found\r\ncontent-length: 14\r\n\r\n{\"message\":\"\"}"
                        }
                        _ => "HTTP/1.1 200 OK\r\ncontent-length: 21\r\n\r\n{\"ApiVersion\":\"1.41\"}",
                    };
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            });
        }
    }

    #[tokio::test]
    async fn local_image_is_used_if_registry_does_not_respond() {
        let socket = std::env::temp_dir().join(format!("swarm-silent-registry-{}", std::process::id()));
        let tasks = BackgroundTasks::new();
        tasks.spawn_until_stopped(serve_cut_off(UnixListener::bind(&socket).unwrap(), tasks.clone()));
        let images = puller(&socket, &tasks, false);
        images.ensure("here:1", None, &|_| ()).await.unwrap();
        let elsewhere = timeout(ENGINE_REGISTRY_SILENCE_MAX * 2, images.ensure("new:1", None, &|_| ())).await;
        assert!(elsewhere.is_err(), "a missing image must be waited for: {elsewhere:?}");
        tasks.stop().await;
        std::fs::remove_file(socket).unwrap();
    }
}
