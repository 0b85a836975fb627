//! Endpoints below `/swarm/x/stacks/`: deploy, compare, restore and remove the objects of a Compose file as a unit.
//!
//! Each deployment or rollback becomes one proposal, so a stack is changed completely or not at all. The rules for the
//! individual objects are those of `network`, `payload` and `service`.
//!
//! - `handlers`: the endpoints.
//! - `content`: what a stack should contain, from a request or from a stored revision.
//! - `plan`: compares this content with the cluster, and returns the changes. `objects` and `services` plan the
//!   individual objects, and `draft` collects their changes. `problems` collects all errors of a request.
//! - `project`: rules for the files of the project that services mount. `host_paths`: where services with paths of
//!   the nodes run. `find_paths`: which nodes have these paths. `shared_folders`: which services share them.
//!   `find_volumes`: which nodes already have files in a new volume.
//! - `writers`: checks what a deployment does to existing data, such as starting a second writer. `manual_changes`: what it
//!   does to the changes of commands. `shared_data`: whether services can use the same copy.
//! - `offline`: checks a stack without a cluster. `failure`: describes what runs after a failed deployment.
//! - `remove`: removes a stack. `history`: lists its revisions. `members`: the objects that belong to a stack.

mod content;
mod draft;
mod failure;
mod find_paths;
mod find_volumes;
mod followers;
pub(crate) mod handlers;
mod history;
mod host_paths;
mod manual_changes;
mod members;
mod objects;
pub(crate) mod offline;
pub mod plan;
mod problems;
mod project;
mod remove;
mod services;
mod shared_data;
mod shared_folders;
pub(crate) mod shares;
#[cfg(test)]
mod tests;
mod writers;
