//! Keeps a connection over SSH for the next GET request, because each new connection starts processes on the server.
//!
//! The daemon can close an idle connection at any time. Only GET requests can then be repeated safely.

use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, Response};
use system::http_client::{HttpError, PersistentConnection};
use transport::tls::TlsIo;

use super::CLIENT_BODY_BYTES_MAX;
use crate::context::ssh::SshAddress;

#[derive(Clone, Default)]
pub struct IdleConnection(Arc<Mutex<Option<(SshAddress, PersistentConnection)>>>);

impl IdleConnection {
    /// Returns `None` if the request needs a new connection.
    pub async fn send(
        &self,
        to: Option<SshAddress>,
        request: &Request<Full<Bytes>>,
    ) -> Option<Response<Bytes>> {
        let to = to.filter(|_| request.method() == Method::GET)?;
        let (_, connection) =
            self.0.lock().expect("no holder panics").take_if(|(address, _)| *address == to)?;
        self.send_and_keep(Some(to), connection, request.clone()).await.ok()
    }

    pub async fn send_on_new(
        &self,
        to: Option<SshAddress>,
        stream: Box<dyn TlsIo>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, HttpError> {
        self.send_and_keep(to, PersistentConnection::start(stream).await?, request).await
    }

    async fn send_and_keep(
        &self,
        to: Option<SshAddress>,
        mut connection: PersistentConnection,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, HttpError> {
        let response = connection.exchange(request, CLIENT_BODY_BYTES_MAX).await?;
        *self.0.lock().expect("no holder panics") = to.map(|to| (to, connection));
        Ok(response)
    }
}

impl fmt::Debug for IdleConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdleConnection")
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn only_reads_from_the_same_machine_reuse_a_connection() {
        let (near, mut far) = tokio::io::duplex(1_024);
        let server = async move {
            for number in 1..=2 {
                assert!(far.read(&mut [0; 1_024]).await.unwrap() > 0);
                let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{number}");
                far.write_all(response.as_bytes()).await.unwrap();
            }
        };
        let client = async {
            let to = |host: &str| format!("ssh://{host}").parse().ok();
            let request = |method| crate::client::request(&method, "/", None, None).unwrap();
            let idle = IdleConnection::default();
            let first = idle.send_on_new(to("a"), Box::new(near), request(Method::GET)).await;
            assert_eq!(first.unwrap().body(), "1");
            assert!(idle.send(to("a"), &request(Method::POST)).await.is_none());
            assert!(idle.send(to("b"), &request(Method::GET)).await.is_none());
            assert_eq!(idle.send(to("a"), &request(Method::GET)).await.unwrap().body(), "2");
            assert!(idle.send(to("a"), &request(Method::GET)).await.is_none(), "the server has closed it");
        };
        tokio::join!(server, client);
    }
}
