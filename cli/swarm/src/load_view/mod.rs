//! Displays the load of services, nodes and tasks as tables and graphs, and keeps the state of `swarm top`.
//!
//! This folder is pure. Not here: requests to the daemon, and input and output (`command::load`).
//!
//! - `rows`: rows and columns of the tables. `graph`: load of the last minutes. `history`: the last week.
//! - `top`: state of `swarm top`, and the effect of each key. `keys`: decodes the input of a terminal. `draw`: content
//!   of the terminal.

pub mod draw;
pub mod graph;
pub mod history;
pub mod keys;
pub mod rows;
pub mod top;

#[cfg(test)]
mod fixture;
