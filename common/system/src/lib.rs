//! Files, streams and background tasks: the I/O that the manager, the worker and the CLI share.
//!
//! - `disk`, `journal`: state files. `paths`: default locations of a daemon's socket and files.
//! - `backup`: the formats of encrypted backups. `blob`: stores the encrypted parts of large project files.
//! - `frame`, `session_frame`: messages on a stream. `tar`: headers of tar archives. `chunk_reader`: reads a body.
//! - `http_client`: sends HTTP requests. `compression`: compresses tasks in the Raft log and in snapshots.
//! - `process_tasks`: interface between the API and the process tasks of a node.
//! - `permits`, `handshakes`, `open_files`: enforce limits. `confine`: restricts a child process.
//! - `keyed_locks`: one lock per key, such as a task or a port.
//! - `clock`, `platform`: this machine. `shutdown`: background tasks. `traces`: marks spans for a collector.
//!
//! Not here: objects and messages (the crate `model`), and connections between nodes (the crate `transport`).

pub mod backup;
pub mod blob;
pub mod chunk_reader;
pub mod clock;
pub mod compression;
#[cfg(target_os = "linux")]
pub mod confine;
pub mod disk;
pub mod frame;
pub mod handshakes;
pub mod http_client;
pub mod journal;
pub mod keyed_locks;
pub mod open_files;
pub mod paths;
pub mod permits;
pub mod platform;
pub mod process_tasks;
pub mod session_frame;
pub mod shutdown;
pub mod tar;
pub mod traces;
