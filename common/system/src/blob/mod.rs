//! Blobs: encrypted parts of large project files, named by their digest.
//!
//! - `folder`: the blobs on the disk of a node. `client`: requests to managers.
//!
//! Not here: the content and the key of blobs (`object::project_blobs`).

mod folder;

pub use folder::{BlobFolder, TemporaryFile};
