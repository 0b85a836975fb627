//! Fake API of a daemon with prepared responses on a Unix socket, and functions that run `swarm` against it.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use model::engine_api::{ApiErrorKind, ErrorBody};

/// Responses of the fake API to each request `METHOD /path`. They are sent in turn, and the last one is repeated.
#[derive(Default)]
pub struct Routes(Vec<(&'static str, VecDeque<(u16, String)>)>);

impl Routes {
    /// Adds another response to a request, such as `"GET /nodes"`.
    pub fn on(mut self, request: &'static str, status: u16, body: impl ToString) -> Self {
        let answer = (status, body.to_string());
        match self.0.iter_mut().find(|(known, _)| *known == request) {
            Some((_, answers)) => answers.push_back(answer),
            None => self.0.push((request, VecDeque::from([answer]))),
        }
        self
    }

    /// Removes the responses to a request, so that a test can add its own.
    pub fn without(mut self, request: &str) -> Self {
        self.0.retain(|(known, _)| *known != request);
        self
    }

    pub fn error(self, request: &'static str, status: u16, message: &str) -> Self {
        self.on(request, status, serde_json::json!({ "message": message }))
    }

    pub fn error_of_kind(
        self,
        request: &'static str,
        status: u16,
        kind: ApiErrorKind,
        message: &str,
    ) -> Self {
        let body = ErrorBody { message: message.into(), kind };
        self.on(request, status, serde_json::to_string(&body).expect("valid JSON"))
    }

    pub fn serve(self) -> FakeApi {
        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("swarm.sock");
        let listener = UnixListener::bind(&socket).expect("listen");
        let seen = Arc::<RecordedRequests>::default();
        let noted = seen.clone();
        // The thread ends with the test program. No test stops it, because an unused fake API does no harm.
        std::thread::spawn(move || {
            let mut routes = self;
            for stream in listener.incoming().map_while(Result::ok) {
                // Ignores errors, because some tests check clients that close the connection early.
                let _ = routes.answer(stream, &noted);
            }
        });
        FakeApi { _folder: folder, socket, recorded: seen }
    }

    fn answer(&mut self, mut stream: UnixStream, seen: &RecordedRequests) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream.try_clone()?);
        let mut first = String::new();
        reader.read_line(&mut first)?;
        let (mut body_length, mut chunked) = (0, false);
        loop {
            let mut line = String::new();
            if reader.read_line(&mut line)? == 0 || line == "\r\n" {
                break;
            }
            if let Some((name, value)) = line.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                body_length = value.trim().parse().expect("a length");
            }
            chunked |= line.to_ascii_lowercase().starts_with("transfer-encoding: chunked");
            seen.headers.lock().expect("no holder panics").push(line.trim_end().to_owned());
        }
        let mut body = vec![0; body_length];
        reader.read_exact(&mut body)?;
        while chunked {
            let mut length = String::new();
            reader.read_line(&mut length)?;
            let length = usize::from_str_radix(length.trim_end(), 16).expect("a length");
            let mut chunk = vec![0; length + 2];
            reader.read_exact(&mut chunk)?;
            body.extend_from_slice(&chunk[..length]);
            chunked = length > 0;
        }
        let request = first.trim_end().trim_end_matches(" HTTP/1.1").to_owned();
        let body = String::from_utf8_lossy(&body);
        let shown = if body.is_empty() { request.clone() } else { format!("{request} {body}") };
        seen.requests.lock().expect("no holder panics").push(shown);

        let path = request.split('?').next().unwrap_or_default();
        let found = self.0.iter_mut().find(|(known, _)| *known == request || *known == path);
        let (status, answer) = match found {
            Some((_, answers)) if answers.len() > 1 => answers.pop_front().expect("more than one"),
            Some((_, answers)) => answers[0].clone(),
            None => (404, r#"{"message":"page not found"}"#.into()),
        };
        let head =
            format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", answer.len());
        stream.write_all(head.as_bytes())?;
        stream.write_all(answer.as_bytes())
    }
}

pub struct FakeApi {
    _folder: tempfile::TempDir,
    socket: PathBuf,
    recorded: Arc<RecordedRequests>,
}

#[derive(Default)]
struct RecordedRequests {
    requests: Mutex<Vec<String>>,
    headers: Mutex<Vec<String>>,
}

impl FakeApi {
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::of(&mut self.command(arguments))
    }

    /// Checks that a command succeeds and prints exactly `expected`.
    pub fn shows(&self, arguments: &[&str], expected: &str) {
        let ran = self.run(arguments);
        assert_eq!((ran.stdout.as_str(), ran.stderr.as_str()), (expected, ""), "{arguments:?}");
        assert_eq!(ran.code, 0, "{arguments:?}");
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = swarm(arguments);
        command.env("SWARM_HOST", self.host());
        command
    }

    /// Returns the address for `--host`.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    /// Returns all requests so far, in the form `METHOD /path?query BODY`.
    pub fn requests(&self) -> Vec<String> {
        self.recorded.requests.lock().expect("no holder panics").clone()
    }

    /// Returns the values of one header in all requests so far, in the order of the requests.
    pub fn headers(&self, name: &str) -> Vec<String> {
        let headers = self.recorded.headers.lock().expect("no holder panics");
        let pairs = headers.iter().filter_map(|line| line.split_once(':'));
        pairs
            .filter(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim().to_owned())
            .collect()
    }
}

/// Returns a command that runs `swarm` without the environment variables of the test program.
pub fn swarm(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_swarm"));
    command.args(arguments).env_clear().stdin(Stdio::null());
    command
}

/// Exit code and output of a command that has ended.
#[derive(Debug, PartialEq)]
pub struct CommandOutput {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    pub fn of(command: &mut Command) -> Self {
        command.output().map(Self::from).expect("swarm runs")
    }
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8(output.stdout).expect("text"),
            stderr: String::from_utf8(output.stderr).expect("text"),
        }
    }
}
