//! Orders the certificate of a domain from an ACME server, with the crate `instant-acme`.
//!
//! `order` carries out one order, `account` opens the account, and `renewal` queries when to renew. `client` sends the
//! requests, and `responses` checks the results. `dns_record` runs the program for the challenge DNS-01.
//!
//! Not here: the decisions (`control::domains`), and the responses to challenges (`traffic::http`).

mod account;
mod client;
mod dns_record;
mod order;
pub(crate) mod renewal;
mod responses;

pub use self::account::{BindAccountError, bind_external_account};
pub(crate) use self::order::CertificateOrder;
pub use self::responses::{fuzz, fuzz_seeds};
