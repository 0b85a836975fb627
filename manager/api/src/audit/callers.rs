//! Divides the records into logs with separate size limits, so that a caller can only displace its own records.
//!
//! Only an identity to which an admin has given access gets its own logs. Otherwise, a stranger could fill the disk.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use model::engine_api::access::{AuditAnswer, AuditOutcome, AuditRecord};

use super::AuditError;
use super::file::{self, AuditFiles};
use super::select::{AuditFilter, merged};

/// Size at which the log of local users starts a new file.
const LOCAL_FILE_BYTES_MAX: u64 = 8 << 20;
/// Size at which the audit log of callers other than local users starts a new file.
const REMOTE_FILE_BYTES_MAX: u64 = 1 << 20;

pub struct CallerLogs {
    folder: PathBuf,
    /// Users of the local socket share a log, because they have root access to its files anyway.
    local: AuditFiles,
    /// The logs of remote callers. Each sync closes them, which limits the number of open files.
    remote: BTreeMap<String, AuditFiles>,
}

impl CallerLogs {
    pub fn open(folder: &Path) -> Result<Self, AuditError> {
        fs::create_dir_all(folder)
            .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o700)))
            .map_err(|source| AuditError { action: "open", path: folder.into(), source })?;
        let local = AuditFiles::open(&folder.join("audit"), LOCAL_FILE_BYTES_MAX)?;
        Ok(Self { folder: folder.into(), local, remote: BTreeMap::new() })
    }

    pub fn append(&mut self, record: AuditRecord) -> Result<(), AuditError> {
        if record.who.kind == "user" {
            return self.local.append(record);
        }
        match self.remote.entry(log_name(&record)) {
            Entry::Occupied(open) => open.into_mut().append(record),
            Entry::Vacant(closed) => {
                let files = AuditFiles::open(&self.folder.join(closed.key()), REMOTE_FILE_BYTES_MAX)?;
                closed.insert(files).append(record)
            }
        }
    }

    pub fn sync(&mut self) -> Result<(), AuditError> {
        let remote = std::mem::take(&mut self.remote).into_values();
        remote.map(|mut files| files.sync()).fold(self.local.sync(), Result::and)
    }
}

/// Returns the newest records of all logs that match `selection`, oldest first.
pub fn read(folder: &Path, selection: &AuditFilter) -> AuditAnswer {
    let mut all = AuditAnswer::default();
    match list_logs(folder) {
        Ok(logs) => {
            for log in logs {
                all = merged(vec![all, file::read(&log, selection)], selection.limit);
            }
        }
        Err(error) => all.missing.push(format!("{}: {error}", folder.display())),
    }
    all
}

fn list_logs(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    // Older files have their number as a second extension.
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path().with_extension("").with_extension(""))).collect()
}

/// The name contains the outcome, so that failed requests do not displace the changes of the same caller.
fn log_name(AuditRecord { who, outcome, .. }: &AuditRecord) -> String {
    let identity = match who.role {
        // A node can claim any role for a task. The name is verified: it contains the node and the stack of the task.
        Some(_) if *outcome == AuditOutcome::Refused => format!("{} {}", who.serial, who.name),
        Some(role) => format!("{} {role} {}", who.serial, who.name),
        None => who.serial.clone(),
    };
    let hash = digest(&SHA256, identity.as_bytes());
    let start = u128::from_be_bytes(*hash.as_ref().first_chunk().expect("the hash is longer"));
    format!("{}-{start:032x}-{outcome}", who.kind)
}

#[cfg(test)]
mod tests {
    use model::engine_api::access::AuditWho;
    use model::object::AccessRole;

    use super::*;

    fn record(kind: &str, serial: &str, outcome: AuditOutcome) -> AuditRecord {
        let who = AuditWho {
            kind: kind.into(),
            serial: serial.into(),
            role: Some(AccessRole::Operator),
            ..AuditWho::default()
        };
        AuditRecord { who, outcome, ..AuditRecord::default() }
    }

    #[test]
    fn client_only_displaces_its_own_records_with_the_same_outcome() {
        let folder = tempfile::tempdir().unwrap();
        let mut logs = CallerLogs::open(folder.path()).unwrap();
        let flood = record("client", "1", AuditOutcome::Done);
        let others = [
            record("user", "", AuditOutcome::Done),
            record("client", "2", AuditOutcome::Done),
            record("client", "1", AuditOutcome::Failed),
        ];
        for record in others.iter().chain([&flood]) {
            logs.append(record.clone()).unwrap();
        }
        logs.sync().unwrap();
        for _ in 0..900 {
            logs.append(AuditRecord { path: "x".repeat(10_000), ..flood.clone() }).unwrap();
        }
        let all = read(folder.path(), &AuditFilter { limit: 1_000, ..AuditFilter::default() });
        assert_eq!(all.missing, Vec::<String>::new());
        assert!(others.iter().all(|record| all.records.contains(record)));
        assert!(!all.records.contains(&flood));
    }

    #[test]
    fn only_callers_with_access_get_their_own_log_of_refusals() {
        let log = |name: &str, role| {
            let mut record = record("task", "", AuditOutcome::Refused);
            record.who = AuditWho { name: name.into(), role, ..record.who };
            log_name(&record)
        };
        let [viewer, operator] = [AccessRole::Viewer, AccessRole::Operator].map(Some);
        assert_eq!(log("shop", None), log("bank", None));
        assert_eq!(log("shop", viewer), log("shop", operator));
        assert_ne!(log("shop", viewer), log("bank", viewer));
    }
}
