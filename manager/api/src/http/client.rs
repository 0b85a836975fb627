//! Sends single requests to servers outside the cluster, each on a connection of its own.
//!
//! The server is not trusted: the response is limited in size, and redirects are not followed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use model::error_chain::Report;
use tokio::net::TcpStream;
use tokio::time::timeout;
use transport::tls::{TlsClient, TlsIo};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Files with the CA certificates of the machine, on common Linux distributions.
const CA_FILES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

/// The default client uses no TLS.
#[derive(Default)]
pub struct HttpClient(Option<TlsClient>);

impl HttpClient {
    /// Creates a client that trusts the CAs of this machine, and those in `roots_pem`.
    pub async fn with_tls(roots_pem: &str) -> Result<Self, String> {
        let mut roots = roots_pem.to_owned();
        for file in std::env::var("SSL_CERT_FILE").into_iter().chain(CA_FILES.map(String::from)) {
            roots.push('\n');
            roots += &tokio::fs::read_to_string(file).await.unwrap_or_default();
        }
        let client = TlsClient::new(&roots, None);
        Ok(Self(Some(
            client.map_err(|_| "the manager has no CA certificates: install the package ca-certificates")?,
        )))
    }

    /// Sends the request to the host and port of `server`. The caller must limit the time.
    pub async fn send(
        &self,
        server: &Uri,
        request: Request<Full<Bytes>>,
        response_bytes_max: usize,
    ) -> Result<Response<Bytes>, String> {
        let stream = timeout(CONNECT_TIME_MAX, self.connect(server)).await.map_err(text)?.map_err(text)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(text)?;
        let exchange = async move {
            let (head, body) = sender.send_request(request).await.map_err(text)?.into_parts();
            let body =
                Limited::new(body, response_bytes_max).collect().await.map_err(|error| error.to_string())?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        // If the connection fails, `exchange` returns the error.
        let driving = async {
            let _ = connection.await;
            std::future::pending().await
        };
        tokio::select! {
            response = exchange => response,
            never = driving => never,
        }
    }

    async fn connect(&self, server: &Uri) -> std::io::Result<Box<dyn TlsIo>> {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = server.port_u16().unwrap_or(if self.0.is_some() { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await?;
        match &self.0 {
            Some(tls) => tls.connect(host, stream).await,
            None => Ok(Box::new(stream)),
        }
    }
}

fn text(error: impl std::error::Error) -> String {
    Report(&error).to_string()
}
