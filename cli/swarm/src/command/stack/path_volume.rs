//! Decides what a deployment sends to the volume of a shared folder or a data folder.
//!
//! A new archive replaces the tasks, so a data folder only gets one if its tracked files have changed.

use std::collections::BTreeMap;
use std::path::Path;

use model::object::project::files_digest;
use model::object::project_archive::{FileRole, ProjectArchive};
use model::policy::data::WRITERS_LABEL;
use model::policy::stack::{MountChoice, SEED_LABEL, VERSION_LABEL};

use super::local_files::LocalFiles;
use super::pack::{PackError, PackedPath};
use crate::stack::{ChosenPath, DeployedStack, LocalContent, PathVolume};

pub struct VolumePlan {
    pub volume: PathVolume,
    pub sent: Option<PackedPath>,
    /// `true` if the project has data files that the existing volume has not received.
    pub ignores_changes: bool,
}

pub fn plan(
    files: &LocalFiles,
    deployed: &DeployedStack,
    chosen: &ChosenPath,
) -> Result<VolumePlan, PackError> {
    let path = &chosen.path;
    let existing = deployed.volume(path).map(|(name, _)| name);
    let everything = files.pack(chosen);
    let data = everything.as_ref().ok().and_then(|packed| digest(packed, FileRole::Data));
    let first_data = deployed.volume_label(path, SEED_LABEL).map(String::from);
    let ignores_changes = existing.is_some() && (everything.is_err() || data.is_some() && data != first_data);
    let mut labels = BTreeMap::new();
    labels.extend(
        if deployed.mounts_volume(path) { first_data } else { data }
            .map(|digest| (SEED_LABEL.into(), digest)),
    );
    let sent = if chosen.choice == MountChoice::Shared {
        // Let all replicas write to the shared volume, so that they use the same code as they would on one machine.
        labels.insert(WRITERS_LABEL.into(), "many".into());
        Some(everything?)
    } else {
        let tracked = files.pack_tracked(path)?;
        let before = deployed.volume_label(path, VERSION_LABEL).map(String::from);
        let code = tracked.as_ref().map_or(before.clone(), |packed| digest(packed, FileRole::Code));
        labels.extend(code.clone().map(|digest| (VERSION_LABEL.into(), digest)));
        let is_filled = existing.as_ref().is_some_and(|name| deployed.data.contains(name));
        match deployed.mounts_volume(path) {
            true if code == before => None,
            true if is_filled => tracked,
            false if !has_content(files, chosen) => None,
            // A volume that is left from before `stack rm` already has its initial data, so send only the tracked code.
            false if is_filled => tracked.filter(|_| code.is_some()),
            _ => Some(everything?),
        }
    };
    let name = existing.unwrap_or_else(|| path.volume_name(chosen.choice));
    let volume = PathVolume { name, has_config: sent.is_some() || deployed.has_seed(path), labels };
    Ok(VolumePlan { volume, sent, ignores_changes })
}

/// The content includes the mount points of the volumes inside the folder.
fn has_content(files: &LocalFiles, ChosenPath { path, content, .. }: &ChosenPath) -> bool {
    let source = Path::new(&path.source);
    *content != LocalContent::Missing
        || files.hollow.iter().any(|other| other.starts_with(source) && other != source)
}

fn digest(packed: &PackedPath, role: FileRole) -> Option<String> {
    files_digest(&ProjectArchive::decode(&packed.archive).ok()?, role)
}
