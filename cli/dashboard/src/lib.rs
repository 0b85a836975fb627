//! The pages of the dashboard: converts objects of the API into HTML. This folder is pure.
//!
//! - `page`: a page, which consists of parts. `part`: finds the parts that have changed since the last update.
//! - `component`: small elements that several pages use, such as command lines and state marks. `graph`: SVG graphs.
//! - `action`: the commands that buttons can run. `cluster_options`: options in the commands that pages show.
//! - `heading`: the top of the page of an object. `application`: domains, volumes, schedules and scaling on several pages.
//! - `charts`: the last hour, day or week of a service or node.
//! - `name`: names, versions and colours of objects.
//! - `no_leader`: warns about old data.
//! - `task`: names, states, errors and reservations of tasks. `verdict`: states of services.
//! - `text`: numbers, sizes and durations as text. `link`: addresses of pages.
//! - One folder per page, such as `overview`, with a function that returns the page. `unavailable` replaces a page
//!   without data.
//!
//! `templates/` contains the HTML, `assets/` the styles and the script. `cli/swarm/src/dashboard` requests the data and
//! serves the pages. This is a separate crate because a change of a page then compiles in seconds.

pub mod action;
pub mod application;
pub mod charts;
pub mod cluster_options;
pub mod component;
pub mod events;
pub mod graph;
mod heading;
pub mod link;
pub mod name;
mod no_leader;
pub mod node;
pub mod overview;
pub mod page;
pub mod part;
#[cfg(test)]
mod sample;
pub mod service;
pub mod shell;
pub mod stack;
pub mod task;
pub mod text;
pub mod unavailable;
mod verdict;

pub const STYLE: &str = include_str!("../assets/style.css");
pub const SCRIPT: &str = include_str!("../assets/script.js");
pub const SHELL_SCRIPT: &str = include_str!("../assets/shell.js");
