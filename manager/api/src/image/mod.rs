//! Images of the cluster's nodes.
//!
//! - `list`: `GET /swarm/x/images`, and the requests to all nodes. `remove`: removes an image from all nodes.
//! - `push`: sends an image of this manager to other nodes. `built`: records an image that Swarm has built.
//! - `distribution`: pins images that exist on this manager. `newest_build`: the newest image with a name.
//! - `upload`: receives the images that operators have built.
//! - `name`: the parts of an image reference.

mod built;
mod distribution;
mod list;
mod name;
pub(crate) mod newest_build;
mod push;
mod remove;
pub(crate) mod upload;

pub(crate) use built::record_build;
pub(crate) use distribution::{declared_volumes, distribution, find_content};
pub(crate) use list::list;
pub(crate) use push::push;
pub(crate) use remove::remove;
