//! Contexts on disk: the contexts of `swarm`, in Docker's directory layout, and Docker's own contexts, which are only
//! read.
//!
//! `contexts/meta/<SHA-256 of the name>/meta.json` describes a context. `contexts/tls/<SHA-256 of the name>/docker/`
//! contains ca.pem, cert.pem and key.pem. The contexts of `swarm` are in `$SWARM_CONFIG`, `$XDG_CONFIG_HOME/swarm` or
//! `~/.config/swarm`: the first one that is set.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use model::engine_api::program::ManagerList;
use model::identity::token::{root_digest, to_hex};
use serde::{Deserialize, Serialize};

use super::DEFAULT;
use super::access_line::ACCESS_VARIABLE;
use super::endpoint::{DaemonAddress, TlsFiles};
use super::machines::KnownMachines;
use super::ssh::SshAddress;
use crate::exit::{CommandFailure, ExitReason};

/// Maximum size of one file of a CLI context.
const CONTEXT_FILE_BYTES_MAX: u64 = 1 << 20;

/// Content of a context's `meta.json`, in Docker's format. Fields that only Docker uses are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContextMetadata {
    pub name: String,
    pub metadata: ContextDescription,
    pub endpoints: BTreeMap<String, EndpointMeta>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ContextDescription {
    pub description: String,
    #[serde(flatten)]
    pub known: KnownMachines,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointMeta {
    pub host: String,
    #[serde(rename = "SkipTLSVerify")]
    pub skip_tls_verify: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContextSettings {
    current_context: String,
}

const ENDPOINT: &str = "docker";

/// A context that exists on disk, with its metadata and location.
#[derive(Clone, Debug)]
pub struct StoredContext {
    pub meta: ContextMetadata,
    /// `true` if the context belongs to Docker. `swarm` does not change such a context.
    pub belongs_to_docker: bool,
    folder: PathBuf,
}

impl StoredContext {
    pub fn host(&self) -> &str {
        self.meta.endpoints.get(ENDPOINT).map_or("", |endpoint| &endpoint.host)
    }

    pub fn machines(&self) -> KnownMachines {
        let known = &self.meta.metadata.known;
        if known.machines.is_empty() { KnownMachines::at([self.host().into()]) } else { known.clone() }
    }

    pub fn tls_folder(&self) -> PathBuf {
        self.folder.join("tls").join(context_dir_name(&self.meta.name)).join(ENDPOINT)
    }

    pub fn tls_files(&self) -> TlsFiles {
        TlsFiles::in_folder(&self.tls_folder())
    }

    pub fn meta_folder(&self) -> PathBuf {
        self.folder.join("meta").join(context_dir_name(&self.meta.name))
    }
}

/// Contents of the certificate and key files to store in a new context.
#[derive(Clone, Debug, Default)]
pub struct TlsContent {
    pub ca: Option<String>,
    pub certificate: Option<String>,
    pub key: Option<String>,
}

pub struct ContextStore {
    own_folder: PathBuf,
    docker_folder: Option<PathBuf>,
}

/// Returns the directory with the current user's settings for `swarm`.
pub fn config_dir() -> PathBuf {
    let set = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    set("SWARM_CONFIG")
        .or_else(|| Some(set("XDG_CONFIG_HOME")?.join("swarm")))
        .or_else(|| Some(set("HOME")?.join(".config/swarm")))
        .unwrap_or_else(|| "/etc/swarm".into())
}

impl ContextStore {
    pub fn of_this_user() -> Self {
        let set = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let dockers = set("DOCKER_CONFIG").or_else(|| Some(set("HOME")?.join(".docker")));
        Self { own_folder: config_dir(), docker_folder: dockers.map(|folder| folder.join("contexts")) }
    }

    /// Returns the name of the context selected with `swarm context use`, or `None` for the default context.
    pub fn current(&self) -> anyhow::Result<Option<String>> {
        let path = self.config_file();
        let Some(text) = read(&path)? else { return Ok(None) };
        let config: ContextSettings =
            serde_json::from_str(&text).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(Some(config.current_context).filter(|name| !name.is_empty()))
    }

    pub fn set_current(&self, name: &str) -> anyhow::Result<()> {
        if name != DEFAULT {
            self.find(name)?;
        }
        let current_context = if name == DEFAULT { String::new() } else { name.into() };
        let text = serde_json::to_string_pretty(&ContextSettings { current_context })?;
        write(&self.config_file(), &text)
    }

    /// Finds a context by name. If `swarm` and Docker both have a context of this name, returns the one of `swarm`.
    pub fn find(&self, name: &str) -> anyhow::Result<StoredContext> {
        for (folder, is_dockers) in self.folders() {
            let path = folder.join("meta").join(context_dir_name(name)).join("meta.json");
            if let Some(text) = read(&path)? {
                let meta =
                    serde_json::from_str(&text).with_context(|| format!("cannot read {}", path.display()))?;
                return Ok(StoredContext { meta, belongs_to_docker: is_dockers, folder });
            }
        }
        Err(CommandFailure::new(
            ExitReason::NotFound,
            format!("context \"{name}\" not found: see `swarm context ls`"),
        )
        .into())
    }

    /// Returns all contexts that can be read, sorted by name. Damaged contexts are omitted here, and `find` reports why
    /// they cannot be read.
    pub fn all(&self) -> Vec<StoredContext> {
        let mut found: BTreeMap<String, StoredContext> = BTreeMap::new();
        for (folder, is_dockers) in self.folders() {
            for entry in std::fs::read_dir(folder.join("meta")).into_iter().flatten().flatten() {
                let text = read(&entry.path().join("meta.json")).ok().flatten();
                let Some(meta) = text.and_then(|text| serde_json::from_str::<ContextMetadata>(&text).ok())
                else {
                    continue;
                };
                let next = StoredContext { meta, belongs_to_docker: is_dockers, folder: folder.clone() };
                found.entry(next.meta.name.clone()).or_insert(next);
            }
        }
        found.into_values().collect()
    }

    pub fn create(&self, name: &str, description: &str, host: &str, tls: &TlsContent) -> anyhow::Result<()> {
        check_name(name)?;
        let folder = self.own_folder.join("contexts");
        let found = StoredContext {
            meta: ContextMetadata {
                name: name.into(),
                metadata: ContextDescription {
                    description: description.into(),
                    known: KnownMachines::default(),
                },
                endpoints: [(ENDPOINT.into(), EndpointMeta { host: host.into(), skip_tls_verify: false })]
                    .into(),
            },
            belongs_to_docker: false,
            folder,
        };
        if found.meta_folder().exists() {
            return Err(CommandFailure::new(
                ExitReason::Conflict,
                format!("context \"{name}\" already exists"),
            )
            .into());
        }
        let files = [("ca.pem", &tls.ca), ("cert.pem", &tls.certificate), ("key.pem", &tls.key)];
        for (file, content) in files {
            if let Some(content) = content {
                write(&found.tls_folder().join(file), content)?;
            }
        }
        write(&found.meta_folder().join("meta.json"), &serde_json::to_string(&found.meta)?)
    }

    pub fn update_machines(&self, name: &str, change: impl FnOnce(&mut KnownMachines)) -> anyhow::Result<()> {
        let lock = std::fs::File::open(&self.own_folder)?;
        lock.lock()?;
        let mut found = self.find(name)?;
        let mut known = found.machines();
        change(&mut known);
        if found.belongs_to_docker || known == found.machines() {
            return Ok(());
        }
        if let Some(first) = known.managers().first() {
            found.meta.endpoints.entry(ENDPOINT.into()).or_default().host = (*first).into();
        }
        found.meta.metadata.known = known;
        write(&found.meta_folder().join("meta.json"), &serde_json::to_string(&found.meta)?)
    }

    /// Selects the SSH context of the cluster that has sent `list`, and returns its name. A new context is named after the host.
    /// An existing context stays unchanged, because any worker can send a list with the ID of its cluster.
    pub fn use_cluster(&self, address: &SshAddress, list: &ManagerList) -> anyhow::Result<String> {
        let is_same = |found: &StoredContext| {
            found.meta.metadata.known.cluster_id == list.cluster_id && found.host().starts_with("ssh://")
        };
        let name = match self.all().into_iter().find(is_same) {
            Some(found) => found.meta.name,
            None => {
                let name = self.free_name(&address.host);
                self.create(&name, "", &address.to_string(), &TlsContent::default())?;
                self.update_machines(&name, |known| known.learn(&DaemonAddress::Ssh(address.clone()), list))?;
                name
            }
        };
        self.set_current(&name)?;
        Ok(name)
    }

    /// Like `use_cluster`, but replaces the lost machines in the existing context. The key of the backup has proven the origin
    /// of the cluster.
    pub fn use_restored_cluster(&self, address: &SshAddress, list: &ManagerList) -> anyhow::Result<String> {
        let name = self.use_cluster(address, list)?;
        if self.find(&name)?.host() != address.to_string() {
            self.remove(&name, true)?;
            self.create(&name, "", &address.to_string(), &TlsContent::default())?;
            self.set_current(&name)?;
        }
        self.update_machines(&name, |known| {
            *known = KnownMachines::default();
            known.learn(&DaemonAddress::Ssh(address.clone()), list)
        })?;
        Ok(name)
    }

    fn free_name(&self, wanted: &str) -> String {
        let base = if check_name(wanted).is_ok() { wanted } else { "cluster" };
        let mut names = [base.into()].into_iter().chain((2_u32..).map(|number| format!("{base}-{number}")));
        names.find(|name| self.find(name).is_err()).expect("there are fewer contexts than numbers")
    }

    pub fn remove(&self, name: &str, force: bool) -> anyhow::Result<()> {
        if name == DEFAULT {
            return Err(CommandFailure::usage("context \"default\" cannot be removed").into());
        }
        let found = match self.find(name) {
            Err(_) if force => return Ok(()),
            found => found?,
        };
        if found.belongs_to_docker {
            let text =
                format!("context \"{name}\" belongs to Docker: remove it with `docker context rm {name}`");
            return Err(CommandFailure::usage(text).into());
        }
        if self.current()?.as_deref() == Some(name) {
            if !force {
                let text = format!(
                    "context \"{name}\" is in use: select another context first, or remove this one with --force"
                );
                return Err(CommandFailure::new(ExitReason::Conflict, text).into());
            }
            self.set_current(DEFAULT)?;
        }
        let tls = found.tls_folder();
        for folder in [tls.parent().unwrap_or(&tls), &found.meta_folder()] {
            match std::fs::remove_dir_all(folder) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error).with_context(|| format!("cannot remove {}", folder.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn config_file(&self) -> PathBuf {
        self.own_folder.join("config.json")
    }

    fn folders(&self) -> Vec<(PathBuf, bool)> {
        let ours = (self.own_folder.join("contexts"), false);
        std::iter::once(ours).chain(self.docker_folder.clone().map(|folder| (folder, true))).collect()
    }
}

/// Returns the name of a context's directory. Docker defines it as the SHA-256 digest of the context's name.
fn context_dir_name(name: &str) -> String {
    to_hex(&root_digest(name))
}

fn check_name(name: &str) -> anyhow::Result<()> {
    let letter = |byte: u8| byte.is_ascii_alphanumeric();
    let good = name.bytes().next().is_some_and(letter)
        && name.len() > 1
        && name.bytes().all(|byte| letter(byte) || b"_.+-".contains(&byte));
    if name == DEFAULT || name == ACCESS_VARIABLE {
        return Err(
            CommandFailure::usage(format!("\"{name}\" is reserved for the predefined context")).into()
        );
    }
    if !good {
        let text = format!(
            "context name \"{name}\" is invalid, names are validated against regexp \"^[a-zA-Z0-9][a-zA-Z0-9_.+-]+$\""
        );
        return Err(CommandFailure::usage(text).into());
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.len() > CONTEXT_FILE_BYTES_MAX => {
            anyhow::bail!("{} is larger than {CONTEXT_FILE_BYTES_MAX} bytes", path.display())
        }
        Ok(_) => std::fs::read_to_string(path).map(Some).with_context(|| format!("read {}", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
    }
}

/// Writes a file atomically, with access for the current user only.
pub fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    let next = path.with_extension("new");
    let write = || {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let mut file =
            std::fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&next)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&next, path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(folder: &Path) -> ContextStore {
        ContextStore { own_folder: folder.join("swarm"), docker_folder: Some(folder.join("docker/contexts")) }
    }

    fn content() -> TlsContent {
        TlsContent { ca: Some("CA".into()), certificate: Some("CERT".into()), key: Some("KEY".into()) }
    }

    #[test]
    fn context_can_be_created_selected_and_removed() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(folder.path());
        store.create("prod", "the real one", "tcp://m1:2376", &content()).expect("create a context");
        let found = store.find("prod").expect("find the context");
        assert_eq!((found.host(), found.belongs_to_docker), ("tcp://m1:2376", false));
        let key = found.tls_folder().join("key.pem");
        assert_eq!(std::fs::read_to_string(&key).expect("read the key"), "KEY");
        assert_eq!(key.metadata().expect("the key exists").permissions().mode() & 0o777, 0o600);
        assert_eq!(store.current().expect("read"), None);
        store.set_current("prod").expect("select the context");
        assert_eq!(store.current().expect("read").as_deref(), Some("prod"));
        assert!(store.create("prod", "", "tcp://m2", &content()).is_err(), "the context exists already");
        assert!(store.remove("prod", false).is_err(), "the context is in use");
        store.remove("prod", true).expect("removed");
        assert!(store.find("prod").is_err() && !key.exists() && store.current().expect("read").is_none());
        assert!(store.set_current("prod").is_err());
        for wrong in ["", "x", "-x", "a b", "a/b", "default"] {
            assert!(store.create(wrong, "", "tcp://m1", &content()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn docker_contexts_are_read_only() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = store(folder.path());
        // Creates a context as Docker does. The directory is named after the SHA-256 digest of `lab-1`.
        let key = "meta/".to_owned() + &context_dir_name("lab-1");
        assert_eq!(
            super::context_dir_name("default"),
            "37a8eec1ce19687d132fe29051dca629d164e2c4958ba141d5f4133a33f0688f"
        );
        let meta = r#"{"Name":"lab-1","Metadata":{"Description":"d","otel":1},"Endpoints":{"docker":{"Host":"tcp://m9:2376","SkipTLSVerify":false}}}"#;
        write(&folder.path().join("docker/contexts").join(key).join("meta.json"), meta)
            .expect("write the metadata");
        let found = store.find("lab-1").expect("find Docker's context");
        assert_eq!((found.host(), found.belongs_to_docker), ("tcp://m9:2376", true));
        assert!(found.tls_folder().starts_with(folder.path().join("docker/contexts/tls")));
        assert!(store.remove("lab-1", true).is_err());
        store
            .create("lab-1", "", "tcp://m1:2376", &content())
            .expect("a swarm context can have the same name as Docker's");
        assert_eq!(store.find("lab-1").expect("find the swarm context").host(), "tcp://m1:2376");
        assert_eq!(store.all().len(), 1);
    }

    #[test]
    fn machine_that_reports_a_known_cluster_does_not_enter_its_context() {
        let folder = tempfile::tempdir().unwrap();
        let store = store(folder.path());
        let list = ManagerList {
            cluster_id: "c".into(),
            node_id: "1".into(),
            has_leader: true,
            addresses: [].into(),
        };
        for host in ["ssh://manager", "ssh://worker"] {
            let name = store.use_cluster(&host.parse().unwrap(), &list).unwrap();
            assert_eq!(store.find(&name).unwrap().machines().managers(), ["ssh://manager"]);
        }
    }
}
