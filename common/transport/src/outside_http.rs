//! Sends single requests to servers outside the cluster, each on a connection of its own.
//!
//! The server is not trusted: the response is limited in size, and redirects are not followed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, Uri};
use system::http_client::{self, HttpError};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::tls::{TlsClient, TlsIo};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// Files with the CA certificates of the machine, on common Linux distributions and on macOS.
const CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Clone)]
pub struct OutsideClient(Option<TlsClient>);

#[derive(Debug, thiserror::Error)]
#[error("the manager has no CA certificates: install the package ca-certificates")]
pub struct NoCaCertificates;

impl OutsideClient {
    /// Creates a client that uses TLS if the URL starts with `https`.
    pub async fn for_server(url: &Uri) -> Result<Self, NoCaCertificates> {
        if url.scheme_str() == Some("https") { Self::with_tls("").await } else { Ok(Self(None)) }
    }

    /// Creates a client that trusts the CAs of this machine, and those in `roots_pem`.
    pub async fn with_tls(roots_pem: &str) -> Result<Self, NoCaCertificates> {
        let mut roots = roots_pem.to_owned();
        for file in std::env::var("SSL_CERT_FILE").into_iter().chain(CA_FILES.map(String::from)) {
            roots.push('\n');
            roots += &tokio::fs::read_to_string(file).await.unwrap_or_default();
        }
        Ok(Self(Some(TlsClient::new(&roots, None).map_err(|_| NoCaCertificates)?)))
    }

    /// Sends a request with a complete URL, whose scheme cannot turn off TLS. The caller must limit the time.
    pub async fn send(
        &self,
        mut request: Request<Bytes>,
        response_bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let host = url.authority().map_or("", |authority| authority.as_str());
        request.headers_mut().insert(header::HOST, HeaderValue::from_str(host).map_err(failed)?);
        *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        let stream = timeout(CONNECT_TIME_MAX, self.connect(&url)).await.map_err(failed)?.map_err(failed)?;
        let response = http_client::send(stream, request.map(Full::new)).await?;
        http_client::receive(response, response_bytes_max).await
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

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::Connection(error.into())
}
