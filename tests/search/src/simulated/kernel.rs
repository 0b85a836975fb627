//! Simulates the kernel files that daemons read: the control groups of containers, and `/proc/uptime`.
//!
//! The simulation has its own mounts, network and process IDs, so it can replace these files, and leaves nothing behind.

use std::fs::{self, File};
use std::io;
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::AsFd;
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
use rustix::fs::{CWD, Mode, OFlags, RawDir, openat};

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
///
/// Must not allocate memory: budget tests count allocations, and the number of attempts varies.
pub fn wait_for_other_threads() {
    loop {
        let mut children = [0; 1024];
        let children = read_start(CWD, "/proc/1/task/1/children", &mut children);
        let mut processes = str::from_utf8(children).unwrap_or_default().split_whitespace().chain(["1"]);
        // An error means that the process has ended.
        if !processes.any(|process| has_busy_thread(process).unwrap_or(false)) {
            return;
        }
        std::thread::sleep(BUSY_PAUSE);
    }
}

fn has_busy_thread(process: &str) -> io::Result<bool> {
    let threads = open(open(open(CWD, "/proc")?, process)?, "task")?;
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut entries = RawDir::new(&threads, &mut buffer);
    while let Some(entry) = entries.next().transpose()? {
        let name = entry.file_name().to_str().unwrap_or_default();
        if !matches!(name, "1" | "." | "..")
            && let Ok(thread) = open(&threads, name)
            && read_start(thread, "stat", &mut [0; 64])
                .windows(3)
                .any(|state| state == b") R" || state == b") D")
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn open(folder: impl AsFd, path: &str) -> io::Result<File> {
    Ok(openat(folder, path, OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Returns no bytes if the file no longer exists.
fn read_start<'a>(folder: impl AsFd, path: &str, buffer: &'a mut [u8]) -> &'a [u8] {
    let length = open(folder, path).and_then(|file| file.read_at(buffer, 0)).unwrap_or_default();
    &buffer[..length]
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
