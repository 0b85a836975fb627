//! Restricts a child process of the daemon for the rest of its life, so that an attacker who controls it gains little.
//!
//! Landlock limits the files that the process can open. A seccomp filter only permits the listed system calls: none of
//! them starts a program, creates a process, or connects to a Unix socket. Both apply to the calling thread and to later ones.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;

use landlock::{
    ABI, Access, AccessFs, BitFlags, PathBeneath, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError,
    RulesetStatus,
};
use nix::libc::{self, c_long};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
};

/// What a process needs to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confinement {
    /// Opens network sockets, starts threads, and reads the paths that are passed to `confine`.
    Network,
    /// Reads everything in the folders that are passed to `confine`.
    ReadFolder,
    /// Deletes everything in the folders that are passed to `confine`, and moves folders within them.
    EmptyFolder,
}

/// Memory, time, signals, and reading and writing of open files. Landlock decides about opening files.
#[rustfmt::skip]
const BASIC_CALLS: &[c_long] = &[
    libc::SYS_brk, libc::SYS_madvise, libc::SYS_mmap, libc::SYS_mprotect, libc::SYS_mremap, libc::SYS_munmap,
    libc::SYS_clock_gettime, libc::SYS_clock_nanosleep, libc::SYS_gettimeofday, libc::SYS_nanosleep,
    libc::SYS_futex, libc::SYS_getrandom, libc::SYS_sched_getaffinity, libc::SYS_sched_yield,
    libc::SYS_restart_syscall, libc::SYS_rt_sigaction, libc::SYS_rt_sigprocmask, libc::SYS_rt_sigreturn,
    libc::SYS_sigaltstack, libc::SYS_exit, libc::SYS_exit_group, libc::SYS_getpid, libc::SYS_gettid, libc::SYS_geteuid,
    libc::SYS_openat, libc::SYS_close, libc::SYS_fcntl, libc::SYS_lseek, libc::SYS_read, libc::SYS_readv,
    libc::SYS_pread64, libc::SYS_write, libc::SYS_writev, libc::SYS_recvfrom, libc::SYS_sendto,
    libc::SYS_fstat, libc::SYS_newfstatat, libc::SYS_statx, libc::SYS_getdents64, libc::SYS_readlinkat,
    #[cfg(target_arch = "x86_64")] libc::SYS_open,
    #[cfg(target_arch = "x86_64")] libc::SYS_stat,
    #[cfg(target_arch = "x86_64")] libc::SYS_lstat,
    #[cfg(target_arch = "x86_64")] libc::SYS_readlink,
];

#[rustfmt::skip]
const NETWORK_CALLS: &[c_long] = &[
    libc::SYS_accept4, libc::SYS_bind, libc::SYS_listen, libc::SYS_connect, libc::SYS_shutdown, libc::SYS_getpeername,
    libc::SYS_getsockname, libc::SYS_getsockopt, libc::SYS_setsockopt, libc::SYS_ioctl, libc::SYS_recvmsg,
    libc::SYS_recvmmsg, libc::SYS_sendmsg, libc::SYS_sendmmsg, libc::SYS_splice, libc::SYS_pipe2, libc::SYS_dup3,
    libc::SYS_epoll_create1, libc::SYS_epoll_ctl, libc::SYS_epoll_pwait, libc::SYS_eventfd2, libc::SYS_ppoll,
    libc::SYS_prctl, libc::SYS_rseq, libc::SYS_set_robust_list, libc::SYS_membarrier,
    #[cfg(target_arch = "x86_64")] libc::SYS_dup2,
    #[cfg(target_arch = "x86_64")] libc::SYS_epoll_wait,
    #[cfg(target_arch = "x86_64")] libc::SYS_poll,
];

#[rustfmt::skip]
const READ_FOLDER_CALLS: &[c_long] = &[
    libc::SYS_getxattr, libc::SYS_lgetxattr, libc::SYS_listxattr, libc::SYS_llistxattr, libc::SYS_syncfs,
];

#[rustfmt::skip]
const EMPTY_FOLDER_CALLS: &[c_long] = &[
    libc::SYS_unlinkat, libc::SYS_renameat2,
    #[cfg(target_arch = "x86_64")] libc::SYS_unlink,
    #[cfg(target_arch = "x86_64")] libc::SYS_rmdir,
];

/// Confines this process, which must have only one thread. Returns the restrictions that the kernel does not support.
pub fn confine(confinement: Confinement, paths: &[BorrowedFd<'_>]) -> Vec<String> {
    let files = match restrict_files(confinement, paths) {
        Ok(RulesetStatus::FullyEnforced | RulesetStatus::PartiallyEnforced) => None,
        Ok(RulesetStatus::NotEnforced) => Some("Landlock is not enabled".into()),
        Err(error) => Some(format!("Landlock: {error}")),
    };
    let calls = restrict_calls(confinement).err().map(|error| format!("seccomp: {error}"));
    files.into_iter().chain(calls).collect()
}

fn restrict_files(confinement: Confinement, paths: &[BorrowedFd<'_>]) -> Result<RulesetStatus, RulesetError> {
    let access: BitFlags<AccessFs> = match confinement {
        Confinement::Network => AccessFs::ReadFile.into(),
        Confinement::ReadFolder => AccessFs::ReadFile | AccessFs::ReadDir,
        Confinement::EmptyFolder => {
            AccessFs::ReadDir
                | AccessFs::RemoveFile
                | AccessFs::RemoveDir
                | AccessFs::MakeDir
                | AccessFs::Refer
        }
    };
    let rules = paths.iter().map(|path| Ok::<_, RulesetError>(PathBeneath::new(path, access)));
    let ruleset = Ruleset::default().handle_access(AccessFs::from_all(ABI::V5))?.create()?;
    Ok(ruleset.add_rules(rules)?.restrict_self()?.ruleset)
}

fn restrict_calls(confinement: Confinement) -> Result<(), seccompiler::Error> {
    let when = |argument, operator, value: i32| {
        SeccompRule::new(vec![SeccompCondition::new(
            argument,
            SeccompCmpArgLen::Dword,
            operator,
            value as u64,
        )?])
    };
    let further = match confinement {
        Confinement::Network => NETWORK_CALLS,
        Confinement::ReadFolder => READ_FOLDER_CALLS,
        Confinement::EmptyFolder => EMPTY_FOLDER_CALLS,
    };
    let mut rules: BTreeMap<_, _> =
        BASIC_CALLS.iter().chain(further).map(|call| (*call, Vec::new())).collect();
    // `abort` sends a signal to this process.
    rules.insert(libc::SYS_tgkill, vec![when(0, SeccompCmpOp::Eq, nix::unistd::getpid().as_raw())?]);
    if confinement == Confinement::Network {
        let has_flag = |flag: i32| SeccompCmpOp::MaskedEq(flag as u64);
        rules.insert(libc::SYS_clone, vec![when(0, has_flag(libc::CLONE_THREAD), libc::CLONE_THREAD)?]);
        let families = [libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK];
        let families = families.into_iter().map(|family| when(0, SeccompCmpOp::Eq, family));
        rules.insert(libc::SYS_socket, families.collect::<Result<_, _>>()?);
        // Only stream pairs are permitted, because a datagram socket can send to any Unix socket of the machine.
        rules.insert(libc::SYS_socketpair, vec![when(1, SeccompCmpOp::MaskedEq(0xf), libc::SOCK_STREAM)?]);
    }
    // With `ENOSYS`, the C library falls back from `clone3`, whose flags a filter cannot read, to `clone`.
    let missing = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter =
        SeccompFilter::new(rules, missing, SeccompAction::Allow, std::env::consts::ARCH.try_into()?)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::net::TcpListener;
    use std::os::fd::AsFd;
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::process::Command;

    use super::*;

    /// Both mechanisms only affect the calling thread, so a thread can stand for the process.
    #[test]
    #[ignore = "needs Landlock"]
    fn a_confined_process_can_only_do_its_work() {
        #[rustfmt::skip]
        let cases = [ //               read, read outside, write, delete, delete outside, program, thread, TCP, Unix socket
            (Confinement::Network,     [true,  false, false, false, false, false, true,  true,  false]),
            (Confinement::ReadFolder,  [true,  false, false, false, false, false, false, false, false]),
            (Confinement::EmptyFolder, [false, false, false, true,  false, false, false, false, false]),
        ];
        for (confinement, expected) in cases {
            let top = tempfile::tempdir().unwrap();
            let [folder, inside, outside, socket] =
                ["a", "a/file", "file", "socket"].map(|name| top.path().join(name));
            fs::create_dir(&folder).unwrap();
            [&inside, &outside].into_iter().for_each(|file| fs::write(file, "x").unwrap());
            let _listener = UnixListener::bind(&socket).unwrap();
            let attempts = std::thread::spawn(move || {
                let gaps = confine(confinement, &[File::open(folder).unwrap().as_fd()]);
                let results = [
                    fs::read(&inside).is_ok(),
                    fs::read(&outside).is_ok(),
                    fs::write(&inside, "y").is_ok(),
                    fs::remove_file(&inside).is_ok(),
                    fs::remove_file(&outside).is_ok(),
                    Command::new("true").status().is_ok(),
                    std::thread::Builder::new().spawn(|| ()).is_ok(),
                    TcpListener::bind("127.0.0.1:0").is_ok(),
                    UnixStream::connect(socket).is_ok(),
                ];
                (gaps, results)
            });
            let (gaps, results) = attempts.join().unwrap();
            assert!(gaps.is_empty(), "this kernel cannot confine processes: {gaps:?}");
            assert_eq!(results, expected, "{confinement:?}");
        }
    }
}
