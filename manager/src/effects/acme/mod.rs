//! Orders the certificate of a domain from an ACME server.
//!
//! `order` carries out one order, `session` sends its requests, and `responses` reads the results. `dns_record` runs the
//! program for the challenge DNS-01.
//!
//! Not here: the decisions (`control::certificates`), and the responses to challenges (`traffic::http`).

mod dns_record;
mod order;
mod responses;
mod session;

pub(super) use self::order::CertificateOrder;
pub use self::responses::{fuzz, fuzz_seeds};
