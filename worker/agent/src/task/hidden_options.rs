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
    items.fold(text.into(), |text, item| text.replace(item, "***"))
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
        assert_eq!(
            hide_options("error: mount //files/share, data: pass=hunter2,username=app: no route", &spec),
            "error: mount //files/share, data: ***,***: no route"
        );
    }
}
