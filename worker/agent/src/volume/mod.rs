//! Copies volumes between nodes, and writes and restores their backups.
//!
//! - `exchange`: serves the orders of managers. `send`, `receive`: the two sides of a transfer. `replace`: gives several
//!   volumes their new content together. `inspect`: which data this node has.
//! - `backup`, `restore`: the orders for backups. `stage`: a consistent local copy. `import`: turns a dump into files.
//!   `backup_folder`: a target on this node.
//!
//! Not here: access to the files (`folder`), which volumes are copied, and when tasks stop (`manager/control/src/volumes`).

mod backup;
mod backup_folder;
mod exchange;
pub mod fuzz;
mod import;
mod inspect;
mod receive;
mod replace;
mod restore;
mod send;
mod stage;

pub use exchange::{TransferOpener, VolumeExchange};
