//! Remote clients of the API: the records of issued client certificates, and the roles that they grant.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::stack_access::StackScope;
use super::words::words;
use crate::limits::CLIENT_CERTIFICATES_MAX;
use crate::random::Random;
use crate::time::Timestamp;
use crate::wire::codec::is_default;

/// Maximum length of the name in a client certificate, which is the maximum length of an X.509 common name.
const CLIENT_NAME_BYTES_MAX: usize = 64;

/// Role of an API client, ordered by permissions. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessRole {
    /// Can read the objects, events and logs of the cluster, but not the values of secrets, the values of environment
    /// variables of services, tokens or keys.
    #[default]
    Viewer,
    /// Has the rights of a viewer. Can also deploy and change its own stacks, and run commands in their tasks.
    Operator,
    /// Can do everything, including managing access to the cluster and using the Docker Engine of a node.
    Admin,
}

impl AccessRole {
    pub fn as_str(self) -> &'static str {
        match self {
            AccessRole::Viewer => "viewer",
            AccessRole::Operator => "operator",
            AccessRole::Admin => "admin",
        }
    }
}

words!(
    AccessRole,
    "client role",
    "viewer, operator or admin",
    Viewer = "viewer",
    Operator = "operator",
    Admin = "admin"
);

/// Serial number of a client certificate. It is random and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientSerial(pub u128);

impl ClientSerial {
    /// Generates a serial number. Its two highest bits are 01, so that the number is positive and has the same length
    /// in every certificate.
    pub fn generate(random: &mut dyn Random) -> Self {
        let mut bytes = [0; 16];
        random.fill(&mut bytes);
        Self(u128::from_be_bytes(bytes) & (u128::MAX >> 1) | 1 << 126)
    }
}

impl fmt::Display for ClientSerial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid serial number: expected 32 hexadecimal digits")]
pub struct InvalidClientSerial;

impl FromStr for ClientSerial {
    type Err = InvalidClientSerial;

    fn from_str(text: &str) -> Result<Self, InvalidClientSerial> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = digits.then(|| u128::from_str_radix(text, 16).ok()).flatten();
        number.map(Self).ok_or(InvalidClientSerial)
    }
}

/// Record of a client certificate that was issued. The certificate itself is not stored, because only its owner needs
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientRecord {
    pub name: String,
    pub role: AccessRole,
    pub stacks: StackScope,
    pub issued: Timestamp,
    pub expires: Timestamp,
    pub revoked: Option<Timestamp>,
    /// `true` after the first connection with the certificate.
    #[serde(default, skip_serializing_if = "is_default")]
    pub was_used: bool,
    /// Further names and addresses at which the client reaches managers. Their server certificates contain them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientState {
    #[default]
    Valid,
    Revoked,
    Expired,
}

words!(
    ClientState,
    "certificate state",
    "valid, revoked or expired",
    Valid = "valid",
    Revoked = "revoked",
    Expired = "expired"
);

impl ClientRecord {
    pub fn state(&self, now: Timestamp) -> ClientState {
        match self.revoked {
            Some(_) => ClientState::Revoked,
            None if now > self.expires => ClientState::Expired,
            None => ClientState::Valid,
        }
    }
}

/// Records of issued client certificates. `add_client_record` removes old records if there are too many.
pub type Clients = BTreeMap<ClientSerial, ClientRecord>;

/// Why a client certificate cannot be added to the records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientRecordError {
    #[error(
        "invalid client name '{0}': use 1 to {CLIENT_NAME_BYTES_MAX} of the characters a-z A-Z 0-9 . _ @ -, start with a letter or digit, and do not use a serial number"
    )]
    Name(String),
    #[error(
        "cannot have more than {CLIENT_CERTIFICATES_MAX} valid client certificates: revoke some that are no longer needed"
    )]
    TooMany,
}

pub fn check_client_name(name: &str) -> Result<(), ClientRecordError> {
    let letter = |byte: u8| byte.is_ascii_alphanumeric();
    let good = name.len() <= CLIENT_NAME_BYTES_MAX
        && name.bytes().next().is_some_and(letter)
        && name.bytes().all(|byte| letter(byte) || b"._@-".contains(&byte))
        && name.parse::<ClientSerial>().is_err();
    if good {
        Ok(())
    } else {
        Err(ClientRecordError::Name(name.chars().take(CLIENT_NAME_BYTES_MAX).collect()))
    }
}

/// Returns the records with one more certificate. If there are too many, first removes expired certificates, then
/// revoked certificates, starting with the earliest revocation. Removing the record of a revoked certificate is safe,
/// because the API rejects a certificate without a record.
pub fn add_client_record(
    clients: &Clients,
    serial: ClientSerial,
    record: ClientRecord,
    now: Timestamp,
) -> Result<Clients, ClientRecordError> {
    check_client_name(&record.name)?;
    let mut next = clients.clone();
    while next.len() >= CLIENT_CERTIFICATES_MAX {
        let dispensable = next
            .iter()
            .filter(|(_, record)| record.state(now) != ClientState::Valid)
            .min_by_key(|(_, record)| (now <= record.expires, record.revoked.unwrap_or(record.expires)));
        let Some((serial, _)) = dispensable else { return Err(ClientRecordError::TooMany) };
        let serial = *serial;
        next.remove(&serial);
    }
    next.insert(serial, record);
    Ok(next)
}

/// Finds client certificates by serial number or name. A name returns all certificates with this name that are not
/// revoked.
pub fn find_clients(clients: &Clients, text: &str) -> Vec<ClientSerial> {
    if let Some(serial) = text.parse().ok().filter(|serial| clients.contains_key(serial)) {
        return vec![serial];
    }
    let named = clients.iter().filter(|(_, record)| record.name == text && record.revoked.is_none());
    named.map(|(serial, _)| *serial).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SeededRandom;
    use std::time::Duration;

    const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

    fn record(name: &str, expires: u64, revoked: Option<u64>) -> ClientRecord {
        ClientRecord {
            name: name.into(),
            role: AccessRole::Viewer,
            stacks: Default::default(),
            issued: NOW,
            expires: NOW.plus(Duration::from_secs(expires)),
            was_used: false,
            hosts: Vec::new(),
            revoked: revoked.map(|at| NOW.plus(Duration::from_secs(at))),
        }
    }

    #[test]
    fn roles_are_ordered_by_permissions() {
        assert!(AccessRole::Viewer < AccessRole::Operator && AccessRole::Operator < AccessRole::Admin);
        for role in AccessRole::ALL {
            assert_eq!(role.as_str().parse(), Ok(role));
        }
        assert!("root".parse::<AccessRole>().is_err());
    }

    #[test]
    fn serials_survive_their_text() {
        let mut random = SeededRandom::new(1, "serials");
        for _ in 0..100 {
            let serial = ClientSerial::generate(&mut random);
            assert_eq!(serial.to_string().parse(), Ok(serial));
            assert_eq!(serial.0 >> 126, 1);
        }
        for wrong in ["", "7", "+0000000000000000000000000000007", &"f".repeat(33)] {
            assert_eq!(wrong.parse::<ClientSerial>(), Err(InvalidClientSerial), "{wrong}");
        }
    }

    #[test]
    fn names_are_plain() {
        for good in ["alice", "ci-2", "a.b@c", "A_1"] {
            assert_eq!(check_client_name(good), Ok(()), "{good}");
        }
        let long = "x".repeat(65);
        let serial = "a".repeat(32);
        for wrong in ["", "-a", ".a", "a b", "a/b", "ü", "a\n", &long, &serial] {
            assert!(check_client_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_certificates_are_removed_at_the_limit() {
        let mut clients: Clients = (0..CLIENT_CERTIFICATES_MAX as u128)
            .map(|number| (ClientSerial(number), record("valid", 100, None)))
            .collect();
        let add = |clients: &Clients| {
            add_client_record(
                clients,
                ClientSerial(u128::MAX),
                record("new", 100, None),
                NOW.plus(Duration::from_secs(10)),
            )
        };
        assert_eq!(add(&clients), Err(ClientRecordError::TooMany));
        clients.insert(ClientSerial(3), record("revoked", 100, Some(5)));
        let gone = |clients: &Clients, serial| {
            !add(clients).expect("an old record was removed").contains_key(&ClientSerial(serial))
        };
        assert!(gone(&clients, 3));
        clients.insert(ClientSerial(4), record("expired", 5, None));
        assert!(gone(&clients, 4) && !gone(&clients, 3));
        assert_eq!(add(&clients).expect("an old record was removed").len(), CLIENT_CERTIFICATES_MAX);
    }

    #[test]
    fn name_finds_all_certificates_that_are_not_revoked() {
        let clients: Clients = [
            (ClientSerial(1), record("alice", 100, None)),
            (ClientSerial(2), record("alice", 100, Some(1))),
            (ClientSerial(3), record("alice", 100, None)),
            (ClientSerial(4), record("bob", 100, None)),
        ]
        .into();
        assert_eq!(find_clients(&clients, "alice"), [ClientSerial(1), ClientSerial(3)]);
        assert_eq!(find_clients(&clients, &ClientSerial(2).to_string()), [ClientSerial(2)]);
        assert!(find_clients(&clients, "ali").is_empty());
    }
}
