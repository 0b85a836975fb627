//! Fuzz targets of `manager`: messages from other managers, files on its disk, requests from API clients and responses
//! of ACME servers.
#![no_main]

mod api;
mod store;

use common_fuzz::{FuzzTarget, take_byte};

const TARGETS: [FuzzTarget; 10] = [
    FuzzTarget { name: "manager-request", run: server::forward::fuzz, seeds: server::forward::fuzz_seeds },
    FuzzTarget { name: "raft-message", run: raft_message, seeds: server::raft::fuzz::message_seeds },
    FuzzTarget {
        name: "snapshot-file",
        run: server::raft::fuzz::snapshot_file,
        seeds: server::raft::fuzz::snapshot_file_seeds,
    },
    FuzzTarget { name: "tables", run: store::tables, seeds: store::table_seeds },
    FuzzTarget { name: "proposals", run: store::proposals, seeds: store::proposal_seeds },
    FuzzTarget { name: "backup", run: api::fuzz::backup, seeds: store::backup_seeds },
    FuzzTarget { name: "api", run: api::run, seeds: api::seeds },
    FuzzTarget { name: "service-spec", run: api::fuzz::service_spec, seeds: api::spec_seeds },
    FuzzTarget { name: "http-labels", run: control::http::fuzz, seeds: control::http::fuzz_seeds },
    FuzzTarget {
        name: "acme-response",
        run: server::effects::acme::fuzz,
        seeds: server::effects::acme::fuzz_seeds,
    },
];

libfuzzer_sys::fuzz_target!(init: common_fuzz::start(&TARGETS), |data: &[u8]| common_fuzz::run(data));

/// Decodes a message from another manager. The first byte selects the message type.
fn raft_message(mut data: &[u8]) {
    let kind = take_byte(&mut data);
    server::raft::fuzz::message(kind, data);
}
