//! Connections of API clients to ports of tasks (`swarm port-forward`), also to ports that the service does not
//! publish.
//!
//! The request becomes a raw stream, which the routing mesh of the task's node connects to the task. The node accepts
//! or refuses the connection before the first byte, so that another task can be tried.
//!
//! - `candidates`: selects the tasks to try.

mod candidates;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use model::error_chain::Report;
use model::object::Task;
use model::random::{Random, SystemRandom};
use store::Tables;
use transport::task_port;

use crate::access::sandbox::check_entry;
use crate::context::{ApiCall, ApiContext};
use crate::engine::exchange::{requests_upgrade, tunnel};
use crate::http::body::read_whole_body;
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};
use crate::lookup;

/// Handles `POST /swarm/x/services/{name}/connect?port=80`, which connects the client to a running task of the service.
/// Tries tasks that are ready first.
pub(crate) async fn to_service(context: &ApiContext, call: ApiCall) -> ApiResult {
    let tables = context.control()?.local_tables();
    let service = lookup::service(&tables, &call.name)?;
    let tasks = candidates::select(&tables, tables.tasks_of_service(service.id), SystemRandom.next_u64());
    connect(context, call, &tables, &tasks).await
}

/// Handles `POST /swarm/x/tasks/{name}/connect?port=80`. The name can also be a slot, such as `web.1`.
pub(crate) async fn to_task(context: &ApiContext, call: ApiCall) -> ApiResult {
    let tables = context.control()?.local_tables();
    let task = lookup::task(&tables, &call.name)?;
    let tasks = candidates::select(&tables, [&task].into_iter(), 0);
    connect(context, call, &tables, &tasks).await
}

/// Tries the tasks in this order until one of them accepts the connection. Then, upgrades the client's connection.
async fn connect(context: &ApiContext, mut call: ApiCall, tables: &Tables, tasks: &[Arc<Task>]) -> ApiResult {
    let port = call.query().get("port");
    let target = port.parse().ok().filter(|port| *port != 0).ok_or_else(|| {
        ApiError::invalid(format!("invalid port '{}': use a number from 1 to 65535", shortened(port)))
    })?;
    tasks.iter().try_for_each(|task| check_entry(call.role(), tables, task))?;
    if !requests_upgrade(call.method(), call.headers()) {
        let reason =
            "the response is a raw stream: send the headers `Connection: Upgrade` and `Upgrade: tcp`";
        return Err(ApiError::invalid(reason));
    }
    let client = hyper::upgrade::on(&mut call.request);
    read_whole_body(call.take_body(), &context.large_bodies).await?;
    let control = context.control()?;
    // Clients of the Unix socket have no IP address, so use the address of this node. The task's node needs an address
    // to limit the number of open connections per client, and for tasks that expect the PROXY protocol.
    let own = context.host.status().advertise_ip.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let address = call.caller.from.parse().unwrap_or(SocketAddr::new(own, 0));
    let mut refusal = "no task is running on an available node".to_owned();
    for task in tasks {
        match task_port::connect(|node| control.open_mesh(node), task, target, address).await {
            Ok(stream) => {
                let server = async { Ok(tokio::io::join(stream.recv, stream.send)) };
                context.tasks.spawn_until_stopped(tunnel(client, server, call.connection));
                return Ok(response::switching_protocols());
            }
            Err(reason) => {
                let name = lookup::full_task_name(tables, task).unwrap_or_else(|| task.id.to_string());
                refusal = format!("{name}: {}", Report(&reason));
            }
        }
    }
    let name = shortened(&call.name);
    Err(ApiError::unavailable(format!("cannot connect to port {target} of {name}: {refusal}")))
}
