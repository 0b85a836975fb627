//! `docker exec` for a task that is a process without a container. For containers, the Docker Engine handles these
//! requests.

use serde::Serialize;

use super::document::document;

document! {
    /// Body of `POST /containers/{id}/exec`, which prepares a command for `docker exec` in a task without a container.
    pub struct ExecCreateRequest {
        when_set:
        pub attach_stdin: bool,
        pub attach_stdout: bool,
        pub attach_stderr: bool,
        pub tty: bool,
        pub cmd: Vec<String>,
        pub env: Vec<String>,
        pub user: String,
        pub working_dir: String,
        pub privileged: bool,
        /// Height and width of the terminal.
        pub console_size: Vec<u64>,
    }

    /// Body of `POST /exec/{id}/start`, which starts the prepared command.
    pub struct ExecStartRequest {
        when_set:
        pub detach: bool,
        pub tty: bool,
        /// Height and width of the terminal.
        pub console_size: Vec<u64>,
    }

    pub struct ExecCreated {
        always:
        pub id: String,
    }
}

/// Response to `GET /exec/{id}/json`: state of a command that `docker exec` runs in a task without a container.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ExecInspect {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
    pub running: bool,
    /// `null` until the command has ended.
    pub exit_code: Option<i64>,
    pub pid: u32,
    pub open_stdin: bool,
    pub open_stdout: bool,
    pub open_stderr: bool,
    pub can_remove: bool,
    pub process_config: ExecProcessConfig,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct ExecProcessConfig {
    pub entrypoint: String,
    pub arguments: Vec<String>,
    pub tty: bool,
    pub privileged: bool,
    pub user: String,
}
