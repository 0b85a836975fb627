//! Requests of the traffic process to the daemon, which may be absent at any time.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use transport::mux::Mux;

use super::orders::{self, DaemonRequest};

/// The relay to the current daemon. Clones share their state.
#[derive(Clone, Default)]
pub struct DaemonLink(Arc<Mutex<Option<Mux>>>);

impl DaemonLink {
    pub fn set(&self, relay: Mux) {
        *self.0.lock().expect("no holder panics") = Some(relay);
    }

    /// Returns `None` while no daemon is connected.
    pub fn relay(&self) -> Option<Mux> {
        self.0.lock().expect("no holder panics").clone().filter(|relay| !relay.is_closed())
    }

    /// Returns `None` if no daemon responds within `wait`.
    pub async fn ask<T: DeserializeOwned>(&self, request: DaemonRequest, wait: Duration) -> Option<T> {
        orders::ask(&self.relay()?, &request, wait).await
    }
}
