//! Simulates the kernel files that daemons read: the control groups of containers, and `/proc/uptime`.
//!
//! The simulation has its own mounts, network and process IDs, so it can replace these files, and leaves nothing behind.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use anyhow::ensure;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::unistd::{Pid, getpid, gettid};

/// A tmpfs with all files of the simulation.
pub const ROOT: &str = "/run";
const CONTROL_GROUPS: &str = "/sys/fs/cgroup";
/// How long the simulation sleeps, in real time, before it checks again whether other threads are busy.
const BUSY_PAUSE: Duration = Duration::from_micros(50);

pub struct SimulatedKernel {
    uptime: File,
    /// A thread whose network has a listener on port 80.
    listening_thread: Pid,
}

/// Returns a command that runs this program in new namespaces.
pub fn isolated_command() -> io::Result<Command> {
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--fork", "--kill-child"]).arg(std::env::current_exe()?);
    Ok(command)
}

impl SimulatedKernel {
    pub fn new() -> anyhow::Result<Self> {
        ensure!(getpid().as_raw() == 1, "a simulation must not change the mounts of other programs");
        for folder in [ROOT, CONTROL_GROUPS] {
            mount(Some("tmpfs"), folder, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
        }
        ensure!(
            Command::new("ip").args(["link", "set", "lo", "up"]).status()?.success(),
            "no loopback interface"
        );
        let path = Path::new(ROOT).join("uptime");
        let uptime = File::create(&path)?;
        mount(Some(&path), "/proc/uptime", None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        let (sender, started) = mpsc::channel();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET).expect("create a network");
            let _listener = TcpListener::bind("0.0.0.0:80").expect("the new network has no listeners");
            sender.send(gettid()).expect("the simulation waits");
            sleep_forever()
        });
        Ok(Self { uptime, listening_thread: started.recv()? })
    }

    pub fn set_uptime(&self, time: Duration) -> io::Result<()> {
        self.uptime.write_all_at(format!("{:.2} ", time.as_secs_f64()).as_bytes(), 0)
    }

    /// Daemons read the listeners of a container from the network of its first process.
    pub fn show_process(&self, container: &str, listens: bool) {
        let process = if listens { self.listening_thread } else { getpid() };
        let group = control_group(container);
        let write = || {
            fs::create_dir_all(&group)?;
            fs::write(group.join("next"), process.to_string())?;
            fs::rename(group.join("next"), group.join("cgroup.procs"))
        };
        write().expect("write a control group");
    }

    pub fn hide_process(&self, container: &str) {
        fs::remove_dir_all(control_group(container)).expect("remove a control group");
    }
}

/// Waits until all other threads and processes sleep. Their work therefore takes little virtual time, also on a busy machine.
pub fn wait_for_other_threads() {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let is_busy = |thread: fs::DirEntry| {
        let mut start = [0; 64];
        let _ = File::open(thread.path().join("stat")).and_then(|file| file.read_at(&mut start, 0)); // it may have ended
        thread.file_name() != "1" && start.windows(3).any(|state| state == b") R" || state == b") D")
    };
    loop {
        let children = fs::read_to_string("/proc/1/task/1/children").unwrap_or_default();
        let processes = children.split_whitespace().chain(["1"]);
        if !processes.flat_map(|process| entries(format!("/proc/{process}/task").into())).any(is_busy) {
            return;
        }
        std::thread::sleep(BUSY_PAUSE);
    }
}

pub fn processor_time(of: UsageWho) -> io::Result<Duration> {
    let usage = getrusage(of)?;
    Ok(Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs()))
}

pub fn sleep_forever() -> ! {
    loop {
        std::thread::park();
    }
}

fn control_group(container: &str) -> PathBuf {
    Path::new(CONTROL_GROUPS).join("docker").join(container)
}
