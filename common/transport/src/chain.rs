//! Verifies that a certificate chain leads to a trusted root certificate. A chain is also valid before the start of its
//! validity period.
//!
//! A certificate that is not valid yet only shows that the clocks of two machines differ. If such certificates were
//! rejected, a machine whose clock was reset to the past could not connect to any node, and would never get the correct
//! time.

use std::sync::Arc;

use model::identity::certificate::valid_from;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DistinguishedName, Error, RootCertStore};

use crate::crypto::provider;

/// Implements the methods that are the same in all verifiers: they check the peer's signature with the algorithms of
/// the project's crypto provider.
macro_rules! checks_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let known = $crate::crypto::provider().signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, leaf, signature, &known)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let known = $crate::crypto::provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, leaf, signature, &known)
        }

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::crypto::provider().signature_verification_algorithms.supported_schemes()
        }
    };
}
pub(super) use checks_signatures;

/// Accepts clients whose certificate was issued by a trusted root.
#[derive(Clone, Debug)]
pub(super) struct ClientChainVerifier(Arc<dyn ClientCertVerifier>);

/// Accepts servers whose certificate was issued by a trusted root and contains the requested name.
#[derive(Clone, Debug)]
pub(super) struct ServerChainVerifier(Arc<WebPkiServerVerifier>);

impl ClientChainVerifier {
    pub fn trusting(roots: RootCertStore) -> Result<Self, VerifierBuilderError> {
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build().map(Self)
    }

    /// Creates a verifier that also accepts clients without a certificate.
    pub fn or_anonymous(roots: RootCertStore) -> Result<Self, VerifierBuilderError> {
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
        builder.allow_unauthenticated().build().map(Self)
    }
}

impl ServerChainVerifier {
    pub fn trusting(roots: RootCertStore) -> Result<Self, VerifierBuilderError> {
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build().map(Self)
    }
}

/// Returns the time at which a chain must be valid: the current time, or the start of the chain's validity period if it
/// has not begun yet.
fn verification_time(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> UnixTime {
    now.max(valid_from(std::iter::once(leaf).chain(intermediates)))
}

impl ClientCertVerifier for ClientChainVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.verify_client_cert(leaf, intermediates, verification_time(leaf, intermediates, now))
    }

    checks_signatures!();
}

impl ServerCertVerifier for ServerChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.verify_server_cert(
            leaf,
            intermediates,
            name,
            ocsp,
            verification_time(leaf, intermediates, now),
        )
    }

    checks_signatures!();
}
