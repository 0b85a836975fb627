//! Requests a certificate from an external CA, with a single request of CFSSL's API over HTTPS with mutual TLS.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Request, Response, header};
use model::foreign_text;
use model::identity::certificate::{AUTHORITY_NAME, NodeCertificate, certificates_from_pem, role_unit};
use model::identity::node::{NodeIdentity, check_chain};
use model::object::{ClusterId, NodeId, NodeRole};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use serde::Deserialize;
use system::http_client::{self, HttpError, ResponseBody};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::crypto::{provider, root_store};

/// Maximum time that an external CA can take to sign a certificate.
const EXTERNAL_CA_WAIT: Duration = Duration::from_secs(5);
/// Maximum size of the response of an external CA.
const EXTERNAL_CA_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Longer error messages of an external CA are truncated.
const MESSAGE_CHARS_MAX: usize = 200;

/// Port of an `https` URL that does not contain a port.
const HTTPS_PORT: u16 = 443;

/// A request to an external CA for a node certificate.
#[derive(Clone, Debug)]
pub struct ExternalCaRequest {
    pub url: String,
    /// Fields that are added without changes to the JSON body of the request to the external CA.
    pub options: BTreeMap<String, String>,
    /// Root certificate to which the new certificate must chain.
    pub root_pem: String,
    /// Certificate signing request in DER format.
    pub csr: Vec<u8>,
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
}

#[derive(Debug, thiserror::Error)]
#[error("external CA {url}: {reason}")]
pub struct ExternalError {
    pub url: String,
    pub reason: String,
}

/// Requests a certificate from an external CA and returns it in PEM format. Checks that the certificate matches the
/// request and chains to its root certificate. Closes the connection and fails if the response takes longer than
/// `EXTERNAL_CA_WAIT`.
pub async fn sign(me: &NodeIdentity, request: ExternalCaRequest) -> Result<String, ExternalError> {
    let outcome = match tokio::time::timeout(EXTERNAL_CA_WAIT, exchange(me, &request)).await {
        Ok(answer) => answer.and_then(|answer| check(&request, answer)),
        Err(_) => Err(anyhow!("no response within {} s", EXTERNAL_CA_WAIT.as_secs())),
    };
    outcome.map_err(|reason| ExternalError { url: request.url, reason: format!("{reason:#}") })
}

/// Response of CFSSL to a `sign` request.
#[derive(Deserialize)]
struct CfsslResponse {
    success: bool,
    #[serde(default)]
    result: Option<CfsslResult>,
    #[serde(default)]
    errors: Vec<CfsslError>,
}

#[derive(Deserialize)]
struct CfsslResult {
    certificate: String,
}

#[derive(Deserialize)]
struct CfsslError {
    #[serde(default)]
    message: String,
}

fn body(request: &ExternalCaRequest) -> Vec<u8> {
    let unit = role_unit(request.role);
    let id = request.node.to_string();
    let mut hosts = vec![unit.to_string(), id.clone()];
    if request.role == NodeRole::Manager {
        hosts.push(AUTHORITY_NAME.into());
    }
    let mut body = serde_json::Map::new();
    for (key, value) in &request.options {
        body.insert(key.clone(), value.clone().into());
    }
    let subject = serde_json::json!({
        "CN": id,
        "names": [{ "OU": unit, "O": request.cluster.to_string() }],
    });
    body.insert("request".into(), request_pem(&request.csr).into());
    body.insert("hosts".into(), hosts.into());
    body.insert("subject".into(), subject);
    serde_json::to_vec(&body).expect("the request contains only JSON values")
}

fn request_pem(der: &[u8]) -> String {
    let text = BASE64.encode(der);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    let lines: String = lines.collect();
    format!("-----BEGIN CERTIFICATE REQUEST-----\n{lines}-----END CERTIFICATE REQUEST-----\n")
}

/// Splits an `https` URL into host, port and path.
fn split_url(url: &str) -> anyhow::Result<(&str, u16, &str)> {
    let rest = url.strip_prefix("https://").context("the URL must begin with https://")?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => {
            (host, port.parse().map_err(|_| anyhow!("invalid port {port}"))?)
        }
        _ => (authority, HTTPS_PORT),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let plain = url.bytes().all(|byte| byte.is_ascii_graphic());
    if host.is_empty() || !plain || host.contains('@') {
        bail!("the URL has no valid host");
    }
    Ok((host, port, if path.is_empty() { "/" } else { path }))
}

/// Returns the value of the header `Host`. As in URLs, an IPv6 address has brackets, and the default port is omitted.
fn host_header(host: &str, port: u16) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.into() };
    if port == HTTPS_PORT { host } else { format!("{host}:{port}") }
}

async fn exchange(me: &NodeIdentity, request: &ExternalCaRequest) -> anyhow::Result<Response<Bytes>> {
    let (host, port, path) = split_url(&request.url)?;
    let mut roots = root_store(me.roots());
    roots.add_parsable_certificates(certificates_from_pem(&request.root_pem)?);
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(me.chain().to_vec(), me.key().to_tls())?;
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(host.to_string())?;
    let socket = TcpStream::connect((host, port)).await?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
    let request = Request::post(path)
        .header(header::HOST, host_header(host, port))
        .header(header::CONTENT_TYPE, "application/json")
        .body(Full::from(body(request)))?;
    let response = http_client::send(stream, request).await?;
    receive(response).await
}

/// Simple servers send no length, and close the connection without ending TLS. Such an error can be ignored, because
/// truncated JSON is invalid.
async fn receive(response: Response<ResponseBody>) -> anyhow::Result<Response<Bytes>> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    while let Ok(Some(chunk)) = body.chunk().await {
        bytes.extend(chunk);
        if bytes.len() > EXTERNAL_CA_ANSWER_BYTES_MAX {
            return Err(HttpError::TooLarge.into());
        }
    }
    Ok(Response::from_parts(head, bytes.into()))
}

/// Parses the HTTP response and returns its certificate in PEM format. Fails if the certificate does not match the
/// node, role, cluster, key or root certificate of the request.
fn check(request: &ExternalCaRequest, answer: Response<Bytes>) -> anyhow::Result<String> {
    let leaf = parse_response(answer.status().as_u16(), answer.body())?;
    check_certificate(request, &leaf).context("the returned certificate is invalid")?;
    Ok(leaf)
}

fn check_certificate(request: &ExternalCaRequest, leaf: &str) -> anyhow::Result<()> {
    let chain = certificates_from_pem(leaf)?;
    let roots = certificates_from_pem(&request.root_pem)?;
    let facts = NodeCertificate::from_der(&chain[0])?;
    if (facts.node, facts.cluster, facts.role) != (request.node, request.cluster, request.role) {
        bail!("it is for another node, cluster or role");
    }
    let (_, csr) = X509CertificationRequest::from_der(&request.csr)?;
    if csr.certification_request_info.subject_pki.subject_public_key.data != facts.public_key {
        bail!("it is for another key");
    }
    check_chain(&facts, &chain, &roots)?;
    Ok(())
}

/// Parses a response of CFSSL and returns the certificate in PEM format.
pub fn parse_response(status: u16, body: &[u8]) -> anyhow::Result<String> {
    let body: Result<CfsslResponse, _> = serde_json::from_slice(body);
    match body {
        Ok(CfsslResponse { success: true, result: Some(signed), .. }) => Ok(signed.certificate),
        Ok(CfsslResponse { errors, .. }) => {
            let messages: Vec<String> = errors.into_iter().map(|error| printable(&error.message)).collect();
            Err(anyhow!("the request was rejected (HTTP {status}): {}", messages.join("; ")))
        }
        Err(_) => Err(anyhow!("the response is not in CFSSL's format (HTTP {status})")),
    }
}

fn printable(text: &str) -> String {
    foreign_text::clean(text, MESSAGE_CHARS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_identities::issue;
    use model::identity::RootAuthority;
    use model::time::Clock;
    use proptest::prelude::*;
    use system::clock::SystemClock;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    #[test]
    fn addresses() {
        #[rustfmt::skip]
        let cases = [
            ("https://ca.example:8888/api/v1/cfssl/sign", Ok(("ca.example", 8888, "/api/v1/cfssl/sign"))),
            ("https://ca",                                Ok(("ca", 443, "/"))),
            ("https://[fd00::1]:1/x",                     Ok(("fd00::1", 1, "/x"))),
            ("https://[fd00::1]/x",                       Ok(("fd00::1", 443, "/x"))),
            ("http://ca/x",                               Err("the URL must begin with https://".into())),
            ("https:///x",                                Err("the URL has no valid host".into())),
            ("https://user@ca/x",                         Err("the URL has no valid host".into())),
            ("https://ca/x HTTP/1.1\r\nEvil: 1",          Err("the URL has no valid host".into())),
            ("https://ca:x/",                             Err("invalid port x".into())),
        ];
        for (url, expected) in cases {
            assert_eq!(split_url(url).map_err(|error| format!("{error:#}")), expected, "{url}");
        }
    }

    #[test]
    fn host_header_contains_port_and_brackets() {
        #[rustfmt::skip]
        let cases = [
            ("https://ca.example:8888/x", "ca.example:8888"),
            ("https://ca.example/x",      "ca.example"),
            ("https://[fd00::1]:8888/x",  "[fd00::1]:8888"),
            ("https://[fd00::1]/x",       "[fd00::1]"),
        ];
        for (url, expected) in cases {
            let (host, port, _) = split_url(url).expect(url);
            assert_eq!(host_header(host, port), expected, "{url}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_server_is_disconnected_at_the_time_limit() {
        let root = RootAuthority::generate(SystemClock.now()).expect("root CA");
        let me = issue(&root, 1, 2, NodeRole::Manager);
        let server = TcpListener::bind("127.0.0.1:0").await.expect("listen");
        let request = ExternalCaRequest {
            url: format!("https://{}/sign", server.local_addr().expect("address")),
            options: BTreeMap::new(),
            root_pem: root.certificate_pem().into(),
            csr: Vec::new(),
            node: NodeId(2),
            cluster: ClusterId(1),
            role: NodeRole::Manager,
        };
        // Simulates a CA that never completes its response: it announces a long TLS record, and sends one byte at a
        // time.
        let serve = async {
            let (mut socket, _) = server.accept().await.expect("accept a connection");
            let mut sent = socket.write_all(&[22, 3, 3, 0x40, 0]).await;
            while sent.is_ok() {
                tokio::time::sleep(EXTERNAL_CA_WAIT / 4).await;
                sent = socket.write_all(&[0]).await;
            }
        };
        let started = tokio::time::Instant::now();
        let (outcome, ()) = tokio::join!(sign(&me, request), serve);
        assert_eq!(outcome.expect_err("no certificate").reason, "no response within 5 s");
        assert!(started.elapsed() < 2 * EXTERNAL_CA_WAIT, "{:?}", started.elapsed());
    }

    #[tokio::test]
    async fn body_is_kept_if_the_connection_ends_with_an_error() {
        let wire = tokio::io::join(&b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}"[..], tokio::io::sink());
        let response = http_client::send(wire, Request::new(Full::default())).await.expect("headers");
        assert_eq!(receive(response).await.expect("body").body(), "{}");
    }

    #[test]
    fn answers() {
        #[rustfmt::skip]
        let cases = [
            (200, "{\"success\":true,\"result\":{\"certificate\":\"PEM\"},\"errors\":[]}", Ok("PEM")),
            (400, "{\"success\":false,\"errors\":[{\"code\":1,\"message\":\"no\\u001b[2J\"}]}", Err("the request was rejected (HTTP 400): no[2J")),
            (500, "html", Err("the response is not in CFSSL's format (HTTP 500)")),
        ];
        for (status, answer, expected) in cases {
            let found = parse_response(status, answer.as_bytes()).map_err(|error| format!("{error:#}"));
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{answer}");
        }
    }

    proptest! {
        #[test]
        fn no_answer_panics(status: u16, body: Vec<u8>) {
            let _ = parse_response(status, &body);
        }
    }
}
