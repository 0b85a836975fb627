//! Reads and writes folders whose content a task controls. All functions block.
//!
//! - `pack`, `unpack`: convert a folder to a stream of records and back. Later passes only contain changes.
//!   `base`: lets the first pass reuse an earlier copy. `archive`, `extract`: convert folders to a tar archive and back.
//! - `handle`: access to files without following links. `attributes`: owners, modes, times and extended attributes.
//! - `survey`: the size of a folder, and digests of its entries. `compare`: finds changed project files. `empty`: deletes
//!   the content of a folder.
//! - `stamp`: the identity of the data in a folder. `volume_folder`: the files next to the data of a volume.
//! - `helper`: the child process that walks through folders, because the daemon must not.

pub(crate) mod archive;
pub(crate) mod attributes;
pub(crate) mod base;
pub(crate) mod compare;
pub(crate) mod empty;
pub(crate) mod extract;
pub(crate) mod handle;
pub mod helper;
pub(crate) mod pack;
pub(crate) mod stamp;
pub(crate) mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod unpack;
pub(crate) mod volume_folder;

use std::io;

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
