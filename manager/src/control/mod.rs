//! The control loop of the leader: waits for events, takes a snapshot of the store, decides, and proposes the changes.
//! It runs while this manager is the leader, and has no state that a new leader would miss.
//!
//! The loop is a state machine without I/O, which the simulations also run:
//! - `machine`: what to decide and when, and what follows from the result of a write. `interface`: its inputs and
//!   outputs.
//! - `nodes`, `roles`, `cluster`: the parts for node objects, the Raft group and the cluster object. The part for
//!   services is `decide::Planner`.
//! - `wake`: which nodes to check, and when.
//!
//! The shell around it waits, writes and logs:
//! - `leader`: starts and stops the loop together with the leadership.
//! - `term`: runs the state machine during one term.
//! - `steps`: carries out changes to the Raft group in the background.
//! - `traffic_probes`: checks the traffic processes of nodes whose daemons are silent.

mod cluster;
mod interface;
pub mod leader;
mod machine;
mod nodes;
mod roles;
mod steps;
pub mod term;
mod traffic_probes;
mod wake;

pub use interface::{
    ControlDecision, ControlEvent, ControlReason, ControlSettings, ControlTopic, ControlView, PlannedRoleStep,
};
pub use machine::ControlMachine;
