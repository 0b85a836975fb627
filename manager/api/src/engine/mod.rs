//! The Docker Engine of this node.
//!
//! - `proxy`: client of the engine. `describe`: version and labels of the engine.
//! - `exchange`: forwards one request over a connection, to this engine or to another node.
//! - `image_content`: finds out what an image contains.
//! - `remote`: client for the engines of other nodes. `fetch`: handles a manager's request that this node copies an
//!   image from another node. `storage`, `program`: handle a manager's requests about the disk and the program of this node.

pub(crate) mod describe;
pub(crate) mod exchange;
pub(crate) mod fetch;
pub(crate) mod image_content;
pub(crate) mod program;
pub(crate) mod proxy;
pub mod remote;
pub(crate) mod storage;
