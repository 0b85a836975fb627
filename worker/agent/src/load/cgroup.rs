//! Processor time and memory of a task, from the control group that belongs to this task alone.
//!
//! Works with both versions of control groups, even if a machine uses both. In version 1, each controller has its own
//! hierarchy, and a process task has groups only for the controllers that enforce its limits.

use std::fs;
use std::path::{Path, PathBuf};

use crate::runtime::process::cgroup::CgroupMount;

/// Where the control groups of this machine are mounted.
#[derive(Debug, Default)]
pub struct CgroupHierarchies {
    /// Hierarchy of the cgroup v1 controller that measures processor time.
    cpuacct: Option<Hierarchy>,
    /// Hierarchy of the cgroup v1 controller that measures memory.
    memory: Option<Hierarchy>,
    /// Hierarchy of the cgroup v1 controller that pauses processes.
    freezer: Option<Hierarchy>,
    v2: Option<Hierarchy>,
}

#[derive(Debug)]
struct Hierarchy {
    /// Path of the control group whose directory is mounted at `point`. It is `/`, except in some containers.
    root: PathBuf,
    point: PathBuf,
}

/// Folders of the control group that contains only the processes of one task. All fields are `None` if the task has no
/// such group.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct OwnGroup {
    cpuacct: Option<PathBuf>,
    memory: Option<PathBuf>,
    v2: Option<PathBuf>,
}

impl CgroupHierarchies {
    /// Finds the hierarchies in the text of `/proc/self/mountinfo`.
    pub fn parse(mounts: &str) -> Self {
        let mut found = Self::default();
        for mount in mounts.lines().filter_map(CgroupMount::parse) {
            let has = |name: &str| !mount.is_v2 && mount.options.split(',').any(|option| option == name);
            let hierarchy = || Hierarchy { root: mount.root.into(), point: mount.point.clone() };
            if has("cpuacct") {
                found.cpuacct.get_or_insert_with(hierarchy);
            }
            if has("memory") {
                found.memory.get_or_insert_with(hierarchy);
            }
            if has("freezer") {
                found.freezer.get_or_insert_with(hierarchy);
            }
            if mount.is_v2 {
                found.v2.get_or_insert_with(hierarchy);
            }
        }
        found
    }

    /// Returns `true` if the processes of a task are paused. The arguments are those of `group_of`.
    pub fn is_frozen(&self, groups: &str, name: &str) -> bool {
        let v1 =
            self.freezer.as_ref().and_then(|freezer| freezer.own_folder(path_of(groups, "freezer")?, name));
        read(&v1, "freezer.state").is_some_and(|state| state.trim() == "FROZEN")
            || read(&self.group_of(groups, name).v2, "cgroup.events")
                .is_some_and(|events| field(&events, "frozen") == Some(1))
    }

    /// Returns the control group of a task. `groups` is the text of `/proc/<pid>/cgroup`, and `name` is part of the
    /// name of the task's own group. Other groups are ignored, because they contain more than the task.
    pub fn group_of(&self, groups: &str, name: &str) -> OwnGroup {
        let folder = |hierarchy: &Option<Hierarchy>, controller: &str| {
            hierarchy.as_ref()?.own_folder(path_of(groups, controller)?, name)
        };
        OwnGroup {
            cpuacct: folder(&self.cpuacct, "cpuacct"),
            memory: folder(&self.memory, "memory"),
            v2: folder(&self.v2, ""),
        }
    }
}

impl Hierarchy {
    /// Returns the folder of the topmost group whose name contains `name`. A container can create groups below its own,
    /// which contain only some of its processes.
    fn own_folder(&self, path: &str, name: &str) -> Option<PathBuf> {
        let below = Path::new(path).strip_prefix(&self.root).ok()?;
        let is_own = |group: &&Path| {
            group.file_name().and_then(|last| last.to_str()).is_some_and(|last| last.contains(name))
        };
        let own = below.ancestors().filter(is_own).last()?;
        Some(self.point.join(own))
    }
}

impl OwnGroup {
    pub fn exists(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the processor time that the task has used, in microseconds.
    pub fn cpu_us(&self) -> Option<u64> {
        let v1 = read(&self.cpuacct, "cpuacct.usage").and_then(|text| text.trim().parse::<u64>().ok());
        let v2 = || field(&read(&self.v2, "cpu.stat")?, "usage_usec");
        v1.map(|nanoseconds| nanoseconds / 1_000).or_else(v2)
    }

    /// Returns the memory of the task without the page cache that the kernel can free, like `docker stats`.
    pub fn memory_bytes(&self) -> Option<u64> {
        let used = |folder, file| used_memory(&read(folder, file)?, &read(folder, "memory.stat")?);
        used(&self.memory, "memory.usage_in_bytes").or_else(|| used(&self.v2, "memory.current"))
    }
}

fn read(folder: &Option<PathBuf>, file: &str) -> Option<String> {
    fs::read_to_string(folder.as_ref()?.join(file)).ok()
}

/// Returns the path of the control group for a controller. In version 2, the name of the controller is empty.
fn path_of<'a>(groups: &'a str, controller: &str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        controllers.split(',').any(|found| found == controller).then_some(path)
    })
}

/// Subtracts the inactive page cache from the total memory of a group. `stat` is the text of `memory.stat`.
fn used_memory(total: &str, stat: &str) -> Option<u64> {
    let total: u64 = total.trim().parse().ok()?;
    // Prefer `total_inactive_file`, which only version 1 has: there, `inactive_file` does not include the child groups.
    let cache = field(stat, "total_inactive_file").or_else(|| field(stat, "inactive_file"))?;
    Some(total.saturating_sub(cache))
}

/// Returns the value of a line such as `usage_usec 42`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "5f1c9d3e";

    /// Mounts of a machine that uses version 1 for all controllers, and mounts version 2 in addition.
    const MOUNTS_V1: &str = "\
32 23 0:29 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
33 32 0:30 / /sys/fs/cgroup/cpu,cpuacct rw,nosuid shared:10 - cgroup cgroup rw,cpu,cpuacct
36 32 0:33 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
42 32 0:39 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
";
    const MOUNTS_V2: &str = "29 23 0:26 / /sys/fs/cgroup rw,nosuid,nodev,noexec,relatime shared:4 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n";

    #[test]
    fn only_the_own_group_of_a_task_is_found() {
        let v1 =
            format!("9:name=systemd:/docker/{ID}\n4:memory:/docker/{ID}\n2:cpu,cpuacct:/docker/{ID}\n0::/\n");
        let systemd = format!("0::/system.slice/docker-{ID}.scope/init.scope\n");
        let limited = format!("4:memory:/swarm/{ID}\n2:cpu,cpuacct:/\n0::/swarm/{ID}\n");
        let found = |folder: &str| Some(PathBuf::from(folder.replace("ID", ID)));
        let nothing = OwnGroup::default;
        #[rustfmt::skip]
        let cases = [ // mounts, groups of the process, own group
            (MOUNTS_V1, v1.as_str(), OwnGroup {
                cpuacct: found("/sys/fs/cgroup/cpu,cpuacct/docker/ID"), memory: found("/sys/fs/cgroup/memory/docker/ID"), v2: None,
            }),
            (MOUNTS_V2, &systemd, OwnGroup { v2: found("/sys/fs/cgroup/system.slice/docker-ID.scope"), ..nothing() }),
            (MOUNTS_V1, &limited, OwnGroup {
                cpuacct: None, memory: found("/sys/fs/cgroup/memory/swarm/ID"), v2: found("/sys/fs/cgroup/unified/swarm/ID"),
            }),
            (MOUNTS_V2, "0::/system.slice/swarm.service\n", nothing()),
            (MOUNTS_V2, "", nothing()),
            ("",        &systemd, nothing()),
            (MOUNTS_V2, "0:/x\n:\n::\nrubbish", nothing()),
        ];
        for (mounts, groups, expected) in cases {
            assert_eq!(CgroupHierarchies::parse(mounts).group_of(groups, ID), expected, "{groups}");
        }
        let mounts = MOUNTS_V2.replace(" / ", " /pod7 ");
        let group = CgroupHierarchies::parse(&mounts).group_of(&format!("0::/pod8/{ID}\n"), ID);
        assert!(!group.exists(), "the group is outside the mounted part of the hierarchy");
    }

    #[test]
    fn usage_is_read_from_the_files_of_both_versions() {
        let folder = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| fs::write(folder.path().join(file), text).unwrap();
        let path = || Some(folder.path().to_owned());
        let v1 = OwnGroup { cpuacct: path(), memory: path(), v2: None };
        let v2 = OwnGroup { v2: path(), ..OwnGroup::default() };
        assert_eq!(
            (v1.cpu_us(), v1.memory_bytes(), v2.cpu_us(), v2.memory_bytes()),
            (None, None, None, None)
        );

        write("cpuacct.usage", "123456789\n");
        write("memory.usage_in_bytes", "10485760\n");
        write(
            "memory.stat",
            "cache 5000000\nrss 4000000\ninactive_file 1\nactive_file 2\ntotal_cache 5000000\ntotal_inactive_file 485760\n",
        );
        assert_eq!((v1.cpu_us(), v1.memory_bytes()), (Some(123_456), Some(10_000_000)));

        write("cpu.stat", "usage_usec 654321\nuser_usec 600000\nsystem_usec 54321\nnr_periods 0\n");
        write("memory.current", "9437184\n");
        write(
            "memory.stat",
            "anon 8000000\nfile 1437184\ninactive_anon 5\ninactive_file 437184\nactive_file 1000000\n",
        );
        assert_eq!((v2.cpu_us(), v2.memory_bytes()), (Some(654_321), Some(9_000_000)));

        write("cpu.stat", "usage_usec\n");
        write("memory.current", "max\n");
        assert_eq!((v2.cpu_us(), v2.memory_bytes()), (None, None));
    }
}
