//! A setting of a service for all of its ports, which a label with the suffix `.<port>` overrides for one port.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PerPort<T> {
    all: Option<T>,
    ports: BTreeMap<u16, T>,
}

impl<T> PerPort<T> {
    pub fn get(&self, port: u16) -> Option<&T> {
        self.ports.get(&port).or(self.all.as_ref())
    }

    /// Returns the value of the label without a suffix.
    pub fn general(&self) -> Option<&T> {
        self.all.as_ref()
    }

    /// Returns the ports that have a value of their own.
    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.ports.keys().copied()
    }

    /// Stores the value for one port, or for all ports. Returns `false` if there is no value.
    pub(super) fn set(&mut self, port: Option<u16>, value: Option<T>) -> bool {
        let Some(value) = value else { return false };
        match port {
            Some(port) => self.ports.insert(port, value),
            None => self.all.replace(value),
        };
        true
    }
}

impl<T> Default for PerPort<T> {
    fn default() -> Self {
        Self { all: None, ports: BTreeMap::new() }
    }
}
