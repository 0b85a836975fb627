//! Tests of the process runtime with real processes: the environment and limits of tasks, and that nothing remains
//! after their end.

mod attached;
mod life;
mod limits;
mod logs;
mod many;
mod outlive;
mod ports;
mod secrets;
mod unit;
mod world;
