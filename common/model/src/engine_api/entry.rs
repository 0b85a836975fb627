//! `/swarm/x/entry`, an extension to Docker's API: the addresses that survive the failure of a machine.

use super::document::document;

document! {
    /// Response of `GET /swarm/x/entry`.
    pub struct EntryStatus {
        always:
        pub addresses: Vec<String>,
        pub program: String,
        /// Name of the selected node.
        pub node: String,
        /// The arguments of the last call of the program, if it has succeeded.
        pub published: Vec<String>,
        /// `false` while the addresses move, or the program has not succeeded.
        pub is_settled: bool,
        /// Why clients may not reach the cluster.
        pub faults: Vec<String>,
    }

    /// Body of `POST /swarm/x/entry`. Missing members stay unchanged, and an empty text removes a setting.
    pub struct EntryRequest {
        when_set:
        /// Addresses, separated by commas.
        pub addresses: Option<String>,
        pub program: Option<String>,
    }
}
