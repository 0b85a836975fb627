//! Limits how much of something each client can hold at the same time.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use model::rate_limit::client_network;

/// The number of permits in total, and for each client.
type PermitCounts = Arc<Mutex<(usize, HashMap<IpAddr, usize>)>>;

#[derive(Default)]
pub struct ClientQuota(PermitCounts);

/// Is returned to its quota when it is dropped.
pub struct ClientPermit(PermitCounts, IpAddr);

impl ClientQuota {
    /// Returns `None` if the client or all clients have reached their limit.
    pub fn take(&self, client: IpAddr, client_max: usize, total_max: usize) -> Option<ClientPermit> {
        let client = client_network(client);
        let mut counts = self.0.lock().expect("no holder panics");
        if counts.0 >= total_max || counts.1.get(&client).is_some_and(|count| *count >= client_max) {
            return None;
        }
        counts.0 += 1;
        *counts.1.entry(client).or_default() += 1;
        Some(ClientPermit(self.0.clone(), client))
    }
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut counts = self.0.lock().expect("no holder panics");
        counts.0 -= 1;
        if let Some(count) = counts.1.remove(&self.1).filter(|count| *count > 1) {
            counts.1.insert(self.1, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_apply_until_permits_are_dropped() {
        let quota = ClientQuota::default();
        let take = |client: u8| quota.take([10, 0, 0, client].into(), 2, 3);
        let permits = [1, 1, 1, 2, 3].map(take);
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false, true, false]);
        drop(permits);
        assert_eq!(*quota.0.lock().unwrap(), (0, HashMap::new()));
    }
}
