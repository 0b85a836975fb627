//! The Docker Engine API of this node: on a Unix socket of every node, and on TCP with client certificates.
//!
//! This module converts between HTTP and the objects of the cluster. It decides whether a request is permitted and
//! valid, but not what the cluster does next. Requests that do not concern the cluster go to the node's Docker Engine.
//!
//! From top to bottom, each level uses only the levels below:
//!
//! - `server`: listeners on the Unix socket and on TCP, and their limits
//! - `router`: handles one request; `routes`: the table of all endpoints
//! - `cluster_view`: containers, images and volumes of all nodes, on a second socket
//! - `recovery`: backs up the cluster to a backup target, and restores a lost cluster from it
//! - `overview`: combines several resources for the dashboard
//! - `cluster`, `service`, `network`, `payload`, `image`, `stack`, `events`, `logs`, `volume`: one folder
//!   or file per resource, with handlers and pure rules; `port_forward`: forwards connections to ports of tasks
//! - `blobs`: uploads of large project files
//! - `container`: forwards requests to the Docker Engine that runs the container, and handles such requests of managers
//! - `node_engines`: sends requests to the Docker Engines of all nodes
//! - `worker_access`: forwards requests of a worker's users to a manager
//! - `context`: what handlers share; `host`: the interface that the daemon implements
//! - `process`: handles requests for containers if the task runs as a process on this node
//! - `access`: callers and roles; `engine`: the Docker Engine of this node
//! - `audit`: the audit log
//! - `responder`: decides who responds to a request; `lookup`: finds objects by name or ID; `container_id`, `log_lines`:
//!   formats of Docker
//! - `http`: requests, responses and errors
//! - `certificates`: certificates of the API and its clients; `metrics`: counters of requests

mod access;
pub mod audit;
mod blobs;
mod certificates;
mod cluster;
mod cluster_view;
mod container;
mod container_id;
mod context;
mod engine;
mod events;
pub mod fuzz;
pub mod host;
mod http;
mod image;
mod log_lines;
mod logs;
mod lookup;
pub mod metrics;
mod network;
mod node_engines;
mod overview;
mod payload;
mod port_forward;
mod process;
mod recovery;
mod responder;
mod router;
mod routes;
mod server;
mod service;
mod stack;
#[cfg(test)]
mod tests;
mod volume;
mod worker_access;

pub use access::proposal::{Proposer, admit};
pub use blobs::needed_blobs;
pub use cluster::rules as cluster_rules;
pub use container::serve::TaskContainerServer;
pub use engine::describe::{EngineInfo, answers_queries, describe_engine, ping_engine};
pub use engine::fetch::{ImageFetch, ImageFetcher};
pub use engine::image_content::image_content;
pub use engine::program::NodeProgram;
pub use engine::proxy::EngineSettings;
pub use engine::remote as node_engine;
pub use engine::storage::NodeStorage;
pub use host::{
    ApiHost, BlobCopies, ClusterControl, ContainerAttachment, ControlError, HostStatus, InitOptions,
    JoinOptions, LabFault, LocalState, LogsError, NodeFailure, RestoreOptions,
};
pub use http::error::{self, ApiError};
pub use http::json as request_json;
pub use payload::rotation as rotation_rules;
pub use payload::rules::check_data;
pub use process::ProcessTaskServer;
pub use recovery::backup::BackupManager;
pub use server::{ApiServer, TaskListener, serve};
pub use stack::offline::check_stack;
pub use stack::plan as stack_rules;
