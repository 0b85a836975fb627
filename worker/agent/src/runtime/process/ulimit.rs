//! Converts the ulimits of a service, as set with `docker service create --ulimit`, to resource limits of a process.

use anyhow::bail;
use model::object::container;
use nix::sys::resource::Resource;

use super::program::ProcessUlimit;

/// Returns the kernel's resource limit with this name.
pub fn resource(name: &str) -> Option<Resource> {
    Some(match name {
        "as" => Resource::RLIMIT_AS,
        "core" => Resource::RLIMIT_CORE,
        "cpu" => Resource::RLIMIT_CPU,
        "data" => Resource::RLIMIT_DATA,
        "fsize" => Resource::RLIMIT_FSIZE,
        "locks" => Resource::RLIMIT_LOCKS,
        "memlock" => Resource::RLIMIT_MEMLOCK,
        "msgqueue" => Resource::RLIMIT_MSGQUEUE,
        "nice" => Resource::RLIMIT_NICE,
        "nofile" => Resource::RLIMIT_NOFILE,
        "nproc" => Resource::RLIMIT_NPROC,
        "rss" => Resource::RLIMIT_RSS,
        "rtprio" => Resource::RLIMIT_RTPRIO,
        "rttime" => Resource::RLIMIT_RTTIME,
        "sigpending" => Resource::RLIMIT_SIGPENDING,
        "stack" => Resource::RLIMIT_STACK,
        _ => return None,
    })
}

/// Checks a ulimit and converts it. As in Docker, -1 means unlimited, and a missing hard limit equals the soft limit.
pub fn checked(requested: &container::Ulimit) -> anyhow::Result<ProcessUlimit> {
    if resource(&requested.name).is_none() {
        bail!("unknown ulimit '{}'", requested.name);
    }
    let amount = |value: i64| u64::try_from(value).ok();
    let hard = if requested.hard == 0 { requested.soft } else { requested.hard };
    let soft = amount(requested.soft);
    let hard = amount(hard);
    if hard.is_some_and(|hard| soft.is_none_or(|soft| soft > hard)) {
        bail!("ulimit {}: the soft limit exceeds the hard limit", requested.name);
    }
    Ok(ProcessUlimit { name: requested.name.clone(), soft, hard })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ulimits_are_checked_before_anything_starts() {
        #[rustfmt::skip]
        let cases = [ // columns: name, soft limit, hard limit, expected limits
            ("nofile", 10, 20, Some((Some(10), Some(20)))),
            ("nofile", 10, 0,  Some((Some(10), Some(10)))),
            ("core",   -1, -1, Some((None, None))),
            ("core",   0,  -1, Some((Some(0), None))),
            ("core",   0,  0,  Some((Some(0), Some(0)))),
            ("nproc",  30, 20, None),
            ("nproc",  -1, 20, None),
            ("wishes", 3,  3,  None),
        ];
        for (name, soft, hard, expected) in cases {
            let asked = container::Ulimit { name: name.into(), soft, hard };
            let found = checked(&asked).ok().map(|ulimit| (ulimit.soft, ulimit.hard));
            assert_eq!(found, expected, "{name} {soft} {hard}");
        }
    }
}
