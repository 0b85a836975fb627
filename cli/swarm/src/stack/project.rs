//! Decides for each bind mount of a stack whether it is project files, data or a path of the nodes, and converts it.
//!
//! A choice applies to a path, so that all services of a stack treat the path in the same way. The caller reads the
//! cluster and the files.
//!
//! Not here: earlier choices (`deployed`), and paths that several services mount (`sharing`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::engine_api::container::{ConfigReference, FileTarget, Mount, VolumeOptions};
use model::engine_api::payload::PayloadSpec;
use model::engine_api::stack::StackDeployRequest;
use model::object::project::{ProjectFolderName, short_digest};
use model::object::sensitive::Sensitive;
use model::object::stack::STACK_LABEL;
use model::policy::Labels;
use model::policy::stack::{COPIED_FILE_LABEL, MOUNTS_LABEL, MountChoice, PROJECT_LABEL};

use super::deployed::{DeployedStack, mounts};
use super::generated::{PayloadFile, payload_files};
use super::load::NOWHERE;
use super::problem::Problems;
use super::sharing::{OuterMount, find_groups};
use super::yaml_node::{SourcePosition, YamlNode};
use super::{LoadedStack, StackFileError, members};

/// Maximum length of the readable part of the name of a config or volume. The name of a config has at most 64 characters.
const NAME_CHARACTERS_MAX: usize = 51;

/// The folder of a stack's Compose file, and the places at which the file mounts paths.
pub struct Project {
    stack: String,
    folder: PathBuf,
    /// The first mount of each source.
    positions: BTreeMap<String, SourcePosition>,
    /// Sources of the mounts with `create_host_path: false`.
    never_created: BTreeSet<String>,
    pub(super) payload_files: Vec<PayloadFile>,
    problems: Problems,
}

/// A file or folder that services mount.
#[derive(Clone, Debug)]
pub struct ProjectPath {
    /// Absolute path on this machine.
    pub source: String,
    /// Path that does not depend on the place of the project, such as `./conf`. Absolute if it is outside.
    pub shown: String,
    /// Name of the config with the content.
    pub name: String,
    /// Names of the services that mount the path, with their mounts.
    pub users: Vec<(String, Mount)>,
    pub labelled: Option<MountChoice>,
    /// `true` if one service can write to the path, and another service or another of its mounts sees the changes.
    pub is_shared: bool,
    pub outer_mounts: Vec<OuterMount>,
}

/// The volume of a shared folder or a data folder.
#[derive(Default)]
pub struct PathVolume {
    pub name: String,
    /// `true` if the config of the path fills and updates the volume.
    pub has_config: bool,
    pub labels: BTreeMap<String, String>,
}

/// What this machine has at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalContent {
    Missing,
    EmptyFolder,
    Folder,
    /// A folder whose files Git ignores, or the folder of a database.
    DataFolder,
    File,
    /// A database, or an empty file that Git does not track.
    DataFile,
    /// A socket, a pipe or a device.
    Special,
}

impl LocalContent {
    pub fn is_file(self) -> bool {
        matches!(self, Self::File | Self::DataFile)
    }
}

impl Project {
    pub(super) fn new(loaded: &LoadedStack, stack: &str) -> Self {
        let mut positions = BTreeMap::new();
        let mut never_created = BTreeSet::new();
        for (_, service) in members(&loaded.file, "services") {
            for mount in service.get("volumes").map_or(&[][..], YamlNode::items) {
                let source = mount.text_of("source").unwrap_or_default();
                positions.entry(source.into()).or_insert(mount.at);
                if mount.get("bind").and_then(|bind| bind.text_of("create_host_path")) == Some("false") {
                    never_created.insert(source.into());
                }
            }
        }
        Self {
            stack: stack.into(),
            folder: loaded.folder.clone(),
            positions,
            never_created,
            payload_files: payload_files(loaded, stack),
            problems: loaded.sources.clone(),
        }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the sources of all bind mounts. Reports labels that name no bind mount or contradict each other.
    pub fn paths(&mut self, request: &StackDeployRequest) -> Vec<ProjectPath> {
        let mut paths: BTreeMap<&str, ProjectPath> = BTreeMap::new();
        for spec in request.services.iter().map(|service| &service.spec) {
            let binds = || mounts(spec).filter(|mount| mount.kind == "bind");
            for mount in binds() {
                let path = paths.entry(&mount.source).or_insert_with(|| self.path(&mount.source));
                path.users.push((spec.name.clone(), mount.clone()));
            }
            // The cluster rejects a label with an invalid value.
            let labels = Labels::from(spec.labels.clone());
            for &(ref target, choice) in &labels.policy().stack.mounts {
                let mount = binds().find(|mount| Path::new(&mount.target) == Path::new(target));
                let Some(path) = mount.and_then(|mount| paths.get_mut(mount.source.as_str())) else {
                    let text = format!("the label {MOUNTS_LABEL} of {} names {target}", spec.name);
                    self.problems.error(NOWHERE, format!("{text}, but no bind mount has this target"));
                    continue;
                };
                if let Some(other) = path.labelled.replace(choice).filter(|other| *other != choice) {
                    self.error(
                        path,
                        &format!("is labelled both as {other} and as {choice}. Keep one choice"),
                    );
                }
            }
        }
        let mut paths: Vec<ProjectPath> = paths.into_values().collect();
        find_groups(request, &mut paths);
        paths
    }

    /// Reports an error at the first mount of a path. `text` continues a sentence that starts with the path.
    pub fn error(&mut self, path: &ProjectPath, text: &str) {
        let at = self.positions.get(&path.source).copied().unwrap_or(NOWHERE);
        self.problems.error(at, format!("{} {text}", path.shown));
    }

    pub fn result(&self) -> Result<(), StackFileError> {
        self.problems.result(false).map(drop)
    }

    /// Replaces the bind mounts of a path with project mounts, and adds the config with the archive.
    pub fn mount_files(&self, request: &mut StackDeployRequest, path: &ProjectPath, archive: &[u8]) {
        self.add_config(request, path, archive);
        let mut labels = self.labels(path);
        labels.extend(
            (path.is_shared && path.labelled.is_none()).then(|| (COPIED_FILE_LABEL.into(), "true".into())),
        );
        replace_mounts(request, path, true, |service, mount| Mount {
            kind: "project".into(),
            source: ProjectFolderName::new(service, &mount.target, mount.read_only, archive).to_string(),
            volume_options: Some(VolumeOptions { labels: labels.clone(), ..VolumeOptions::default() }),
            ..Mount::default()
        });
    }

    /// Replaces the bind mounts of a path with a volume.
    pub fn mount_volume(&self, request: &mut StackDeployRequest, path: &ProjectPath, volume: PathVolume) {
        let PathVolume { name, has_config, mut labels } = volume;
        labels.extend(self.labels(path));
        // Like a bind mount, the volume hides the files of the image.
        let options = VolumeOptions { labels, no_copy: true, ..VolumeOptions::default() };
        replace_mounts(request, path, has_config, |_, _| Mount {
            kind: "volume".into(),
            source: name.clone(),
            volume_options: Some(options.clone()),
            ..Mount::default()
        });
    }

    /// Mounts `source` for a path, and permits its creation as in Docker Compose. The cluster only creates a path that no
    /// node has.
    pub fn mount_host_path(&self, request: &mut StackDeployRequest, path: &ProjectPath, source: &str) {
        let may_create = !self.never_created.contains(&path.source)
            && !source.ends_with(".sock")
            && !source.contains("{{");
        let tasks = request.services.iter_mut().map(|service| &mut service.spec.task_template);
        let mounts =
            tasks.flat_map(|task| &mut task.container_spec).flat_map(|container| &mut container.mounts);
        for mount in mounts.filter(|mount| mount.kind == "bind" && mount.source == path.source) {
            mount.source = source.into();
            if may_create {
                mount.bind_options.get_or_insert_default().create_mountpoint = true;
            }
        }
    }

    pub fn add_config(&self, request: &mut StackDeployRequest, path: &ProjectPath, archive: &[u8]) {
        let name = path.name.clone();
        let data = Some(Sensitive::new(STANDARD.encode(archive)));
        request.configs.push(PayloadSpec { name, labels: self.labels(path), data, ..PayloadSpec::default() });
    }

    fn labels(&self, path: &ProjectPath) -> BTreeMap<String, String> {
        [(STACK_LABEL.into(), self.stack.clone()), (PROJECT_LABEL.into(), path.shown.clone())].into()
    }

    pub(super) fn path(&self, source: &str) -> ProjectPath {
        // No path counts as part of a project in `/`, which would contain every path of the nodes. Neither does a path
        // with a template, which only nodes can expand.
        let is_project = self.folder.parent().is_some() && !source.contains("{{");
        let shown = match Path::new(source).strip_prefix(&self.folder).ok().filter(|_| is_project) {
            Some(relative) => format!("./{}", relative.display()).trim_end_matches('/').to_owned(),
            None => source.to_owned(),
        };
        let readable = self.readable_name(if shown == "." { "./project" } else { &shown });
        let digest = short_digest(format!("{}:{shown}", self.stack).as_bytes(), 8);
        ProjectPath {
            source: source.into(),
            shown,
            name: format!("{readable}-{}{digest}", self.stack_digest()),
            users: Vec::new(),
            labelled: None,
            is_shared: false,
            outer_mounts: Vec::new(),
        }
    }

    /// Returns `true` if a volume with this name can belong to a path inside `folder`. After `stack rm`, the cluster only
    /// has the names of the volumes.
    pub(super) fn is_below(&self, volume: &str, folder: &ProjectPath) -> bool {
        let Some((readable, digest)) = volume.rsplit_once('-') else { return false };
        digest.starts_with(&self.stack_digest())
            && readable.starts_with(&self.readable_name(&format!("{}/", folder.shown)))
    }

    /// Returns the start of the name of a path, such as `shop_data.media` for `./data/media`.
    fn readable_name(&self, shown: &str) -> String {
        let name = format!("{}_{}", self.stack, shown.trim_start_matches("./").replace('/', "."));
        name.chars()
            .filter(|c| c.is_ascii_alphanumeric() || "-_.".contains(*c))
            .take(NAME_CHARACTERS_MAX)
            .collect()
    }

    fn stack_digest(&self) -> String {
        short_digest(self.stack.as_bytes(), 4)
    }
}

impl ProjectPath {
    pub fn is_in_project(&self) -> bool {
        self.shown.starts_with('.')
    }

    /// Returns how the stack treats this path. Returns `None` if this depends on the images: the path is data if one of
    /// them declares a volume at a writable mount point, and otherwise code.
    pub fn choice(&self, deployed: &DeployedStack, content: LocalContent) -> Option<MountChoice> {
        let is_shared_folder = self.is_shared && !content.is_file();
        // Keep the deployed choice, unless a folder of project files is now shared between services and so needs a
        // volume. The manager refuses the change to a volume if tasks have changed the files.
        let earlier =
            deployed.choice(self).filter(|choice| *choice != MountChoice::Files || !is_shared_folder);
        let is_writable = self.users.iter().any(|(_, mount)| !mount.read_only);
        self.labelled.or(earlier).or(match content {
            _ if !self.is_in_project() => Some(MountChoice::Host),
            LocalContent::Special => Some(MountChoice::Host),
            _ if !is_writable && !is_shared_folder => Some(MountChoice::Files),
            LocalContent::Missing | LocalContent::EmptyFolder | LocalContent::DataFolder => {
                Some(MountChoice::Data)
            }
            LocalContent::Folder => None,
            LocalContent::File | LocalContent::DataFile => Some(MountChoice::Files),
        })
    }

    /// Returns the choice for a folder with code or settings.
    pub fn choice_for_code(&self) -> MountChoice {
        if self.is_shared { MountChoice::Shared } else { MountChoice::Files }
    }

    /// Returns the name of a new volume. It shows the choice, because only this name remains after `stack rm`.
    pub fn volume_name(&self, choice: MountChoice) -> String {
        if choice == MountChoice::Shared { format!("{}.shared", self.name) } else { self.name.clone() }
    }

    /// Returns the label that selects this choice for the path.
    pub fn label(&self, choice: MountChoice) -> String {
        let target = self.users.first().map_or("", |(_, mount)| &mount.target);
        format!("`{MOUNTS_LABEL}: {target}={choice}` in `deploy.labels`")
    }
}

/// Replaces each bind mount of a path, but keeps its target and its access. `replace` gets the name of the service.
fn replace_mounts(
    request: &mut StackDeployRequest,
    path: &ProjectPath,
    has_config: bool,
    replace: impl Fn(&str, &Mount) -> Mount,
) {
    for spec in request.services.iter_mut().map(|service| &mut service.spec) {
        let Some(container) = &mut spec.task_template.container_spec else { continue };
        for mount in
            container.mounts.iter_mut().filter(|mount| mount.kind == "bind" && mount.source == path.source)
        {
            let name = mount.target.clone();
            *mount = Mount { target: name.clone(), read_only: mount.read_only, ..replace(&spec.name, mount) };
            let file = Some(FileTarget { name, uid: "0".into(), gid: "0".into(), mode: 0o400 });
            let config =
                ConfigReference { file, config_name: path.name.clone(), ..ConfigReference::default() };
            container.configs.extend(has_config.then_some(config));
        }
        // Another order would replace the tasks, and the order of absolute paths depends on the place of the project.
        container.configs.sort_by(|left, right| left.config_name.cmp(&right.config_name));
    }
}

#[cfg(test)]
mod tests;
