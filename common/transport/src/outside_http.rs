//! Sends single requests to servers outside the cluster, each on a connection of its own.
//!
//! The server is not trusted: the response is limited in size, and redirects are not followed. The variables
//! `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` apply.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderValue};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, Uri};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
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
        request: Request<Bytes>,
        response_bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let proxy = Matcher::from_env().intercept(request.uri()).filter(|_| !is_loopback(request.uri()));
        self.send_through(proxy.as_ref(), request, response_bytes_max).await
    }

    async fn send_through(
        &self,
        proxy: Option<&Intercept>,
        mut request: Request<Bytes>,
        response_bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let host = url.authority().map_or("", |authority| authority.as_str());
        request.headers_mut().insert(header::HOST, HeaderValue::from_str(host).map_err(failed)?);
        match proxy.filter(|_| self.0.is_none()) {
            // Without TLS, the proxy itself receives the request, and needs the complete URL.
            Some(proxy) => add_login(proxy, &mut request),
            None => *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default(),
        }
        let stream =
            timeout(CONNECT_TIME_MAX, self.connect(proxy, &url)).await.map_err(failed)?.map_err(failed)?;
        let response = http_client::send(stream, request.map(Full::new)).await?;
        http_client::receive(response, response_bytes_max).await
    }

    async fn connect(&self, proxy: Option<&Intercept>, server: &Uri) -> io::Result<Box<dyn TlsIo>> {
        let port = server.port_u16().unwrap_or(if self.0.is_some() { 443 } else { 80 });
        let stream = match proxy.map(Intercept::uri) {
            None => TcpStream::connect((host_of(server), port)).await?,
            Some(proxy) if proxy.scheme_str() == Some("http") => {
                TcpStream::connect((host_of(proxy), proxy.port_u16().unwrap_or(80))).await?
            }
            Some(_) => return Err(io::Error::other("the address of the proxy must begin with http://")),
        };
        let Some(tls) = &self.0 else { return Ok(Box::new(stream)) };
        let Some(proxy) = proxy else { return tls.connect(host_of(server), stream).await };
        let target = format!("{}:{port}", server.host().unwrap_or_default());
        tls.connect(host_of(server), open_tunnel(proxy, stream, &target).await?).await
    }
}

async fn open_tunnel(proxy: &Intercept, stream: TcpStream, target: &str) -> io::Result<TokioIo<Upgraded>> {
    let mut request = Request::connect(target)
        .header(header::HOST, target)
        .body(Full::default())
        .map_err(io::Error::other)?;
    add_login(proxy, &mut request);
    let response = http_client::send(stream, request).await.map_err(io::Error::other)?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!(
            "the proxy has responded with the status {}",
            response.status()
        )));
    }
    http_client::upgrade(response).await.map(TokioIo::new).map_err(io::Error::other)
}

fn add_login<B>(proxy: &Intercept, request: &mut Request<B>) {
    request
        .headers_mut()
        .extend(proxy.basic_auth().map(|login| (header::PROXY_AUTHORIZATION, login.clone())));
}

fn host_of(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn is_loopback(url: &Uri) -> bool {
    host_of(url) == "localhost" || host_of(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::Connection(error.into())
}

#[cfg(test)]
mod tests {
    use model::identity::RootAuthority;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn proxy_receives_its_login_but_no_content_of_an_https_request() {
        const TLS_HANDSHAKE: u8 = 0x16;
        let root = RootAuthority::generate(model::time::Timestamp(1 << 60)).unwrap();
        let with_tls = OutsideClient::with_tls(root.certificate_pem()).await.unwrap();
        let cases = [
            (OutsideClient(None), "http://a.test/path", "GET http://a.test/path ", None),
            (with_tls, "https://a.test/path", "CONNECT a.test:443 ", Some(TLS_HANDSHAKE)),
        ];
        for (client, url, first_line, next_byte) in cases {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let matcher = Matcher::builder()
                .all(format!("http://me:pw@{}", listener.local_addr().unwrap()))
                .build_lossy();
            let request = Request::get(url).body(Bytes::new()).unwrap();
            let proxy = matcher.intercept(request.uri());
            let serving = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap().into());
                }
                assert!(head.starts_with(first_line) && head.contains("Basic bWU6cHc="), "{head}");
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
                assert_eq!(stream.read_u8().await.ok(), next_byte);
            };
            let both = async { tokio::join!(client.send_through(proxy.as_ref(), request, 0), serving) };
            let (response, ()) = timeout(Duration::from_secs(60), both).await.unwrap();
            assert_eq!(response.is_ok(), next_byte.is_none());
        }
    }
}
