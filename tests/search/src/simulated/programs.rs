//! Models of the programs in containers. `real/program.sh` does the same with real programs.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use model::time::Timestamp;
use system::shutdown::BackgroundTasks;
use tokio::net::TcpListener;
use tokio::time::sleep;

use super::engine::{EngineRefusal, ModelContainer, SharedEngine};
use super::process::wall_time;
use crate::client::PAGE;
use crate::program::{ROWS_FILE, Rows, RunningProgram, parse_rows, text};

const START_TIME: Duration = Duration::from_secs(1);
const SLOW_START_TIME: Duration = Duration::from_secs(8);
const JOB_TIME: Duration = Duration::from_secs(3);
const RESPONSE_TIME: Duration = Duration::from_millis(300);
/// A database still writes for this time after the stop signal. Other programs end at once, with all their connections.
const DATABASE_STOP_TIME: Duration = Duration::from_secs(3);

pub fn start(shared: &SharedEngine, id: &str) -> Result<(), EngineRefusal> {
    let mut engine = shared.lock();
    let network = text(&engine.find(id)?.description["HostConfig"]["NetworkMode"]);
    if let Some(main) = network.strip_prefix("container:")
        && !engine.find(main)?.has_process()
    {
        return Err(EngineRefusal(409, "cannot join network of a non running container".into()));
    }
    engine.kernel.show_process(&engine.find(id)?.program.id, false);
    let container = engine.change(id, "start", "running")?;
    container.description["State"]["StartedAt"] = Timestamp::default().plus(wall_time()).to_rfc3339().into();
    container.stop_signal = Default::default();
    let program = container.program.clone();
    if let Some(path) = program.resolve(ROWS_FILE).filter(|_| program.has_role("db")) {
        container.rows = File::options().create(true).read(true).append(true).open(path).ok();
        add_row(container, program.first_row());
    }
    let tasks = BackgroundTasks::new();
    container.ended = tasks.token();
    let working = work(shared.clone(), program.clone(), container.address, tasks.clone());
    let stop_signal = container.stop_signal.clone();
    let shared = shared.clone();
    tasks.spawn_until_stopped(async move {
        let code = stop_signal.run_until_cancelled(working).await;
        if code.is_none() && program.has_role("db") {
            sleep(DATABASE_STOP_TIME).await;
        }
        shared.lock().exit(&program.id, code.unwrap_or_default());
    });
    Ok(())
}

pub fn add_row(container: &ModelContainer, row: u64) -> Option<Rows> {
    let mut file = container.rows.as_ref().filter(|_| container.status() == "running")?;
    file.write_all(format!("{row:x}\n").as_bytes()).ok()?;
    file.rewind().ok()?;
    Some(parse_rows(&io::read_to_string(file).ok()?))
}

/// Returns the exit code.
async fn work(
    engine: SharedEngine,
    program: RunningProgram,
    address: Ipv4Addr,
    tasks: BackgroundTasks,
) -> u8 {
    let quality = program.variable("QUALITY");
    sleep(if quality == "slow" { SLOW_START_TIME } else { START_TIME }).await;
    match program.variable("ROLE") {
        _ if quality == "crash" => return 1,
        "job" => sleep(JOB_TIME).await,
        "web" if quality != "deaf" => {
            let listener =
                TcpListener::bind((address, 80)).await.expect("each container has its own address");
            engine.lock().kernel.show_process(&program.id, true);
            let fails = quality == "errors" || (quality == "uneven" && program.variable("SLOT") == "1");
            serve(listener, if fails { 500 } else { 200 }, engine, tasks).await;
        }
        _ => std::future::pending().await,
    }
    0
}

async fn serve(listener: TcpListener, status: u16, engine: SharedEngine, tasks: BackgroundTasks) {
    while let Ok((stream, _)) = listener.accept().await {
        let engine = engine.clone();
        let service = service_fn(move |_| {
            // The DNS resolver of a container is part of its engine.
            let page = if engine.lock().api.is_cancelled() { "cannot find the database" } else { PAGE };
            async move {
                sleep(RESPONSE_TIME).await;
                Response::builder().status(status).body(Full::<Bytes>::from(page))
            }
        });
        tasks.spawn_until_stopped(async move {
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await; // the client reports errors
        });
    }
}
