//! Messages for the packet filter of the kernel, in the format of netlink.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{AddressFamily, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, socket};

pub const HEADER_BYTES: usize = 16;
/// Size of the netfilter header: address family, version and resource ID.
pub const SUBHEADER_BYTES: usize = 4;
/// Flags of a message.
pub const REQUEST: u16 = 1;
pub const ACKNOWLEDGE: u16 = 4;
/// Flag in the type of an attribute that contains further attributes.
pub const NESTED: u16 = 0x8000;

pub fn open(flags: SockFlag) -> io::Result<OwnedFd> {
    let flags = flags | SockFlag::SOCK_CLOEXEC;
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)?;
    bind(kernel.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
    Ok(kernel)
}

pub fn message(kind: u16, flags: u16, subheader: [u8; SUBHEADER_BYTES], attributes: &[u8]) -> Vec<u8> {
    let length = (HEADER_BYTES + SUBHEADER_BYTES + attributes.len()) as u32;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend([kind.to_ne_bytes(), flags.to_ne_bytes()].concat());
    message.resize(HEADER_BYTES, 0); // no sequence number and no sender
    message.extend(subheader);
    message.extend(attributes);
    message
}

pub fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (4 + value.len()) as u16;
    let mut bytes = [length.to_ne_bytes(), kind.to_ne_bytes()].concat();
    bytes.extend(value);
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Returns the attributes of a message, or `None` if the message has another type.
pub fn attributes_of(message: &[u8], kind: u16) -> Option<&[u8]> {
    message.get(HEADER_BYTES + SUBHEADER_BYTES..).filter(|_| message[4..6] == kind.to_ne_bytes())
}

/// Returns the value of the first attribute with type `wanted`.
pub fn find(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(attributes.get(..2)?.try_into().ok()?));
        let kind = u16::from_ne_bytes(attributes.get(2..4)?.try_into().ok()?);
        let value = attributes.get(4..length)?;
        if kind & !NESTED == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}
