//! Invariants that must hold after every event of a simulation. Each file checks one invariant and explains its
//! purpose.

pub mod acknowledged_is_stored;
pub mod addresses_are_given_once;
pub mod data_stays;
pub mod group_is_never_lost;
pub mod heard_is_never_down;
pub mod nothing_is_lost;
pub mod one_task_per_slot;
pub mod payloads_stay_close;
pub mod raft_ids_are_given_once;
pub mod reservations_are_kept;
pub mod silent_is_down_soon;
pub mod tasks_go_forward;
pub mod the_mesh_is_known;
pub mod time_goes_forward;
pub mod update_keeps_enough;

pub use one_task_per_slot::{has_started, may_start_first};
