//! Reads the responses of an ACME server, which is not trusted. Pure.

use std::time::Duration;

use bytes::Bytes;
use cluster_state::http::orders::{self, CERTIFICATE_BYTES_MAX, OrderFailure};
use hyper::Response;
use model::identity::domain::DomainCertificate;
use model::object::http::{ChallengeKind, ManagedCertificate};
use model::time::Timestamp;
use serde_json::Value;

const TOKEN_BYTES_MAX: usize = 256;

/// Returns `true` if an order or an authorization has the status `wanted`, and `false` while the server still processes
/// it. For any other status, returns the error that the server reports.
pub fn has_status(object: &Value, wanted: &str) -> Result<bool, OrderFailure> {
    if object["status"] == wanted || object["status"] == "pending" || object["status"] == "processing" {
        return Ok(object["status"] == wanted);
    }
    let mut parts = object["challenges"].as_array().into_iter().flatten().chain([object]);
    let failed = parts.find(|part| part["error"].is_object()).unwrap_or(object);
    Err(detail(&failed["error"]).into())
}

/// Returns the token of a challenge, and the URL that starts its check.
pub fn offered_challenge(
    authorization: &Value,
    kind: ChallengeKind,
) -> Result<(String, String), OrderFailure> {
    let (kind, offers) = (kind.to_string(), authorization["challenges"].as_array());
    let offer = offers.and_then(|offers| offers.iter().find(|offer| offer["type"] == kind.as_str()));
    let offer = offer.ok_or_else(|| format!("the server does not offer the challenge {kind}"))?;
    let (token, trigger) = (text(&offer["token"])?, text(&offer["url"])?);
    if token.len() > TOKEN_BYTES_MAX
        || !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        return Err("the server has sent an invalid token".into());
    }
    Ok((token, trigger))
}

/// Parses the private key of the order together with the chain from the server, and checks the domain and the size.
pub fn certificate(pem: &str, domain: &str) -> Result<DomainCertificate, OrderFailure> {
    let certificate = DomainCertificate::from_pem(pem)
        .map_err(|reason| format!("the response of the server is no certificate: {reason}"))?;
    if !certificate.is_for(domain) || pem.len() > CERTIFICATE_BYTES_MAX {
        return Err("the certificate is too large, or for another domain".into());
    }
    Ok(certificate)
}

pub fn rejection(response: &Response<Bytes>) -> OrderFailure {
    let seconds = header_text(response, "retry-after").and_then(|seconds| seconds.parse().ok());
    let reason = format!("status {}: {}", response.status().as_u16(), detail(&document(response)));
    OrderFailure { reason, retry_after: Duration::from_secs(seconds.unwrap_or(0)) }
}

/// Parses the body of the response as JSON. Returns `Value::Null` if the body is invalid.
pub fn document(response: &Response<Bytes>) -> Value {
    serde_json::from_slice(response.body()).unwrap_or_default()
}

pub fn text(value: &Value) -> Result<String, OrderFailure> {
    Ok(value.as_str().ok_or("the response of the server is not valid ACME")?.to_owned())
}

pub fn location(response: &Response<Bytes>) -> Result<String, OrderFailure> {
    Ok(header_text(response, "location").ok_or("the server has sent no location")?)
}

pub fn header_text(response: &Response<Bytes>, name: &str) -> Option<String> {
    response.headers().get(name)?.to_str().ok().map(Into::into)
}

fn detail(problem: &Value) -> &str {
    problem["detail"].as_str().unwrap_or("the server has given no reason")
}

/// Entry point for the fuzz program. The first line is the value of each header, and the rest is the body.
pub fn fuzz(bytes: &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (header, body) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let response = Response::builder().header("retry-after", header).header("location", header);
    let Ok(response) = response.body(Bytes::copy_from_slice(body)) else { return };
    let object = document(&response);
    if let Ok((token, _)) = offered_challenge(&object, ChallengeKind::Dns) {
        assert!(token.is_ascii() && !token.contains(['/', '.', ' ']));
    }
    let failures = [
        Some(rejection(&response)),
        location(&response).err(),
        has_status(&object, "valid").err(),
        certificate(&String::from_utf8_lossy(body), "a.example").err(),
    ];
    for failure in failures.into_iter().flatten() {
        orders::finish(&mut ManagedCertificate::default(), &Err(failure), Timestamp(1));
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
