//! Manages the limit on open files. Each connection needs an open file, and so do all other parts of the daemon.
//!
//! Shells permit 1,024 open files, which is too few for a node, so the daemon raises its limit. Process tasks start
//! with the usual limit, because programs that call `select` fail if they have more open files.

use std::io;

use model::limits::{API_CONNECTIONS_MAX, OPEN_FILES_RESERVED};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Limit on open files that a daemon tries to set for its own process. If the hard limit of the process is higher, the
/// daemon uses the hard limit.
const OPEN_FILES_WANTED: u64 = 65_536;
/// Maximum number of sockets for connections to services. A connection to a task of this node needs two sockets,
/// other connections need one on each node. Further connections are rejected. The value is lower than
/// `STREAMS_PER_BULK_CONNECTION_MAX`, so that these connections never use up the streams to a node.
const MESH_SOCKETS_MAX: usize = 32_000;
/// Maximum number of kernel pipes for `splice`. The data of further connections is copied.
const MESH_PIPES_MAX: usize = 512;

/// Number of files that a process can open. The process can raise its soft limit up to the hard limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimit {
    pub soft: u64,
    pub hard: u64,
}

/// Raises the limits on open files of this process: the soft limit to the hard limit and, if permitted, both to at
/// least `OPEN_FILES_WANTED`. Returns the new limits.
pub fn raise_limit() -> io::Result<FileLimit> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    let raised = hard.max(OPEN_FILES_WANTED);
    // Only root can raise the hard limit, and some containers forbid it. In that case, use the existing hard limit.
    for hard in [raised, hard] {
        if setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok() {
            return Ok(FileLimit { soft: hard, hard });
        }
    }
    Ok(FileLimit { soft, hard })
}

/// Distribution of the daemon's open files, so that connections cannot use the files that the API, Raft and gossip
/// need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileShares {
    /// Maximum number of sockets for connections to services.
    pub mesh_sockets: usize,
    /// Maximum number of kernel pipes for connections to services. Each pipe uses two open files.
    pub mesh_pipes: usize,
    /// Maximum number of connections to each API listener. Each of them can require another connection to the Docker
    /// Engine.
    pub api_connections: usize,
}

impl FileShares {
    /// Calculates the maximum numbers of sockets, pipes and API connections from this process's current limit on open
    /// files.
    pub fn current() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        Self::of(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    fn of(limit: usize) -> Self {
        let reserved = (limit / 2).min(OPEN_FILES_RESERVED);
        Self {
            mesh_sockets: (limit - reserved).min(MESH_SOCKETS_MAX),
            mesh_pipes: (reserved / 8).min(MESH_PIPES_MAX),
            api_connections: (reserved / 4).min(API_CONNECTIONS_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_open_files_for_other_parts() {
        #[rustfmt::skip]
        let cases = [ // limit, sockets and pipes of the mesh, connections to the API
            (64,         32,     4,   8),
            (1_024,      512,    64,  128),
            (20_000,     15_904, 512, 1_024),
            (1_048_576,  32_000, 512, 1_024),
            (usize::MAX, 32_000, 512, 1_024),
        ];
        for (limit, mesh_sockets, mesh_pipes, api_connections) in cases {
            let expected = FileShares { mesh_sockets, mesh_pipes, api_connections };
            assert_eq!(FileShares::of(limit), expected, "{limit}");
        }
    }

    #[test]
    fn the_limit_is_raised_at_least_to_the_hard_limit() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        let raised = raise_limit().unwrap();
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE).unwrap(), (raised.soft, raised.hard));
        assert!(raised.soft >= hard);
    }
}
