//! Data that several nodes can reach, but that only one task at a time may write to. Pure.
//!
//! Not here: the protocol (`wire::lease`), and data that only one node has (`volume`).

use std::collections::BTreeSet;

use super::LocalData;
use super::container::{ContainerSpec, Mount, MountKind};
use crate::policy::Labels;
use crate::policy::data::{Writers, setting_of_mount};

/// Returns the volumes and folders for which tasks need a lease. Names can still contain templates.
pub fn leased_data(spec: &ContainerSpec, service_labels: &Labels) -> BTreeSet<LocalData> {
    let writers = |mount: &Mount| setting_of_mount(mount, service_labels, |policy| policy.data.writers);
    let has_one_writer = |mount: &&Mount| !mount.read_only && writers(mount) == Some(Writers::One);
    let shared_data = |mount: &Mount| match LocalData::of_mount(mount) {
        // A local volume only needs a lease if it has a standby copy, to which another node could write. A folder
        // always needs a lease, because it can be on a network file system.
        Some(volume @ LocalData::Volume(_)) => {
            setting_of_mount(mount, service_labels, |policy| policy.data.copy_interval).map(|_| volume)
        }
        Some(folder) => Some(folder),
        None => (mount.kind == MountKind::Volume && !mount.source.is_empty())
            .then(|| LocalData::Volume(mount.source.clone())),
    };
    spec.mounts.iter().filter(has_one_writer).filter_map(shared_data).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::container::{DriverConfig, VolumeOptions};
    use crate::policy::data::{COPY_LABEL, WRITERS_LABEL};

    #[test]
    fn local_volume_needs_a_lease_if_it_has_a_standby_copy() {
        let mounts = vec![Mount { source: "data".into(), ..Mount::default() }];
        let labels = [(WRITERS_LABEL.into(), "one".into()), (COPY_LABEL.into(), "5m".into())].into();
        let leased = leased_data(&ContainerSpec { mounts, ..ContainerSpec::default() }, &labels);
        assert_eq!(leased, [LocalData::Volume("data".into())].into());
    }

    #[test]
    fn only_labelled_data_that_other_nodes_can_reach_needs_a_lease() {
        use MountKind::{Bind, Volume};
        #[rustfmt::skip]
        let cases = [ // kind, source, driver, read-only, label of the volume, label of the service, needs a lease
            (Volume, "data",      "rclone", false, "one",  "",    true),
            (Volume, "data",      "rclone", false, "",     "one", true),
            (Volume, "data",      "rclone", false, "many", "one", false),
            (Volume, "data",      "rclone", false, "",     "",    false),
            (Volume, "data",      "rclone", true,  "one",  "",    false),
            (Volume, "data",      "local",  false, "one",  "",    false),
            (Volume, "",          "rclone", false, "one",  "",    false),
            (Bind,   "/mnt/nfs",  "",       false, "",     "one", true),
            (Bind,   "/run/x",    "",       false, "",     "one", false),
        ];
        let labels = |value: &str| -> Labels {
            [(WRITERS_LABEL.into(), value.into())].into_iter().filter(|_| !value.is_empty()).collect()
        };
        for (kind, source, driver, read_only, of_volume, of_service, expected) in cases {
            let driver = Some(DriverConfig { name: driver.into(), options: Default::default() });
            let volume =
                Some(VolumeOptions { driver, labels: labels(of_volume), ..VolumeOptions::default() });
            let mounts = vec![Mount { kind, source: source.into(), read_only, volume, ..Mount::default() }];
            let spec = ContainerSpec { mounts, ..ContainerSpec::default() };
            assert_eq!(!leased_data(&spec, &labels(of_service)).is_empty(), expected, "{:?}", spec.mounts);
        }
    }
}
