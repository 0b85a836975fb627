//! Identity of a node: its private key, its certificate, and the join tokens that admit new nodes.
//!
//! A node generates its own private key and sends only a signing request, which `authority` signs. `NodeIdentity` is
//! the verified result. The other modules:
//! - `client`: certificates for remote clients of the API
//! - `traffic`: the certificate of the node's traffic process
//! - `domain`: certificates for the domains of services
//! - `token`: join tokens
//! - `data_key`: the key that encrypts the Raft log of a manager
//! - `unlock_key`: the key that users need to unlock a manager if autolock is enabled
//! - `locked_key`: the private key of a manager, encrypted with the unlock key
//! - `local_key`: encrypts data that a node stores only for itself
//! - `sealed`: encrypts values that are sent to a single node
//! - `custom_root`: checks root certificates that users provide
//!
//! Not here: TLS, the file of an identity and external CAs (the crate `transport`), and the decision whether to sign (`ca`
//! of the manager).

pub mod authority;
pub mod certificate;
pub mod client;
pub mod custom_root;
pub mod data_key;
pub mod domain;
pub mod key;
pub mod local_key;
pub mod locked_key;
pub mod node;
pub mod sealed;
pub mod token;
pub mod traffic;
pub mod unlock_key;

pub use authority::{AuthorityError, RootAuthority};
pub use certificate::{CertificateError, NodeCertificate};
pub use client::{ApiServerNames, ClientCertificate};
pub use custom_root::CustomRootError;
pub use data_key::{DataKey, DataKeyError, DataKeys, WrappedDataKey};
pub use key::{KeyError, NodeKey};
pub use local_key::LocalRecordCipher;
pub use node::{IdentityError, NodeIdentity};
pub use sealed::{ValueDecryptionKey, ValueEncryptionError, ValueEncryptionKey};
pub use token::{InvalidToken, JoinToken};
pub use traffic::TrafficIdentity;
pub use unlock_key::{InvalidUnlockKey, UnlockKey};
