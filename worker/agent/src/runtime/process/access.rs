//! What clients of the API can do with a running process task: run a command in it, send a signal, list its processes
//! and measure its resources.
//!
//! A command has the environment, the working folder and the limits of the task. The client can choose its user only if
//! the task runs as root. Otherwise, `docker exec --user` would give access to the whole machine, because no container
//! limits what a user of the machine can do.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use model::object::TaskId;
use nix::unistd::Uid;
use system::process_tasks::{CommandSession, ProcessTaskError, TaskCommand, TaskProcess, TaskUsage};

use super::folder::{ProcessLaunch, RunningRecord};
use super::program::{ProcessUser, Program};
use super::setup;
use super::task_state::{self, ProcessTaskState};
use super::user::{self, TaskUser};
use super::{ProcessRuntime, session, signal, supervisor, usage};
use crate::runtime::{RunError, blocking};

/// Default terminal type of commands that run on a terminal, as in Docker. A `TERM` variable in the task's environment
/// overrides this value.
const TERMINAL_TYPE: (&str, &str) = ("TERM", "xterm");

impl From<RunError> for ProcessTaskError {
    fn from(error: RunError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl ProcessRuntime {
    /// Starts a command for a client. See `CommandSession` for how to end it.
    pub async fn start_command(
        &self,
        task: TaskId,
        command: TaskCommand,
    ) -> Result<CommandSession, ProcessTaskError> {
        let (_, launch) = self.running(task).await?;
        let terminal = command.terminal;
        // The lookup of a user can block, for example if the user database is on a server in the network.
        let program =
            blocking(move || Ok(command_program(launch.program, &command, |name| user::find(name, &[]))))
                .await??;
        let folder = self.inner.folder(task);
        let mut session = session::start(&self.inner.supervisor, program, terminal, folder).await?;
        let helper = i32::try_from(session.pid).unwrap_or_default();
        let listed = self.inner.live(task).add_command(helper);
        session.exit = async move {
            let code = session.exit.await;
            drop(listed);
            code
        }
        .boxed();
        Ok(session)
    }

    pub async fn processes(&self, task: TaskId) -> Result<Vec<TaskProcess>, ProcessTaskError> {
        let (running, _) = self.running(task).await?;
        let helpers = self.helpers(task, &running);
        let now = self.inner.clock.now();
        Ok(blocking(move || Ok(usage::processes(&helpers, now))).await?)
    }

    pub async fn usage(&self, task: TaskId) -> Result<TaskUsage, ProcessTaskError> {
        let (running, launch) = self.running(task).await?;
        let helpers = self.helpers(task, &running);
        Ok(blocking(move || Ok(usage::measure(&helpers, &launch.groups))).await?)
    }

    /// Asks the task's supervisor to send a signal to the first process of the task. Only the supervisor knows for
    /// certain that the process still exists.
    pub async fn send_signal(&self, task: TaskId, signal: &str) -> Result<(), ProcessTaskError> {
        let order = supervisor::signal_order(
            signal::parse(signal).map_err(|error| ProcessTaskError::Invalid(format!("{error:#}")))?,
        );
        let folder = self.inner.folder(task);
        let sent = blocking(move || folder.send_order(&order).map_err(task_state::run_error)).await?;
        if sent { Ok(()) } else { Err(ProcessTaskError::NotRunning) }
    }

    async fn running(&self, task: TaskId) -> Result<(RunningRecord, Box<ProcessLaunch>), ProcessTaskError> {
        match self.inner.look(task).await? {
            ProcessTaskState::Running(running, launch) => Ok((running, launch)),
            ProcessTaskState::Absent | ProcessTaskState::Prepared | ProcessTaskState::Ended(_) => {
                Err(ProcessTaskError::NotRunning)
            }
        }
    }

    /// Returns the IDs of the helper processes from which all processes of the task descend: its supervisor, and one
    /// helper for each command of a client.
    fn helpers(&self, task: TaskId, running: &RunningRecord) -> Vec<i32> {
        let commands = Arc::clone(&self.inner.live(task)).commands();
        [running.supervisor.pid].into_iter().chain(commands).collect()
    }
}

/// Returns the program for a command inside a task, based on the program of the task.
fn command_program(
    mut program: Program,
    command: &TaskCommand,
    find_user: impl FnOnce(&str) -> anyhow::Result<TaskUser>,
) -> Result<Program, ProcessTaskError> {
    if command.command.first().is_none_or(String::is_empty) {
        return Err(ProcessTaskError::Invalid("no exec command specified".into()));
    }
    let mut env: BTreeMap<String, String> = program.env.into_iter().collect();
    let own = program.identity.as_ref().map_or_else(|| Uid::effective().as_raw(), |identity| identity.user);
    if command.privileged && own != 0 {
        return Err(ProcessTaskError::Forbidden(
            "a command cannot have more privileges than its task, which does not run as root. Omit --privileged".into(),
        ));
    }
    if !command.user.is_empty() {
        let wanted =
            find_user(&command.user).map_err(|error| ProcessTaskError::Invalid(format!("{error:#}")))?;
        program.identity = permitted_identity(own, program.identity, &wanted).ok_or_else(|| {
            ProcessTaskError::Forbidden(format!(
                "a command cannot run as user '{}', because its task does not run as root. Omit --user",
                command.user
            ))
        })?;
        env.extend([("HOME".into(), wanted.home), ("USER".into(), wanted.name)]);
    }
    if command.terminal.is_some() {
        let (name, value) = TERMINAL_TYPE;
        env.entry(name.into()).or_insert_with(|| value.into());
    }
    let (marker, _) = setup::marker("");
    for entry in &command.env {
        match entry.split_once('=') {
            // A client cannot change this variable, because the node identifies the processes of a task by it.
            Some((name, _)) if name == marker => {}
            Some((name, value)) => drop(env.insert(name.into(), value.into())),
            None if *entry == marker => {}
            None => drop(env.remove(entry)),
        }
    }
    program.env = env.into_iter().collect();
    if !command.folder.is_empty() {
        // The folder that the client requests can be relative to the working folder of the task. If the task's spec
        // sets no working folder, this is the `work` folder that was created for the task.
        program.folder = Some(program.folder.unwrap_or_default().join(PathBuf::from(&command.folder)));
    }
    program.command = command.command.clone();
    Ok(program)
}

/// Returns the identity for a command that a client wants to run as the user `wanted`, or `None` if this is not
/// permitted. If the task runs as root, every user is permitted. Otherwise, only the task's own user is. `own` is the
/// user ID of the task, and `identity` is the identity with which the task was started.
fn permitted_identity(
    own: u32,
    identity: Option<ProcessUser>,
    wanted: &TaskUser,
) -> Option<Option<ProcessUser>> {
    if own == 0 {
        return Some(wanted.identity.clone());
    }
    let names_task_user = match (&identity, &wanted.identity) {
        (Some(identity), Some(wanted)) => identity.user == wanted.user && identity.group == wanted.group,
        (None, None) => true, // both are the user of the daemon
        (Some(_), None) | (None, Some(_)) => false,
    };
    // Return `identity` instead of the equivalent `wanted`, because only `identity` contains the additional groups of
    // the task.
    names_task_user.then_some(identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program() -> Program {
        let env = [("PATH", "/bin"), ("SWARM_TASK_ID", "x"), ("A", "1")];
        Program {
            command: vec!["server".into()],
            env: env.map(|(name, value)| (name.into(), value.into())).into(),
            folder: None,
            work: "/work".into(),
            identity: None,
            ulimits: Vec::new(),
            groups: Vec::new(),
            identifying_group: None,
            oom_score_adj: 0,
            no_new_privileges: true,
        }
    }

    fn no_user(name: &str) -> anyhow::Result<TaskUser> {
        panic!("unexpected search for the user '{name}'")
    }

    #[test]
    fn a_command_inherits_the_settings_of_its_task() {
        let command = TaskCommand {
            command: vec!["sh".into()],
            env: ["A", "B=2=3", "SWARM_TASK_ID=forged", "SWARM_TASK_ID"].map(Into::into).into(),
            terminal: Some(Default::default()),
            ..TaskCommand::default()
        };
        let changed = command_program(program(), &command, no_user).expect("a valid command");
        let env: Vec<String> = changed.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(env, ["B=2=3", "PATH=/bin", "SWARM_TASK_ID=x", "TERM=xterm"]);
        assert_eq!(changed.command, ["sh"]);
        assert!(changed.no_new_privileges && changed.folder.is_none());
        assert!(
            command_program(program(), &TaskCommand::default(), no_user).is_err(),
            "a command is required"
        );
    }

    #[test]
    fn a_relative_folder_starts_in_the_folder_of_the_task() {
        #[rustfmt::skip]
        let cases = [ // folder in the task's spec, requested folder, expected folder
            (None,         "",     None),
            (None,         "logs", Some("logs")),
            (None,         "/tmp", Some("/tmp")),
            (Some("/srv"), "",     Some("/srv")),
            (Some("/srv"), "logs", Some("/srv/logs")),
            (Some("/srv"), "/tmp", Some("/tmp")),
        ];
        for (own, folder, expected) in cases {
            let command =
                TaskCommand { command: vec!["sh".into()], folder: folder.into(), ..TaskCommand::default() };
            let own = Program { folder: own.map(PathBuf::from), ..program() };
            let changed = command_program(own, &command, no_user).expect("a valid command");
            assert_eq!(changed.folder, expected.map(PathBuf::from), "{folder}");
        }
    }

    #[test]
    fn only_tasks_of_root_can_switch_the_user() {
        let identity = |user, group, groups: &[u32]| Some(ProcessUser { user, group, groups: groups.into() });
        let (web, root) = (identity(33, 33, &[5]), identity(0, 0, &[]));
        #[rustfmt::skip]
        let cases = [ // user ID and identity of the task, requested identity, result
            (0,    None,        web.clone(),             Some(web.clone())),
            (0,    root.clone(), web.clone(),            Some(web.clone())),
            (33,   web.clone(), identity(33, 33, &[]),   Some(web.clone())),
            (33,   web.clone(), root.clone(),            None),
            (33,   web.clone(), identity(33, 0, &[]),    None),
            (33,   web.clone(), identity(34, 34, &[]),   None),
            (1000, None,        None,                    Some(None)),
            (1000, None,        root,                    None),
        ];
        for (own, task, wanted, expected) in cases {
            let wanted = TaskUser { identity: wanted, name: "x".into(), home: "/".into() };
            assert_eq!(permitted_identity(own, task.clone(), &wanted), expected, "{own} {task:?} {wanted:?}");
        }
    }
}
