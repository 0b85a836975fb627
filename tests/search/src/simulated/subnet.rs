//! A model of the subnet of the machines: which of them have the entry address, and which can reach each other.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use agent::entry::{ADDRESS_LIFETIME, EntryNetwork, EntryQuery, InterfaceAddress, NetworkResult};
use tokio::time::sleep;

use super::process::uptime;
use crate::machines::ENTRY_ADDRESS;

/// Time between a query and its result. Another machine can take the address in the meantime.
const QUERY_TIME: Duration = Duration::from_millis(120);

#[derive(Default)]
pub struct ModelSubnet {
    /// The machines with the entry address, each with the end of its lifetime.
    pub holders: BTreeMap<usize, Duration>,
    pub cut: BTreeSet<usize>,
}

#[derive(Clone)]
pub struct ModelInterface {
    pub node: usize,
    pub subnet: Arc<Mutex<ModelSubnet>>,
}

impl ModelInterface {
    pub fn subnet(&self) -> MutexGuard<'_, ModelSubnet> {
        let mut subnet = self.subnet.lock().expect("no holder panics");
        subnet.holders.retain(|_, end| *end > uptime());
        subnet
    }

    pub fn has_entry_address(&self) -> bool {
        self.subnet().holders.contains_key(&self.node)
    }
}

impl EntryNetwork for ModelInterface {
    fn addresses(&self) -> NetworkResult<'_, Vec<InterfaceAddress>> {
        let address = Ipv4Addr::new(10, 77, 0, self.node as u8 + 1).into();
        let own = InterfaceAddress { interface: "eth0".into(), address, prefix_length: 24, is_entry: false };
        let entry = InterfaceAddress {
            address: ENTRY_ADDRESS.into(),
            prefix_length: 32,
            is_entry: true,
            ..own.clone()
        };
        Box::pin(
            async move { Ok([own].into_iter().chain(self.has_entry_address().then_some(entry)).collect()) },
        )
    }

    fn is_in_use<'a>(&'a self, _: &'a str, _: IpAddr, _: EntryQuery) -> NetworkResult<'a, bool> {
        let subnet = self.subnet();
        let mut others = subnet.holders.keys().filter(|node| **node != self.node);
        let responds = !subnet.cut.contains(&self.node) && others.any(|node| !subnet.cut.contains(node));
        Box::pin(async move {
            sleep(QUERY_TIME).await;
            Ok(responds)
        })
    }

    /// A machine of the model that reaches no other node receives nothing from the subnet either.
    fn wait_for_request<'a>(&'a self, _: &'a str, _: IpAddr) -> NetworkResult<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn hold<'a>(&'a self, _: &'a str, _: IpAddr) -> NetworkResult<'a, ()> {
        self.subnet().holders.insert(self.node, uptime() + ADDRESS_LIFETIME);
        Box::pin(async { Ok(()) })
    }

    fn release<'a>(&'a self, _: &'a str, _: IpAddr, closing_time: Duration) -> NetworkResult<'a, ()> {
        Box::pin(async move {
            sleep(closing_time).await;
            self.subnet().holders.remove(&self.node);
            Ok(())
        })
    }
}
