//! Pauses or undoes an update that has failed, for one service or for the deployment of a whole stack.

pub(crate) mod deployment;
pub(crate) mod failed_deployment;
pub(crate) mod failure;
mod obstacle;
