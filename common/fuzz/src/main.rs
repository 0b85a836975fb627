//! Fuzz targets of `common`: data that every node receives from the network, from its disk and from users.
#![no_main]

mod files;
mod gossip;
mod identity;
mod mux;
mod text;
mod wire;

const TARGETS: [FuzzTarget; 7] = [
    FuzzTarget { name: "wire", run: wire::run, seeds: wire::seeds },
    FuzzTarget { name: "mux", run: mux::run, seeds: mux::seeds },
    FuzzTarget { name: "gossip", run: gossip::run, seeds: gossip::seeds },
    FuzzTarget { name: "certificate", run: identity::certificate, seeds: identity::certificate_seeds },
    FuzzTarget { name: "signing-request", run: identity::request, seeds: identity::request_seeds },
    FuzzTarget { name: "state-file", run: files::run, seeds: files::seeds },
    FuzzTarget { name: "text", run: text::run, seeds: text::seeds },
];

libfuzzer_sys::fuzz_target!(init: start(&TARGETS), |data: &[u8]| run(data));
