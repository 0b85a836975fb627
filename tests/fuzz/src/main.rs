//! The fuzz targets: every parser of data from the network, from a disk or from a user. `run.sh` runs them.
#![no_main]
#![allow(dead_code, unfulfilled_lint_expectations, clippy::duplicate_mod)] // the CLI uses more of its modules

// The CLI has no library, so this program includes the source files of its parsers.
#[path = "../../../cli/daemon/src/address.rs"]
mod daemon_address;
#[path = "../../../cli/swarm/src/parse/duration.rs"]
mod duration;
#[path = "../../../cli/swarm/src/output/human.rs"]
mod human;
#[path = "../../../cli/swarm/src/parse/address.rs"]
mod listen_address;
#[path = "../../../cli/swarm/src/output/natural.rs"]
mod natural;
#[path = "../../../cli/swarm/src/parse/pair.rs"]
mod pair;
#[path = "../../../cli/swarm/src/parse/size.rs"]
mod size;
#[path = "../../../cli/swarm/src/output/template/mod.rs"]
mod template;

mod datagrams;
mod files;
mod identity;
mod mux;
mod requests;
mod runner;
mod state;
mod templates;
mod text;
mod values;
mod wire;

use agent::volume;
use traffic::dns::fuzz;
use traffic::http::{head, password};

use crate::runner::{FuzzTarget, take_byte};

const TARGETS: &[FuzzTarget] = &[
    FuzzTarget { name: "wire", run: wire::run, seeds: wire::seeds },
    FuzzTarget { name: "mux", run: mux::run, seeds: mux::seeds },
    FuzzTarget { name: "gossip", run: datagrams::run, seeds: datagrams::seeds },
    FuzzTarget { name: "certificate", run: identity::certificate, seeds: identity::certificate_seeds },
    FuzzTarget { name: "signing-request", run: identity::request, seeds: identity::request_seeds },
    FuzzTarget { name: "state-file", run: files::run, seeds: files::seeds },
    FuzzTarget { name: "text", run: text::run, seeds: text::seeds },
    FuzzTarget { name: "manager-request", run: server::forward::fuzz, seeds: server::forward::fuzz_seeds },
    FuzzTarget { name: "raft-message", run: raft_message, seeds: raft::fuzz::message_seeds },
    FuzzTarget {
        name: "snapshot-file",
        run: raft::fuzz::snapshot_file,
        seeds: raft::fuzz::snapshot_file_seeds,
    },
    FuzzTarget { name: "tables", run: state::tables, seeds: state::table_seeds },
    FuzzTarget { name: "proposals", run: state::proposals, seeds: state::proposal_seeds },
    FuzzTarget { name: "backup", run: api::fuzz::backup, seeds: state::backup_seeds },
    FuzzTarget { name: "api", run: requests::run, seeds: requests::seeds },
    FuzzTarget { name: "service-spec", run: api::fuzz::service_spec, seeds: requests::spec_seeds },
    FuzzTarget { name: "http-labels", run: control::domains::fuzz, seeds: control::domains::fuzz_seeds },
    FuzzTarget { name: "acme-response", run: effects::acme::fuzz, seeds: effects::acme::fuzz_seeds },
    FuzzTarget { name: "dns-question", run: fuzz::question, seeds: fuzz::question_seeds },
    FuzzTarget { name: "dns-answer", run: fuzz::answer, seeds: fuzz::answer_seeds },
    FuzzTarget { name: "resolv-conf", run: fuzz::resolv_conf, seeds: fuzz::resolv_conf_seeds },
    FuzzTarget { name: "http-head", run: head::fuzz, seeds: head::fuzz_seeds },
    FuzzTarget { name: "password-file", run: password::fuzz, seeds: password::fuzz_seeds },
    FuzzTarget { name: "volume-records", run: volume::fuzz::records, seeds: volume::fuzz::record_seeds },
    FuzzTarget { name: "template", run: templates::run, seeds: templates::seeds },
    FuzzTarget { name: "value", run: values::run, seeds: values::seeds },
];

libfuzzer_sys::fuzz_target!(init: runner::start(TARGETS), |data: &[u8]| runner::run(data));

/// Decodes a message from another manager. The first byte selects the message type.
fn raft_message(mut data: &[u8]) {
    let kind = take_byte(&mut data);
    raft::fuzz::message(kind, data);
}
