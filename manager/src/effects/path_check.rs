//! Sends the request of the gate `path` to a new task of a rollout.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::api::{ClusterControl, connect_to_task};
use crate::rollout::PathCheck;

/// A request has failed if its response has not begun after this time.
const PATH_TIME_MAX: Duration = Duration::from_secs(5);

pub async fn succeeds(control: &dyn ClusterControl, check: &PathCheck) -> bool {
    matches!(timeout(PATH_TIME_MAX, request_status(control, check)).await, Ok(Some(200..400)))
}

/// Returns the status of the task's response, or `None` if there is no valid response.
async fn request_status(control: &dyn ClusterControl, check: &PathCheck) -> Option<u16> {
    let client = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0);
    let mut stream = connect_to_task(control, &check.task, check.port, client).await.ok()?;
    let request = format!("GET {} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n", check.path);
    stream.send.write_all(request.as_bytes()).await.ok()?;
    stream.send.flush().await.ok()?;
    let mut start = [0_u8; "HTTP/1.1 200".len()];
    stream.recv.read_exact(&mut start).await.ok()?;
    std::str::from_utf8(&start).ok()?.strip_prefix("HTTP/1.")?.get(2..)?.parse().ok()
}
