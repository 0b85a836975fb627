//! Assigns host ports to process tasks, and a loopback address to each task so that several tasks can listen on the
//! same port.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use anyhow::{Context, anyhow};
use model::object::TaskId;
use model::object::ports::{PortConfig, PortProtocol};

/// Maximum number of attempts to find a free host port for a process task.
const PROCESS_PORT_TRIES_MAX: u32 = 64;

#[derive(Debug, Default)]
pub struct PortAllocator {
    assigned: BTreeMap<(PortProtocol, u16), TaskId>,
    addresses: BTreeMap<Ipv4Addr, TaskId>,
}

impl PortAllocator {
    /// Records the ports of a task that an earlier run of the daemon prepared, so that they are not assigned to another
    /// task.
    pub fn restore(&mut self, task: TaskId, ports: &[PortConfig]) {
        self.assigned.extend(ports.iter().map(|port| ((port.protocol, port.published), task)));
    }

    pub fn forget(&mut self, task: TaskId) {
        self.assigned.retain(|_, owner| *owner != task);
        self.addresses.retain(|_, owner| *owner != task);
    }

    /// Records an address that an earlier run of the daemon assigned to a task.
    pub fn restore_address(&mut self, task: TaskId, address: Ipv4Addr) {
        self.addresses.insert(address, task);
    }

    /// Assigns a loopback address to a task. The address is derived from the task ID, so that several daemons on one
    /// machine rarely assign the same address.
    pub fn assign_address(&mut self, task: TaskId) -> Ipv4Addr {
        let mixed = ((task.0 >> 64) as u64 ^ task.0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let free = |address: &Ipv4Addr| self.addresses.get(address).is_none_or(|owner| *owner == task);
        let address =
            (0..=self.addresses.len() as u64).map(|step| loopback(mixed.wrapping_add(step))).find(free);
        let address = address.unwrap_or(Ipv4Addr::LOCALHOST); // there are more addresses than tasks
        self.addresses.insert(address, task);
        address
    }

    /// Assigns ports to a task, with a free port number for each port that requests none. The task binds its ports
    /// later, so each number stays reserved for the task, even if no program uses it yet.
    pub fn assign(&mut self, task: TaskId, requested: &[PortConfig]) -> anyhow::Result<Vec<PortConfig>> {
        let mut ports = requested.to_vec();
        for port in &mut ports {
            if port.published == 0 {
                port.published = self.free(port.protocol)?;
            }
            self.assigned.insert((port.protocol, port.published), task);
        }
        Ok(ports)
    }

    fn free(&self, protocol: PortProtocol) -> anyhow::Result<u16> {
        for _ in 0..PROCESS_PORT_TRIES_MAX {
            let port = unused(protocol).with_context(|| format!("cannot find a free {protocol} port"))?;
            if !self.assigned.contains_key(&(protocol, port)) {
                return Ok(port);
            }
        }
        Err(anyhow!("cannot find a free {protocol} port: all candidates are already assigned"))
    }
}

/// Maps a number to one of eight million loopback addresses between 127.128.0.1 and 127.254.255.254, a range that other
/// programs rarely use.
fn loopback(number: u64) -> Ipv4Addr {
    let network = number >> 16;
    let place = number >> 8;
    let host = number;
    Ipv4Addr::new(127, 128 + (network % 127) as u8, (place % 256) as u8, 1 + (host % 254) as u8)
}

/// Returns a port that is currently unused, as selected by the kernel.
fn unused(protocol: PortProtocol) -> io::Result<u16> {
    let any = (Ipv4Addr::UNSPECIFIED, 0);
    match protocol {
        PortProtocol::Udp => Ok(UdpSocket::bind(any)?.local_addr()?.port()),
        // SCTP is rarely used, so a port that is free for TCP is sufficient.
        PortProtocol::Tcp | PortProtocol::Sctp => Ok(TcpListener::bind(any)?.local_addr()?.port()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_task_gets_unique_loopback_address() {
        let mut book = PortAllocator::default();
        let addresses: BTreeSet<Ipv4Addr> = (0..5000).map(|task| book.assign_address(TaskId(task))).collect();
        assert_eq!(addresses.len(), 5000);
        assert!(addresses.iter().all(|address| address.is_loopback() && address.octets()[1] >= 128));
        assert_eq!(
            book.assign_address(TaskId(7)),
            PortAllocator::default().assign_address(TaskId(7)),
            "the address depends only on the task"
        );
        // An address that another task already has is not assigned again.
        let mut taken = PortAllocator::default();
        let wanted = book.assign_address(TaskId(7));
        taken.restore_address(TaskId(1), wanted);
        assert_ne!(taken.assign_address(TaskId(7)), wanted);
        taken.forget(TaskId(1));
        assert_eq!(taken.assign_address(TaskId(7)), wanted);
    }

    #[test]
    fn dynamic_ports_are_assigned_once() {
        let mut book = PortAllocator::default();
        let any = PortConfig { target: 80, ..PortConfig::default() };
        let fixed = PortConfig { published: 8080, ..any.clone() };
        let mut seen = BTreeSet::new();
        for task in 0..200 {
            let ports = book.assign(TaskId(task), &[any.clone(), fixed.clone()]).unwrap();
            assert!(ports[0].published > 0 && seen.insert(ports[0].published));
            assert_eq!(ports[1], fixed);
        }
        book.forget(TaskId(3));
        assert_eq!(book.assigned.len(), 200); // 199 dynamic ports and the fixed port, which the tasks share
    }
}
