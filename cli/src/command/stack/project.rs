//! Adds the files of the project to the request that deploys a stack, and displays how each path is treated.
//!
//! Not here: the rules of the choice (`crate::stack::Project`), and reading the files (`pack`).

use std::collections::BTreeSet;
use std::io::Cursor;
use std::path::{Path, PathBuf};

use anyhow::Context;
use model::engine_api::service::Service;
use model::engine_api::stack::{BlobList, StackDeployRequest, StackService};
use model::engine_api::volume::VolumeCopySummary;
use model::object::image::format_digest;
use model::object::project::files_digest;
use model::object::project_archive::ProjectArchive;
use model::object::project_blobs::sha256;
use model::object::sensitive::Sensitive;
use model::policy::stack::MountChoice;
use serde_json::Value;

use super::changes::Remarks;
use super::member_filter;
use super::pack::{PackedPath, local_content, pack};
use crate::client::{ApiClient, escape};
use crate::exit::ExitReason;
use crate::output::note;
use crate::parse::filter::with_filters;
use crate::stack::{ChosenPath, DeployedStack, LocalContent, Project, ProjectPath};

/// Maximum size of all archives of a stack. In base64, they must fit into one request, together with the specs.
const PROJECT_BYTES_MAX: usize = 2_500_000;

/// Converts the bind mounts of the request. With `may_write`, uploads large files, and the manager pulls the images on
/// which a choice depends. Without a client, assumes a first deployment, and does not display the choices.
pub async fn add_files(
    client: Option<&ApiClient>,
    stack: &str,
    mut project: Project,
    request: &mut StackDeployRequest,
    may_write: bool,
    remarks: &mut Remarks,
) -> anyhow::Result<()> {
    let paths = project.paths(request);
    project.result()?;
    if paths.is_empty() {
        return Ok(());
    }
    let deployed = match client {
        Some(client) => deployed_stack(client, stack).await?,
        None => DeployedStack::default(),
    };
    let mut chosen = Vec::new();
    for path in paths {
        let content = local_content(Path::new(&path.source));
        let choice = match (path.choice(&deployed, content), client) {
            (Some(choice), _) => choice,
            (None, Some(client)) => choice_of_images(client, &request.services, &path, may_write).await,
            (None, None) => MountChoice::Files,
        };
        chosen.push(ChosenPath { path, content, choice });
    }
    let warnings = project.share(request, &deployed, &mut chosen);
    project.check_links(&chosen, |path| std::fs::canonicalize(path).ok());
    project.result()?;
    remarks.warnings.extend(warnings);
    // A data folder inside another mounted folder must not travel with that folder.
    let others = chosen.iter().filter(|other| other.choice != MountChoice::Files);
    let hollow: BTreeSet<PathBuf> = others.map(|other| other.path.source.clone().into()).collect();
    let mut bytes = 0;
    for current in &chosen {
        let path = &current.path;
        let mut large = Vec::new();
        let archive = || {
            let PackedPath { archive, blobs } = pack(Path::new(&path.source), &hollow)?;
            if bytes + archive.len() > PROJECT_BYTES_MAX {
                anyhow::bail!(
                    "does not fit: the small paths and the lists of files of a stack can have at most {PROJECT_BYTES_MAX} bytes"
                );
            }
            bytes += archive.len();
            large = blobs;
            Ok(archive)
        };
        match convert(&project, request, &deployed, current, &hollow, archive) {
            Ok(Some(choice)) if client.is_some() => note(&choice),
            Ok(_) => {}
            Err(error) => project.error(path, &error.to_string()),
        }
        if let Some(client) = client.filter(|_| may_write && !large.is_empty() && project.result().is_ok()) {
            upload(client, &path.shown, large)
                .await
                .with_context(|| format!("cannot upload {}", path.shown))?;
        }
    }
    Ok(project.result()?)
}

/// Uploads the blobs of a path that a majority of the managers does not store yet.
async fn upload(client: &ApiClient, shown: &str, blobs: Vec<Vec<u8>>) -> anyhow::Result<()> {
    let all = BlobList { digests: blobs.iter().map(|blob| format_digest(&sha256(blob))).collect() };
    let missing: BlobList = client.post_for("/swarm/x/blobs/missing", &all).await?;
    let blobs = blobs.into_iter().zip(all.digests).filter(|(_, digest)| missing.digests.contains(digest));
    let blobs: Vec<Vec<u8>> = blobs.map(|(blob, _)| blob).collect();
    if !blobs.is_empty() {
        let megabytes = blobs.iter().map(Vec::len).sum::<usize>() as f64 / 1e6;
        note(&format!("{shown}: uploading {megabytes:.1} MB to the managers"));
    }
    for blob in blobs {
        client.upload::<String>("/swarm/x/blobs", &[], Box::new(Cursor::new(blob))).await?;
    }
    Ok(())
}

/// Converts the mounts of one path, and describes the choice. The error continues a sentence that starts with the path.
fn convert(
    project: &Project,
    request: &mut StackDeployRequest,
    deployed: &DeployedStack,
    ChosenPath { path, content, choice }: &ChosenPath,
    hollow: &BTreeSet<PathBuf>,
    archive: impl FnOnce() -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<Option<String>> {
    let ProjectPath { shown, name, .. } = path;
    let with_advice = |reason: anyhow::Error| {
        let label = path.label(MountChoice::Host);
        anyhow::anyhow!("{reason}. Add the files to the image, or copy them to a node and set {label}")
    };
    match choice {
        MountChoice::Host => {
            let source = deployed.host_source(path).unwrap_or(&path.source);
            project.mount_host_path(request, path, source);
            Ok(path.is_in_project().then(|| format!("{shown}: host path {source}, not copied")))
        }
        MountChoice::Files => {
            let archive = archive().map_err(with_advice)?;
            if *content == LocalContent::Missing && deployed.has_other_files(path, &archive) {
                anyhow::bail!(
                    "does not exist, but is deployed with files. Restore it, or create an empty folder"
                );
            }
            project.mount_files(request, path, &archive);
            Ok(Some(format!("{shown}: project files, copied to the nodes")))
        }
        MountChoice::Data if matches!(content, LocalContent::File | LocalContent::Special) => {
            let label = path.label(MountChoice::Files);
            Err(anyhow::anyhow!("counts as data, but is not a folder. To mount the file, set {label}"))
        }
        MountChoice::Data => {
            // The content includes the mount points of the data folders inside this folder.
            let has_content = *content != LocalContent::Missing
                || hollow
                    .iter()
                    .any(|other| other.starts_with(&path.source) && other != Path::new(&path.source));
            let is_settled = deployed.mounts_volume(path) || !has_content;
            let seed = match (!is_settled).then(archive).transpose() {
                // The volume of an earlier deployment already has its content.
                Err(_) if deployed.data.contains(name) => None,
                seed => seed.map_err(with_advice)?,
            };
            if let Some(seed) = &seed {
                project.add_config(request, path, seed);
            }
            let digest = check_ignored_files(deployed, path, hollow);
            project.mount_data(request, path, seed.is_some() || deployed.has_seed(path), digest.as_deref());
            Ok(Some(format!("{shown}: data, kept in the volume {name}")))
        }
    }
}

/// Displays a warning if a data folder has files in the project that its volume has not received. Returns the digest of
/// the files with which later deployments compare the folder.
fn check_ignored_files(
    deployed: &DeployedStack,
    path: &ProjectPath,
    hollow: &BTreeSet<PathBuf>,
) -> Option<String> {
    let packed = pack(Path::new(&path.source), hollow).ok();
    let archive = packed.and_then(|packed| ProjectArchive::decode(&packed.archive).ok());
    let digest = archive.as_ref().and_then(files_digest);
    let first = deployed.seed_digest(path);
    let has_new_files = archive.is_none() || (digest.is_some() && digest.as_deref() != first);
    if has_new_files && deployed.volumes().contains(path.name.as_str()) {
        note(&format!(
            "warning: new and changed files in {} are ignored, because it is data. Copy them with `swarm cp`",
            path.shown
        ));
    }
    if deployed.mounts_volume(path) { first.map(Into::into) } else { digest }
}

async fn deployed_stack(client: &ApiClient, stack: &str) -> anyhow::Result<DeployedStack> {
    let services: Vec<Service> = client.get(&with_filters("/services", &[member_filter(stack)])).await?;
    let copies: Vec<VolumeCopySummary> = client.get("/swarm/x/volumes").await?;
    Ok(DeployedStack {
        services: services.into_iter().map(|service| service.spec).collect(),
        data: copies.into_iter().map(|copy| copy.name).collect(),
    })
}

/// Returns `Data` if an image declares a volume where its service mounts the path. If an image is not available, the path
/// becomes project files. No data is lost then, because changed files also stay on their node.
async fn choice_of_images(
    client: &ApiClient,
    services: &[StackService],
    path: &ProjectPath,
    may_pull: bool,
) -> MountChoice {
    let mut unknown = None;
    for (name, mount) in path.users.iter().filter(|(_, mount)| !mount.read_only) {
        let Some(service) = services.iter().find(|service| service.spec.name == *name) else { continue };
        let Some(image) = inspect_image(client, service, may_pull).await else {
            unknown = Some(name);
            continue;
        };
        let mut volumes = image["Config"]["Volumes"].as_object().into_iter().flatten();
        if volumes.any(|(declared, _)| Path::new(declared) == Path::new(&mount.target)) {
            return MountChoice::Data;
        }
    }
    if let Some(service) = unknown {
        let (shown, label) = (&path.shown, path.label(MountChoice::Data));
        note(&format!(
            "warning: cannot read which volumes the image of {service} declares. If {shown} is data, set {label}"
        ));
    }
    MountChoice::Files
}

/// Returns the description of a service's image from the engine of the manager, which only admins may use.
async fn inspect_image(client: &ApiClient, service: &StackService, may_pull: bool) -> Option<Value> {
    let image = &service.spec.task_template.container_spec.as_ref()?.image;
    let inspect = async |name: &str| client.get::<Value>(&format!("/images/{}/json", escape(name))).await;
    match inspect(image).await {
        Err(error) if error.exit() == ExitReason::NotFound => {}
        found => return found.ok(),
    }
    // The digest of an image that no registry has is its ID. Without a digest, no registry is known to have the image.
    let found = inspect(image.split_once('@')?.1).await.ok();
    if found.is_some() || !may_pull {
        return found;
    }
    note(&format!("Pulling {image} to find the volumes that it declares"));
    let auth = service.registry_auth.as_ref().map(Sensitive::reveal);
    let pull = format!("/images/create?fromImage={}", escape(image));
    let mut progress = client.post_stream_with(&pull, auth).await.ok()?;
    while progress.chunk().await.ok()?.is_some() {}
    inspect(image).await.ok()
}
