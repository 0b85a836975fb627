//! Files in the state directory of this node, and the content of the node file, which is kept across restarts.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use model::object::{FeatureLevel, LivenessPreset, NodeId};
use model::wire::join::KnownManager;
use serde::{Deserialize, Serialize};
use system::blob::BlobFolder;
use system::disk::{self, DiskError};
use transport::identity_file::{self, IdentityFile};

use super::address::{Interface, NodeAddresses};

const KIND: &str = "node";
/// Format of the whole state directory. New fields and features do not change it.
const FORMAT: u32 = 2;

/// Paths of this node's files in its state directory.
#[derive(Clone, Debug)]
pub struct StateFolder(PathBuf);

impl StateFolder {
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn node_file(&self) -> PathBuf {
        self.0.join("node.json")
    }

    pub fn identity_file(&self) -> PathBuf {
        self.0.join("identity.pem")
    }

    /// Returns the ID of the node whose identity is stored in this directory, even if the identity file is encrypted.
    pub fn node(&self) -> Option<NodeId> {
        match identity_file::load(&self.identity_file()).ok()?? {
            IdentityFile::Open(stored) => Some(stored.identity.node),
            IdentityFile::Locked(locked) => Some(locked.node),
        }
    }

    pub fn raft_folder(&self) -> PathBuf {
        self.0.join("raft")
    }

    /// Returns the large project files of a manager. They are not in the Raft folder, which a recovery replaces.
    pub fn blob_folder(&self) -> BlobFolder {
        BlobFolder::new(self.0.join("blobs"))
    }

    /// Returns the directory with the sockets of the secret providers. Users create this directory.
    pub fn secret_drivers_folder(&self) -> PathBuf {
        self.0.join("secret-drivers")
    }

    /// Returns the directory of the task journal, which contains the tasks of this node and their states.
    pub fn tasks_folder(&self) -> PathBuf {
        self.0.join("tasks")
    }

    /// Returns the directory that contains one directory per process task.
    pub fn processes_folder(&self) -> PathBuf {
        self.0.join("processes")
    }

    /// Returns the folder with the project files of tasks. Changed files are data, so they remain if the node leaves.
    pub fn projects_folder(&self) -> PathBuf {
        self.0.join("projects")
    }

    /// Returns the directory of the audit log. The audit log stays on disk when the node leaves its cluster.
    pub fn audit_folder(&self) -> PathBuf {
        self.0.join("audit")
    }

    pub fn lock_file(&self) -> PathBuf {
        self.0.join("lock")
    }

    /// Returns the path of a file or directory which shows that this node belongs to a cluster, or `None` if there is
    /// none. If `node.json` is missing, the daemon uses this to distinguish a lost file from a node that has no
    /// cluster.
    pub fn find_cluster_file(&self) -> io::Result<Option<PathBuf>> {
        let identity = self.identity_file();
        if identity.try_exists()? {
            return Ok(Some(identity));
        }
        for folder in [self.raft_folder(), self.tasks_folder(), self.processes_folder()] {
            match folder.read_dir().map(|mut entries| entries.next().is_some()) {
                Ok(true) => return Ok(Some(folder)),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// Membership of this node in a cluster, as stored in `node.json`. Unknown fields are ignored, because a newer version
/// can have written the file before a downgrade.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// The highest feature level that this node has used. Its files can contain data of this level.
    pub level: FeatureLevel,
    pub listen: SocketAddr,
    pub advertise: SocketAddr,
    /// Usable addresses of the machine at the last start. If one of the node's addresses is missing at the next start,
    /// they distinguish its replacement from the address of another network.
    pub machine_addresses: Vec<Interface>,
    /// Last gossip generation that this node has used. The next start uses a higher one.
    pub generation: u64,
    /// Raft ID of this node, or `None` if the node is not a member of the Raft group.
    pub raft_id: Option<u64>,
    /// `true` if the node's disk was restored from an older copy, so that entries of the Raft log are missing that this
    /// node had acknowledged. The node must then never use its previous Raft ID again.
    pub raft_reverted: bool,
    /// Managers that the leader has last reported. The node contacts them after a restart.
    pub managers: Vec<KnownManager>,
    pub liveness: LivenessPreset,
    /// The nodes that were removed last, oldest first. After a restart, they are rejected even if no manager responds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_nodes: Vec<NodeId>,
    /// Set while `init`, `join`, `restore` or `leave` creates or deletes the files of this node. If the daemon is
    /// interrupted at this time, the next start deletes the files. Otherwise, a start never deletes them: if only some
    /// of the files exist, it reports an error.
    pub delete_at_start: bool,
}

impl NodeFile {
    pub fn new(addresses: NodeAddresses, liveness: LivenessPreset) -> Self {
        let NodeAddresses { listen, advertise, of_machine } = addresses;
        Self {
            level: FeatureLevel::FIRST,
            listen,
            advertise,
            machine_addresses: of_machine,
            generation: 0,
            raft_id: None,
            raft_reverted: false,
            managers: Vec::new(),
            liveness,
            removed_nodes: Vec::new(),
            delete_at_start: false,
        }
    }

    pub fn addresses(&self) -> NodeAddresses {
        NodeAddresses {
            listen: self.listen,
            advertise: self.advertise,
            of_machine: self.machine_addresses.clone(),
        }
    }

    pub fn set_addresses(&mut self, addresses: NodeAddresses) {
        let NodeAddresses { listen, advertise, of_machine } = addresses;
        self.listen = listen;
        self.advertise = advertise;
        self.machine_addresses = of_machine;
    }

    pub fn load(folder: &StateFolder) -> Result<Option<Self>, DiskError> {
        let path = folder.node_file();
        let Some((format, content)) = disk::load(&path, KIND)? else { return Ok(None) };
        if format != FORMAT {
            let reason =
                format!("format {format} is not known to this version of swarm, which reads {FORMAT}");
            return Err(DiskError::Damaged { path, reason });
        }
        match serde_json::from_slice(&content) {
            Ok(file) => Ok(Some(file)),
            Err(error) => Err(DiskError::Damaged { path, reason: error.to_string() }),
        }
    }

    /// Returns an error if this program does not support the format or the feature level of the node's files. Reads only
    /// the level, because a newer version can have changed the rest of the file. `load` reports all other problems.
    pub fn check_version(folder: &StateFolder) -> anyhow::Result<()> {
        #[derive(Deserialize)]
        struct UsedLevel {
            level: FeatureLevel,
        }
        let Ok(Some((format, content))) = disk::load(&folder.node_file(), KIND) else { return Ok(()) };
        let advice = "Install the version that has written it. To keep this version instead, run `swarm leave --force` \
                      with the other one, and then join or restore a cluster";
        anyhow::ensure!(
            format == FORMAT,
            "it has format {format}, but this version of swarm reads {FORMAT}. {advice}"
        );
        let level =
            serde_json::from_slice(&content).map_or(FeatureLevel::FIRST, |used: UsedLevel| used.level);
        let level_max = model::program::level_max();
        anyhow::ensure!(
            level <= level_max,
            "it has feature level {level}, but this version of swarm only supports level {level_max}. {advice}"
        );
        Ok(())
    }

    pub fn save(&self, folder: &StateFolder) -> Result<(), DiskError> {
        let content = serde_json::to_vec_pretty(self).expect("plain data can be serialized");
        disk::save(&folder.node_file(), KIND, FORMAT, &content)
    }
}
