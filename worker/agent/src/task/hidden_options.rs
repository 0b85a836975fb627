//! Removes the options of volumes and log drivers from the errors of a task, because viewers can read these errors. Pure.

use model::object::TaskSpec;

/// Shorter options, such as `ro` or `bind`, are no secrets, and also occur in other words.
const OPTION_CHARS_MIN: usize = 6;

/// The engine splits and reorders a list of mount options before it repeats them, so each item is replaced by itself.
pub fn hide_options(text: &str, spec: &TaskSpec) -> String {
    let mounts = spec.container.mounts.iter();
    let drivers = mounts.filter_map(|mount| mount.volume.as_ref()?.driver.as_ref()).chain(&spec.log_driver);
    // The error would be useless without the device. Only its login is secret.
    let is_public = |name: &str, value: &str| name == "device" && !value.contains('@');
    let values = drivers.flat_map(|driver| &driver.options).filter(|(name, value)| !is_public(name, value));
    let items = values.flat_map(|(_, value)| value.split(',')).filter(|item| item.len() >= OPTION_CHARS_MIN);
    items.fold(hide_mount_data(text), |text, item| text.replace(item, "***"))
}

/// Hides the options in `mount A:B, data: OPTIONS: REASON`. The engine takes them from the existing volume, which can have
/// other options than the spec.
fn hide_mount_data(text: &str) -> String {
    let Some((start, rest)) = text.split_once(", data: ") else { return text.into() };
    let reason = rest.rsplit_once(": ").map_or("", |(_, reason)| reason);
    format!("{start}, data: ***: {reason}")
}

#[cfg(test)]
mod tests {

    use model::object::container::{DriverConfig, Mount, VolumeOptions};

    use super::*;

    #[test]
    fn error_keeps_the_device_and_the_reason_but_no_option() {
        let options = [("type", "cifs"), ("device", "//files/share"), ("o", "pass=hunter2,ro,username=app")];
        let options = options.map(|(name, value)| (name.into(), value.into())).into();
        let driver = Some(DriverConfig { name: "local".into(), options });
        let mut spec = TaskSpec::default();
        let volume = Some(VolumeOptions { driver, ..VolumeOptions::default() });
        spec.container.mounts.push(Mount { volume, ..Mount::default() });
        assert_eq!(hide_options("//files/share rejects pass=hunter2", &spec), "//files/share rejects ***");
        assert_eq!(
            hide_options("error: mount //files/share, data: pass=of: the volume,ro: no route", &spec),
            "error: mount //files/share, data: ***: no route"
        );
    }
}
