//! Test program that runs the helper processes of the process runtime. In production, the `swarm` program does this if
//! its first argument is `ENTRY`. Tasks of these tests also use this program as a server.

use std::net::{TcpListener, UdpSocket};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next() {
        Some(entry) if entry == agent::runtime::process::ENTRY => {
            agent::runtime::process::supervisor_main(arguments)
        }
        Some(entry) if entry == "listen" => {
            listen(&arguments.next().and_then(|address| address.into_string().ok()).unwrap_or_default())
        }
        _ => ExitCode::FAILURE,
    }
}

/// Listens on the TCP port and the UDP port of an address until the process is killed.
fn listen(address: &str) -> ExitCode {
    let (Ok(_connections), Ok(_datagrams)) = (TcpListener::bind(address), UdpSocket::bind(address)) else {
        return ExitCode::FAILURE;
    };
    println!("ready");
    loop {
        std::thread::park();
    }
}
