//! Builds the images of a stack with `docker build`, for the option `--build` of `swarm stack deploy` and `diff`.
//!
//! The builds of admins run in the Docker Engine of the connected manager. Operators build in their own engine, and upload
//! the result to the manager. Other nodes receive the images from the cluster.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use model::engine_api::access::AuditWho;
use model::engine_api::image::EngineImage;
use model::object::AccessRole;
use model::object::node::image_architecture;
use model::random::{Random, SystemRandom};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use tokio::process::Command;

use super::{build_output, upload};
use crate::client::{ApiClient, escape};
use crate::command::service::lookups::PinnedImage;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::parse::members::member_or_null;
use crate::stack::ImageBuild;

/// What a command does with the images of services that have a `build` section.
#[derive(Clone, Copy, PartialEq)]
pub enum BuildMode {
    /// Only lists the images.
    List,
    /// Builds the images without their names, so that no service or container uses them. Only the builder can determine
    /// which files affect an image, and its cache returns the same image if they have not changed.
    Compare,
    Build,
}

/// Builds the images, and returns them by their name with its tag. Images with the same source are built once.
pub async fn run(
    client: &ApiClient,
    mode: BuildMode,
    builds: &[ImageBuild],
) -> anyhow::Result<BTreeMap<String, PinnedImage>> {
    let mut images = BTreeMap::new();
    if mode == BuildMode::List || builds.is_empty() {
        print_plan(builds);
        return Ok(images);
    }
    let info: Value = client.get("/info").await?;
    if member_or_null(&info, &["Swarm", "ControlAvailable"]).as_bool() != Some(true) {
        let text = "cannot build images on this node, because it is not a manager, and managers would not find the \
                    images. Run the command on a manager";
        return Err(CommandFailure::new(ExitReason::NoManager, text).into());
    }
    let is_admin = client.get::<AuditWho>("/swarm/x/caller").await?.role == Some(AccessRole::Admin);
    for first in builds {
        if images.contains_key(&first.tagged()) {
            continue;
        }
        let twins: Vec<_> = builds.iter().filter(|other| other.has_same_source(first)).collect();
        let build = &ImageBuild {
            services: twins.iter().flat_map(|twin| twin.services.clone()).collect(),
            arguments: twins[1..]
                .iter()
                .map(|twin| format!("--tag={}", twin.image))
                .chain(first.arguments.clone())
                .collect(),
            ..first.clone()
        };
        let built = if is_admin {
            build_on_manager(client, mode, build).await?
        } else {
            build_and_upload(client, mode, build, &info).await?
        };
        images.extend(twins.iter().map(|twin| (twin.tagged(), pinned(twin, &built))));
    }
    Ok(images)
}

async fn build_on_manager(
    client: &ApiClient,
    mode: BuildMode,
    build: &ImageBuild,
) -> anyhow::Result<EngineImage> {
    let folder = TemporaryFolder::create()?;
    let existing: Vec<Value> = client.get("/images/json?all=1").await?;
    let id = if let Some(daemon) = client.endpoint().socket() {
        build_image(Some(daemon.socket()), mode, build, &folder).await?
    } else {
        // `docker` cannot use sudo or the contexts of this program.
        let socket = folder.0.join("api");
        let listener = UnixListener::bind(&socket).context("cannot create a socket for `docker build`")?;
        tokio::select! {
            built = build_image(Some(&socket), mode, build, &folder) => built?,
            error = client.serve_local_socket(listener) => return Err(error.into()),
        }
    };
    find_image(client, mode, build, &id, &existing).await
}

/// `manager` is the response to `/info`. The image gets the architecture of the manager, unless the Compose file has a platform.
async fn build_and_upload(
    client: &ApiClient,
    mode: BuildMode,
    build: &ImageBuild,
    manager: &Value,
) -> anyhow::Result<EngineImage> {
    let folder = TemporaryFolder::create()?;
    let mut build = build.clone();
    if let Some(other) = manager["Architecture"].as_str().filter(|other| *other != std::env::consts::ARCH)
        && !build.arguments.iter().any(|argument| argument.starts_with("--platform"))
    {
        build.arguments.insert(0, format!("--platform=linux/{}", image_architecture(other)));
    }
    let id = build_image(None, mode, &build, &folder).await?;
    // Also look for the built image by its tag, because some builders return a digest that is not the
    // engine's image ID.
    let names: Vec<_> = [id].into_iter().chain((mode == BuildMode::Build).then(|| build.tagged())).collect();
    let uploaded = upload::run(client, &names, &folder.0.join("image.tar")).await;
    uploaded.with_context(|| format!("cannot upload the image {}", build.image))
}

/// Prints which images a deployment would build. Used for a dry run, which changes nothing, so it builds no images.
fn print_plan(builds: &[ImageBuild]) {
    for ImageBuild { image, services, .. } in builds {
        let services = services.join(", ");
        note(&format!(
            "would build {image}. If this changes the image, the tasks of {services} are replaced. Check this with \
             `swarm stack diff --build`"
        ));
    }
}

/// Returns the arguments of `docker build`. A comparison sets no names and exports no cache.
fn arguments(mode: BuildMode, build: &ImageBuild) -> Vec<String> {
    let publishes = |argument: &String| argument.starts_with("--tag=") || argument.starts_with("--cache-to=");
    let all = [format!("--tag={}", build.image)].into_iter().chain(build.arguments.iter().cloned());
    all.filter(|argument| mode == BuildMode::Build || !publishes(argument)).collect()
}

/// Runs `docker build` at `socket`, or else in the user's engine, and returns the ID of the image.
///
/// The output is only displayed while it runs, and after a failure.
async fn build_image(
    socket: Option<&Path>,
    mode: BuildMode,
    build: &ImageBuild,
    folder: &TemporaryFolder,
) -> anyhow::Result<String> {
    note(&format!("Building {} for {}", build.image, build.services.join(", ")));
    let mut command = Command::new("docker");
    let id_file = folder.0.join("id");
    command.envs(&build.variables);
    if let Some(socket) = socket {
        command.args(["--host", &format!("unix://{}", socket.display())]);
        // These variables could select another daemon.
        command.env_remove("DOCKER_HOST").env_remove("DOCKER_CONTEXT").env_remove("DOCKER_TLS_VERIFY");
    }
    command
        .args(["build", "--iidfile"])
        .arg(&id_file)
        .args(arguments(mode, build))
        .stdin(if build.dockerfile.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut running = command.spawn().map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            let text = "cannot build images: `docker` is not installed. Install Docker's command line, or build the \
                        images on another machine and deploy without --build";
            anyhow::Error::from(CommandFailure::new(ExitReason::Failed, text))
        }
        _ => anyhow::Error::from(error).context("cannot run `docker build`"),
    })?;
    if let (Some(mut input), Some(dockerfile)) = (running.stdin.take(), &build.dockerfile) {
        let _ = input.write_all(dockerfile.as_bytes()).await; // if `docker` has failed, its exit code shows this
    }
    let output = build_output::follow(&mut running).await;
    let status = running.wait().await.context("cannot wait for `docker build`")?;
    if status.success() {
        let id = fs::read_to_string(&id_file)
            .with_context(|| format!("`docker build` returned no ID for {}", build.image))?;
        return Ok(id.trim().into());
    }
    output.iter().for_each(|line| note(line));
    let text =
        format!("cannot build {}: `docker build` failed ({status}). Nothing was deployed", build.image);
    Err(CommandFailure::new(ExitReason::Failed, text).into())
}

/// Returns the image that a build has created, and records it for the cleanup.
async fn find_image(
    client: &ApiClient,
    mode: BuildMode,
    build: &ImageBuild,
    id: &str,
    existing: &[Value],
) -> anyhow::Result<EngineImage> {
    let name = &build.image;
    let mut found = client.get(&format!("/images/{}/json", escape(id))).await;
    if mode == BuildMode::Build && found.as_ref().is_err_and(|error| error.exit() == ExitReason::NotFound) {
        // Some builders return a digest that differs from the image ID in the engine. The engine then finds the image
        // only by name. In a comparison, the name still belongs to the earlier image.
        found = client.get(&format!("/images/{}/json", escape(name))).await;
    }
    let built: EngineImage = found
        .with_context(|| format!("the Docker Engine of the manager does not have the new image {name}"))?;
    // The image may have existed before this build, because the builder's cache can return an image that
    // a user has built.
    let is_new = existing.iter().all(|image| image["Id"] != *built.id);
    record_build(client, &built.id, is_new, &arguments(mode, build)).await;
    Ok(built)
}

/// Returns the reference of a built image, with the image ID as its digest, and the platform of the image.
fn pinned(build: &ImageBuild, built: &EngineImage) -> PinnedImage {
    let mut platform = json!({ "OS": built.os });
    // Omits the architecture `arm` from the platform: nodes report `armv7l` instead, so the scheduler would find no
    // suitable node.
    if built.architecture != "arm" {
        platform["Architecture"] = built.architecture.as_str().into();
    }
    PinnedImage {
        image: format!("{}@{}", build.tagged(), built.id),
        platforms: vec![platform],
        has_registry: false,
    }
}

/// Tells the node that Swarm has built this image, so that the node removes it when the cluster no longer needs it.
async fn record_build(client: &ApiClient, id: &str, is_new: bool, arguments: &[String]) {
    let names = arguments.iter().filter_map(|argument| argument.strip_prefix("--tag="));
    let names: String = names.map(|name| format!("&name={}", escape(name))).collect();
    let path = format!("/swarm/x/images/built?id={}&new={is_new}{names}", escape(id));
    if let Err(error) = client.post_empty(&path).await {
        note(&format!(
            "warning: the node will not remove the image {id} when it is no longer needed: {error}"
        ));
    }
}

/// A directory that only this user can access. It is deleted with its contents when this value is dropped.
struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    fn create() -> anyhow::Result<Self> {
        let path = std::env::temp_dir().join(format!("swarm-build-{:016x}", SystemRandom.next_u64()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0); // the system deletes temporary files later
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_publishes_nothing() {
        let build = ImageBuild {
            image: "shop:1".into(),
            services: Vec::new(),
            arguments: ["--tag=shop:new", "--cache-to=cache", "--target=web", "."].map(String::from).into(),
            variables: Default::default(),
            dockerfile: None,
        };
        assert_eq!(arguments(BuildMode::Compare, &build), ["--target=web", "."]);
        let all = ["--tag=shop:1", "--tag=shop:new", "--cache-to=cache", "--target=web", "."];
        assert_eq!(arguments(BuildMode::Build, &build), all);
    }
}
