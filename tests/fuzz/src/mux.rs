//! Fuzz target for the frames that another node sends on a shared connection.

pub fn run(data: &[u8]) {
    transport::mux::echo_untrusted(data);
}

/// Returns a stream that is opened, sends two bytes, moves to the bulk lane and ends.
pub fn seeds() -> Vec<Vec<u8>> {
    let header = |kind, number| vec![0, 0, 0, 1, kind, 0, 0, number];
    vec![[header(0, 0), header(1, 2), b"hi".to_vec(), header(5, 0), header(4, 9), header(2, 0)].concat()]
}
