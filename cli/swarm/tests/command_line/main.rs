//! Tests of the command line: they run `swarm` against a fake API with prepared responses.

mod doctor;
mod drain;
mod endings;
mod fake_api;
mod fixtures;
mod help;
mod load;
mod mesh;
mod networks;
mod one_off;
mod payloads;
mod port_warnings;
mod recipes;
mod requests;
mod selectors;
mod service_fixtures;
mod services;
mod stacks;
mod texts;
