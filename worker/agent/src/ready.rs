//! Readiness checks: determine whether a running task can accept connections, with a command, an HTTP request or a TCP
//! connection.
//!
//! Readiness is separate from health: a task that is not ready is neither stopped nor restarted. The task runner
//! decides when to check. It also uses these checks for the health of a task with the labels `swarm.health.*`.

use std::time::Duration;

use http_body_util::Empty;
use hyper::{Request, header};
use model::error_chain::Report;
use model::object::TaskId;
use model::object::container::{ReadyCheck, ReadyProbe};
use system::http_client;
use tokio::net::TcpStream;
use traffic::task_port::{self, TaskAddresses};

use crate::machine::port_owner::PortOwners;
use crate::runtime::TaskRuntime;
use crate::runtime::first_checks::first_pause;

/// Interval and timeout of a task's readiness checks if its spec does not set them.
const READY_PERIOD_DEFAULT: Duration = Duration::from_secs(1);
/// Minimum interval and timeout of a task's readiness checks. If the spec of the task sets a shorter time, this minimum
/// is used instead.
const READY_PERIOD_MIN: Duration = Duration::from_millis(10);

/// Why a task has failed its readiness check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadyCheckError {
    /// The check has no result, because the task or its runtime does not respond.
    #[error("{0}")]
    NoResponse(String),
    #[error("{0}")]
    Failed(String),
}

impl From<String> for ReadyCheckError {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

/// Returns the pause until the next readiness check of a task that has been running for `age`.
///
/// Until the first success, the pause is a quarter of the age, if this is shorter than the interval in the spec. An
/// update therefore never waits much longer than the task needs to start, and slow tasks are not checked all the time.
pub fn pause(check: &ReadyCheck, was_ready: bool, age: Duration) -> Duration {
    let interval = or_default(check.interval);
    if was_ready { interval } else { first_pause(age).min(interval) }
}

/// Runs the readiness check once. The error tells users why the task is not ready.
///
/// Does not ask the runtime for the addresses of the task if the caller has them.
pub async fn check(
    runtime: &dyn TaskRuntime,
    owners: &PortOwners,
    task: TaskId,
    addresses: Option<&TaskAddresses>,
    check: &ReadyCheck,
) -> Result<(), ReadyCheckError> {
    let limit = or_default(check.timeout);
    match tokio::time::timeout(limit, probe(runtime, owners, task, addresses, &check.probe, limit)).await {
        Ok(result) => result,
        Err(_) => Err(ReadyCheckError::NoResponse(format!("no response within {} ms", limit.as_millis()))),
    }
}

fn or_default(time: Duration) -> Duration {
    if time.is_zero() { READY_PERIOD_DEFAULT } else { time.max(READY_PERIOD_MIN) }
}

async fn probe(
    runtime: &dyn TaskRuntime,
    owners: &PortOwners,
    task: TaskId,
    addresses: Option<&TaskAddresses>,
    probe: &ReadyProbe,
    limit: Duration,
) -> Result<(), ReadyCheckError> {
    let connect = async |port| {
        let addresses = match addresses {
            Some(known) => known,
            None => &runtime.addresses(task).await.map_err(|error| error.to_string())?,
        };
        let connected = task_port::connect(owners, task, addresses, port).await;
        connected.map_err(|error| ReadyCheckError::from(Report(&error).to_string()))
    };
    match probe {
        ReadyProbe::Command(command) => match runtime.exec(task, command, limit).await {
            Ok(result) if result.code == 0 => Ok(()),
            Ok(result) => Err(format!("the check exited with code {}", result.code).into()),
            Err(error) => Err(ReadyCheckError::NoResponse(error.to_string())),
        },
        ReadyProbe::Tcp { port } => connect(*port).await.map(drop),
        ReadyProbe::Http { port, path } => http(connect(*port).await?, *port, path).await,
    }
}

async fn http(stream: TcpStream, port: u16, path: &str) -> Result<(), ReadyCheckError> {
    if path.bytes().any(|byte| byte <= b' ' || byte == 0x7f) {
        return Err(ReadyCheckError::Failed(
            "the path of the check contains spaces or control characters".into(),
        ));
    }
    let path = if path.starts_with('/') { path.to_string() } else { format!("/{path}") };
    let failed = |error: &dyn std::error::Error| format!("GET {path} on port {port}: {}", Report(error));
    let request = Request::get(&path)
        .header(header::HOST, stream.peer_addr().map_err(|error| failed(&error))?.to_string())
        .header(header::USER_AGENT, "swarm-ready")
        .header(header::ACCEPT, "*/*")
        .header(header::CONNECTION, "close")
        .body(Empty::new())
        .map_err(|error| failed(&error))?;
    match http_client::send(stream, request).await.map(|response| response.status().as_u16()) {
        Ok(..400) => Ok(()),
        Ok(status) => Err(format!("GET {path} on port {port} returned status {status}").into()),
        Err(error) if error.is_parse() || error.is_incomplete_message() => {
            Err(format!("GET {path} on port {port} did not return an HTTP response").into())
        }
        Err(error) => Err(failed(&error).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::fake::FakeRuntime;
    use std::net::Ipv4Addr;
    use std::sync::Arc;
    use system::clock::SystemClock;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[test]
    fn a_task_is_checked_more_often_until_its_first_success() {
        let ms = Duration::from_millis;
        #[rustfmt::skip]
        let cases = [ // interval in the spec, was ready, age, pause
            (0,  false, 0,      50),
            (0,  false, 1_000,  250),
            (0,  false, 60_000, 1_000),
            (0,  true,  0,      1_000),
            (10, false, 1_000,  10),
            (1,  true,  0,      10),
        ];
        for (interval, was_ready, age, expected) in cases {
            let probe = ReadyProbe::Tcp { port: 1 };
            let check = ReadyCheck { probe, interval: ms(interval), timeout: Duration::ZERO };
            assert_eq!(pause(&check, was_ready, ms(age)), ms(expected), "{interval} {was_ready} {age}");
        }
    }

    /// Starts a server that responds to each connection with these bytes. Returns its port.
    async fn server(answer: &'static [u8]) -> u16 {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        system::shutdown::BackgroundTasks::new().spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 256];
                let _ = stream.read(&mut request).await;
                let _ = stream.write_all(answer).await;
            }
        });
        port
    }

    #[tokio::test]
    async fn a_task_is_ready_when_it_answers() {
        let good = server(b"HTTP/1.1 302 Found\r\n\r\n").await;
        let bad = server(b"HTTP/1.1 503 Busy\r\n\r\n").await;
        let closed = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap().local_addr().unwrap().port();
        let http = |port, path: &str| ReadyProbe::Http { port, path: path.into() };
        let runtime = FakeRuntime::new(Arc::new(SystemClock));
        let owners = PortOwners::default();
        let checked = async |probe| {
            let probe = ReadyCheck { probe, interval: Duration::ZERO, timeout: Duration::ZERO };
            check(&runtime, &owners, TaskId(1), None, &probe).await
        };
        let no_address = "the task has no address on its node";
        assert_eq!(checked(ReadyProbe::Tcp { port: good }).await, Err(no_address.to_owned().into()));

        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        runtime.set_addresses(TaskAddresses { addresses, host_process: None, ..Default::default() });
        assert_eq!(checked(ReadyProbe::Tcp { port: good }).await, Ok(()));
        assert_eq!(checked(http(good, "/healthz")).await, Ok(()));
        let busy = format!("GET /healthz on port {bad} returned status 503");
        assert_eq!(checked(http(bad, "healthz")).await, Err(busy.into()));
        assert!(
            checked(http(closed, "/")).await.unwrap_err().to_string().starts_with("cannot connect to port")
        );
        assert!(checked(http(good, "/ HTTP/1.1\r\nX: y")).await.is_err());
    }

    #[tokio::test]
    async fn only_http_responses_have_a_status() {
        let no_http = Some("did not return an HTTP response");
        #[rustfmt::skip]
        let cases: [(&[u8], _); 7] = [ // response, end of the error
            (b"HTTP/1.1 200 OK\r\nServer: x\r\n\r\n", None),
            (b"HTTP/1.0 503\n\n",                     Some("returned status 503")),
            (b"HTTP/1.1 2000 OK\r\n\r\n",             no_http),
            (b"SSH-2.0-OpenSSH\r\n",                  no_http),
            (b"HTTP/1.1",                             no_http),
            (b"\xff\xfe",                             no_http),
            (b"",                                     no_http),
        ];
        for (response, expected) in cases {
            let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, server(response).await)).await.unwrap();
            let expected = expected.map(|end| format!("GET / on port 80 {end}").into());
            assert_eq!(http(stream, 80, "/").await.err(), expected, "{}", response.escape_ascii());
        }
    }

    #[tokio::test]
    async fn another_program_on_the_same_port_does_not_make_a_task_ready() {
        let port = server(b"HTTP/1.1 200 OK\r\n\r\n").await;
        let mut task = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let runtime = FakeRuntime::new(Arc::new(SystemClock));
        let addresses = vec![Ipv4Addr::LOCALHOST.into()];
        runtime.set_addresses(TaskAddresses {
            addresses,
            host_process: Some(task.id() as i32),
            ..Default::default()
        });
        let probe = ReadyProbe::Http { port, path: "/".into() };
        let probe = ReadyCheck { probe, interval: Duration::ZERO, timeout: Duration::from_secs(60) };
        let error =
            check(&runtime, &PortOwners::default(), TaskId(1), None, &probe).await.unwrap_err().to_string();
        let holder = format!("(pid {}), which does not belong to the task", std::process::id());
        task.kill().unwrap();
        task.wait().unwrap();
        assert!(error.starts_with(&format!("port {port} on 127.0.0.1 is held by ")), "{error}");
        assert!(error.ends_with(&holder), "{error}");
    }
}
