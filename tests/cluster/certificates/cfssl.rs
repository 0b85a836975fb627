//! External CA for tests. It implements the part of CFSSL's API that managers use: `sign` over HTTPS with mutual
//! authentication.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use model::identity::RootAuthority;
use model::identity::certificate::certificates_from_pem;
use model::object::NodeRole;
use model::time::Clock;
use rcgen::{CertificateParams, Issuer, KeyPair};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use system::clock::SystemClock;

const PATIENCE: Duration = Duration::from_secs(5);

/// CFSSL server in a thread of its own. It stops when this value is dropped.
pub struct CfsslServer {
    addr: SocketAddr,
    counts: Arc<CfsslCounts>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct CfsslCounts {
    signed: AtomicUsize,
    rejected: AtomicUsize,
    stop: AtomicBool,
}

impl CfsslServer {
    /// Starts a server that signs certificates with `root`. Clients need a certificate from `root` or from the root CA
    /// of the cluster.
    pub fn start(root: &RootAuthority, cluster_root_pem: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let config = Arc::new(config(root, cluster_root_pem));
        let counts = Arc::new(CfsslCounts::default());
        let (root, shared) = (root.clone(), counts.clone());
        let serve = move || {
            for socket in listener.incoming().flatten() {
                if shared.stop.load(Ordering::Relaxed) {
                    return;
                }
                match answer(&root, config.clone(), socket) {
                    Ok(()) => shared.signed.fetch_add(1, Ordering::Relaxed),
                    Err(_) => shared.rejected.fetch_add(1, Ordering::Relaxed),
                };
            }
        };
        let thread = Some(std::thread::spawn(serve));
        Self { addr, counts, thread }
    }

    pub fn url(&self) -> String {
        format!("https://{}/api/v1/cfssl/sign", self.addr)
    }

    pub fn signed(&self) -> usize {
        self.counts.signed.load(Ordering::Relaxed)
    }

    /// Returns the number of connections without an accepted client certificate or without a valid request.
    pub fn rejected(&self) -> usize {
        self.counts.rejected.load(Ordering::Relaxed)
    }
}

impl Drop for CfsslServer {
    fn drop(&mut self) {
        self.counts.stop.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.addr); // so that the thread stops waiting for a connection
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn config(root: &RootAuthority, cluster_root_pem: &str) -> ServerConfig {
    let key = KeyPair::from_pem(root.key_pem().reveal()).unwrap();
    let issuer = Issuer::from_ca_cert_pem(root.certificate_pem(), key).unwrap();
    let own = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate =
        CertificateParams::new(vec!["127.0.0.1".into()]).unwrap().signed_by(&own, &issuer).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    for pem in [root.certificate_pem(), cluster_root_pem] {
        roots.add_parsable_certificates(certificates_from_pem(pem).unwrap());
    }
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
    ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(own.serialize_der())),
        )
        .unwrap()
}

fn answer(root: &RootAuthority, config: Arc<ServerConfig>, socket: TcpStream) -> io::Result<()> {
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;
    let connection = ServerConnection::new(config).map_err(io::Error::other)?;
    let mut stream = StreamOwned::new(connection, socket);
    let request = read(&mut stream)?;
    let answer = match sign(root, &request) {
        Some(pem) => json!({"success": true, "result": {"certificate": pem}, "errors": [], "messages": []}),
        None => json!({"success": false, "result": null, "errors": [{"code": 1, "message": "bad request"}]}),
    };
    write!(stream, "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{answer}")?;
    stream.conn.send_close_notify();
    stream.flush()
}

/// Reads an HTTP request and returns its JSON body.
fn read(stream: &mut impl Read) -> io::Result<Value> {
    let mut bytes = Vec::new();
    let mut part = [0; 4096];
    loop {
        let count = stream.read(&mut part)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&part[..count]);
        let Some(head) = bytes.windows(4).position(|four| four == b"\r\n\r\n") else { continue };
        let text = String::from_utf8_lossy(&bytes[..head]).to_ascii_lowercase();
        let length =
            text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        let length = length.unwrap_or_default();
        if bytes.len() >= head + 4 + length {
            return serde_json::from_slice(&bytes[head + 4..head + 4 + length]).map_err(io::Error::other);
        }
    }
}

fn sign(root: &RootAuthority, request: &Value) -> Option<String> {
    let text = |path: &str| request.pointer(path).and_then(Value::as_str);
    let pem: String = text("/request")?.lines().filter(|line| !line.starts_with("-----")).collect();
    let csr = BASE64.decode(pem).ok()?;
    let role = match text("/subject/names/0/OU")? {
        "swarm-manager" => NodeRole::Manager,
        "swarm-worker" => NodeRole::Worker,
        _ => return None,
    };
    let (node, cluster) = (text("/subject/CN")?.parse().ok()?, text("/subject/names/0/O")?.parse().ok()?);
    root.sign(&csr, node, cluster, role, Duration::from_secs(24 * 3600), SystemClock.now()).ok()
}
