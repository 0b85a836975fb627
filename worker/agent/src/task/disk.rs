//! The task journal: preserves assignments and task states when the daemon restarts. It is one file in the agent's
//! directory.
//!
//! A lost journal only costs information: in the next session, the managers send all assignments again, and the
//! runtimes report which tasks exist. Registry credentials are never written, so a task that still has to pull its
//! image waits for that session. The journal is encrypted, because environment variables and labels must not be
//! readable for someone who finds the disk of a locked manager.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use model::identity::{DataKey, LocalRecordCipher};
use model::object::{TaskId, TaskStatus};
use model::wire::assignment::{AssignedSpec, AssignedTask};
use model::wire::codec;
use serde::{Deserialize, Serialize};
use system::disk::DiskError;
use system::journal::{Journal, JournalDamage};
use tracing::warn;
use zeroize::Zeroizing;

use crate::task::assigned::AssignedSpecKey;
use crate::task::next_step::TaskStopReason;

const KIND: &str = "tasks";
const FORMAT: u32 = 1;

/// Name of the journal file in the agent's directory.
pub const TASK_JOURNAL_FILE: &str = "tasks.journal";

/// One change of the known tasks and specs, as a journal record.
#[derive(Debug, Serialize, Deserialize)]
pub enum TaskRecord {
    Spec(Box<StoredSpec>),
    Task(Box<StoredTask>),
    Forgotten(TaskId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSpec {
    pub spec: Arc<AssignedSpec>,
    /// `true` if tasks with this spec need registry credentials to pull their image. The journal does not contain
    /// credentials, so such a task waits until the managers have sent them again.
    pub is_incomplete: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTask {
    pub assigned: AssignedTask,
    pub status: TaskStatus,
    pub stopping: Option<TaskStopReason>,
    /// The managers no longer assign the task to this node, but it is not removed completely yet.
    pub is_leaving: bool,
}

/// The tasks and specs that were in the journal when the daemon stopped.
#[derive(Debug, Default)]
pub struct RestoredTasks {
    pub tasks: BTreeMap<TaskId, StoredTask>,
    pub specs: BTreeMap<AssignedSpecKey, StoredSpec>,
}

#[derive(Debug)]
pub struct TaskJournal {
    journal: Journal,
    sealer: LocalRecordCipher,
}

impl TaskJournal {
    pub fn open(folder: &Path, key: &DataKey) -> Result<(Self, RestoredTasks), DiskError> {
        let path = folder.join(TASK_JOURNAL_FILE);
        let sealer = LocalRecordCipher::new(key, KIND);
        let (journal, found) = Journal::open(&path, KIND, FORMAT)?;
        if let Some(JournalDamage { reason, set_aside }) = found.damage {
            let file = path.display();
            let kept_as = set_aside.display();
            let records = found.records.len();
            warn!(%file, reason, %kept_as, records, "task journal damaged, continuing with its intact records");
        }
        let mut restored = RestoredTasks::default();
        for record in &found.records {
            let skipped = match sealer.decrypt(record) {
                Err(error) => error.to_string(),
                Ok(record) => match codec::decode(&record) {
                    Ok(record) => {
                        restored.add(record);
                        continue;
                    }
                    Err(error) => error.to_string(),
                },
            };
            warn!(file = %path.display(), reason = skipped, "skipped an unreadable task journal record");
        }
        restored.remove_unusable();
        Ok((Self { journal, sealer }, restored))
    }

    /// Appends records to the journal. They are on disk when this method returns. Blocks the thread.
    pub fn append(&mut self, records: &[TaskRecord]) -> Result<(), DiskError> {
        self.journal.append(&self.encode(records))
    }

    pub fn is_worth_replacing(&self) -> bool {
        self.journal.is_mostly_outdated()
    }

    /// Replaces all records of the journal with `records`. Blocks the thread.
    pub fn replace(&mut self, records: &[TaskRecord]) -> Result<(), DiskError> {
        self.journal.replace(&self.encode(records))
    }

    /// Encrypts the records. Specs are written twice, because all tasks of a spec would be lost with a damaged spec
    /// record.
    fn encode(&self, records: &[TaskRecord]) -> Vec<Vec<u8>> {
        let seal = |record| self.sealer.encrypt(&Zeroizing::new(codec::encode(record)));
        let specs = records.iter().filter(|record| matches!(record, TaskRecord::Spec(_)));
        records.iter().chain(specs).map(seal).collect()
    }
}

impl StoredSpec {
    pub fn new(spec: &Arc<AssignedSpec>, is_incomplete: bool) -> Self {
        if spec.task.registry_auth.is_none() {
            return Self { spec: spec.clone(), is_incomplete };
        }
        let mut bare = AssignedSpec::clone(spec);
        Arc::make_mut(&mut bare.task).registry_auth = None;
        Self { spec: Arc::new(bare), is_incomplete: true }
    }

    pub fn key(&self) -> AssignedSpecKey {
        (self.spec.service, self.spec.number)
    }
}

impl RestoredTasks {
    fn add(&mut self, record: TaskRecord) {
        match record {
            TaskRecord::Spec(spec) => drop(self.specs.insert(spec.key(), *spec)),
            TaskRecord::Task(task) => drop(self.tasks.insert(task.assigned.id, *task)),
            TaskRecord::Forgotten(task) => drop(self.tasks.remove(&task)),
        }
    }

    /// Removes tasks whose spec is missing, and specs that no task uses.
    fn remove_unusable(&mut self) {
        let key = |task: &StoredTask| (task.assigned.service, task.assigned.spec);
        self.tasks.retain(|id, task| {
            let known = self.specs.contains_key(&key(task));
            if !known {
                warn!(task.id = %id, "dropped a task without a spec from the journal");
            }
            known
        });
        let tasks = &self.tasks;
        self.specs.retain(|spec, _| tasks.values().any(|task| key(task) == *spec));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::sensitive::Sensitive;
    use model::object::{ServiceId, TaskSlot, TaskSpec, TaskState};
    use model::random::SeededRandom;

    fn key() -> DataKey {
        DataKey::generate(&mut SeededRandom::new(1, "local key"))
    }

    fn spec(auth: Option<&str>) -> Arc<AssignedSpec> {
        let registry_auth = auth.map(|text| Sensitive::new(text.into()));
        Arc::new(AssignedSpec {
            service: ServiceId(1),
            number: 3,
            service_name: "web".into(),
            service_labels: Default::default(),
            task: Arc::new(TaskSpec { registry_auth, ..TaskSpec::default() }),
            ports: Vec::new(),
            networks: Vec::new(),
        })
    }

    fn task(id: u128, state: TaskState) -> StoredTask {
        StoredTask {
            assigned: AssignedTask {
                id: TaskId(id),
                service: ServiceId(1),
                slot: TaskSlot::Number(1),
                spec: 3,
                desired: TaskState::Running,
                granted: None,
                job_iteration: None,
                group: None,
                sandbox: None,
                data: Vec::new(),
            },
            status: TaskStatus { state, ..TaskStatus::default() },
            stopping: Some(TaskStopReason::Unhealthy { reason: "503".into() }),
            is_leaving: true,
        }
    }

    fn record(task: StoredTask) -> TaskRecord {
        TaskRecord::Task(Box::new(task))
    }

    #[test]
    fn newest_record_of_each_task_is_restored() {
        let folder = tempfile::tempdir().unwrap();
        let (mut disk, restored) = TaskJournal::open(folder.path(), &key()).unwrap();
        assert!(restored.tasks.is_empty());
        let spec = TaskRecord::Spec(Box::new(StoredSpec::new(&spec(None), false)));
        disk.append(&[spec, record(task(1, TaskState::Accepted)), record(task(2, TaskState::Ready))])
            .unwrap();
        disk.append(&[record(task(1, TaskState::Running)), TaskRecord::Forgotten(TaskId(2))]).unwrap();
        drop(disk);
        let (_, restored) = TaskJournal::open(folder.path(), &key()).unwrap();
        assert_eq!(restored.tasks, BTreeMap::from([(TaskId(1), task(1, TaskState::Running))]));
        assert_eq!(restored.specs.len(), 1);
    }

    #[test]
    fn credentials_stay_in_memory() {
        let folder = tempfile::tempdir().unwrap();
        let (mut disk, _) = TaskJournal::open(folder.path(), &key()).unwrap();
        let stored = StoredSpec::new(&spec(Some("hunter2hunter2")), false);
        disk.append(&[TaskRecord::Spec(Box::new(stored)), record(task(1, TaskState::Ready))]).unwrap();
        let bytes = std::fs::read(folder.path().join(TASK_JOURNAL_FILE)).unwrap();
        assert!(!bytes.windows(8).any(|window| window == b"hunter2h"));
        let (_, restored) = TaskJournal::open(folder.path(), &key()).unwrap();
        let spec = &restored.specs[&(ServiceId(1), 3)];
        assert!(spec.is_incomplete && spec.spec.task.registry_auth.is_none());
    }

    #[test]
    fn journal_is_encrypted_with_the_key_of_the_node() {
        let folder = tempfile::tempdir().unwrap();
        let (mut disk, _) = TaskJournal::open(folder.path(), &key()).unwrap();
        let mut stored = StoredSpec::new(&spec(None), false);
        Arc::make_mut(&mut stored.spec).service_name = "a-name-that-is-nobodys-business".into();
        disk.append(&[TaskRecord::Spec(Box::new(stored)), record(task(1, TaskState::Running))]).unwrap();
        let bytes = std::fs::read(folder.path().join(TASK_JOURNAL_FILE)).unwrap();
        assert!(!bytes.windows(8).any(|window| window == b"a-name-t"));
        let other = DataKey::generate(&mut SeededRandom::new(2, "local key"));
        let (_, restored) = TaskJournal::open(folder.path(), &other).unwrap();
        assert!(restored.tasks.is_empty() && restored.specs.is_empty());
    }

    #[test]
    fn damage_at_any_byte_costs_one_task_at_most() {
        let folder = tempfile::tempdir().unwrap();
        let (mut disk, _) = TaskJournal::open(folder.path(), &key()).unwrap();
        let path = folder.path().join(TASK_JOURNAL_FILE);
        let spec = TaskRecord::Spec(Box::new(StoredSpec::new(&spec(None), false)));
        disk.append(&[spec, record(task(1, TaskState::Running)), record(task(2, TaskState::Running))])
            .unwrap();
        let whole = std::fs::read(&path).unwrap();
        for at in (0..whole.len()).step_by(3) {
            let mut bytes = whole.clone();
            bytes[at] ^= 0x55;
            std::fs::write(&path, &bytes).unwrap();
            let (_, restored) = TaskJournal::open(folder.path(), &key()).unwrap();
            assert!(!restored.tasks.is_empty(), "byte {at} of {}", whole.len());
        }
    }
}
