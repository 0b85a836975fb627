//! Converts the mounts of a service: `volumes` and `tmpfs`.

use anyhow::anyhow;
use model::engine_api::container::{BindOptions, Driver, ImageOptions, Mount, TmpfsOptions, VolumeOptions};

use super::StackContext;
use super::value::StackValue;
use crate::parse::size;

pub fn mounts(stack: &StackContext<'_>, service: StackValue<'_>) -> Vec<Mount> {
    let mounts = service.items("volumes").map(|volume| mount(stack, volume));
    mounts.chain(service.parsed_items("tmpfs", tmpfs)).collect()
}

fn mount(stack: &StackContext<'_>, mount: StackValue<'_>) -> Mount {
    let kind = match mount.text("type") {
        kind if kind.is_empty() => "volume".into(),
        kind => kind,
    };
    for options in ["bind", "volume", "tmpfs", "image"] {
        if options != kind && mount.get(options).is_some() {
            mount.error(options, format!("`{options}` does not apply to a mount of the type `{kind}`"));
        }
    }
    let converted = Mount {
        kind: kind.clone(),
        source: mount.text("source"),
        target: mount.text("target"),
        read_only: mount.flag("read_only").unwrap_or_default(),
        consistency: mount.text("consistency"),
        ..Mount::default()
    };
    if converted.source.is_empty() && ["bind", "image"].contains(&kind.as_str()) {
        mount.error("", format!("a mount of the type `{kind}` needs a `source`"));
    }
    match kind.as_str() {
        "volume" => volume(stack, mount, converted),
        "bind" => Mount { bind_options: bind_options(mount.section("bind")), ..converted },
        "tmpfs" => {
            let tmpfs = mount.section("tmpfs");
            let options = TmpfsOptions {
                size_bytes: tmpfs.size("size").unwrap_or_default(),
                mode: tmpfs.integer("mode").unwrap_or_default(),
                ..TmpfsOptions::default()
            };
            Mount { tmpfs_options: tmpfs.exists().then_some(options), ..converted }
        }
        "image" => {
            let image = mount.section("image");
            let options = ImageOptions { subpath: image.text("subpath") };
            Mount { image_options: image.exists().then_some(options), ..converted }
        }
        "npipe" => converted,
        _ => {
            let types = "`volume`, `bind`, `tmpfs` or `image`";
            mount.error("type", format!("mounts of the type `{kind}` are not supported. Use {types}"));
            converted
        }
    }
}

fn volume(stack: &StackContext<'_>, mount: StackValue<'_>, converted: Mount) -> Mount {
    let volume = mount.section("volume");
    let mut options = VolumeOptions {
        no_copy: volume.flag("nocopy").unwrap_or_default(),
        labels: volume.pairs("labels"),
        subpath: volume.text("subpath"),
        driver_config: None,
    };
    if converted.source.is_empty() {
        let volume_options = (options != VolumeOptions::default()).then_some(options);
        return Mount { volume_options, ..converted };
    }
    let definition = stack.file.section("volumes").section(&converted.source);
    if definition.flag("external") != Some(true) {
        options.labels.extend(stack.labels(definition));
        let driver = Driver { name: definition.text("driver"), options: definition.pairs("driver_opts") };
        options.driver_config = (driver != Driver::default()).then_some(driver);
    }
    let source = stack.full_name("volumes", &converted.source);
    Mount { source, volume_options: Some(options), ..converted }
}

fn bind_options(bind: StackValue<'_>) -> Option<BindOptions> {
    let recursive = bind.text("recursive");
    if !["", "enabled", "disabled", "writable", "readonly"].contains(&recursive.as_str()) {
        bind.error("recursive", "use `enabled`, `disabled`, `writable` or `readonly`");
    }
    let options = BindOptions {
        propagation: bind.text("propagation"),
        non_recursive: recursive == "disabled",
        create_mountpoint: bind.flag("create_host_path").unwrap_or_default(),
        read_only_non_recursive: recursive == "writable",
        read_only_force_recursive: recursive == "readonly",
    };
    (options != BindOptions::default()).then_some(options)
}

/// Parses an entry of `tmpfs`: a path, optionally with mount options, for example `/run:size=64m,mode=755`.
fn tmpfs(text: &str) -> anyhow::Result<Mount> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs = TmpfsOptions::default();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("size", size)) => tmpfs.size_bytes = size::parse(size)?,
            Some(("mode", mode)) => {
                tmpfs.mode =
                    u32::from_str_radix(mode, 8).map_err(|_| anyhow!("{mode} is not an octal mode"))?;
            }
            Some((key, value)) => tmpfs.options.push(vec![key.into(), value.into()]),
            None => tmpfs.options.push(vec![option.into()]),
        }
    }
    let tmpfs_options = (tmpfs != TmpfsOptions::default()).then_some(tmpfs);
    Ok(Mount { kind: "tmpfs".into(), target: target.into(), tmpfs_options, ..Mount::default() })
}
