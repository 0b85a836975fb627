//! Messages between nodes. The size of each message is checked before it is read. Receivers ignore unknown fields.

pub mod assignment;
pub mod attach;
pub mod backups;
pub mod blobs;
pub mod codec;
mod decoder;
pub mod evidence;
pub mod http;
pub mod images;
pub mod join;
pub mod lease;
pub mod load;
pub mod logs;
pub mod mesh;
pub mod precompiled;
pub mod session;
mod tokens;
pub mod volumes;
