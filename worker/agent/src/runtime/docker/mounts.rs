//! Converts the mounts of a task's spec to mounts of its container.
//!
//! Pure. The engine checks whether the sources exist, because it may see another file system than the daemon.

use bollard::models::{
    Mount as EngineMount, MountBindOptions, MountImageOptions, MountTmpfsOptions, MountType,
    MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use model::object::NodeId;
use model::object::container::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeOptions};

use super::container::some_text;
use super::names;
use crate::runtime::RunError;
use crate::runtime::files::FileMount;

const TMPFS_FLAGS: [&str; 8] = ["exec", "noexec", "rw", "ro", "nosuid", "nodev", "noatime", "relatime"];

/// Returns the mounts of a spec, followed by the mounts of its secrets and configs. The engine labels the named volumes
/// that it creates with the ID of the node.
pub fn mounts(mounts: &[Mount], files: &[FileMount], node: NodeId) -> Result<Vec<EngineMount>, RunError> {
    let mounts = mounts.iter().filter(|mount| tmpfs_options(mount).is_none());
    mounts.map(|spec| mount(spec, node)).chain(files.iter().map(|file| Ok(file_mount(file)))).collect()
}

/// Returns the options of a tmpfs that must be passed in `HostConfig.Tmpfs`, because engines ignore or reject most options in
/// `HostConfig.Mounts`. Unknown options are left out, because `Tmpfs` also accepts dangerous flags such as `bind`.
pub fn tmpfs_options(mount: &Mount) -> Option<String> {
    let tmpfs =
        mount.tmpfs.as_ref().filter(|tmpfs| mount.kind == MountKind::Tmpfs && !tmpfs.options.is_empty())?;
    let is_known = |option: &Vec<String>| match &option[..] {
        [flag] => TMPFS_FLAGS.contains(&flag.as_str()),
        [name, value] => ["uid", "gid", "nr_inodes"].contains(&name.as_str()) && value.parse::<u32>().is_ok(),
        _ => false,
    };
    let mut options: Vec<String> = tmpfs.options.iter().map(|option| option.join("=")).collect();
    options.extend((tmpfs.size_bytes > 0).then(|| format!("size={}", tmpfs.size_bytes)));
    options.extend((tmpfs.mode > 0).then(|| format!("mode={:o}", tmpfs.mode)));
    options.extend(mount.read_only.then(|| "ro".into()));
    tmpfs.options.iter().all(is_known).then(|| options.join(","))
}

/// Returns the mount for a secret or config. Unlike with the older `Binds` setting, the engine returns an error if the
/// source is missing, instead of mounting an empty folder.
fn file_mount(file: &FileMount) -> EngineMount {
    EngineMount {
        typ: Some(MountType::BIND),
        source: Some(file.source.to_string_lossy().into_owned()),
        target: Some(file.target.clone()),
        read_only: Some(true),
        ..EngineMount::default()
    }
}

fn mount(mount: &Mount, node: NodeId) -> Result<EngineMount, RunError> {
    let typ = match mount.kind {
        MountKind::Bind => MountType::BIND,
        MountKind::Volume => MountType::VOLUME,
        MountKind::Tmpfs => MountType::TMPFS,
        MountKind::NamedPipe => MountType::NPIPE,
        MountKind::Image => MountType::IMAGE,
        // `project::with_local_paths` has replaced all project mounts.
        MountKind::Cluster | MountKind::Project => {
            let message = format!("mount {}: {} volumes are not supported", mount.target, mount.kind);
            return Err(RunError::Fatal(message.into()));
        }
    };
    // The engine rejects volume options in a bind mount. Stacks use them for the label of a shared folder.
    let mut volume_options = mount.volume.as_ref().filter(|_| mount.kind != MountKind::Bind).map(volume);
    if mount.kind == MountKind::Volume && !mount.source.is_empty() {
        let labels = &mut volume_options.get_or_insert_default().labels;
        labels.get_or_insert_default().extend(names::node_labels(node));
    }
    Ok(EngineMount {
        typ: Some(typ),
        source: some_text(&mount.source),
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        consistency: some_text(&mount.consistency),
        bind_options: mount.bind.as_ref().map(bind).transpose()?,
        volume_options,
        tmpfs_options: mount.tmpfs.as_ref().map(tmpfs),
        image_options: mount.image_subpath.clone().map(|path| MountImageOptions { subpath: Some(path) }),
    })
}

/// Returns `None` for an option that is off, so that the request omits it. Older engines reject some options even with
/// the value `false`.
fn when(is_set: bool) -> Option<bool> {
    is_set.then_some(true)
}

fn bind(options: &BindOptions) -> Result<MountBindOptions, RunError> {
    let unknown = |_| RunError::Fatal(format!("unknown bind propagation '{}'", options.propagation).into());
    let propagation =
        some_text(&options.propagation).map(|word| word.parse().map_err(unknown)).transpose()?;
    Ok(MountBindOptions {
        propagation,
        non_recursive: when(options.non_recursive),
        create_mountpoint: when(options.create_mountpoint),
        read_only_non_recursive: when(options.read_only_non_recursive),
        read_only_force_recursive: when(options.read_only_force_recursive),
    })
}

fn volume(options: &VolumeOptions) -> MountVolumeOptions {
    MountVolumeOptions {
        no_copy: when(options.no_copy),
        labels: Some(options.labels.to_map().into_iter().collect()),
        driver_config: options.driver.as_ref().map(|driver| MountVolumeOptionsDriverConfig {
            name: some_text(&driver.name),
            options: Some(driver.options.clone().into_iter().collect()),
        }),
        subpath: some_text(&options.subpath),
    }
}

fn tmpfs(options: &TmpfsOptions) -> MountTmpfsOptions {
    MountTmpfsOptions {
        size_bytes: (options.size_bytes > 0).then_some(options.size_bytes),
        mode: (options.mode > 0).then(|| options.mode.into()),
        options: (!options.options.is_empty()).then(|| options.options.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_options_of_a_tmpfs_use_the_older_setting() {
        #[rustfmt::skip]
        let cases: [(&[&str], _); 4] = [
            (&["exec", "uid=1000"], Some("exec,uid=1000,mode=700")),
            (&[],                   None),
            (&["exec", "bind"],     None),
            (&["uid=0,bind"],       None),
        ];
        for (options, expected) in cases {
            let options = options.iter().map(|option| option.split('=').map(Into::into).collect()).collect();
            let tmpfs = Some(TmpfsOptions { size_bytes: 0, mode: 0o700, options });
            let mount = Mount { kind: MountKind::Tmpfs, tmpfs, ..Mount::default() };
            assert_eq!(tmpfs_options(&mount).as_deref(), expected);
            assert_eq!(mounts(&[mount], &[], NodeId(1)).unwrap().is_empty(), expected.is_some());
        }
    }
}
