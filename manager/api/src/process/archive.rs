//! Handlers for `docker cp` with process tasks. `tar` and `stat` run inside the task, so that the client can only access
//! the files to which the task has access.
//!
//! A relative path starts in the working folder of the task. Copied files belong to the user of the task.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::header::HeaderValue;
use model::engine_api::live_container::PATH_STAT_HEADER;
use model::limits::PROCESS_SESSION_PIECE_BYTES;
use system::process_tasks::CommandSession;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::query::read_errors;
use super::{ProcessCall, ProcessTaskServer, path_stat, short_name};
use crate::http::body::{HttpBody, empty_body};
use crate::http::error::{ApiError, ApiErrorKind};
use crate::http::response::{self, ApiResult};

/// Number of bytes at the end of an archive that are sent only after `tar` has succeeded, so that the client detects an
/// incomplete archive. `tar` writes the end of an archive in one record of this size.
const ARCHIVE_END_BYTES: usize = 10 << 10;

impl ProcessTaskServer {
    /// Returns the properties of a file, such as its size and mode, in a header of the response.
    pub(super) async fn stat_path(&self, call: &ProcessCall) -> ApiResult {
        let mut response = response::empty_ok();
        response.headers_mut().insert(PATH_STAT_HEADER, self.path_stat(call).await?);
        Ok(response)
    }

    async fn path_stat(&self, call: &ProcessCall) -> Result<HeaderValue, ApiError> {
        let path = requested_path(call)?;
        let found = self.query(&call.task, &["/bin/sh", "-c", path_stat::STAT_SCRIPT, "sh", path]).await?;
        if found.code != 0 {
            return Err(file_error(call, path, &found.errors));
        }
        let stat = path_stat::parse(path, &found.output).ok_or_else(|| {
            ApiError::internal(format!("unexpected output of `stat` for {path}: {:?}", found.output))
        })?;
        let text = serde_json::to_vec(&stat).expect("the description can be serialized");
        Ok(HeaderValue::from_str(&BASE64_STANDARD.encode(text)).expect("base64 is valid in headers"))
    }

    /// Responds with a file or folder as a tar archive.
    pub(super) async fn read_archive(&self, call: &ProcessCall) -> ApiResult {
        let stat = self.path_stat(call).await?;
        let (folder, name) = path_stat::archive_source(requested_path(call)?);
        let session = self.start(&call.task, &["tar", "-C", folder, "-cf", "-", "--", &name]).await?;
        let (pieces, mut response) = response::streaming("application/x-tar");
        response.headers_mut().insert(PATH_STAT_HEADER, stat);
        let connection = call.connection.clone();
        self.background.spawn_until_stopped(async move {
            let CommandSession { mut output, errors, exit, .. } = session;
            let client = &pieces;
            // Sends the archive to the client, except for its end, which is returned. If the client disconnects,
            // `output` is dropped, which ends `tar`.
            let send = async move {
                let mut held = Vec::with_capacity(PROCESS_SESSION_PIECE_BYTES);
                loop {
                    if held.len() >= PROCESS_SESSION_PIECE_BYTES {
                        let end = held.split_off(held.len() - ARCHIVE_END_BYTES);
                        if client.send(Ok(std::mem::replace(&mut held, end).into())).await.is_err() {
                            return Vec::new();
                        }
                    }
                    held.reserve(PROCESS_SESSION_PIECE_BYTES);
                    if !matches!(output.read_buf(&mut held).await, Ok(1..)) {
                        return held;
                    }
                }
            };
            let (end, reason, code) = tokio::join!(send, read_errors(errors), exit);
            // If `tar` has failed, abort the response before the end of the archive, so that the client detects the
            // error.
            let end = if is_complete(code, &reason) {
                Ok(end.into())
            } else {
                Err(format!("tar failed with exit code {code}: {reason}").into())
            };
            let _ = pieces.send(end).await; // fails if the client has disconnected
            drop(connection); // releases the permit of the client
        });
        Ok(response)
    }

    /// Extracts the tar archive in the request body to a folder of the task.
    pub(super) async fn write_archive(&self, mut call: ProcessCall) -> ApiResult {
        let body = std::mem::replace(call.request.body_mut(), empty_body());
        let folder = requested_path(&call)?;
        let session = self.start(&call.task, &["tar", "-C", folder, "-xof", "-"]).await?;
        let CommandSession { input, mut output, errors, exit, .. } = session;
        let discard = async { tokio::io::copy(&mut output, &mut tokio::io::sink()).await };
        let (sent, _, errors, code) =
            tokio::join!(send_body(body, input), discard, read_errors(errors), exit);
        sent?;
        if code != 0 {
            return Err(file_error(&call, folder, &errors));
        }
        Ok(response::empty_ok())
    }
}

/// Returns `true` if `tar` has created a valid archive. GNU tar also exits with code 1 if a file, such as a log, has
/// changed while it was read. The archive is valid in this case.
fn is_complete(code: i64, reason: &str) -> bool {
    let is_change = |line: &str| line.contains("as we read it") || line.contains("removed before we read it");
    code == 0 || code == 1 && !reason.is_empty() && reason.lines().all(is_change)
}

fn requested_path(call: &ProcessCall) -> Result<&str, ApiError> {
    match call.target.query.get("path") {
        "" => Err(ApiError::invalid("missing parameter: path")),
        path if path.contains('\0') => Err(ApiError::invalid("invalid path: it contains a zero byte")),
        path => Ok(path),
    }
}

/// Writes a request body to the input of a command. If the command stops reading, discards the rest, so that the client
/// receives the response.
async fn send_body(mut body: HttpBody, input: impl AsyncWrite + Unpin) -> Result<(), ApiError> {
    let mut input = Some(input);
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| ApiError::invalid(format!("cannot read the request body: {error}")))?;
        if let (Some(open), Some(data)) = (&mut input, frame.data_ref())
            && open.write_all(data).await.is_err()
        {
            input = None;
        }
    }
    Ok(())
}

/// Converts the message of `stat` or `tar` to an error. The message is the only source of the cause, because both programs
/// exit with the same code for every error. Docker's clients treat status 404 as a missing file.
fn file_error(call: &ProcessCall, path: &str, reason: &str) -> ApiError {
    let name = short_name(&call.task);
    if reason.contains("No such file") {
        return ApiError::not_found(format!("Could not find the file {path} in container {name}"))
            .with_kind(ApiErrorKind::NoSuchFile);
    }
    let status = if reason.contains("Permission denied") {
        StatusCode::FORBIDDEN
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    };
    ApiError::new(status, format!("cannot access {path} in {name}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_can_change_while_they_are_copied() {
        let changed = "tar: log: file changed as we read it";
        let removed = "tar: log.1: File removed before we read it";
        let failed = "tar: key: Cannot open: Permission denied";
        #[rustfmt::skip]
        let cases = [ // exit code, messages, whether the archive is complete
            (0, String::new(),                   true),
            (1, changed.into(),                  true),
            (1, format!("{changed}\n{removed}"), true),
            (1, format!("{changed}\n{failed}"),  false),
            (1, String::new(),                   false),
            (2, changed.into(),                  false),
        ];
        for (code, reason, expected) in cases {
            assert_eq!(is_complete(code, &reason), expected, "{code} {reason}");
        }
    }
}
