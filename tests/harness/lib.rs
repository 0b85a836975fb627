//! Test harness: starts clusters of real daemons on this machine, and removes everything after the test.
//!
//! - `run`: folder and addresses of this test process, with cleanup after a crash. `binary`: the program under test.
//! - `node`: one daemon. `cluster`: several daemons. `netns`: hosts in network namespaces, with network failures.
//! - `disk`: a small disk that can be full or hang. `faketime`: a wall clock that tests can set.
//! - `client`: API requests to a daemon. `docker`: the `docker` command and a Docker SDK.
//! - `browser`: a web browser that uses pages like a user.
//! - `commands`: tables of command lines with their expected output. `engine`: machines with separate Docker Engines.
//! - `services`: service specs for each runtime, and waiting for their tasks.
//! - `machine`: the priority of daemons. `sample`: selects the size of exhaustive tests.
//! - `wait`: waits for a state with a deadline. `require`: fails a test that this machine cannot run.
//! - `loads`: clients that write during faults. `history`: their operations. `linearizability`: checks a history.
//! - `mesh_load`: clients that send requests to published ports.
//! - `figures`: measured values with their limits. `record`: writes them to files.

pub mod binary;
pub mod browser;
pub mod client;
pub mod cluster;
pub mod commands;
pub mod disk;
pub mod docker;
pub mod engine;
pub mod faketime;
pub mod figures;
pub mod history;
pub mod linearizability;
pub mod loads;
pub mod machine;
pub mod mesh_load;
pub mod netns;
pub mod node;
pub mod record;
pub mod require;
pub mod run;
pub mod sample;
pub mod services;
pub mod wait;
