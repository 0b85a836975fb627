//! The access line: the addresses of the managers and the credentials of a client, as one word.
//!
//! The line only contains letters, digits, `-` and `_`, so that it needs no quotes, and CI systems can mask it in logs.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use model::object::sensitive::Sensitive;
use serde::{Deserialize, Serialize};
use transport::tls::TlsClient;

use super::endpoint::DaemonAddress;
use crate::exit::CommandFailure;

/// Name of the variable with an access line, and of the context that the variable defines.
pub const ACCESS_VARIABLE: &str = "SWARM_ACCESS";
const PREFIX: &str = "SWMACC-1-";

/// The content of an access line. Certificates and the key have the PEM format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessLine {
    pub managers: Vec<String>,
    pub ca: String,
    pub certificate: String,
    pub key: Sensitive,
}

impl AccessLine {
    pub fn is_in_environment() -> bool {
        std::env::var_os(ACCESS_VARIABLE).is_some_and(|value| !value.is_empty())
    }

    pub fn from_environment() -> Result<Self, CommandFailure> {
        Self::decode(&std::env::var(ACCESS_VARIABLE).unwrap_or_default(), ACCESS_VARIABLE)
    }

    /// Decodes the line with credentials and addresses that `swarm client-cert create` prints.
    ///
    /// The error names `source`, and never quotes the text. Only TCP addresses are valid, so that a line from another
    /// user cannot direct commands to a local socket or an SSH login.
    pub fn decode(text: &str, source: &str) -> Result<Self, CommandFailure> {
        let json = text.trim().strip_prefix(PREFIX).and_then(|rest| URL_SAFE_NO_PAD.decode(rest).ok());
        let line = json.and_then(|json| serde_json::from_slice::<Self>(&json).ok());
        let is_tcp = |address: &String| matches!(address.parse(), Ok(DaemonAddress::Tcp(..)));
        line.filter(|line| !line.managers.is_empty() && line.managers.iter().all(is_tcp)).ok_or_else(|| {
            CommandFailure::usage(format!(
                "{source} contains no valid access line: copy the whole line from `swarm client-cert create`, which \
                 starts with {PREFIX}"
            ))
        })
    }

    pub fn encode(&self) -> String {
        let json = serde_json::to_vec(self).expect("texts can be serialized");
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(json))
    }

    pub fn client(&self) -> anyhow::Result<TlsClient> {
        let client = TlsClient::new(&self.ca, Some((&self.certificate, self.key.reveal())));
        // Discard the original error, because a PEM parser can quote parts of the private key in it.
        client.map_err(|_| CommandFailure::usage("the access line has an invalid certificate or key").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lines_with_tcp_addresses_are_valid() {
        let line = |managers: &[&str]| AccessLine {
            managers: managers.iter().map(ToString::to_string).collect(),
            ca: "???>>>\n".into(),
            certificate: "certificate".into(),
            key: Sensitive::new("key".into()),
        };
        let valid = line(&["tcp://m1:2376"]);
        let text = valid.encode();
        assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
        assert_eq!(AccessLine::decode(&format!("{text}\r\n"), "input").unwrap(), valid);
        for invalid in [&text[..text.len() - 4], &line(&[]).encode(), &line(&["ssh://m1"]).encode()] {
            assert!(!AccessLine::decode(invalid, "input").unwrap_err().to_string().contains(invalid));
        }
    }
}
