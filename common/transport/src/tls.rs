//! TLS over TCP for the API. Both sides can authenticate with a certificate, and sessions are never resumed.
//!
//! Supports TLS 1.3, and TLS 1.2 for older clients. This module only verifies the certificate chain, its validity
//! period and the host name. The caller decides what a certificate permits.

use std::io;
use std::sync::Arc;

use model::identity::NodeKey;
use model::identity::certificate::certificates_from_pem;
use rustls::RootCertStore;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::chain::{ClientChainVerifier, ServerChainVerifier};
use crate::crypto::{provider, root_store};

const HTTP: &[u8] = b"http/1.1";

/// Why TLS could not be set up.
#[derive(Debug, thiserror::Error)]
#[error("cannot set up TLS: {0}")]
pub struct TlsSetupError(String);

impl TlsSetupError {
    fn of(error: impl ToString) -> Self {
        Self(error.to_string())
    }
}

/// An encrypted connection that can be read and written.
pub trait TlsIo: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> TlsIo for S {}

/// A connection from an API client whose certificate was issued by a trusted root.
pub struct TlsClientConnection {
    pub stream: Box<dyn TlsIo>,
    pub chain: ClientCertificateChain,
}

/// Certificate chain of an API client: its own certificate, followed by the intermediate certificates. Never empty.
#[derive(Clone, Debug)]
pub struct ClientCertificateChain(Vec<CertificateDer<'static>>);

impl ClientCertificateChain {
    /// Returns the client's own certificate in DER format.
    pub fn leaf(&self) -> &[u8] {
        &self.0[0]
    }

    /// Returns `true` if the chain is valid for these root certificates now. The trusted roots may have changed since
    /// the handshake.
    pub fn leads_to(&self, roots_pem: &str) -> bool {
        callers(roots_pem)
            .is_ok_and(|chain| chain.verify_client_cert(&self.0[0], &self.0[1..], UnixTime::now()).is_ok())
    }
}

/// Accepts TLS connections from API clients.
#[derive(Clone)]
pub struct TlsServer(TlsAcceptor);

impl TlsServer {
    /// Creates a server that presents the certificate chain `chain_pem` and accepts clients whose certificate was
    /// issued by one of the roots in `roots_pem`.
    pub fn new(chain_pem: &str, key: &NodeKey, roots_pem: &str) -> Result<Self, TlsSetupError> {
        let chain = certificates_from_pem(chain_pem).map_err(TlsSetupError::of)?;
        let mut config = rustls::ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(TlsSetupError::of)?
            .with_client_cert_verifier(Arc::new(callers(roots_pem)?))
            .with_single_cert(chain, key.to_tls())
            .map_err(TlsSetupError::of)?;
        config.alpn_protocols = vec![HTTP.to_vec()];
        // Do not resume sessions, because the client does not present its certificate again in a resumed session.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Self(TlsAcceptor::from(Arc::new(config))))
    }

    /// Performs the TLS handshake with a client. The caller must limit the time.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsClientConnection> {
        let stream = self.0.accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or(io::ErrorKind::PermissionDenied)?;
        let chain = ClientCertificateChain(
            chain.iter().map(|certificate| certificate.clone().into_owned()).collect(),
        );
        Ok(TlsClientConnection { stream: Box::new(stream), chain })
    }
}

/// Opens TLS connections to an API server.
#[derive(Clone)]
pub struct TlsClient(TlsConnector);

impl std::fmt::Debug for TlsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsClient(..)")
    }
}

impl TlsClient {
    /// Creates a client that accepts servers whose certificate was issued by one of the roots in `roots_pem`.
    /// `identity` contains the client's certificate chain and private key. `None` means that the client has no
    /// certificate.
    pub fn new(roots_pem: &str, identity: Option<(&str, &str)>) -> Result<Self, TlsSetupError> {
        let servers = ServerChainVerifier::trusting(roots(roots_pem)?).map_err(TlsSetupError::of)?;
        let builder = rustls::ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .map_err(TlsSetupError::of)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));
        let mut config = match identity {
            Some((chain_pem, key_pem)) => {
                let chain = certificates_from_pem(chain_pem)
                    .map_err(|_| TlsSetupError("the client certificate is not in PEM format".into()))?;
                let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes())
                    .map_err(|_| TlsSetupError("the client key is encrypted or not in PEM format".into()))?;
                builder.with_client_auth_cert(chain, key).map_err(TlsSetupError::of)?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    /// Performs the TLS handshake with a server. The server's certificate must contain `host`, which is a name or an IP
    /// address. The caller must limit the time.
    pub async fn connect(&self, host: &str, stream: impl TlsIo + 'static) -> io::Result<Box<dyn TlsIo>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(self.0.connect(name, stream).await?))
    }
}

fn callers(roots_pem: &str) -> Result<ClientChainVerifier, TlsSetupError> {
    ClientChainVerifier::trusting(roots(roots_pem)?).map_err(TlsSetupError::of)
}

fn roots(pem: &str) -> Result<RootCertStore, TlsSetupError> {
    let certificates = certificates_from_pem(pem)
        .map_err(|_| TlsSetupError("the CA certificates are not in PEM format".into()))?;
    let store = root_store(&certificates);
    if store.is_empty() {
        return Err(TlsSetupError("none of the CA certificates is usable".into()));
    }
    Ok(store)
}
