//! Encoding of gossip datagrams: a format version, followed by a packet in foca's format.
//!
//! A packet contains a header, member updates with their number (except in `Broadcast` messages), and facts, each with
//! its length. Foca creates most packets. This module creates the packets that are meant for a specific node.
//!
//! All parts are encoded with bincode, because a datagram has little space. Bincode stores no names, so these parts
//! cannot get new fields. New information needs a new kind of fact, which older nodes skip.

use bytes::{Buf, BufMut, Bytes};
use foca::{Codec, Header, Member, Message};
use model::limits::GOSSIP_DATAGRAM_BYTES_MAX;

use super::facts::SharedFactBook;
use super::identity::{GENERATION_MAX, GENERATION_RELAYED_MAX, GossipIdentity};

/// Version of the format of datagrams. Nodes with different versions cannot gossip with each other.
const FORMAT: u8 = 1;
/// Size of the format version, with which each datagram starts.
pub(super) const FORMAT_BYTES: usize = 1;
/// Maximum memory of a decoded part of a packet. Numbers need more space in memory than in a datagram.
const DECODED_BYTES_MAX: usize = 16 * GOSSIP_DATAGRAM_BYTES_MAX;

#[derive(Debug, thiserror::Error)]
pub enum PacketError {
    #[error("a datagram of {found} bytes exceeds the limit of {GOSSIP_DATAGRAM_BYTES_MAX}")]
    TooLong { found: usize },
    #[error("cannot read a gossip datagram")]
    Decode(#[from] bincode::error::DecodeError),
    #[error("the datagram does not have format {FORMAT}")]
    Format,
    #[error("generation {found} is higher than any valid one")]
    Generation { found: u64 },
    #[error("no space for {wanted} more bytes")]
    Full { wanted: usize },
}

/// Adds the format version at the start of a packet.
pub(super) fn add_format(packet: &[u8]) -> Bytes {
    let mut datagram = Vec::with_capacity(FORMAT_BYTES + packet.len());
    datagram.push(FORMAT);
    datagram.extend_from_slice(packet);
    datagram.into()
}

/// Checks and removes the format version of a datagram. Returns the decoded header of the packet, and the packet itself
/// for foca, which still contains the header.
pub(super) fn parse_datagram(datagram: &[u8]) -> Result<(Header<GossipIdentity>, &[u8]), PacketError> {
    if datagram.len() > GOSSIP_DATAGRAM_BYTES_MAX {
        return Err(PacketError::TooLong { found: datagram.len() });
    }
    match datagram.split_first() {
        Some((&FORMAT, packet)) => Ok((PacketCodec::default().decode_header(packet)?, packet)),
        Some(_) | None => Err(PacketError::Format),
    }
}

/// Returns the members in the updates of a packet. Stops at the first invalid one, as foca does.
pub(super) fn updates(packet: &[u8]) -> Vec<GossipIdentity> {
    let mut rest = packet;
    let mut codec = PacketCodec::default();
    let Ok(header) = codec.decode_header(&mut rest) else { return Vec::new() };
    if header.message == Message::Broadcast || rest.len() < 2 {
        return Vec::new();
    }
    let count = rest.get_u16();
    (0..count).map_while(|_| codec.decode_member(&mut rest).ok()).map(|member| *member.id()).collect()
}

/// Encodes a datagram in foca's format without calling foca: the header, the member updates, and as many facts as fit.
/// Returns the datagram and the number of these facts.
pub(super) fn compose(
    header: &Header<GossipIdentity>,
    updates: &[Member<GossipIdentity>],
    facts: &[Vec<u8>],
) -> (Bytes, usize) {
    let mut packet = Vec::new();
    encode_into(&mut packet, header);
    if !matches!(header.message, Message::Broadcast | Message::Announce | Message::TurnUndead) {
        packet.put_u16(u16::try_from(updates.len()).expect("a packet contains only a few updates"));
        for member in updates {
            encode_into(&mut packet, member);
        }
    }
    let mut taken = 0;
    for fact in facts {
        let Ok(length) = u16::try_from(fact.len()) else { break };
        if FORMAT_BYTES + packet.len() + 2 + fact.len() > GOSSIP_DATAGRAM_BYTES_MAX {
            break;
        }
        packet.put_u16(length);
        packet.put_slice(fact);
        taken += 1;
    }
    (add_format(&packet), taken)
}

/// Encodes and decodes the parts of foca's packets.
#[derive(Debug, Default)]
pub(super) struct PacketCodec {
    scratch: Vec<u8>,
    /// Shared with `GossipMembership`. The codec reads the identity of this node, and the highest generation that the
    /// sender of the current packet can report, which is lower for workers than for managers.
    book: SharedFactBook,
}

impl PacketCodec {
    pub fn new(book: SharedFactBook) -> Self {
        Self { book, ..Self::default() }
    }

    /// Writes the whole value or nothing, because a part of a member would make the packet invalid.
    fn put<T: serde::Serialize>(&mut self, value: &T, mut buffer: impl BufMut) -> Result<(), PacketError> {
        self.scratch.clear();
        encode_into(&mut self.scratch, value);
        if buffer.remaining_mut() < self.scratch.len() {
            return Err(PacketError::Full { wanted: self.scratch.len() });
        }
        buffer.put_slice(&self.scratch);
        Ok(())
    }
}

pub(super) fn encode_into<T: serde::Serialize>(bytes: &mut Vec<u8>, value: &T) {
    bincode::serde::encode_into_std_write(value, bytes, bincode::config::standard())
        .expect("the parts of a packet can be encoded in memory");
}

/// Decodes the value at the start of `buffer`, and removes its bytes from the buffer.
pub(super) fn take<T: serde::de::DeserializeOwned>(mut buffer: impl Buf) -> Result<T, PacketError> {
    let config = bincode::config::standard().with_limit::<DECODED_BYTES_MAX>();
    let (value, used) = bincode::serde::decode_from_slice(buffer.chunk(), config)?;
    buffer.advance(used);
    Ok(value)
}

fn check_generation(identity: &GossipIdentity) -> Result<(), PacketError> {
    match identity.generation {
        0..=GENERATION_MAX => Ok(()),
        found => Err(PacketError::Generation { found }),
    }
}

impl Codec<GossipIdentity> for PacketCodec {
    type Error = PacketError;

    fn encode_header(
        &mut self,
        header: &Header<GossipIdentity>,
        buffer: impl BufMut,
    ) -> Result<(), PacketError> {
        self.put(header, buffer)
    }

    fn decode_header(&mut self, buffer: impl Buf) -> Result<Header<GossipIdentity>, PacketError> {
        let mut header: Header<GossipIdentity> = take(buffer)?;
        check_generation(&header.src)?;
        // Foca addresses gossip to a random member, but the sender has delivered it to a partner instead.
        if header.message == Message::Gossip {
            header.dst = self.book.open().me.unwrap_or(header.dst);
        }
        Ok(header)
    }

    fn encode_member(
        &mut self,
        member: &Member<GossipIdentity>,
        buffer: impl BufMut,
    ) -> Result<(), PacketError> {
        self.put(member, buffer)
    }

    fn decode_member(&mut self, buffer: impl Buf) -> Result<Member<GossipIdentity>, PacketError> {
        let member: Member<GossipIdentity> = take(buffer)?;
        check_generation(member.id())?;
        let id = *member.id();
        if id.generation <= GENERATION_RELAYED_MAX {
            return Ok(member);
        }
        // A generation that is too high for the sender is lowered instead of rejected, because an error would also
        // discard the rest of the packet.
        let generation = id.generation.min(self.book.open().generation_max());
        Ok(Member::new(GossipIdentity { generation, ..id }, member.incarnation(), member.state()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use foca::State;
    use model::object::NodeId;
    use proptest::prelude::*;
    use std::net::SocketAddr;

    fn identity() -> impl Strategy<Value = GossipIdentity> {
        (any::<u128>(), any::<SocketAddr>(), 0..=GENERATION_RELAYED_MAX, any::<bool>()).prop_map(
            |(node, addr, generation, manager)| GossipIdentity::new(NodeId(node), addr, generation, manager),
        )
    }

    fn message() -> impl Strategy<Value = Message<GossipIdentity>> {
        (identity(), any::<u8>(), 0..6u8).prop_map(|(target, probe_number, kind)| match kind {
            0 => Message::Ping(probe_number),
            1 => Message::PingReq { target, probe_number },
            2 => Message::ForwardedAck { origin: target, probe_number },
            3 => Message::Announce,
            4 => Message::Gossip,
            _ => Message::Broadcast,
        })
    }

    proptest! {
        #[test]
        fn created_packets_are_parsed_again(
            src in identity(),
            dst in identity(),
            message in message(),
            members in prop::collection::vec((identity(), any::<u16>()), 0..8),
        ) {
            let header = Header { src, src_incarnation: 7, dst, message };
            let updates_in: Vec<_> = members.iter().map(|(id, incarnation)| Member::new(*id, *incarnation, State::Suspect)).collect();
            let (datagram, _) = compose(&header, &updates_in, &[]);
            let (opened, packet) = parse_datagram(&datagram).unwrap();
            prop_assert_eq!(&opened, &header);
            let expected: Vec<_> = members.iter().map(|(id, _)| *id).collect();
            let bare = matches!(header.message, Message::Broadcast | Message::Announce);
            prop_assert_eq!(updates(packet), if bare { Vec::new() } else { expected });
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>, member in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Ok((_, packet)) = parse_datagram(&bytes) {
                updates(packet);
            }
            let with_format = [&[FORMAT][..], &bytes].concat();
            if let Ok((_, packet)) = parse_datagram(&with_format) {
                updates(packet);
            }
            let _ = PacketCodec::default().decode_member(&member[..]);
        }

        #[test]
        fn members_are_written_whole_or_not_at_all(id in identity(), room in 0usize..60) {
            let member = Member::alive(id);
            let mut buffer = Vec::new().limit(room);
            let fits = PacketCodec::default().encode_member(&member, &mut buffer).is_ok();
            let written = buffer.into_inner();
            prop_assert_eq!(fits, !written.is_empty());
        }
    }

    /// Nodes of different versions exchange these bytes, so they must never change.
    #[test]
    fn datagram_with_each_kind_of_fact_keeps_its_bytes() {
        use crate::digest::MemberDigest;
        use crate::facts::{Fact, LeaderHint, ListedMember, RemovedNode};

        let (node, addr) = (NodeId(9), "10.0.0.1:2377".parse().unwrap());
        let id = GossipIdentity::new(node, addr, 4, true);
        let facts = [
            Fact::Leader { hint: LeaderHint { term: 2, node, addr }, sequence: 3 },
            Fact::Left { node, generation: 4 },
            Fact::Denied(RemovedNode { node, until: model::time::Timestamp(5) }),
            Fact::NewerGeneration { node, generation: 6 },
            Fact::Compare(MemberDigest::of([id].iter())),
            Fact::Members(vec![ListedMember { id, incarnation: 7, active: false }]),
        ];
        let header = Header { src: id, src_incarnation: 8, dst: id, message: Message::Ping(1) };
        let updates = [Member::new(id, 7, State::Suspect)];
        let (datagram, _) = compose(&header, &updates, &facts.map(|fact| fact.encode()));
        let hex: String = datagram.iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "0109000a000001fb490904010809000a000001fb490904010001000109000a000001fb49090401070100\
                        0c000209000a000001fb490903000301090400030209050003030906002504000000000000000000fc4c\
                        e11f1d00000000000000000000000000000000000000000000000f050109000a000001fb490904010700";
        assert_eq!(hex, expected);
    }

    #[test]
    fn invalid_datagrams_are_rejected() {
        let id = GossipIdentity::new(NodeId(1), "10.0.0.1:2377".parse().unwrap(), GENERATION_MAX + 1, false);
        let header = Header { src: id, src_incarnation: 0, dst: id, message: Message::Ping(1) };
        assert!(matches!(parse_datagram(&compose(&header, &[], &[]).0), Err(PacketError::Generation { .. })));
        assert!(matches!(parse_datagram(&[]), Err(PacketError::Format)));
        assert!(matches!(parse_datagram(&[77, 0, 0]), Err(PacketError::Format)));
        let long = vec![FORMAT; GOSSIP_DATAGRAM_BYTES_MAX + 1];
        assert!(matches!(parse_datagram(&long), Err(PacketError::TooLong { .. })));
    }

    #[test]
    fn packet_size_is_limited() {
        let id = GossipIdentity::new(
            NodeId(u128::MAX),
            "[2001:db8::1]:2377".parse().unwrap(),
            1_790_000_000,
            true,
        );
        let header = Header { src: id, src_incarnation: 0, dst: id, message: Message::Broadcast };
        let (datagram, taken) = compose(&header, &[], &vec![vec![1; 100]; 30]);
        assert!(
            datagram.len() <= GOSSIP_DATAGRAM_BYTES_MAX && taken >= 9,
            "{} bytes, {taken} facts",
            datagram.len()
        );
    }
}
