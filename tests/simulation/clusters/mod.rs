//! Simulates a whole cluster in one thread and in virtual time: the control loop, the store, the assignments, and the
//! real agent on every node. There are crashes, partitions, and delayed, lost and duplicate messages. The seed
//! determines the complete run.
//!
//! These parts are real: `ControlMachine`, `ClusterStore`, `SentAssignments`, and `Agent` with its task runners and its
//! journal. These parts are simulated: the container runtime, the network, the disk (files in memory), the clocks,
//! gossip, and Raft. Proposals are written late, lost, or written but reported as lost, in the order of a Raft log.
//!
//! - `machine`: agent, container runtime and disk of a node. `link`: its session with the leader.
//! - `cluster`: runs all parts step by step. `sessions`: their messages. `leader`: connects them to the `World`.
//! - `tests` runs a `story` of random faults and `operations` of users.
//! - `rules`: the invariants. `planted`: wrong decisions that the invariants must detect.

pub mod cluster;
mod leader;
mod link;
mod machine;
mod operations;
pub mod planted;
mod rules;
mod sessions;
pub mod story;
mod tests;
