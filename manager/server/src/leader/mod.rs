//! The control loop of the leader: waits for events, takes a snapshot of the store, decides, and proposes the changes.
//! It runs while this manager is the leader, and has no state that a new leader would miss.
//!
//! The loop is a state machine without I/O, which the simulations also run:
//! - `machine`: what to decide and when, and what follows from the result of a write. `interface`: its inputs and
//!   outputs. `effect`: the I/O that decisions request.
//! - `nodes`, `roles`, `cluster`: the parts for node objects, the Raft group and the cluster object. The part for
//!   services is `decide::Planner`.
//! - `entry`, `scaling`, `rollouts`, `volume_jobs`, `certificates`, `node_age`, `reboot`, `notifications`,
//!   `deployments`: the parts for these features.
//! - `wake`: which nodes to check, and when. `paced`: limits how often events cause a check.
//!
//! The shell around it waits, writes and logs:
//! - `leader`: starts and stops the loop together with the leadership.
//! - `term`: runs the state machine during one term. `reasons`: logs its decisions.
//! - `steps`: carries out changes to the Raft group in the background.
//! - `traffic_probes`: checks the traffic processes of nodes whose daemons are silent.
//!
//! Not here: the code that carries out the effects (`effects`).

mod certificates;
mod cluster;
mod deployments;
mod effect;
mod entry;
mod event;
pub mod from_gossip;
mod interface;
pub mod leader;
mod machine;
mod node_age;
mod nodes;
mod notifications;
mod paced;
mod reasons;
mod reboot;
mod roles;
mod rollouts;
mod scaling;
mod steps;
pub mod term;
mod traffic_probes;
mod volume_jobs;
mod wake;
mod writer;

pub use effect::{AdminProgramError, CertificateRequest, ControlEffect, DeliveryError, EffectEvent};
pub use event::{ControlEvent, SessionEvent, SessionId};
pub use interface::{
    ControlDecision, ControlReason, ControlSettings, ControlTopic, ControlView, GossipSighting,
    PlannedRoleStep,
};
pub use machine::ControlMachine;
