//! Decodes DNS queries and encodes responses.
//!
//! Pure. Validates the header of a query before the rest, so that a short message that announces thousands of records
//! causes no work.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use model::limits::DNS_ANSWER_BYTES_MAX;

use crate::names::{NameAnswer, QueryKind, RECORD_TTL_SECONDS, RecordData};

/// Maximum size of a DNS response over UDP, even if the client accepts more. This size passes every link without
/// fragmentation.
const DNS_UDP_BYTES_MAX: usize = 1232;

/// Time to live of the records that the engine's DNS server creates for containers.
const ENGINE_TTL_SECONDS: u32 = 600;

/// Maximum size of a UDP response without EDNS.
const PLAIN_BYTES: usize = 512;

/// A valid DNS query of a supported type. The server answers or forwards it.
#[derive(Clone, Debug)]
pub struct DnsQuery {
    metadata: Metadata,
    query: Query,
    edns: Option<Edns>,
}

/// The result of decoding a received message.
#[derive(Debug)]
pub enum DecodedMessage {
    Question(DnsQuery),
    /// The query is invalid or not supported. Contains the encoded error response.
    Refused(Vec<u8>),
    /// The message is not a query and must not be answered. It can be a response, for example.
    Nothing,
}

pub fn read(bytes: &[u8]) -> DecodedMessage {
    let Ok(header) = Header::from_bytes(bytes) else { return DecodedMessage::Nothing };
    if header.metadata.message_type == MessageType::Response {
        return DecodedMessage::Nothing;
    }
    let refused = |code| DecodedMessage::Refused(refusal(&header.metadata, None, None, code));
    if header.metadata.op_code != OpCode::Query {
        return refused(ResponseCode::NotImp);
    }
    let counts = header.counts;
    // The additional section can contain two records: EDNS options, and a signature, which is not checked.
    if (counts.queries, counts.answers, counts.authorities) != (1, 0, 0) || counts.additionals > 2 {
        return refused(ResponseCode::FormErr);
    }
    let Ok(mut message) = Message::from_vec(bytes) else { return refused(ResponseCode::FormErr) };
    let Some(query) = message.queries.pop() else { return refused(ResponseCode::FormErr) };
    let question = DnsQuery { metadata: message.metadata, query, edns: message.edns };
    let is_for_everything =
        matches!(question.query.query_type, RecordType::ANY | RecordType::AXFR | RecordType::IXFR);
    if question.edns.as_ref().is_some_and(|edns| edns.version() != 0) {
        return DecodedMessage::Refused(question.refuse(ResponseCode::BADVERS));
    }
    if question.query.query_class != DNSClass::IN || is_for_everything {
        return DecodedMessage::Refused(question.refuse(ResponseCode::Refused));
    }
    DecodedMessage::Question(question)
}

impl DnsQuery {
    /// Returns the requested name in lower case, as the module `names` expects it. Returns `None` if the name
    /// cannot belong to the cluster.
    pub fn name(&self) -> Option<String> {
        let mut name = String::with_capacity(self.query.name.len());
        for label in self.query.name.iter() {
            let is_plain = |byte: &u8| byte.is_ascii_graphic() && !matches!(byte, b'.' | b'\\');
            if !label.iter().all(is_plain) {
                return None;
            }
            if !name.is_empty() {
                name.push('.');
            }
            name.extend(label.iter().map(|byte| char::from(byte.to_ascii_lowercase())));
        }
        Some(name)
    }

    pub fn query_kind(&self) -> QueryKind {
        match self.query.query_type {
            RecordType::A => QueryKind::A,
            RecordType::AAAA => QueryKind::Aaaa,
            RecordType::SRV => QueryKind::Srv,
            RecordType::PTR => QueryKind::Ptr,
            RecordType::NS | RecordType::SOA | RecordType::DS | RecordType::DNSKEY => QueryKind::Delegation,
            _ => QueryKind::Other,
        }
    }

    /// Returns the maximum size of a UDP response, from the limits of the client and of this server.
    pub fn udp_bytes(&self) -> usize {
        let client_max = self.edns.as_ref().map_or(PLAIN_BYTES, |edns| usize::from(edns.max_payload()));
        client_max.clamp(PLAIN_BYTES, DNS_UDP_BYTES_MAX)
    }

    /// Encodes the response in at most `bytes_max` bytes. A shortened response is marked as truncated. Returns `None`
    /// if another DNS server must answer the query.
    pub fn answer(&self, answer: &NameAnswer, bytes_max: usize) -> Option<Vec<u8>> {
        let (code, data) = match answer {
            NameAnswer::Found(data) => (ResponseCode::NoError, data.as_slice()),
            NameAnswer::NoRecords => (ResponseCode::NoError, [].as_slice()),
            NameAnswer::NoSuchName => (ResponseCode::NXDomain, [].as_slice()),
            NameAnswer::External => return None,
        };
        let mut message = reply(&self.metadata, Some(&self.query), self.edns.is_some(), code);
        message.metadata.authoritative = true;
        message.answers = data.iter().filter_map(|data| self.record(data)).collect();
        Some(fitting(message, bytes_max))
    }

    pub fn refuse(&self, code: ResponseCode) -> Vec<u8> {
        refusal(&self.metadata, Some(&self.query), self.edns.as_ref(), code)
    }

    /// Encodes the response for a query that no DNS server could answer (SERVFAIL).
    pub fn failure(&self) -> Vec<u8> {
        self.refuse(ResponseCode::ServFail)
    }

    /// Encodes the query for another DNS server. `id` replaces the ID that the client has chosen.
    pub fn forwarded(&self, id: u16) -> Vec<u8> {
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.metadata.checking_disabled = self.metadata.checking_disabled;
        message.metadata.authentic_data = self.metadata.authentic_data;
        message.queries.push(self.query.clone());
        message.edns = self.edns.as_ref().map(|edns_of_query| {
            let mut edns = our_edns();
            edns.set_dnssec_ok(edns_of_query.flags().dnssec_ok);
            edns
        });
        encoded(&message)
    }

    /// Converts another DNS server's response to the query `forwarded(id)` into the response for the client. Returns
    /// `None` if the response belongs to another query, or if it contains an error other than NXDOMAIN.
    pub fn relayed(&self, id: u16, mut bytes: Vec<u8>, bytes_max: usize) -> Option<Vec<u8>> {
        let header = Header::from_bytes(&bytes).ok()?;
        let is_answer = header.metadata.message_type == MessageType::Response && header.metadata.id == id;
        let can = matches!(header.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        if !is_answer || !can || header.counts.queries != 1 || !self.is_about(&bytes) {
            return None;
        }
        if bytes.len() > bytes_max {
            let mut message =
                reply(&self.metadata, Some(&self.query), self.edns.is_some(), ResponseCode::NoError);
            message.metadata.truncation = true;
            return Some(encoded(&message));
        }
        bytes.get_mut(..2)?.copy_from_slice(&self.metadata.id.to_be_bytes());
        Some(bytes)
    }

    /// Returns the IPv4 addresses in a response of the engine's DNS server, if they belong to its own containers. Only the
    /// time to live distinguishes them from the records that the engine has received from another server.
    pub fn container_addresses(response: &[u8]) -> Vec<IpAddr> {
        let records = Message::from_vec(response).map(|message| message.answers).unwrap_or_default();
        let own = records.iter().filter(|record| record.ttl == ENGINE_TTL_SECONDS);
        own.filter_map(|record| record.data.ip_addr()).collect()
    }

    /// Returns `true` if a response contains this query in its question section.
    fn is_about(&self, bytes: &[u8]) -> bool {
        let mut decoder = BinDecoder::new(bytes);
        let query = Header::read(&mut decoder).and_then(|_| Query::read(&mut decoder));
        query.is_ok_and(|query| query == self.query)
    }

    fn record(&self, data: &RecordData) -> Option<Record> {
        let data = match data {
            RecordData::Address(IpAddr::V4(address)) => RData::A(A(*address)),
            RecordData::Address(IpAddr::V6(address)) => RData::AAAA(AAAA(*address)),
            RecordData::Port { number, target } => RData::SRV(SRV::new(0, 0, *number, absolute(target)?)),
            RecordData::Name(name) => RData::PTR(PTR(absolute(name)?)),
        };
        Some(Record::from_rdata(self.query.name.clone(), RECORD_TTL_SECONDS, data))
    }
}

fn absolute(name: &str) -> Option<Name> {
    let mut name = Name::from_labels(name.split('.').map(str::as_bytes)).ok()?;
    name.set_fqdn(true);
    Some(name)
}

fn our_edns() -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(u16::try_from(DNS_UDP_BYTES_MAX).unwrap_or(u16::MAX));
    edns
}

fn reply(metadata: &Metadata, query: Option<&Query>, with_edns: bool, code: ResponseCode) -> Message {
    let mut message = Message::response(metadata.id, metadata.op_code);
    message.metadata.recursion_desired = metadata.recursion_desired;
    message.metadata.recursion_available = true;
    message.metadata.response_code = code;
    message.queries.extend(query.cloned());
    message.edns = with_edns.then(our_edns);
    message
}

fn refusal(metadata: &Metadata, query: Option<&Query>, edns: Option<&Edns>, code: ResponseCode) -> Vec<u8> {
    encoded(&reply(metadata, query, edns.is_some(), code))
}

/// Encodes a response with as many records as fit into `bytes_max`.
fn fitting(mut message: Message, bytes_max: usize) -> Vec<u8> {
    let bytes_max = bytes_max.min(DNS_ANSWER_BYTES_MAX);
    let mut bytes = encoded(&message);
    if bytes.len() <= bytes_max {
        return bytes;
    }
    message.metadata.truncation = true;
    let mut answers = std::mem::take(&mut message.answers);
    let without = encoded(&message).len();
    while bytes.len() > bytes_max && !answers.is_empty() {
        // Estimate how many records fit, assuming that all records have about the same size. If the response is still
        // too long, the loop removes more records.
        let room = bytes_max.saturating_sub(without).saturating_mul(answers.len());
        let kept = room / bytes.len().saturating_sub(without).max(1);
        answers.truncate(kept.min(answers.len() - 1));
        message.answers.clone_from(&answers);
        bytes = encoded(&message);
    }
    bytes
}

/// Encodes a message. Encoding never fails for messages that this server creates. If it did, clients would ignore the
/// empty response.
fn encoded(message: &Message) -> Vec<u8> {
    message.to_vec().unwrap_or_default()
}

#[cfg(test)]
mod tests;
