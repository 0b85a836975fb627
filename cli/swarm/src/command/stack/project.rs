//! Adds the files of the project to the request that deploys a stack, and displays how each path is treated.
//!
//! Not here: the rules of the choice (`crate::stack::Project`), reading the files (`local_files`), and the content of
//! volumes (`path_volume`).

use std::fmt::Display;
use std::io::Cursor;
use std::path::Path;

use anyhow::Context;
use model::engine_api::service::Service;
use model::engine_api::stack::{BlobList, StackDeployRequest, StackService};
use model::engine_api::volume::VolumeCopySummary;
use model::object::image::format_digest;
use model::object::project_blobs::sha256;
use model::policy::stack::MountChoice;

use super::changes::Remarks;
use super::local_files::LocalFiles;
use super::pack::PackedPath;
use super::{member_filter, path_volume};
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
    for path in &paths {
        if let Some(folder) = deployed.forgotten_folder(path, &paths) {
            let advice = format!(
                "would start without the data that the stack has in {folder} on a node. Mount this absolute path instead. To \
                 start without this data, set {}",
                path.label(MountChoice::Data)
            );
            project.error(path, &advice);
        }
    }
    let mut chosen = Vec::new();
    let mut files = LocalFiles::new(project.folder())?;
    for path in paths {
        let content = files.content(&path);
        let choice = match (path.choice(&deployed, content), client) {
            (Some(choice), _) => choice,
            (None, Some(client)) => choice_of_images(client, &request.services, &path, may_write).await,
            (None, None) => path.choice_for_code(),
        };
        chosen.push(ChosenPath { path, content, choice });
    }
    let warnings = project.share(request, &deployed, &mut chosen);
    project.check_links(&chosen, |path| std::fs::canonicalize(path).ok());
    project.result()?;
    remarks.warnings.extend(warnings);
    let others = chosen.iter().filter(|other| other.choice != MountChoice::Files);
    files.hollow = others.map(|other| other.path.source.clone().into()).collect();
    let mut bytes = 0;
    for current @ ChosenPath { path, choice, .. } in &chosen {
        let converted = convert(&project, request, &deployed, current, &files, remarks);
        if !may_write || deployed.choice(path) != Some(*choice) {
            remarks.notes.extend(describe(&deployed, current));
        }
        let Ok(Some(packed)) = converted.inspect_err(|error| project.error(path, &error.to_string())) else {
            continue;
        };
        bytes += packed.archive.len();
        if bytes > PROJECT_BYTES_MAX {
            let reason = format!(
                "does not fit: the small paths and the lists of files of a stack can have at most {PROJECT_BYTES_MAX} bytes"
            );
            project.error(path, &with_advice(path, reason).to_string());
            break;
        }
        if let Some(client) =
            client.filter(|_| may_write && !packed.blobs.is_empty() && project.result().is_ok())
        {
            upload(client, &path.shown, packed.blobs)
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

/// Converts the mounts of one path, and returns the files that the request sends. The error continues a sentence that
/// starts with the path.
fn convert(
    project: &Project,
    request: &mut StackDeployRequest,
    deployed: &DeployedStack,
    chosen: &ChosenPath,
    files: &LocalFiles,
    remarks: &mut Remarks,
) -> anyhow::Result<Option<PackedPath>> {
    let ChosenPath { path, content, choice } = chosen;
    let is_missing = *content == LocalContent::Missing;
    match choice {
        MountChoice::Host => {
            project.mount_host_path(request, path, deployed.host_source(path).unwrap_or(&path.source));
            Ok(None)
        }
        MountChoice::Files => {
            let packed = files.pack(chosen).map_err(|error| with_advice(path, error))?;
            anyhow::ensure!(
                !is_missing || !deployed.has_other_files(path, &packed.archive),
                "does not exist, but is deployed with files. Restore it, or create an empty folder"
            );
            project.mount_files(request, path, &packed.archive);
            Ok(Some(packed))
        }
        _ if content.is_file() || *content == LocalContent::Special => {
            anyhow::bail!(
                "counts as data, but is not a folder. To mount the file, set {}",
                path.label(MountChoice::Files)
            )
        }
        MountChoice::Shared if is_missing && deployed.volume(path).is_some() => {
            anyhow::bail!(
                "does not exist, but is deployed with files. Restore it, or keep the files with {}",
                path.label(MountChoice::Data)
            )
        }
        MountChoice::Shared | MountChoice::Data => {
            let plan =
                path_volume::plan(files, deployed, chosen).map_err(|error| with_advice(path, error))?;
            remarks.warnings.extend(plan.ignores_changes.then(|| ignored_changes(chosen)));
            if let Some(packed) = &plan.sent {
                project.add_config(request, path, &packed.archive);
            }
            project.mount_volume(request, path, plan.volume);
            Ok(plan.sent)
        }
    }
}

fn with_advice(path: &ProjectPath, reason: impl Display) -> anyhow::Error {
    anyhow::anyhow!(
        "{reason}. Add the files to the image, or copy them to a node and set {}",
        path.label(MountChoice::Host)
    )
}

fn ignored_changes(ChosenPath { path, choice, .. }: &ChosenPath) -> String {
    let shown = &path.shown;
    match choice {
        MountChoice::Shared => {
            format!("the local database in {shown} has changed, but never replaces that of the cluster")
        }
        _ => format!(
            "new and changed files in {shown} are ignored, because it is data. If they are code, add them to Git, or set {}",
            path.label(MountChoice::Shared)
        ),
    }
}

fn describe(deployed: &DeployedStack, ChosenPath { path, choice, .. }: &ChosenPath) -> Option<String> {
    let volume = deployed.volume(path).map_or_else(|| path.volume_name(*choice), |(name, _)| name);
    let text = match choice {
        MountChoice::Host if !path.is_in_project() => return None,
        MountChoice::Host => {
            format!("host path {}, not copied", deployed.host_source(path).unwrap_or(&path.source))
        }
        MountChoice::Files => "project files, copied to the nodes".into(),
        MountChoice::Shared => format!("shared project files, updated in the volume {volume}"),
        MountChoice::Data => format!("data, kept in the volume {volume}"),
    };
    Some(format!("{}: {text}", path.shown))
}

async fn deployed_stack(client: &ApiClient, stack: &str) -> anyhow::Result<DeployedStack> {
    let services: Vec<Service> = client.get(&with_filters("/services", &[member_filter(stack)])).await?;
    let copies: Vec<VolumeCopySummary> = client.get("/swarm/x/volumes").await?;
    let prefix = format!("{stack}_");
    let is_own_folder = |copy: &&VolumeCopySummary| {
        copy.kind == "folder" && !copy.outdated && copy.used_by.iter().any(|user| user.starts_with(&prefix))
    };
    Ok(DeployedStack {
        folders: copies.iter().filter(is_own_folder).map(|copy| copy.name.clone()).collect(),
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
        let Some(volumes) = declared_volumes(client, service, may_pull).await else {
            unknown = Some(name);
            continue;
        };
        if volumes.iter().any(|declared| Path::new(declared) == Path::new(&mount.target)) {
            return MountChoice::Data;
        }
    }
    if let Some(service) = unknown {
        let shown = &path.shown;
        let label = path.label(MountChoice::Data);
        note(&format!(
            "warning: cannot read which volumes the image of {service} declares. If {shown} is data, set {label}"
        ));
    }
    path.choice_for_code()
}

/// Returns the paths that the image of a service declares as volumes, or `None` if the manager cannot get the image.
async fn declared_volumes(client: &ApiClient, service: &StackService, may_pull: bool) -> Option<Vec<String>> {
    let image = &service.spec.task_template.container_spec.as_ref()?.image;
    let request = async |pulls: bool| {
        let path = format!("/swarm/x/images/volumes?image={}&pull={pulls}", escape(image));
        let auth = service.registry_auth.as_ref().map(|auth| ("X-Registry-Auth", auth.reveal()));
        // Unlike other requests, an upload has no time limit.
        client.upload(&path, auth.as_slice(), Box::new(std::io::empty())).await
    };
    match request(false).await {
        // Without a digest, no registry is known to have the image.
        Err(error) if error.exit() == ExitReason::NotFound && may_pull && image.contains('@') => {
            note(&format!("Pulling {image} to find the volumes that it declares"));
            request(true).await.ok()
        }
        found => found.ok(),
    }
}
