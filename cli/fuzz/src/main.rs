//! Fuzz targets of `cli`: command line values and templates that users type. `cli` has no library, so this program
//! includes the source files of its parsers.
#![no_main]
#![allow(dead_code, unfulfilled_lint_expectations, clippy::duplicate_mod)] // the CLI uses more of these modules

#[path = "../../daemon/src/address.rs"]
mod daemon_address;
#[path = "../../swarm/src/parse/duration.rs"]
mod duration;
#[path = "../../swarm/src/output/human.rs"]
mod human;
#[path = "../../swarm/src/parse/address.rs"]
mod listen_address;
#[path = "../../swarm/src/output/natural.rs"]
mod natural;
#[path = "../../swarm/src/parse/pair.rs"]
mod pair;
#[path = "../../swarm/src/parse/size.rs"]
mod size;
#[path = "../../swarm/src/output/template/mod.rs"]
mod template;

mod templates;
mod values;

use common_fuzz::FuzzTarget;

const TARGETS: [FuzzTarget; 2] = [
    FuzzTarget { name: "template", run: templates::run, seeds: templates::seeds },
    FuzzTarget { name: "value", run: values::run, seeds: values::seeds },
];

libfuzzer_sys::fuzz_target!(init: common_fuzz::start(&TARGETS), |data: &[u8]| common_fuzz::run(data));
