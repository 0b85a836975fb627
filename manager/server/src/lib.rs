//! A running manager: connects Raft, the control loop, its effects and the API, and serves the other nodes.
//!
//! - `manager`: starts and stops a manager. `forward`: writes and reads from any manager.
//! - `leader`: runs the control loop during a term. `contacts`: nodes through which a manager finds the others.
//! - `dispatch`: sessions with nodes. `secret_driver`: secrets from external providers.
//! - `ca`: certificates and join tokens. `metrics`: Prometheus metrics.
//! - `images`: distributes images without a registry. `blobs`: stores large project files outside of the Raft log.

mod blobs;
pub mod ca;
pub mod contacts;
pub mod dispatch;
pub mod forward;
pub mod images;
pub mod leader;
pub mod manager;
pub mod metrics;
pub mod secret_driver;
