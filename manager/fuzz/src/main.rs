//! Fuzz targets of `manager`: messages from other managers, files on its disk, requests from API clients and responses
//! of ACME servers.
#![no_main]

mod api;
mod store;

use common_fuzz::{FuzzTarget, take_byte};

const TARGETS: [FuzzTarget; 9] = [
    FuzzTarget { name: "raft-message", run: raft_message, seeds: manager::raft::fuzz::message_seeds },
    FuzzTarget {
        name: "snapshot-file",
        run: manager::raft::fuzz::snapshot_file,
        seeds: manager::raft::fuzz::snapshot_file_seeds,
    },
    FuzzTarget { name: "tables", run: store::tables, seeds: store::table_seeds },
    FuzzTarget { name: "proposals", run: store::proposals, seeds: store::proposal_seeds },
    FuzzTarget { name: "backup", run: manager::api::fuzz::backup, seeds: store::backup_seeds },
    FuzzTarget { name: "api", run: api::run, seeds: api::seeds },
    FuzzTarget { name: "service-spec", run: manager::api::fuzz::service_spec, seeds: api::spec_seeds },
    FuzzTarget { name: "http-labels", run: manager::http::fuzz, seeds: manager::http::fuzz_seeds },
    FuzzTarget {
        name: "acme-response",
        run: manager::effects::acme::fuzz,
        seeds: manager::effects::acme::fuzz_seeds,
    },
];

libfuzzer_sys::fuzz_target!(init: common_fuzz::start(&TARGETS), |data: &[u8]| common_fuzz::run(data));

/// Decodes a message from another manager. The first byte selects the message type.
fn raft_message(mut data: &[u8]) {
    match take_byte(&mut data) {
        0xff => manager::forward::fuzz(data),
        kind => manager::raft::fuzz::message(kind, data),
    }
}
