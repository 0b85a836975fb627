//! The commands in process tasks that this node remembers, from the request to create them until a few minutes after
//! their end.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use model::engine_api::exec::ExecCreateRequest;
use model::object::TaskId;
use model::random::{Random, SystemRandom};
use model::time::Monotonic;
use system::process_tasks::ResizeTerminal;

use super::exec_id;
use crate::http::error::ApiError;

// Limits for requests about tasks that run as processes, such as `docker exec`.

/// Maximum number of commands in process tasks that a node remembers: running commands, and ended ones, so that clients
/// can read their exit codes. At the limit, new commands are rejected.
const PROCESS_EXECS_MAX: usize = 1_024;
/// How long a command in a process task is remembered after its end, or if it is never started.
const PROCESS_EXEC_KEPT_TIME: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct ExecTable(Mutex<BTreeMap<String, ExecEntry>>);

#[derive(Clone)]
pub struct ExecEntry {
    pub request: ExecCreateRequest,
    pub state: ExecState,
    /// Time of the last change of `state`.
    changed_at: Monotonic,
}

#[derive(Clone)]
pub enum ExecState {
    Created,
    Starting,
    Running { pid: u32, resize: Option<ResizeTerminal> },
    Ended { code: i64 },
}

impl ExecTable {
    /// Adds a command and returns its ID. Fails if the table already contains `PROCESS_EXECS_MAX` commands.
    pub fn create(
        &self,
        task: TaskId,
        request: ExecCreateRequest,
        now: Monotonic,
    ) -> Result<String, ApiError> {
        let mut entries = self.entries();
        entries.retain(|_, entry| match entry.state {
            ExecState::Running { .. } => true,
            // If the request to start a command is cancelled, the command stays in the state `Starting`. Such commands
            // must therefore expire, too.
            ExecState::Created | ExecState::Starting | ExecState::Ended { .. } => {
                now.since(entry.changed_at) < PROCESS_EXEC_KEPT_TIME
            }
        });
        if entries.len() >= PROCESS_EXECS_MAX {
            return Err(ApiError::unavailable(format!(
                "too many commands in process tasks: at most {PROCESS_EXECS_MAX} can run on a node. Try again in a few minutes"
            )));
        }
        let random = u128::from(SystemRandom.next_u64()) << 64 | u128::from(SystemRandom.next_u64());
        let id = exec_id::new(random, task);
        entries.insert(id.clone(), ExecEntry { request, state: ExecState::Created, changed_at: now });
        Ok(id)
    }

    pub fn get(&self, id: &str) -> Result<ExecEntry, ApiError> {
        self.entries().get(id).cloned().ok_or_else(|| unknown(id))
    }

    /// Marks a command as starting, and returns the request that created it. Fails if the command was already started.
    pub fn begin(&self, id: &str, now: Monotonic) -> Result<ExecCreateRequest, ApiError> {
        let mut entries = self.entries();
        let entry = entries.get_mut(id).ok_or_else(|| unknown(id))?;
        if !matches!(entry.state, ExecState::Created) {
            return Err(ApiError::conflict(format!("exec command {id} was already started")));
        }
        entry.state = ExecState::Starting;
        entry.changed_at = now;
        Ok(entry.request.clone())
    }

    pub fn set_state(&self, id: &str, state: ExecState, now: Monotonic) {
        if let Some(entry) = self.entries().get_mut(id) {
            entry.state = state;
            entry.changed_at = now;
        }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, ExecEntry>> {
        self.0.lock().expect("no holder panics")
    }
}

fn unknown(id: &str) -> ApiError {
    ApiError::not_found(format!("No such exec instance: {id}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_starts_once_and_is_forgotten_after_its_end() {
        let (table, start) = (ExecTable::default(), Monotonic::default());
        let create = |now| table.create(TaskId(7), ExecCreateRequest::default(), now).expect("there is room");
        let (id, running, cancelled) = (create(start), create(start), create(start));
        assert!([&id, &running, &cancelled].into_iter().all(|id| table.begin(id, start).is_ok()));
        table.set_state(&running, ExecState::Running { pid: 1, resize: None }, start);
        assert_eq!(table.begin(&id, start).map_err(|error| error.status.as_u16()).err(), Some(409));
        table.set_state(&id, ExecState::Ended { code: 3 }, start);
        create(start);
        assert!(matches!(table.get(&id).expect("remembered").state, ExecState::Ended { code: 3 }));
        create(start.plus(PROCESS_EXEC_KEPT_TIME));
        for id in [&id, &cancelled] {
            assert_eq!(table.get(id).map_err(|error| error.status.as_u16()).err(), Some(404));
        }
        assert!(table.get(&running).is_ok(), "a running command is never forgotten");
    }

    #[test]
    fn the_number_of_commands_is_limited() {
        let table = ExecTable::default();
        let create = || table.create(TaskId(7), ExecCreateRequest::default(), Monotonic::default());
        assert!((0..PROCESS_EXECS_MAX).all(|_| create().is_ok()));
        assert_eq!(create().map_err(|error| error.status.as_u16()).err(), Some(503));
    }
}
