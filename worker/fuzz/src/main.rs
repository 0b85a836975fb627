//! Fuzz targets of `worker`: DNS queries from tasks, responses from DNS servers, resolv.conf files, HTTP requests,
//! password files, and the messages of volume transfers.
#![no_main]

use agent::volume;
use common_fuzz::FuzzTarget;
use traffic::dns::fuzz;
use traffic::http::{head, password};

const TARGETS: [FuzzTarget; 6] = [
    FuzzTarget { name: "dns-question", run: fuzz::question, seeds: fuzz::question_seeds },
    FuzzTarget { name: "dns-answer", run: fuzz::answer, seeds: fuzz::answer_seeds },
    FuzzTarget { name: "resolv-conf", run: fuzz::resolv_conf, seeds: fuzz::resolv_conf_seeds },
    FuzzTarget { name: "http-head", run: head::fuzz, seeds: head::fuzz_seeds },
    FuzzTarget { name: "password-file", run: password::fuzz, seeds: password::fuzz_seeds },
    FuzzTarget { name: "volume-records", run: volume::fuzz::records, seeds: volume::fuzz::record_seeds },
];

libfuzzer_sys::fuzz_target!(init: common_fuzz::start(&TARGETS), |data: &[u8]| common_fuzz::run(data));
