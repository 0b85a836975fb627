//! Handlers for `docker exec` in process tasks.
//!
//! A command ends with its client: if the client disconnects, the command and everything that it has started is killed.
//! A detached command runs until it exits, its task ends, or the daemon of the node stops.

use std::pin::pin;

use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use model::engine_api::exec::{
    ExecCreateRequest, ExecCreated, ExecInspect, ExecProcessConfig, ExecStartRequest,
};
use model::engine_api::live_container::END_MARK_HEADER;
use model::limits::API_DISCARD_TIME_MAX;
use model::object::TaskState;
use model::time::Clock;
use system::clock::SystemClock;
use system::process_tasks::{CommandSession, ProcessTaskError, TaskCommand, TerminalSize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::JoinHandle;
use tracing::debug;

use super::exec_table::ExecState;
use super::streams::{self, AttachedStreams};
use super::{ProcessCall, ProcessTaskServer, api_error};
use crate::engine::exchange::{promise_end_mark, requests_upgrade};
use crate::http::body::{HttpBody, empty_body};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Exit code of a command that could not be started, as in Docker.
const NOT_STARTED: i64 = 126;
/// Size of the buffer for the output of a command if the client has not requested an upgrade. The response body then
/// contains the output.
const OUTPUT_BUFFER_BYTES: usize = 64 << 10;

impl ProcessTaskServer {
    pub(super) async fn create_exec(&self, call: ProcessCall) -> ApiResult {
        let request: ExecCreateRequest = self.json(call.request.into_body()).await?;
        if request.cmd.is_empty() {
            return Err(ApiError::invalid("no exec command specified"));
        }
        if call.task.status.borrow().state != TaskState::Running {
            return Err(api_error(&call.task, ProcessTaskError::NotRunning));
        }
        let id = self.execs.create(call.task.id, request, SystemClock.monotonic())?;
        response::created(&ExecCreated { id })
    }

    pub(super) fn inspect_exec(&self, id: &str) -> ApiResult {
        let entry = self.execs.get(id)?;
        let (pid, exit_code) = match entry.state {
            ExecState::Created | ExecState::Starting => (0, None),
            ExecState::Running { pid, .. } => (pid, None),
            ExecState::Ended { code } => (0, Some(code)),
        };
        let request = entry.request;
        let (entrypoint, arguments) = request.cmd.split_first().unzip();
        response::json(&ExecInspect {
            id: id.into(),
            container_id: super::exec_id::task_of(id).map(|task| task.to_string()).unwrap_or_default(),
            running: matches!(entry.state, ExecState::Starting | ExecState::Running { .. }),
            exit_code,
            pid,
            open_stdin: request.attach_stdin,
            open_stdout: request.attach_stdout,
            open_stderr: request.attach_stderr,
            can_remove: false,
            process_config: ExecProcessConfig {
                entrypoint: entrypoint.cloned().unwrap_or_default(),
                arguments: arguments.map(<[String]>::to_vec).unwrap_or_default(),
                tty: request.tty,
                privileged: request.privileged,
                user: request.user.clone(),
            },
        })
    }

    pub(super) fn resize_exec(&self, id: &str, call: &ProcessCall) -> ApiResult {
        let side = |name: &str| {
            let text = call.target.query.get(name);
            text.parse::<u16>()
                .map_err(|_| ApiError::invalid(format!("invalid size of the terminal: {name}={text:?}")))
        };
        let size = TerminalSize { rows: side("h")?, columns: side("w")? };
        match self.execs.get(id)?.state {
            ExecState::Running { resize: Some(resize), .. } => resize(size)
                .map_err(|error| ApiError::internal(format!("cannot resize the terminal: {error}")))?,
            ExecState::Running { resize: None, .. } => {
                return Err(ApiError::invalid(format!("exec command {id} has no terminal")));
            }
            ExecState::Created | ExecState::Starting | ExecState::Ended { .. } => {
                return Err(ApiError::conflict(format!("exec command {id} is not running")));
            }
        }
        Ok(response::empty_ok())
    }

    /// Starts a command. If the client has requested an upgrade, its connection becomes a raw stream for the input and
    /// output of the command. Otherwise, the response body contains the output. A detached command has neither.
    pub(super) async fn start_exec(&self, id: &str, mut call: ProcessCall) -> ApiResult {
        let upgrade = requests_upgrade(call.request.method(), call.request.headers())
            .then(|| hyper::upgrade::on(&mut call.request));
        let body = std::mem::replace(call.request.body_mut(), empty_body());
        let start: ExecStartRequest = self.json(body).await?;
        let request = self.execs.begin(id, SystemClock.monotonic())?;
        let command = task_command(&request, &start);
        let session = self.tasks.start_command(call.task.id, command).await.map_err(|error| {
            self.execs.set_state(id, ExecState::Ended { code: NOT_STARTED }, SystemClock.monotonic());
            api_error(&call.task, error)
        })?;
        let streams = AttachedStreams {
            stdin: request.attach_stdin,
            stdout: request.attach_stdout,
            stderr: request.attach_stderr,
        };
        let (session, exit) = self.record_exit(id, session);
        if start.detach {
            let client = (tokio::io::empty(), tokio::io::sink());
            let nothing = AttachedStreams { stdin: false, ..streams };
            self.background.spawn_until_stopped(serve(session, exit, client, nothing, &[], call.connection));
            return Ok(response::empty_ok());
        }
        let content_type = if request.tty {
            "application/vnd.docker.raw-stream"
        } else {
            "application/vnd.docker.multiplexed-stream"
        };
        let Some(upgrade) = upgrade else {
            let (output, to_client) = tokio::io::duplex(OUTPUT_BUFFER_BYTES);
            let client = (tokio::io::empty(), to_client);
            let streams = AttachedStreams { stdin: false, ..streams };
            self.background.spawn_until_stopped(serve(session, exit, client, streams, &[], call.connection));
            return Ok(self.stream_body(output, content_type));
        };
        let mut response = response::switching_protocols();
        let end =
            promise_end_mark(call.request.headers().contains_key(END_MARK_HEADER), response.headers_mut());
        self.background.spawn_until_stopped(serve_upgraded(
            session,
            exit,
            upgrade,
            streams,
            end,
            call.connection,
        ));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }

    /// Waits in the background until the command ends, and records its exit code.
    fn record_exit(&self, id: &str, mut session: CommandSession) -> (CommandSession, JoinHandle<()>) {
        let running = ExecState::Running { pid: session.pid, resize: session.resize.take() };
        self.execs.set_state(id, running, SystemClock.monotonic());
        let exit = std::mem::replace(&mut session.exit, Box::pin(std::future::pending()));
        let execs = self.execs.clone();
        let id = id.to_owned();
        let ended = self.background.spawn(async move {
            let code = exit.await;
            execs.set_state(&id, ExecState::Ended { code }, SystemClock.monotonic());
        });
        (session, ended)
    }

    /// Returns a response whose body contains the output of a command, which is read from `output`.
    fn stream_body(
        &self,
        mut output: impl AsyncRead + Send + Unpin + 'static,
        content_type: &'static str,
    ) -> Response<HttpBody> {
        let (pieces, response) = response::streaming(content_type);
        self.background.spawn_until_stopped(async move {
            loop {
                let mut piece = Vec::with_capacity(OUTPUT_BUFFER_BYTES);
                match output.read_buf(&mut piece).await {
                    Ok(0) | Err(_) => return,
                    Ok(_) if pieces.send(Ok(piece.into())).await.is_err() => return,
                    Ok(_) => {}
                }
            }
        });
        response
    }
}

fn task_command(request: &ExecCreateRequest, start: &ExecStartRequest) -> TaskCommand {
    let sizes = [&start.console_size, &request.console_size];
    let size = sizes.into_iter().find_map(|size| match size.as_slice() {
        [rows, columns] => {
            Some(TerminalSize { rows: (*rows).try_into().ok()?, columns: (*columns).try_into().ok()? })
        }
        _ => None,
    });
    TaskCommand {
        command: request.cmd.clone(),
        env: request.env.clone(),
        folder: request.working_dir.clone(),
        user: request.user.clone(),
        privileged: request.privileged,
        terminal: request.tty.then(|| size.unwrap_or_default()),
    }
}

async fn serve_upgraded(
    session: CommandSession,
    exit: JoinHandle<()>,
    client: OnUpgrade,
    attached: AttachedStreams,
    end_mark: &'static [u8],
    connection: ApiClientConnection,
) {
    match client.await {
        Ok(client) => {
            let client = tokio::io::split(TokioIo::new(client));
            serve(session, exit, client, attached, end_mark, connection).await;
        }
        Err(error) => debug!(%error, "client disconnected before its command started"),
    }
}

/// Transfers the input and output of a command until it ends or the client disconnects.
async fn serve(
    mut session: CommandSession,
    exit: JoinHandle<()>,
    (mut from_client, mut to_client): (
        impl AsyncRead + Send + Unpin + 'static,
        impl AsyncWrite + Send + Unpin + 'static,
    ),
    attached: AttachedStreams,
    end_mark: &'static [u8],
    connection: ApiClientConnection,
) {
    let transfer = async {
        streams::transfer(&mut session, &mut from_client, &mut to_client, attached).await?;
        to_client.write_all(end_mark).await
    };
    let result = tokio::select! {
        result = transfer => result,
        () = connection.cut.cancelled() => Err(std::io::ErrorKind::ConnectionAborted.into()),
    };
    if let Err(error) = result {
        debug!(%error, "client of a command disconnected");
        return; // dropping the session kills the command
    }
    let mut rest = pin!(async { tokio::io::copy(&mut from_client, &mut tokio::io::sink()).await });
    // Clients request the exit code as soon as the output ends, so wait until it is recorded. A command that has closed
    // its terminal can continue without output, but it still ends when its client disconnects.
    tokio::select! {
        biased;
        _ = exit => {}
        () = connection.cut.cancelled() => return,
        _ = &mut rest, if session.errors.is_none() && attached.stdin => return,
    }
    let _ = to_client.shutdown().await; // fails if the client has disconnected
    // Discard the remaining input of the client first. Closing a connection while the client still sends would reset
    // the connection, and the client would lose the end of the output.
    let _ = tokio::time::timeout(API_DISCARD_TIME_MAX, rest).await;
}
