//! Sends the request of the gate `path` to a new task of a rollout.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use control::rollouts::PathCheck;
use http_body_util::Empty;
use hyper::{Request, header};
use system::http_client;
use tokio::time::timeout;
use transport::task_port;

use crate::host::EffectHost;

/// A request has failed if its response has not begun after this time.
const PATH_TIME_MAX: Duration = Duration::from_secs(5);

pub async fn succeeds(host: &dyn EffectHost, check: &PathCheck) -> bool {
    matches!(timeout(PATH_TIME_MAX, request_status(host, check)).await, Ok(Some(200..400)))
}

/// Returns the status of the task's response, or `None` if there is no valid response.
async fn request_status(host: &dyn EffectHost, check: &PathCheck) -> Option<u16> {
    let client = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0);
    let stream =
        task_port::connect(|node| host.open_mesh(node), &check.task, check.port, client).await.ok()?;
    let request =
        Request::get(&check.path).header(header::HOST, "localhost").header(header::CONNECTION, "close");
    let stream = tokio::io::join(stream.recv, stream.send);
    Some(http_client::send(stream, request.body(Empty::new()).ok()?).await.ok()?.status().as_u16())
}
