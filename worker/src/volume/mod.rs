//! Copies volumes between nodes, and writes and restores their backups.
//!
//! - `pack`, `unpack`: convert a folder to a stream of records and back. Later passes only contain changes.
//!   `base`: lets the first pass reuse an earlier copy.
//! - `handle`: access to files without following links. `attributes`: owners, modes, times and extended attributes.
//!   `survey`: the size of a folder, and digests of its entries. `empty`: deletes the content of a folder.
//! - `exchange`: serves the orders of managers. `send`, `receive`: the two sides of a transfer. `folder`: the files next
//!   to the data of a volume. `replace`: gives several volumes their new content together.
//! - `stamp`: the identity of the data in a folder. `inspect`: which data this node has.
//! - `backup`, `restore`: the orders for backups. `stage`: a consistent local copy. `archive`, `extract`: convert folders
//!   to a tar archive and back. `backup_folder`: a target on this node.
//!
//! The daemon does not list the files of a volume itself. It starts a helper process for this (`folder_helper`).
//!
//! Not here: which volumes are copied, and when tasks stop (`manager/state/src/decide/volume_jobs`).

pub(crate) mod archive;
#[cfg(test)]
mod archive_test;
mod attributes;
mod backup;
mod backup_folder;
pub(crate) mod base;
pub(crate) mod empty;
mod exchange;
mod extract;
mod folder;
pub mod fuzz;
pub(crate) mod handle;
mod inspect;
pub(crate) mod pack;
#[cfg(test)]
mod pack_test;
mod receive;
mod replace;
mod restore;
mod send;
mod stage;
mod stamp;
pub(crate) mod survey;
mod unpack;

pub use exchange::{TransferOpener, VolumeExchange};
pub(crate) use inspect::InspectedData;
