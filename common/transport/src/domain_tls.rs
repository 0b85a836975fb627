//! TLS for the domains of services. The caller selects the certificate after it has seen the client's first message.

use std::io;
use std::sync::Arc;

use model::identity::domain::{DomainCertificate, self_signed};
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::Acceptor;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::tls::TlsIo;
use crate::crypto::provider;

const HTTP2: &[u8] = b"h2";
const PROTOCOLS: [&[u8]; 3] = [HTTP2, b"http/1.1", b"http/1.0"];
const CHALLENGE: &[u8] = b"acme-tls/1";

/// The settings for connections with one certificate. Clones share their cache of sessions.
#[derive(Clone)]
pub struct DomainTls(Arc<ServerConfig>);

impl DomainTls {
    pub fn from_pem(pem: &str) -> Option<Self> {
        let DomainCertificate { chain, key, .. } = DomainCertificate::from_pem(pem).ok()?;
        Self::new(chain, key.clone_key(), &PROTOCOLS)
    }

    /// Returns the settings for domains without a certificate.
    pub fn untrusted() -> Option<Self> {
        let (certificate, key) = self_signed("swarm.invalid", None)?;
        Self::new(vec![certificate], key.to_tls(), &PROTOCOLS)
    }

    pub fn for_challenge(domain: &str, key_authorization: &str) -> Option<Self> {
        let (certificate, key) = self_signed(domain, Some(key_authorization))?;
        Self::new(vec![certificate], key.to_tls(), &[CHALLENGE])
    }

    fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        protocols: &[&[u8]],
    ) -> Option<Self> {
        let key = CertifiedKey::new(chain, provider().key_provider.load_private_key(key).ok()?);
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
            .ok()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Some(Self(Arc::new(config)))
    }
}

/// A connection whose client has begun the handshake. The caller must limit the time of each step.
pub struct DomainHandshake<S>(StartHandshake<S>);

impl<S: TlsIo + 'static> DomainHandshake<S> {
    pub async fn begin(stream: S) -> io::Result<Self> {
        LazyConfigAcceptor::new(Acceptor::default(), stream).await.map(Self)
    }

    /// Returns the requested domain, which is empty if the client has named none.
    pub fn domain(&self) -> String {
        self.0.client_hello().server_name().unwrap_or_default().to_ascii_lowercase()
    }

    /// Returns `true` if the client is an ACME server that checks the domain.
    pub fn is_challenge(&self) -> bool {
        self.0.client_hello().alpn().is_some_and(|protocols| protocols.eq([CHALLENGE]))
    }

    /// Returns the connection, and `true` if it uses HTTP/2.
    pub async fn finish(self, tls: DomainTls) -> io::Result<(Box<dyn TlsIo>, bool)> {
        let stream = self.0.into_stream(tls.0).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(HTTP2);
        Ok((Box::new(stream), is_http2))
    }
}
