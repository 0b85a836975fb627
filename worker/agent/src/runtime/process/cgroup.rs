//! Creates control groups for process tasks. They limit the processor time, memory and number of processes of a whole
//! task, and firewall rules use them to identify the processes of a task.
//!
//! Each task with limits gets its own group, if the daemon has the necessary permissions. Otherwise, the daemon logs
//! which limits are not enforced. In version 1, the group is created below the daemon's group in each hierarchy.
//!
//! In version 2, the group is created in `/sys/fs/cgroup/swarm`, and not in the group that systemd created for the
//! daemon. Limits need controllers that are enabled in every group above, and a group with enabled controllers cannot
//! contain processes. systemd starts the daemon in the unit's group, also with `DelegateSubgroup`, so it could not
//! restart the daemon while tasks are running (`Failed to spawn executor: Device or resource busy`).
//!
//! A task on a cluster network also gets a version 2 group if it has no limits, because firewall rules can identify
//! processes only by such a group. Machines that use version 1 for limits usually have version 2 mounted, too. This
//! group enforces nothing, so the task also runs if the group cannot be created.
//!
//! Not here: limits of a single process (`ulimit`).

use std::path::{Path, PathBuf};
use std::{fs, io};

use model::limits::{PROCESS_KILL_POLL, PROCESS_KILL_WAIT};
use model::object::resources::Requirements;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

/// Name of the folder that contains the control groups of all tasks.
const PARENT: &str = "swarm";
/// Name of the control group that the daemon moves to if it runs in a container with version 2 of control groups.
const LEAF: &str = "daemon";
/// Controllers that task limits require.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Period in microseconds over which the kernel measures the processor time of a control group.
const PERIOD: i64 = 100_000;

/// A task's control group in one hierarchy. The supervisor creates it and applies its settings before the task starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskCgroup {
    pub folder: PathBuf,
    pub settings: Vec<CgroupSetting>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupSetting {
    pub file: String,
    pub value: String,
}

impl TaskCgroup {
    pub fn create(&self) -> io::Result<()> {
        self.make()?;
        self.settings
            .iter()
            .try_for_each(|setting| fs::write(self.folder.join(&setting.file), &setting.value))
    }

    /// Creates the control group without applying its settings. An existing group is kept.
    pub fn make(&self) -> io::Result<()> {
        match fs::create_dir(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the path of `cgroup.procs`. A process joins the control group by writing to this file.
    pub fn procs_file(&self) -> PathBuf {
        self.folder.join("cgroup.procs")
    }

    /// Returns `true` if the control group has no limits and only identifies the task's processes.
    pub fn has_no_limits(&self) -> bool {
        self.settings.is_empty()
    }

    /// Returns `true` if the control group exists in version 2, so that firewall rules can refer to it.
    pub fn exists_in_v2(&self) -> bool {
        self.folder.join("cgroup.events").exists() // this file does not exist in version 1
    }

    /// Returns the IDs of the processes that are currently in the control group.
    pub fn members(&self) -> Vec<i32> {
        let text = fs::read_to_string(self.procs_file()).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Returns `true` if the kernel killed a process of the control group for lack of memory, for example because the
    /// group exceeded its memory limit.
    pub fn ran_out_of_memory(&self) -> bool {
        ["memory.events", "memory.oom_control"].iter().any(|file| {
            let text = fs::read_to_string(self.folder.join(file)).unwrap_or_default();
            text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
        })
    }

    /// Removes the control group. Does nothing if the group does not exist or still contains processes.
    pub fn remove(&self) {
        let _ = fs::remove_dir(&self.folder);
    }

    /// Kills the remaining processes of the control group, and removes the group. The task has already ended, but a
    /// command that was executed inside it may still be running.
    pub fn kill_and_remove(&self) {
        let pauses = PROCESS_KILL_WAIT.as_millis() / PROCESS_KILL_POLL.as_millis().max(1);
        for _ in 0..pauses {
            match fs::remove_dir(&self.folder) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                _ => return,
            }
            for pid in self.members() {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            std::thread::sleep(PROCESS_KILL_POLL);
        }
    }
}

/// Folders in which the daemon can create the control groups of tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskCgroups {
    pub limits: CgroupHierarchy,
    /// Folder for control groups of version 2 that have no limits and only identify a task's processes.
    unlimited_parent: Option<PathBuf>,
}

/// The hierarchies in which the daemon can set limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CgroupHierarchy {
    /// Version 1, with one parent folder per controller. A folder is `None` if the daemon cannot use this controller.
    V1 {
        cpu: Option<PathBuf>,
        memory: Option<PathBuf>,
        pids: Option<PathBuf>,
    },
    /// Version 2, with one parent folder for all controllers.
    V2(PathBuf),
    None {
        reason: String,
    },
}

/// The control groups that a task needs, and the names of its limits that cannot be enforced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupPlan {
    pub groups: Vec<TaskCgroup>,
    pub not_enforced: Vec<&'static str>,
}

impl TaskCgroups {
    /// Detects the control groups of this machine and creates the parent folders for the tasks' groups.
    pub fn find() -> Self {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let found = own_groups(&mounts, &own);
        let limits = CgroupHierarchy::find(&mounts, &found);
        let unlimited_parent = match &limits {
            CgroupHierarchy::V2(parent) => Some(parent.clone()),
            CgroupHierarchy::V1 { .. } | CgroupHierarchy::None { .. } => {
                let own = found.iter().find(|(controller, _)| controller.is_empty());
                own.and_then(|(_, own)| create_unlimited_parent(own))
            }
        };
        Self { limits, unlimited_parent }
    }

    /// Returns the control groups that `task` needs for its limits and, if `needs_identifying_group` is set, to
    /// identify its processes.
    pub fn plan(&self, task: &str, wanted: &Requirements, needs_identifying_group: bool) -> CgroupPlan {
        let mut plan = self.limits.plan(task, wanted);
        let identifying = self
            .unlimited_parent
            .as_ref()
            .filter(|_| needs_identifying_group)
            .map(|parent| parent.join(task));
        // With cgroups v2, the group that limits the task can also be the group that identifies its processes. Do not
        // add it twice.
        let other = identifying.filter(|folder| plan.groups.iter().all(|group| group.folder != *folder));
        plan.groups.extend(other.map(|folder| TaskCgroup { folder, settings: Vec::new() }));
        plan
    }
}

impl CgroupHierarchy {
    fn find(mounts: &str, found: &[(String, PathBuf)]) -> Self {
        let usable = |name: &str| {
            let (_, folder) = found.iter().find(|(controller, _)| controller == name)?;
            let parent = folder.join(PARENT);
            make(&parent).ok().map(|()| parent)
        };
        let [cpu, memory, pids] = CONTROLLERS.map(usable);
        if cpu.is_some() || memory.is_some() || pids.is_some() {
            return CgroupHierarchy::V1 { cpu, memory, pids };
        }
        let own = found.iter().find(|(controller, _)| controller.is_empty());
        let top = mounts.lines().filter_map(CgroupMount::parse).find(|mount| mount.is_v2);
        match own.zip(top) {
            Some(((_, own), top)) => match create_v2_parent(own, &top.point) {
                Ok(parent) => CgroupHierarchy::V2(parent),
                Err(error) => CgroupHierarchy::None { reason: format!("{error:#}") },
            },
            None => CgroupHierarchy::None { reason: "the daemon cannot write to any control group".into() },
        }
    }

    fn plan(&self, task: &str, wanted: &Requirements) -> CgroupPlan {
        let mut plan = CgroupPlan::default();
        match self {
            CgroupHierarchy::V1 { cpu, memory, pids } => {
                let parts = [
                    ("cpu", cpu, cpu_v1(wanted)),
                    ("memory", memory, memory_v1(wanted)),
                    ("pids", pids, pids_limit(wanted)),
                ];
                for (name, parent, settings) in parts {
                    match (settings.is_empty(), parent) {
                        (true, _) => {}
                        (false, Some(parent)) => {
                            plan.groups.push(TaskCgroup { folder: parent.join(task), settings });
                        }
                        (false, None) => plan.not_enforced.push(name),
                    }
                }
            }
            CgroupHierarchy::V2(parent) => {
                let settings = [cpu_v2(wanted), memory_v2(wanted), pids_limit(wanted)].concat();
                if !settings.is_empty() {
                    plan.groups.push(TaskCgroup { folder: parent.join(task), settings });
                }
                if wanted.memory_swappiness.is_some() {
                    plan.not_enforced.push("memory swappiness");
                }
            }
            CgroupHierarchy::None { .. } => {
                let parts =
                    [("cpu", cpu_v1(wanted)), ("memory", memory_v1(wanted)), ("pids", pids_limit(wanted))];
                let unsupported = parts.into_iter().filter(|(_, settings)| !settings.is_empty());
                plan.not_enforced.extend(unsupported.map(|(name, _)| name));
            }
        }
        plan
    }
}

fn setting(file: &str, value: impl ToString) -> CgroupSetting {
    CgroupSetting { file: file.into(), value: value.to_string() }
}

/// Converts a CPU limit to microseconds of processor time per period.
fn quota(nano_cpus: i64) -> i64 {
    (nano_cpus / (1_000_000_000 / PERIOD)).max(1_000) // minimum that the kernel accepts
}

fn cpu_v1(wanted: &Requirements) -> Vec<CgroupSetting> {
    match wanted.limits.nano_cpus {
        ..=0 => Vec::new(),
        cpus => vec![setting("cpu.cfs_period_us", PERIOD), setting("cpu.cfs_quota_us", quota(cpus))],
    }
}

fn cpu_v2(wanted: &Requirements) -> Vec<CgroupSetting> {
    match wanted.limits.nano_cpus {
        ..=0 => Vec::new(),
        cpus => vec![setting("cpu.max", format_args!("{} {PERIOD}", quota(cpus)))],
    }
}

fn memory_v1(wanted: &Requirements) -> Vec<CgroupSetting> {
    let mut settings = Vec::new();
    let limit = wanted.limits.memory_bytes;
    if limit > 0 {
        settings.push(setting("memory.limit_in_bytes", limit));
        match wanted.swap_bytes {
            Some(swap) if swap >= 0 => {
                settings.push(setting("memory.memsw.limit_in_bytes", limit.saturating_add(swap)));
            }
            _ => {}
        }
    }
    settings.extend(wanted.memory_swappiness.map(|amount| setting("memory.swappiness", amount)));
    settings
}

fn memory_v2(wanted: &Requirements) -> Vec<CgroupSetting> {
    let limit = wanted.limits.memory_bytes;
    if limit <= 0 {
        return Vec::new();
    }
    let mut settings = vec![setting("memory.max", limit)];
    match wanted.swap_bytes {
        Some(swap) if swap >= 0 => settings.push(setting("memory.swap.max", swap)),
        _ => {}
    }
    settings
}

fn pids_limit(wanted: &Requirements) -> Vec<CgroupSetting> {
    match wanted.limits.pids {
        ..=0 => Vec::new(),
        pids => vec![setting("pids.max", pids)],
    }
}

/// Returns the folder of the daemon's own control group for each controller. In version 2, the controller name is
/// empty. `mounts` is the content of `/proc/self/mountinfo`, and `own` is the content of `/proc/self/cgroup`.
fn own_groups(mounts: &str, own: &str) -> Vec<(String, PathBuf)> {
    let mut found = Vec::new();
    for mount in mounts.lines().filter_map(CgroupMount::parse) {
        for line in own.lines() {
            let mut fields = line.splitn(3, ':').skip(1);
            let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
            let below = Path::new(path).strip_prefix(mount.root).unwrap_or(Path::new(""));
            let folder = mount.point.join(below);
            if mount.is_v2 && controllers.is_empty() {
                found.push((String::new(), folder));
            } else if !mount.is_v2 {
                let ours = CONTROLLERS.into_iter().filter(|name| {
                    let has = |list: &str| list.split(',').any(|controller| controller == *name);
                    has(controllers) && has(mount.options)
                });
                found.extend(ours.map(|name| (name.to_owned(), folder.clone())));
            }
        }
    }
    found
}

/// A mounted control group hierarchy.
pub(crate) struct CgroupMount<'a> {
    pub root: &'a str,
    pub point: PathBuf,
    pub is_v2: bool,
    pub options: &'a str,
}

impl<'a> CgroupMount<'a> {
    /// Parses a line of `/proc/self/mountinfo`: `id parent device root point options [tags] - type source options`.
    pub fn parse(line: &'a str) -> Option<Self> {
        let (left, right) = line.split_once(" - ")?;
        let mut left = left.split(' ').skip(3);
        let root = left.next()?;
        let point = left.next()?;
        let mut right = right.split(' ');
        let kind = right.next()?;
        let options = right.nth(1)?;
        let two = match kind {
            "cgroup" => false,
            "cgroup2" => true,
            _ => return None,
        };
        Some(Self { root, point: PathBuf::from(point), is_v2: two, options })
    }
}

/// Creates the parent folder for the tasks' control groups in version 2, directly below `top`, where the hierarchy is
/// mounted. The folder is not in `own`, the daemon's control group, because systemd could then not restart the daemon
/// while tasks are running.
fn create_v2_parent(own: &Path, top: &Path) -> anyhow::Result<PathBuf> {
    let refused = |error: io::Error| anyhow::Error::new(error).context(top.display().to_string());
    let reason = match create_parent(top) {
        Ok(parent) => return Ok(parent),
        Err(error) => refused(error),
    };
    // In a container, the top control group contains the container's processes, which prevents limits for its
    // subgroups. If the daemon is the only process, it can move to a subgroup.
    let members = fs::read_to_string(own.join("cgroup.procs")).unwrap_or_default();
    if own != top || members.trim() != std::process::id().to_string() {
        return Err(reason);
    }
    let leaf = own.join(LEAF);
    make(&leaf)
        .and_then(|()| fs::write(leaf.join("cgroup.procs"), members))
        .and_then(|()| create_parent(top))
        .map_err(refused)
}

/// Removes the folder of `create_v2_parent`, unless it contains a control group. systemd removes the folders of version 1
/// with the daemon's unit.
pub fn remove_unused_parent_cgroup() {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    for mount in mounts.lines().filter_map(CgroupMount::parse).filter(|mount| mount.is_v2) {
        let _ = fs::remove_dir(mount.point.join(PARENT));
    }
}

/// Creates a cgroup v2 folder for control groups without limits. A process can only join such a group if the daemon
/// also has write access to the group that the process leaves, so this is checked first.
fn create_unlimited_parent(own: &Path) -> Option<PathBuf> {
    nix::unistd::access(&own.join("cgroup.procs"), nix::unistd::AccessFlags::W_OK).ok()?;
    let parent = own.join(PARENT);
    make(&parent).ok().map(|()| parent)
}

/// Creates the parent folder for the tasks' groups below `base`, and enables the required controllers for them.
fn create_parent(base: &Path) -> io::Result<PathBuf> {
    let available = fs::read_to_string(base.join("cgroup.controllers"))?;
    let ours = available.split_ascii_whitespace().filter(|name| CONTROLLERS.contains(name));
    let words: Vec<String> = ours.map(|name| format!("+{name}")).collect();
    if words.len() < CONTROLLERS.len() {
        return Err(io::Error::other("the controllers cpu, memory and pids are not all available"));
    }
    let hand_down = |group: &Path| fs::write(group.join("cgroup.subtree_control"), words.join(" "));
    hand_down(base)?;
    let parent = base.join(PARENT);
    make(&parent)?;
    hand_down(&parent)?;
    Ok(parent)
}

fn make(folder: &Path) -> io::Result<()> {
    match fs::create_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            // An existing folder is only usable if the daemon can create control groups in it.
            nix::unistd::access(folder, nix::unistd::AccessFlags::W_OK).map_err(io::Error::from)
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use model::object::resources::ResourceLimits;

    use super::*;

    fn all() -> Requirements {
        Requirements {
            limits: ResourceLimits { nano_cpus: 1_500_000_000, memory_bytes: 64 << 20, pids: 20 },
            swap_bytes: Some(1 << 20),
            ..Requirements::default()
        }
    }

    fn flat(plan: &CgroupPlan) -> Vec<String> {
        let lines = |group: &TaskCgroup| {
            let folder = group.folder.display().to_string();
            let line = move |setting: &CgroupSetting| format!("{folder}/{}={}", setting.file, setting.value);
            group.settings.iter().map(line).collect::<Vec<_>>()
        };
        plan.groups.iter().flat_map(lines).collect()
    }

    #[test]
    fn limits_are_converted_for_both_cgroup_versions() {
        let one = CgroupHierarchy::V1 {
            cpu: Some("/c".into()),
            memory: Some("/m".into()),
            pids: Some("/p".into()),
        };
        let expected = [
            "/c/t/cpu.cfs_period_us=100000",
            "/c/t/cpu.cfs_quota_us=150000",
            "/m/t/memory.limit_in_bytes=67108864",
            "/m/t/memory.memsw.limit_in_bytes=68157440",
            "/p/t/pids.max=20",
        ];
        assert_eq!(flat(&one.plan("t", &all())), expected);
        let expected = [
            "/g/t/cpu.max=150000 100000",
            "/g/t/memory.max=67108864",
            "/g/t/memory.swap.max=1048576",
            "/g/t/pids.max=20",
        ];
        assert_eq!(flat(&CgroupHierarchy::V2("/g".into()).plan("t", &all())), expected);
    }

    #[test]
    fn limits_without_controller_are_reported() {
        let none = CgroupHierarchy::None { reason: String::new() };
        let some = CgroupHierarchy::V1 { cpu: None, memory: None, pids: Some("/p".into()) };
        assert_eq!(none.plan("t", &all()).not_enforced, ["cpu", "memory", "pids"]);
        assert_eq!(some.plan("t", &all()).not_enforced, ["cpu", "memory"]);
        for hierarchy in [none, some, CgroupHierarchy::V2("/g".into())] {
            assert_eq!(hierarchy.plan("t", &Requirements::default()), CgroupPlan::default());
        }
    }

    #[test]
    fn attached_task_has_group_in_version_two() {
        let one = CgroupHierarchy::V1 { cpu: None, memory: None, pids: Some("/p".into()) };
        let none = CgroupHierarchy::None { reason: String::new() };
        let (limited, free) = (all(), Requirements::default());
        #[rustfmt::skip]
        let cases = [ // columns: limit hierarchy, version 2 folder, limits, is attached, expected groups
            (&one,                         Some("/u"), &limited, true,  vec!["/p/t", "/u/t"]),
            (&one,                         Some("/u"), &limited, false, vec!["/p/t"]),
            (&one,                         Some("/u"), &free,    true,  vec!["/u/t"]),
            (&one,                         None,       &free,    true,  vec![]),
            (&none,                        Some("/u"), &limited, true,  vec!["/u/t"]),
            (&CgroupHierarchy::V2("/g".into()), Some("/g"), &limited, true,  vec!["/g/t"]),
            (&CgroupHierarchy::V2("/g".into()), Some("/g"), &free,    true,  vec!["/g/t"]),
            (&CgroupHierarchy::V2("/g".into()), Some("/g"), &free,    false, vec![]),
        ];
        for (limits, identifying, wanted, needs_identifying_group, expected) in cases {
            let groups =
                TaskCgroups { limits: limits.clone(), unlimited_parent: identifying.map(PathBuf::from) };
            let plan = groups.plan("t", wanted, needs_identifying_group);
            let folders: Vec<&str> = plan.groups.iter().filter_map(|group| group.folder.to_str()).collect();
            assert_eq!(folders, expected, "{groups:?} {wanted:?} {needs_identifying_group}");
        }
    }

    #[test]
    fn own_group_is_found_in_each_hierarchy() {
        let mounts = "30 29 0:26 / /sys/fs/cgroup/cpu,cpuacct rw shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
            31 29 0:27 /docker/x /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
            32 29 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n33 29 8:1 / / rw - ext4 /dev/sda rw";
        let own = "4:memory:/docker/x/y\n2:cpu,cpuacct:/a\n0::/b\n";
        let expected = [
            ("cpu".to_owned(), PathBuf::from("/sys/fs/cgroup/cpu,cpuacct/a")),
            ("memory".into(), "/sys/fs/cgroup/memory/y".into()),
            (String::new(), "/sys/fs/cgroup/unified/b".into()),
        ];
        assert_eq!(own_groups(mounts, own), expected);
        assert_eq!(own_groups("garbage\n1 2 3 - cgroup", "x\n1:2"), []);
    }

    #[test]
    fn in_version_two_the_group_of_the_daemons_unit_is_never_changed() {
        let folder = tempfile::tempdir().unwrap();
        let group = |path: &str, controllers: &str| {
            let group = folder.path().join(path);
            fs::create_dir_all(&group).unwrap();
            fs::write(group.join("cgroup.controllers"), controllers).unwrap();
            fs::write(group.join("cgroup.procs"), format!("{}\n", std::process::id())).unwrap();
            group
        };
        let all = "cpuset cpu io memory pids\n";
        let (top, unit) = (group("top", all), group("top/system.slice/swarm.service", all));
        let expected = top.join("swarm");
        assert_eq!(create_v2_parent(&unit, &top).unwrap(), expected);
        for enabled in [&top, &expected] {
            let controllers = fs::read_to_string(enabled.join("cgroup.subtree_control")).unwrap();
            assert_eq!(controllers, "+cpu +memory +pids");
        }
        let bare = group("bare", "io\n");
        assert!(
            format!("{:#}", create_v2_parent(&unit, &bare).unwrap_err()).contains("are not all available")
        );
        assert_eq!(fs::read_dir(&unit).unwrap().count(), 2, "the unit's group must not be changed");
    }

    #[test]
    fn out_of_memory_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let group = TaskCgroup { folder: folder.path().join("t"), settings: vec![setting("pids.max", 3)] };
        group.create().unwrap();
        assert_eq!(fs::read_to_string(group.folder.join("pids.max")).unwrap(), "3");
        assert!(!group.ran_out_of_memory());
        fs::write(group.folder.join("memory.oom_control"), "oom_kill_disable 0\nunder_oom 0\noom_kill 0\n")
            .unwrap();
        assert!(!group.ran_out_of_memory());
        fs::write(group.folder.join("memory.events"), "low 0\noom 3\noom_kill 1\n").unwrap();
        assert!(group.ran_out_of_memory());
        fs::write(group.procs_file(), "12\n40\n").unwrap();
        assert_eq!(group.members(), [12, 40]);
    }
}
