//! Test program that runs as a task and connects to other tasks by name. Like most programs, it uses the C library of
//! the machine and normal sockets.
//!
//! `mesh-caller PORT` reads one command from each connection, and responds with the result:
//!
//! ```text
//! look NAME           returns the addresses of a name
//! http NAME:PORT      returns the web page there
//! udp NAME:PORT       sends a datagram and returns the response
//! ping ADDRESS        returns `pong` if the address responds to an echo request
//! ```

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};
use tokio::process::Command;
use tokio::time::timeout;

const ANSWER_DEADLINE: Duration = Duration::from_secs(15);

#[tokio::main]
async fn main() -> ExitCode {
    let port = std::env::args().nth(1).unwrap_or_default();
    match serve(&port).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(port: &str) -> anyhow::Result<()> {
    let host = std::env::var("SWARM_TASK_ADDRESS").context("SWARM_TASK_ADDRESS is not set")?;
    let listener = TcpListener::bind(format!("{host}:{port}")).await?;
    let tasks = BackgroundTasks::new();
    loop {
        let (stream, _) = listener.accept().await?;
        tasks.spawn(async move { answer(stream).await });
    }
}

async fn answer(stream: TcpStream) -> anyhow::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let (verb, whom) = line.trim().split_once(' ').context("expected a verb and a name")?;
    let got = match timeout(ANSWER_DEADLINE, call(verb, whom)).await {
        Ok(Ok(text)) => text,
        Ok(Err(error)) => format!("error: {error:#}"),
        Err(_) => "error: no response in time".into(),
    };
    stream.write_all(got.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}

async fn call(verb: &str, whom: &str) -> anyhow::Result<String> {
    match verb {
        "look" => {
            let found = lookup_host(format!("{whom}:0")).await.context("cannot resolve the name")?;
            let mut addresses: Vec<String> = found.map(|address| address.ip().to_string()).collect();
            addresses.sort();
            addresses.dedup();
            Ok(addresses.join(" "))
        }
        "http" => {
            let mut stream = TcpStream::connect(whom).await.context("cannot connect")?;
            stream
                .write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")
                .await
                .context("cannot send the request")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.context("cannot read the response")?;
            let (_, page) = answer.split_once("\r\n\r\n").context("invalid response")?;
            Ok(page.into())
        }
        "udp" => {
            let socket = UdpSocket::bind("0.0.0.0:0").await?;
            socket.connect(whom).await.context("cannot connect")?;
            let mut buffer = [0; 2048];
            for _ in 0..10 {
                socket.send(b"hello").await.context("cannot send the datagram")?;
                if let Ok(count) = timeout(Duration::from_secs(1), socket.recv(&mut buffer)).await {
                    return Ok(String::from_utf8_lossy(&buffer[..count?]).into_owned());
                }
            }
            anyhow::bail!("no response")
        }
        "ping" => {
            let ping = Command::new("busybox").args(["ping", "-c", "1", "-W", "1", whom]).output().await?;
            anyhow::ensure!(ping.status.success(), "{}", String::from_utf8_lossy(&ping.stderr));
            Ok("pong".into())
        }
        other => anyhow::bail!("unknown command {other}: use look, http, udp or ping"),
    }
}
