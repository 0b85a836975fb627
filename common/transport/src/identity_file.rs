//! The identity file of a node: certificate, root certificates, private key and encrypted data keys. They are in a
//! single file, so that they always change together.
//!
//! Each PEM block follows a line with its name, so that users can inspect the file with standard tools. If autolock is
//! enabled, the private key of a manager is encrypted, so that a copy of the file is useless without the unlock key.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use model::identity::certificate::{NodeCertificate, certificates_from_pem};
use model::identity::data_key::{DataKey, DataKeyError, DataKeys, WrappedDataKey};
use model::identity::key::NodeKey;
use model::identity::locked_key::LockedKey;
use model::identity::node::{IdentityError, NodeIdentity};
use model::identity::unlock_key::{InvalidUnlockKey, UnlockKey};
use model::object::cluster::EncryptionAtRest;
use model::object::sensitive::Sensitive;
use model::object::{NodeId, NodeRole};
use model::random::SystemRandom;
use system::disk::{self, DiskError};
use zeroize::Zeroizing;

const KIND: &str = "identity";
const FORMAT: u32 = 1;

/// Version number in the encrypted local key, which has the same format as an encrypted data key. No data key has this
/// version, so neither key can be used in place of the other.
const LOCAL_VERSION: u64 = u64::MAX;

const CERTIFICATE: &str = "node certificate";
const ROOT: &str = "root certificate";
const KEY: &str = "private key";
const LOCKED_KEY: &str = "locked private key, base64";
const LOCK_VERSION: &str = "version of the unlock key";
/// Marks a private key that was stored on this disk unencrypted before autolock was enabled. The key may have been
/// copied, so the node has to replace it.
const EXPOSED: &str = "the private key was here unlocked";
const DATA_KEY: &str = "wrapped data key, base64";
const LOCAL_KEY: &str = "wrapped local key, base64";
const PREVIOUS_DATA_KEY: &str = "wrapped data key of before, base64";

#[derive(Debug, thiserror::Error)]
pub enum IdentityFileError {
    #[error("cannot access the identity file")]
    Disk(#[from] DiskError),
    #[error("{} has format {format}, but this version of swarm reads format {FORMAT}", path.display())]
    Format { path: PathBuf, format: u32 },
    #[error("{} is damaged: it has no '{section}'", path.display())]
    Missing { path: PathBuf, section: &'static str },
    #[error("{} does not contain a valid identity", path.display())]
    Identity {
        path: PathBuf,
        #[source]
        source: IdentityError,
    },
    #[error("{} is damaged: the version of the unlock key is not a number", path.display())]
    LockVersion { path: PathBuf },
    #[error("{} does not contain a valid data key", path.display())]
    DataKey {
        path: PathBuf,
        #[source]
        source: DataKeyError,
    },
}

/// Content of the identity file, after it was unlocked.
#[derive(Clone, Debug)]
pub struct StoredIdentity {
    pub identity: NodeIdentity,
    /// Key that encrypts data which the node stores only for itself. It is generated with the first identity, and does
    /// not change with the certificate.
    pub local_key: DataKey,
    /// Keys that encrypt the Raft data. Only managers have them.
    pub data_keys: Option<DataKeys>,
    pub lock: IdentityLock,
    /// `true` if the private key is encrypted now, but was stored on this disk unencrypted before.
    pub key_was_unencrypted: bool,
}

/// The unlock key that encrypts the identity file, if autolock is enabled, and its version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IdentityLock {
    pub key: Option<UnlockKey>,
    /// Version of the unlock key in the cluster. It is also stored while autolock is disabled, so that a delayed
    /// message cannot restore an older key.
    pub version: u64,
}

impl IdentityLock {
    /// Returns the lock that the cluster requires for the identity files of managers.
    pub fn required_by(at_rest: &EncryptionAtRest) -> Result<Self, InvalidUnlockKey> {
        let key = at_rest.unlock_key.as_ref().map(|key| UnlockKey::parse(key.reveal())).transpose()?;
        Ok(Self { key, version: at_rest.unlock_key_version })
    }
}

/// Content of the identity file: `Locked` if the unlock key is required to read it, otherwise `Open`.
#[derive(Clone, Debug)]
pub enum IdentityFile {
    Open(StoredIdentity),
    Locked(LockedIdentity),
}

/// Identity file of a manager that requires the unlock key. Without this key, only the certificates are readable.
#[derive(Clone, Debug)]
pub struct LockedIdentity {
    pub node: NodeId,
    pub role: NodeRole,
    path: PathBuf,
    certificate_pem: String,
    root_pem: String,
    key: LockedKey,
    local_key: WrappedDataKey,
    data_key: Option<WrappedDataKey>,
    previous: Option<WrappedDataKey>,
    key_was_unencrypted: bool,
}

impl StoredIdentity {
    /// Creates the content of the identity file for a node that has neither data keys nor an unlock key.
    pub fn without_data_keys(identity: NodeIdentity) -> Self {
        let local_key = DataKey::generate(&mut SystemRandom);
        Self {
            identity,
            local_key,
            data_keys: None,
            lock: IdentityLock::default(),
            key_was_unencrypted: false,
        }
    }

    /// Removes the data keys and the lock after the node was demoted. If the node is already a manager again, the lock
    /// stays, because the private key of a manager must never be stored unencrypted while autolock is enabled.
    pub fn remove_manager_keys(&mut self) {
        self.data_keys = None;
        if self.identity.role != NodeRole::Manager {
            self.lock = IdentityLock::default();
            self.key_was_unencrypted = false;
        }
    }

    /// Replaces the lock, unless the current one has the same or a newer version.
    pub fn lock_with(&mut self, lock: IdentityLock) {
        if lock.version > self.lock.version {
            self.key_was_unencrypted =
                lock.key.is_some() && (self.key_was_unencrypted || self.lock.key.is_none());
            self.lock = lock;
        }
    }

    /// Replaces the identity after its renewal. Also replaces the lock if the response to the renewal contained one, so
    /// that the new private key is encrypted from the beginning if autolock is enabled.
    pub fn renew(&mut self, identity: NodeIdentity, lock: Option<IdentityLock>) {
        let is_new = identity.key().public_key() != self.identity.key().public_key();
        self.identity = identity;
        if let Some(lock) = lock {
            self.lock_with(lock);
        }
        self.key_was_unencrypted &= !is_new;
    }
}

/// Replaces the identity file of this node atomically. On a manager, the file also contains the data keys, and its keys
/// are encrypted with the unlock key if autolock is enabled. Neither applies to a worker.
pub fn save(path: &Path, stored: &StoredIdentity) -> Result<(), IdentityFileError> {
    let StoredIdentity { identity, local_key, data_keys, lock, key_was_unencrypted } = stored;
    let is_manager = identity.role == NodeRole::Manager;
    let unlock_key = lock.key.as_ref().filter(|_| is_manager);
    let key = match unlock_key {
        None => (KEY, identity.key().to_pem()),
        Some(unlock_key) => {
            let locked = LockedKey::lock(identity.key(), unlock_key, lock.version, &mut SystemRandom);
            (LOCKED_KEY, Sensitive::new(BASE64.encode(locked.as_bytes())))
        }
    };
    // The buffer is allocated with its full capacity. If it had to grow, copies of the private key would stay in
    // memory.
    let size = identity.certificate_pem().len() + identity.root_pem().len() + key.1.reveal().len() + 1024;
    let mut content = Zeroizing::new(String::with_capacity(size));
    let mut add = |name: &str, text: &str| {
        writeln!(content, "# {name}\n{}", text.trim_end_matches('\n'))
            .expect("writing to a string never fails");
    };
    add(CERTIFICATE, identity.certificate_pem());
    add(ROOT, identity.root_pem());
    add(key.0, key.1.reveal());
    let local = local_key.wrap(LOCAL_VERSION, identity.key(), unlock_key, &mut SystemRandom);
    add(LOCAL_KEY, &BASE64.encode(local.as_bytes()));
    if is_manager {
        add(LOCK_VERSION, &lock.version.to_string());
    }
    if unlock_key.is_some() && *key_was_unencrypted {
        add(EXPOSED, "yes");
    }
    if let Some(keys) = data_keys.as_ref().filter(|_| is_manager) {
        let wrapped = |key: &model::identity::DataKey| {
            let wrapped = key.wrap(keys.version, identity.key(), unlock_key, &mut SystemRandom);
            BASE64.encode(wrapped.as_bytes())
        };
        add(DATA_KEY, &wrapped(&keys.current));
        if let Some(previous) = &keys.previous {
            add(PREVIOUS_DATA_KEY, &wrapped(previous));
        }
    }
    Ok(disk::save(path, KIND, FORMAT, content.as_bytes())?)
}

/// Reads and checks the identity file. Returns `None` if the file does not exist.
pub fn load(path: &Path) -> Result<Option<IdentityFile>, IdentityFileError> {
    let Some((format, content)) = disk::load(path, KIND)? else { return Ok(None) };
    let content = Zeroizing::new(content);
    if format != FORMAT {
        return Err(IdentityFileError::Format { path: path.into(), format });
    }
    let text = std::str::from_utf8(&content).unwrap_or_default();
    let need =
        |name| section(text, name).ok_or(IdentityFileError::Missing { path: path.into(), section: name });
    let identity = |source| IdentityFileError::Identity { path: path.into(), source };
    let decoded = |text: &str| BASE64.decode(text.trim()).map_err(|_| DataKeyError::Format);
    let data_key = |source| IdentityFileError::DataKey { path: path.into(), source };
    let wrapped = |name| {
        let read = |text| WrappedDataKey::from_bytes(&decoded(text)?);
        section(text, name).map(read).transpose().map_err(data_key)
    };
    let current = wrapped(DATA_KEY)?;
    let previous = wrapped(PREVIOUS_DATA_KEY)?;
    let need_wrapped =
        |name| wrapped(name)?.ok_or_else(|| IdentityFileError::Missing { path: path.into(), section: name });
    if let Some(locked) = section(text, LOCKED_KEY) {
        let certificate_pem = need(CERTIFICATE)?;
        let facts = certificates_from_pem(certificate_pem)
            .and_then(|chain| NodeCertificate::from_der(&chain[0]))
            .map_err(|error| identity(IdentityError::Certificate(error)))?;
        let key = decoded(locked).and_then(|bytes| LockedKey::from_bytes(&bytes)).map_err(data_key)?;
        return Ok(Some(IdentityFile::Locked(LockedIdentity {
            node: facts.node,
            role: facts.role,
            path: path.into(),
            certificate_pem: certificate_pem.into(),
            root_pem: need(ROOT)?.into(),
            key,
            local_key: need_wrapped(LOCAL_KEY)?,
            data_key: current,
            previous,
            key_was_unencrypted: section(text, EXPOSED).is_some(),
        })));
    }
    let key = NodeKey::from_pem(need(KEY)?).map_err(|error| identity(error.into()))?;
    let version = match section(text, LOCK_VERSION) {
        None => 0,
        Some(version) => {
            version.trim().parse().map_err(|_| IdentityFileError::LockVersion { path: path.into() })?
        }
    };
    // The identity is checked before the data keys are decrypted. A wrong private key cannot decrypt the data keys
    // either, and the error would then name the data keys instead of the private key.
    let whole = NodeIdentity::new(need(CERTIFICATE)?, key.clone(), need(ROOT)?).map_err(identity)?;
    Ok(Some(IdentityFile::Open(StoredIdentity {
        identity: whole,
        local_key: open_local_key(&need_wrapped(LOCAL_KEY)?, &key, None).map_err(data_key)?,
        data_keys: open_data_keys(current, previous, &key, None).map_err(data_key)?,
        lock: IdentityLock { key: None, version },
        key_was_unencrypted: false,
    })))
}

impl LockedIdentity {
    /// Decrypts all keys in the identity file. If the file was locked with another unlock key, `is_wrong_key` returns
    /// `true` for the error.
    pub fn unlock(&self, unlock_key: &UnlockKey) -> Result<StoredIdentity, IdentityFileError> {
        let data_key = |source| IdentityFileError::DataKey { path: self.path.clone(), source };
        let identity = |source| IdentityFileError::Identity { path: self.path.clone(), source };
        let key = self.key.unlock(unlock_key).map_err(data_key)?;
        let whole = NodeIdentity::new(&self.certificate_pem, key.clone(), &self.root_pem);
        let keys = open_data_keys(self.data_key.clone(), self.previous.clone(), &key, Some(unlock_key));
        Ok(StoredIdentity {
            identity: whole.map_err(identity)?,
            local_key: open_local_key(&self.local_key, &key, Some(unlock_key)).map_err(data_key)?,
            data_keys: keys.map_err(data_key)?,
            lock: IdentityLock { key: Some(unlock_key.clone()), version: self.key.version() },
            key_was_unencrypted: self.key_was_unencrypted,
        })
    }
}

impl IdentityFileError {
    /// Returns `true` if decryption failed because the identity file was locked with another unlock key.
    pub fn is_wrong_key(&self) -> bool {
        matches!(self, Self::DataKey { source: DataKeyError::WrongKey, .. })
    }

    /// Returns `true` if the identity file is damaged. A file with an unknown format or another unlock key is not
    /// damaged.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => error.is_damage(),
            Self::Format { .. } | Self::DataKey { source: DataKeyError::WrongKey, .. } => false,
            Self::Missing { .. }
            | Self::Identity { .. }
            | Self::LockVersion { .. }
            | Self::DataKey { .. } => true,
        }
    }
}

/// Decrypts the local key. Checks its version, so that a data key cannot be used as the local key.
fn open_local_key(
    wrapped: &WrappedDataKey,
    key: &NodeKey,
    unlock_key: Option<&UnlockKey>,
) -> Result<DataKey, DataKeyError> {
    match wrapped.version() {
        LOCAL_VERSION => decrypt(wrapped, key, unlock_key),
        _ => Err(DataKeyError::Format),
    }
}

fn open_data_keys(
    current: Option<WrappedDataKey>,
    previous: Option<WrappedDataKey>,
    key: &NodeKey,
    unlock_key: Option<&UnlockKey>,
) -> Result<Option<DataKeys>, DataKeyError> {
    let Some(wrapped) = current else { return Ok(None) };
    let previous = previous.map(|previous| decrypt(&previous, key, unlock_key)).transpose()?;
    let current = decrypt(&wrapped, key, unlock_key)?;
    Ok(Some(DataKeys { current, version: wrapped.version(), previous }))
}

/// Decrypts the local key or a data key. The callers have already checked the private key and the unlock key. If these
/// do not decrypt `wrapped`, it is damaged.
fn decrypt(
    wrapped: &WrappedDataKey,
    key: &NodeKey,
    unlock_key: Option<&UnlockKey>,
) -> Result<DataKey, DataKeyError> {
    wrapped.unwrap(key, unlock_key).map_err(|error| match error {
        DataKeyError::WrongKey => DataKeyError::Format,
        DataKeyError::Format | DataKeyError::Locked => error,
    })
}

/// Returns the text between the line `# name` and the next line that starts with `# `.
fn section<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let heading = format!("# {name}\n");
    let start = match text.strip_prefix(&heading) {
        Some(rest) => rest,
        None => text.split_once(&format!("\n{heading}"))?.1,
    };
    // The last line break is kept, because the digest of the root certificate in join tokens includes it.
    Some(start.find("\n# ").map_or(start, |end| &start[..=end]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_identities::issue;
    use model::identity::RootAuthority;
    use model::time::Clock;
    use system::clock::SystemClock;

    fn opened(path: &Path) -> StoredIdentity {
        match load(path).unwrap().unwrap() {
            IdentityFile::Open(stored) => stored,
            IdentityFile::Locked(_) => panic!("the file is locked"),
        }
    }

    fn keys(previous: bool) -> DataKeys {
        let key = || DataKey::generate(&mut SystemRandom);
        DataKeys { current: key(), version: 4, previous: previous.then(key) }
    }

    fn assert_same(found: &StoredIdentity, stored: &StoredIdentity) {
        assert_eq!(found.identity.node, stored.identity.node);
        assert_eq!(found.identity.certificate_pem(), stored.identity.certificate_pem());
        assert_eq!(found.identity.root_pem(), stored.identity.root_pem());
        assert_eq!((&found.lock, found.key_was_unencrypted), (&stored.lock, stored.key_was_unencrypted));
        assert_eq!(found.local_key.reveal(), stored.local_key.reveal());
        let bytes = |stored: &StoredIdentity| {
            let keys = stored.data_keys.as_ref()?;
            let previous = keys.previous.as_ref().map(|key| *key.reveal());
            Some((*keys.current.reveal(), keys.version, previous))
        };
        assert_eq!(bytes(found), bytes(stored));
    }

    #[test]
    fn identity_file_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.pem");
        assert!(load(&path).unwrap().is_none());
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let identity = issue(&root, 1, 2, NodeRole::Manager);
        for data_keys in [None, Some(keys(false)), Some(keys(true))] {
            let lock = IdentityLock { key: None, version: 3 };
            let stored =
                StoredIdentity { data_keys, lock, ..StoredIdentity::without_data_keys(identity.clone()) };
            save(&path, &stored).unwrap();
            assert_same(&opened(&path), &stored);
        }
    }

    #[test]
    fn locked_file_requires_the_unlock_key() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.pem");
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let [people, others] = [(); 2].map(|()| UnlockKey::generate(&mut SystemRandom));
        let stored = StoredIdentity {
            data_keys: Some(keys(true)),
            lock: IdentityLock { key: Some(people.clone()), version: 9 },
            ..StoredIdentity::without_data_keys(issue(&root, 1, 2, NodeRole::Manager))
        };
        save(&path, &stored).unwrap();
        let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
        assert!(!text.contains("PRIVATE KEY"), "{text}");
        let Some(IdentityFile::Locked(locked)) = load(&path).unwrap() else {
            panic!("the file is not locked")
        };
        assert_eq!((locked.node, locked.role), (stored.identity.node, NodeRole::Manager));
        assert!(locked.unlock(&others).unwrap_err().is_wrong_key());
        assert_same(&locked.unlock(&people).unwrap(), &stored);
    }

    #[test]
    fn previously_unencrypted_key_stays_marked_until_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.pem");
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let key = UnlockKey::generate(&mut SystemRandom);
        let lock = |version| IdentityLock { key: Some(key.clone()), version };
        let next = |role| issue(&root, 1, 2, role);
        let mut stored = StoredIdentity::without_data_keys(next(NodeRole::Manager));
        stored.lock_with(lock(1));
        assert!(stored.key_was_unencrypted);
        stored.lock_with(lock(2));
        assert!(stored.key_was_unencrypted, "another lock does not make the key confidential again");
        save(&path, &stored).unwrap();
        let Some(IdentityFile::Locked(locked)) = load(&path).unwrap() else {
            panic!("the file is not locked")
        };
        assert_same(&locked.unlock(&key).unwrap(), &stored);
        stored.renew(stored.identity.clone(), None);
        assert!(stored.key_was_unencrypted, "the private key is the same");
        stored.renew(next(NodeRole::Manager), Some(lock(1)));
        assert!(
            !stored.key_was_unencrypted && stored.lock.version == 2,
            "the key is new, and an older lock is ignored"
        );
        stored.lock_with(IdentityLock { key: None, version: 3 });
        assert!(!stored.key_was_unencrypted && stored.lock.key.is_none());
        stored.lock_with(lock(4));
        assert!(stored.key_was_unencrypted, "the key was stored unencrypted in between");

        // If a worker becomes a manager, its new private key is locked from the beginning, and stays locked while the
        // node is a manager.
        let mut stored = StoredIdentity::without_data_keys(next(NodeRole::Worker));
        stored.renew(next(NodeRole::Manager), Some(lock(4)));
        assert!(!stored.key_was_unencrypted && stored.lock == lock(4));
        stored.remove_manager_keys();
        assert!(stored.lock == lock(4), "the node is a manager again, with another Raft ID");
        stored.renew(next(NodeRole::Worker), None);
        stored.remove_manager_keys();
        assert!(stored.lock == IdentityLock::default());
    }

    #[test]
    fn worker_file_has_no_lock_and_no_data_keys() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.pem");
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let lock = IdentityLock { key: Some(UnlockKey::generate(&mut SystemRandom)), version: 9 };
        let identity = issue(&root, 1, 2, NodeRole::Worker);
        let stored = StoredIdentity {
            data_keys: Some(keys(true)),
            lock,
            ..StoredIdentity::without_data_keys(identity)
        };
        save(&path, &stored).unwrap();
        let found = opened(&path);
        assert!(found.data_keys.is_none() && found.lock == IdentityLock::default());
    }

    #[test]
    fn errors_contain_the_file_name_but_no_keys() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.pem");
        let root = RootAuthority::generate(SystemClock.now()).unwrap();
        let (identity, other) =
            (issue(&root, 1, 2, NodeRole::Manager), issue(&root, 1, 3, NodeRole::Manager));
        let mut stored = StoredIdentity::without_data_keys(identity);
        save(&path, &stored).unwrap();
        let (_, whole) = disk::load(&path, KIND).unwrap().unwrap();
        let whole = String::from_utf8(whole).unwrap();
        let other_key = whole.replace(section(&whole, KEY).unwrap(), other.key().to_pem().reveal());
        let foreign = keys(false).current.wrap(1, other.key(), None, &mut SystemRandom);
        let foreign = format!("{whole}# {DATA_KEY}\n{}\n", BASE64.encode(foreign.as_bytes()));
        stored.lock.key = Some(UnlockKey::generate(&mut SystemRandom));
        save(&path, &stored).unwrap();
        let (_, locked) = disk::load(&path, KIND).unwrap().unwrap();
        let locked = String::from_utf8(locked).unwrap();
        #[rustfmt::skip]
        let cases = [ // format, content, expected part of the error
            (2, whole.clone(), "has format 2"),
            (1, String::new(), "has no 'private key'"),
            (1, whole.replace("# root certificate", "# something"), "has no 'root certificate'"),
            (1, other_key, "is for another key"),
            (1, whole.replace("unlock key\n0", "unlock key\nnone"), "is not a number"),
            (1, format!("{whole}# {DATA_KEY}\nnonsense\n"), "does not contain a valid data key"),
            (1, foreign, "does not contain a valid data key"),
            (1, locked.replace(section(&locked, LOCKED_KEY).unwrap(), "nonsense\n"), "does not contain a valid data key"),
            (1, locked.replace("# root certificate", "# something"), "has no 'root certificate'"),
        ];
        for (format, content, part) in cases {
            disk::save(&path, KIND, format, content.as_bytes()).unwrap();
            let error = load(&path).unwrap_err();
            let line = model::error_chain::Report(&error).to_string();
            assert!(
                line.contains("identity.pem") && line.contains(part),
                "'{line}' does not contain '{part}'"
            );
            assert!(!line.contains("BEGIN"), "{line}");
            assert_eq!(error.is_damage(), format == FORMAT, "{line}");
        }
    }
}
