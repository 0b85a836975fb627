//! A request for a page of the application. It never blocks, because virtual time only passes between the calls.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::application::DOMAIN;

const RESPONSE_TIME_MAX: Duration = Duration::from_secs(30);
/// The body of each response of the application. An error page of a bad version has it too, because Swarm has delivered it.
pub const PAGE: &str = "page of the shop";

pub struct WebRequest {
    pub sent_at: Duration,
    stream: io::Result<TcpStream>,
    response: Vec<u8>,
}

impl WebRequest {
    pub fn send(connection: io::Result<TcpStream>, now: Duration) -> Self {
        let stream = connection.and_then(|mut stream| {
            stream.write_all(
                format!("GET / HTTP/1.1\r\nHost: {DOMAIN}\r\nConnection: close\r\n\r\n").as_bytes(),
            )?;
            stream.set_nonblocking(true)?;
            Ok(stream)
        });
        Self { sent_at: now, stream, response: Vec::new() }
    }

    /// Returns `None` while the response can still arrive.
    pub fn poll(&mut self, now: Duration) -> Option<io::Result<()>> {
        let read = match &mut self.stream {
            Ok(stream) => stream.read_to_end(&mut self.response),
            Err(error) => Err(error.kind().into()),
        };
        let response = String::from_utf8_lossy(&self.response);
        match read {
            _ if response.contains(PAGE) => Some(Ok(())),
            Ok(_) => Some(Err(io::Error::other(format!("the response is {response:?}")))),
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Some(Err(error)),
            Err(_) => (now > self.sent_at + RESPONSE_TIME_MAX).then(|| Err(io::ErrorKind::TimedOut.into())),
        }
    }
}
