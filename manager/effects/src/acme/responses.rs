//! Checks the responses of an ACME server, which is not trusted. Pure.

use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use control::domains::orders::{self, CERTIFICATE_BYTES_MAX, OrderFailure, RETRY_AFTER_MAX};
use hyper::{Method, Response, StatusCode, Uri, header};
use model::error_chain::Report;
use model::identity::domain::DomainCertificate;
use model::identity::key::KeyError;
use model::object::http::{ChallengeKind, ManagedCertificate};
use model::time::Timestamp;
use serde_json::Value;
use system::http_client::HttpError;
use transport::outside_http::NoCaCertificates;

use super::dns_record::DnsProgramError;

const TOKEN_BYTES_MAX: usize = 256;
pub const NO_REASON: &str = "the server has given no reason";

#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    #[error("status {}: {detail}", status.as_u16())]
    Rejected { status: StatusCode, problem: String, detail: String, retry_after: Duration },
    #[error("{host} did not respond")]
    NoResponse { host: String, source: HttpError },
    #[error("the server took too long")]
    Timeout,
    #[error("{0}")]
    OrderFailed(String),
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the response of the server is no certificate: {0}")]
    NoCertificate(&'static str),
    #[error("the server does not offer the challenge {0}")]
    NoChallenge(ChallengeKind),
    #[error(transparent)]
    Protocol(instant_acme::Error),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    NoCaCertificates(#[from] NoCaCertificates),
    #[error(transparent)]
    DnsProgram(#[from] DnsProgramError),
}

impl AcmeError {
    /// Returns `true` if the server has reported this error type of RFC 8555.
    pub fn is_problem(&self, name: &str) -> bool {
        matches!(self, Self::Rejected { problem, .. } if problem.strip_prefix("urn:ietf:params:acme:error:") == Some(name))
    }

    pub fn into_failure(self) -> OrderFailure {
        let retry_after =
            if let Self::Rejected { retry_after, .. } = self { retry_after } else { Duration::ZERO };
        OrderFailure { reason: Report(&self).to_string(), retry_after }
    }
}

/// Unwraps the errors that `AcmeClient` has passed through `instant-acme`.
impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        let instant_acme::Error::Other(cause) = error else { return Self::Protocol(error) };
        match cause.downcast::<Self>() {
            Ok(own) => *own,
            Err(other) => Self::Protocol(instant_acme::Error::Other(other)),
        }
    }
}

/// Returns a response that `instant-acme` can read safely.
///
/// Version 0.8 panics after a huge `Retry-After` or an invalid URL for nonces, and drops the `Retry-After` of errors.
pub fn checked(
    method: &Method,
    mut response: Response<Bytes>,
    now: Timestamp,
) -> Result<Response<Bytes>, AcmeError> {
    let retry_after = retry_after(&response, now).unwrap_or_default().min(RETRY_AFTER_MAX);
    response.headers_mut().insert(header::RETRY_AFTER, retry_after.as_secs().into());
    let document: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if !response.status().is_success() {
        let problem = document["type"].as_str().unwrap_or_default().into();
        let detail = document["detail"].as_str().unwrap_or(NO_REASON).into();
        let error = AcmeError::Rejected { status: response.status(), problem, detail, retry_after };
        // `instant-acme` repeats a request with a new nonce.
        if !error.is_problem("badNonce") {
            return Err(error);
        }
    }
    let has_valid_url = document["newNonce"].as_str().is_none_or(|url| url.parse::<Uri>().is_ok());
    if method == Method::GET && !(document.is_object() && has_valid_url) {
        return Err(AcmeError::Invalid("the response of the server is not valid ACME"));
    }
    Ok(response)
}

fn retry_after(response: &Response<Bytes>, now: Timestamp) -> Option<Duration> {
    let text = response.headers().get(header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some(Timestamp::default().plus(date).since(now))
}

pub fn is_token(text: &str) -> bool {
    (1..=TOKEN_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// Parses the private key of the order together with the chain from the server, and checks that nodes can use them.
pub fn certificate(pem: &str, domain: &str, now: Timestamp) -> Result<DomainCertificate, AcmeError> {
    let certificate = DomainCertificate::from_pem(pem).map_err(AcmeError::NoCertificate)?;
    if !certificate.is_for(domain) || pem.len() > CERTIFICATE_BYTES_MAX {
        return Err(AcmeError::Invalid("the certificate is too large, or for another domain"));
    }
    if certificate.not_after <= now {
        return Err(AcmeError::Invalid("the new certificate has expired: check the clock of the leader"));
    }
    Ok(certificate)
}

/// Only counts the rest of the validity, because authorities backdate certificates.
pub fn time_until_renewal(validity: Range<Timestamp>, now: Timestamp) -> Duration {
    validity.end.since(validity.start.max(now)) / 3 * 2
}

/// Entry point for the fuzz program. The first line is the value of `Retry-After`, and the rest is the body.
pub fn fuzz(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let header = parts.next().unwrap_or_default();
    let body = parts.next().unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    if is_token(&text) {
        assert!(text.is_ascii() && !text.contains(['/', '.', ' ']));
    }
    let rejection = |status: u16| {
        let response = Response::builder().status(status).header("retry-after", header);
        checked(&Method::GET, response.body(Bytes::copy_from_slice(body)).ok()?, Timestamp(1)).err()
    };
    let errors = [rejection(200), rejection(429), certificate(&text, "a.example", Timestamp(1)).err()];
    for error in errors.into_iter().flatten() {
        orders::finish(&mut ManagedCertificate::default(), &Err(error.into_failure()), Timestamp(1));
    }
}

pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    let seeds = [
        concat!("120\n", r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many orders"}"#),
        concat!("18446744073709551615\n", r#"{"status":"invalid","challenges":[{"error":{"detail":"no"}}]}"#),
        concat!(
            "/a\n",
            r#"{"status":"pending","challenges":[{"type":"dns-01","token":"a-B_1","url":"/b"}]}"#
        ),
        "\n-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n",
    ];
    seeds.map(Vec::from).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backdated_certificate_is_renewed_before_it_expires() {
        assert_eq!(time_until_renewal(Timestamp(0)..Timestamp(120), Timestamp(60)), Duration::from_nanos(40));
    }

    #[test]
    fn rejections_have_their_pause_and_invalid_directories_are_errors() {
        #[rustfmt::skip]
        let cases = [ // status, Retry-After, body, pause of the failure in seconds
            (429, "120",                           "",                       Some(120)),
            (503, "Thu, 01 Jan 1970 00:01:00 GMT", "",                       Some(59)),
            (429, "18446744073709551615",          "",                       Some(RETRY_AFTER_MAX.as_secs())),
            (200, "",                              r#"{"newNonce": "a b"}"#, Some(0)),
            (200, "",                              r#"["a b"]"#,             Some(0)),
            (200, "",                              r#"{"newNonce": "/a"}"#,  None),
        ];
        for (status, header, body, expected) in cases {
            let response = Response::builder().status(status).header("retry-after", header).body(body.into());
            let error = checked(&Method::GET, response.unwrap(), Timestamp(1_000_000_000)).err();
            assert_eq!(
                error.map(|error| error.into_failure().retry_after.as_secs()),
                expected,
                "{header} {body}"
            );
        }
    }
}
