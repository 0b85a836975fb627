//! Carries out the orders of the daemon, and answers its requests.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use model::limits::MESH_ACCEPT_PAUSE;
use model::object::TaskId;
use model::wire::http::HttpTable;
use system::frame::expect_message;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use transport::TransportStream;
use transport::mux::{Mux, MuxLane, MuxRole};

use super::channel::FileChannel;
use super::orders::{
    ListenerId, LocalTask, REQUEST_BYTES_MAX, TrafficCondition, TrafficGreeting, TrafficOrder,
    TrafficRequest, respond,
};
use super::{TrafficState, listen, serve};
use crate::load::MeshTraffic;
use crate::table::MeshChange;

/// Accepts the connections of later daemons.
pub(crate) async fn accept_daemons(inner: Arc<TrafficState>, listener: UnixListener) {
    loop {
        match listener.accept().await {
            Ok((socket, _)) if socket.peer_cred().is_ok_and(|peer| peer.uid() == inner.daemon_user) => {
                inner.tasks.spawn_until_stopped(serve_daemon(inner.clone(), socket));
            }
            Ok(_) | Err(_) => tokio::time::sleep(MESH_ACCEPT_PAUSE).await,
        }
    }
}

/// Serves one daemon until it closes the connection. The future is boxed because an order can start `accept_daemons`.
pub(crate) fn serve_daemon(inner: Arc<TrafficState>, socket: UnixStream) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Err(error) = follow_orders(&inner, FileChannel::new(socket)).await;
        debug!(%error, "daemon disconnected");
    })
}

async fn follow_orders(
    inner: &Arc<TrafficState>,
    mut channel: FileChannel,
) -> io::Result<std::convert::Infallible> {
    let listeners: Vec<_> = {
        let listeners = inner.listeners.lock().expect("no holder panics");
        listeners.iter().map(|(id, open)| (*id, open.files.clone())).collect()
    };
    for (id, files) in listeners {
        channel.send(&TrafficGreeting::Listener(id), &files).await?;
    }
    let program = inner.program.clone();
    let pid = nix::unistd::getpid().as_raw();
    channel.send(&TrafficGreeting::Ready { node: inner.node, program, pid }, &[]).await?;
    let mut pending = PendingTables::default();
    loop {
        // Unknown orders come from a newer daemon, which is about to replace this process.
        if let (Some(order), files) = channel.receive().await?
            && let Err(error) = carry_out(inner, order, files, &mut pending).await
        {
            warn!(%error, "traffic process cannot carry out an order");
        }
    }
}

/// Collects the parts of changes until they are complete.
#[derive(Default)]
struct PendingTables {
    change: MeshChange,
    routes: HttpTable,
}

async fn carry_out(
    inner: &Arc<TrafficState>,
    order: TrafficOrder,
    files: Vec<OwnedFd>,
    PendingTables { change, routes }: &mut PendingTables,
) -> io::Result<()> {
    match order {
        TrafficOrder::Attach => attach(inner, files)?,
        TrafficOrder::Identity(identity) => inner.links.set_identity(identity)?,
        TrafficOrder::Nodes(nodes) => inner.links.set_nodes(nodes),
        TrafficOrder::Deny(nodes) => inner.links.restrict(|access| access.denied = nodes),
        TrafficOrder::Cut(is_cut) => inner.links.restrict(|access| access.is_cut = is_cut),
        TrafficOrder::TablePart(part) => change.add(part),
        TrafficOrder::TableEnd { is_whole } => {
            let before = inner.table.borrow().clone();
            let table = Arc::new(before.with(&std::mem::take(change), is_whole));
            let mut zone = inner.zone.write().expect("no holder panics");
            table.changes_since(&before).for_each(|(id, _, known)| zone.set(*id, known));
            drop(zone);
            inner.stats.forget(&table);
            inner.http.stats.forget(&table);
            inner.table.send_replace(table.clone());
            inner.balancer.lock().failing.follow(&table, inner.balancer.now());
            divide_budgets(inner);
        }
        TrafficOrder::Routes(part) => {
            if let Some(table) = routes.apply(part) {
                inner.http.set_table(table);
                divide_budgets(inner);
            }
        }
        TrafficOrder::Tasks(tasks) => set_tasks(inner, tasks),
        TrafficOrder::KeepTasks(kept) => {
            let known: BTreeSet<TaskId> =
                inner.local_tasks.read().expect("no holder panics").keys().copied().collect();
            set_tasks(inner, known.difference(&kept).map(|task| (*task, None)).collect());
        }
        TrafficOrder::Containers(containers) => {
            for (task, addresses) in containers {
                let is_new = |address: &&IpAddr| inner.containers.task_at(**address) != Some(task);
                for address in addresses.iter().filter(is_new) {
                    inner.locations.reassign(*address, task);
                }
                inner.containers.set_addresses(task, addresses);
            }
            inner.callers_changed.send_modify(|count| *count += 1);
        }
        TrafficOrder::Locations(locations) => {
            locations.into_iter().for_each(|(task, location)| inner.locations.set(task, location));
        }
        TrafficOrder::Listen(_) if inner.retired_at.get().is_some() => {}
        TrafficOrder::Listen(id) => {
            close(inner, id).await;
            let open = listen::start(inner, id, files)?;
            inner.listeners.lock().expect("no holder panics").insert(id, open);
        }
        TrafficOrder::Close(id) => close(inner, id).await,
        TrafficOrder::Retire => {
            info!("previous traffic process finishes its connections");
            inner.retired_at.get_or_init(Instant::now);
            let ids: Vec<ListenerId> =
                inner.listeners.lock().expect("no holder panics").keys().copied().collect();
            for id in ids {
                close(inner, id).await;
            }
            inner.links.retire_all();
        }
    }
    Ok(())
}

fn divide_budgets(inner: &TrafficState) {
    let table = inner.table.borrow().clone();
    let routes = inner.http.routes.borrow().count;
    // The clients of all routes count as one more service.
    inner.shares.divide(table.service_count() + usize::from(routes > 0));
    inner.http.requests.divide(routes);
    inner.published_udp.flows.divide(table.udp_port_count());
}

fn set_tasks(inner: &TrafficState, tasks: Vec<(TaskId, Option<LocalTask>)>) {
    let mut known = inner.local_tasks.write().expect("no holder panics");
    for (id, task) in tasks {
        if let Some(task) = task {
            if !task.has_started {
                inner.locations.forget(id); // a restart without a leader can change the addresses
            }
            known.insert(id, Arc::new(task));
        } else {
            known.remove(&id);
            inner.containers.set_addresses(id, []);
            inner.locations.forget(id);
            inner.gates.forget(id);
        }
    }
    drop(known);
    inner.callers_changed.send_modify(|count| *count += 1);
}

/// Closes a listener. Its established connections continue.
async fn close(inner: &TrafficState, id: ListenerId) {
    let open = inner.listeners.lock().expect("no holder panics").remove(&id);
    if let Some(open) = open {
        open.tasks.stop().await;
    }
}

fn attach(inner: &Arc<TrafficState>, files: Vec<OwnedFd>) -> io::Result<()> {
    let [socket, log] = listen::expect_files(files)?;
    (inner.redirect_log)(log);
    let socket = UnixStream::from_std(socket.into())?;
    let relay = Mux::new(MuxRole::Server);
    inner.daemon.set(relay.clone());
    let state = inner.clone();
    inner.tasks.spawn_until_stopped(async move {
        let accepting = async {
            while let Some(stream) = relay.accept().await {
                state.tasks.spawn_until_stopped(answer(state.clone(), stream));
            }
        };
        let _ = tokio::join!(relay.run(MuxLane::Main, socket), accepting); // fails when the daemon ends
    });
    Ok(())
}

async fn answer(inner: Arc<TrafficState>, mut stream: TransportStream) {
    let Ok(request) = expect_message(&mut stream.recv, REQUEST_BYTES_MAX).await else { return };
    match request {
        TrafficRequest::Serve(from) => serve::serve(&inner, from, stream).await,
        TrafficRequest::Drain { task, time, has_substitute } => {
            // The gate of an unknown task would never be deleted.
            let open = if inner.local_task(task).is_some() {
                inner.gates.drain(task, time, has_substitute).await
            } else {
                0
            };
            respond(stream, &open).await;
        }
        TrafficRequest::Statistics => {
            inner.stats.forget(&inner.table.borrow());
            respond(stream, &(inner.stats.arrived.read(), inner.stats.served.read())).await;
        }
        TrafficRequest::Traffic => {
            let exclusions = inner.balancer.lock().failing.exclusions();
            let refusing = inner.refusals.lasting(Instant::now());
            let mut traffic = MeshTraffic { exclusions, refusing, ..MeshTraffic::default() };
            inner.stats.arrived.add_to(&mut traffic);
            inner.stats.served.add_to(&mut traffic);
            respond(stream, &traffic).await;
        }
        TrafficRequest::Responses => respond(stream, &inner.http.stats.read()).await,
        TrafficRequest::RouteResults => respond(stream, &inner.http.results.take()).await,
        TrafficRequest::SuspectNodes => respond(stream, &inner.links.take_suspects()).await,
        TrafficRequest::Condition => {
            let condition =
                TrafficCondition { blocked: inner.check_blocked_nodes(), drops: inner.drops.read() };
            respond(stream, &condition).await;
        }
        TrafficRequest::Connect { caller, wanted } => {
            respond(stream, &inner.prepare_connection(caller, wanted).await).await;
        }
    }
}
