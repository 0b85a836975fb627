//! Library that the manager, the worker and the CLI share.
//!
//! - `object`: the objects that the cluster stores. `engine_api`: their JSON form in Docker's API.
//! - `policy`: the `swarm.*` labels of these objects, as types.
//! - `wire`: messages between nodes. `transport`: the connections between nodes. `identity`: keys and certificates.
//! - `backup`: the format of an encrypted backup file. `program`: the version of this program.
//! - `blob`: stores and requests the encrypted parts of large project files.
//! - `metrics`: counters and histograms in Prometheus' text format. `traces`: marks the spans that are sent to a
//!   collector.
//! - `process_tasks`: interface between the API and the process tasks of a node.
//! - `disk`, `journal`: state files. `paths`: default locations of a daemon's socket and files.
//! - `tar`: headers of tar archives. `chunk_reader`: reads the body of a response. `size`: parses sizes.
//! - `limits`: all limits. `rate_limit`, `permits`, `handshakes`, `open_files`: enforce some of them.
//! - `time`, `random`, `shutdown`, `error_chain`: clocks, random numbers, background tasks and the text of errors.

pub mod backup;
pub mod blob;
pub mod chunk_reader;
pub mod disk;
pub mod engine_api;
pub mod error_chain;
pub mod handshakes;
pub mod identity;
pub mod journal;
pub mod limits;
pub mod metrics;
pub mod object;
pub mod open_files;
pub mod paths;
pub mod permits;
pub mod policy;
pub mod process_tasks;
pub mod program;
pub mod random;
pub mod rate_limit;
pub mod shutdown;
pub mod size;
pub mod tar;
pub mod time;
pub mod traces;
pub mod transport;
pub mod wire;
