//! Example service of a new lab. Its tasks run this program, and respond to HTTP requests with their name and node.
//!
//! The service demonstrates the lab without any download. `create_service` creates the service through the API. `serve`
//! is the program of its tasks.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::Context;
use model::limits::LAB_START_TIME_MAX;
use model::time::Clock;
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::record::LabRecord;
use crate::exit::{CommandFailure, ExitReason};

pub const NAME: &str = "hello";
/// Target port of the service. The tasks are processes on the same machine, so each of them listens on a different port
/// instead. The task reads this port from the environment variable `SWARM_PORT_80`.
const TARGET_PORT: u16 = 80;
/// Maximum time for each read and write on a client's connection.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);
const CALL_BYTES_MAX: usize = 4096;

/// Creates the example service in a lab, and waits until `replicas` tasks are running. Returns the URL of one task.
pub async fn create_service(record: &LabRecord, replicas: usize) -> anyhow::Result<String> {
    let client = record.nodes[0].client();
    let program = std::env::current_exe().context("cannot determine the path of this program")?;
    let spec = json!({
        "Name": NAME,
        "TaskTemplate": {
            "Runtime": "process",
            "ContainerSpec": {
                "Command": [program, "lab", "hello"],
                "Env": ["TASK={{.Task.Name}}", "NODE={{.Node.Hostname}}"],
            },
            "RestartPolicy": { "Delay": 1_000_000_000 },
        },
        "Mode": { "Replicated": { "Replicas": replicas } },
        "EndpointSpec": {
            "Ports": [{ "TargetPort": TARGET_PORT, "Protocol": "tcp", "PublishMode": "host" }],
        },
    });
    let _: Value =
        client.post_for("/services/create", &spec).await.context("cannot create the service hello")?;
    let start = SystemClock.monotonic();
    loop {
        let tasks: Vec<Value> = client.get("/tasks").await.context("cannot list the tasks of hello")?;
        let ports: Vec<u64> = tasks.iter().filter_map(published_port).collect();
        if let Some(port) = ports.first().filter(|_| ports.len() >= replicas) {
            return Ok(format!("http://127.0.0.1:{port}"));
        }
        if SystemClock.monotonic().since(start) > LAB_START_TIME_MAX {
            let reasons: Vec<&str> = tasks.iter().filter_map(|task| task["Status"]["Err"].as_str()).collect();
            let text = format!(
                "only {} of {replicas} tasks of hello are running: {}",
                ports.len(),
                reasons.join("; ")
            );
            return Err(CommandFailure::new(ExitReason::TimedOut, text).into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Returns the published port of a task, or `None` if the task is not running.
fn published_port(task: &Value) -> Option<u64> {
    let status = &task["Status"];
    (status["State"] == "running").then_some(())?;
    status["PortStatus"]["Ports"].as_array()?.first()?["PublishedPort"].as_u64()
}

/// Runs a task of the example service: responds to HTTP requests until the task is stopped.
pub fn serve() -> anyhow::Result<()> {
    let name = format!("SWARM_PORT_{TARGET_PORT}");
    let port: u16 = std::env::var(&name)
        .with_context(|| format!("{name} is not set: this command runs only as a task of the service hello"))?
        .parse()
        .with_context(|| format!("invalid {name}"))?;
    let [task, node] = ["TASK", "NODE"].map(|name| std::env::var(name).unwrap_or_default());
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).context("cannot listen")?;
    println!("{task} on {node} listens on port {port}");
    for caller in listener.incoming() {
        // Ignores errors, because a client that disconnects or is too slow must not stop the task.
        let _ = caller.and_then(|caller| answer(caller, &format!("Hello from {task} on {node}\n")));
    }
    Ok(())
}

fn answer(mut caller: TcpStream, text: &str) -> io::Result<()> {
    caller.set_read_timeout(Some(CALL_TIME_MAX))?;
    caller.set_write_timeout(Some(CALL_TIME_MAX))?;
    let mut request = Vec::new();
    let mut part = [0; 512];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") && request.len() < CALL_BYTES_MAX {
        match caller.read(&mut part)? {
            0 => break,
            read => request.extend_from_slice(&part[..read]),
        }
    }
    let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close";
    write!(caller, "{head}\r\nContent-Length: {}\r\n\r\n{text}", text.len())
}
