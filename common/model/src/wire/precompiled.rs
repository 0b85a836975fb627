//! Compiles the encoders and decoders that several crates need. Pure.
//!
//! In a debug build, a crate reuses the generic code that its dependencies have compiled, but not that of its siblings.
//! Without this module, the manager, the worker, the traffic process and their tests would each compile a copy.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec;
use super::session::{ManagerMessage, NodeMessage};
use super::volumes::{VolumeOrder, VolumeReport};
use crate::object::{Cluster, Node, Service, Task};

/// Nothing reads this list. Its types contain most other stored objects and messages.
pub static CODECS: &[fn(&[u8]) -> bool] = &[
    is_valid::<ManagerMessage>,
    is_valid::<NodeMessage>,
    is_valid::<VolumeOrder>,
    is_valid::<VolumeReport>,
    is_valid::<Cluster>,
    is_valid::<Node>,
    is_valid::<Service>,
    is_valid::<Task>,
];

fn is_valid<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> bool {
    codec::decode_exactly::<T>(bytes).is_ok()
}
