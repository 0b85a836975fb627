//! Queries when the ACME server suggests renewing a certificate (RFC 9773), for example before it revokes the certificate.

use std::time::Duration;

use control::domains::orders::RenewalAdvice;
use instant_acme::CertificateIdentifier;
use model::error_chain::Report;
use model::identity::NodeKey;
use model::identity::domain::DomainCertificate;
use model::object::http::{AcmeAccount, IssuedCertificate};
use model::time::Timestamp;
use tokio::time::timeout;
use tracing::warn;

use super::client::AcmeClient;
use super::responses::AcmeError;

const QUERY_TIME_MAX: Duration = Duration::from_secs(30);

pub async fn advice(domain: &str, account: &AcmeAccount, issued: &IssuedCertificate) -> RenewalAdvice {
    let Some(id) = identifier(issued) else { return RenewalAdvice::Unsupported };
    let querying = async { query(&AcmeClient::new(account).await?, &account.directory, &id).await };
    timeout(QUERY_TIME_MAX, querying).await.unwrap_or(Err(AcmeError::Timeout)).unwrap_or_else(|error| {
        warn!(domain, error = Report(&error).to_string(), "query of renewal information failed");
        RenewalAdvice::Failed
    })
}

pub fn identifier(issued: &IssuedCertificate) -> Option<CertificateIdentifier<'static>> {
    let certificate = DomainCertificate::from_pem(issued.pem.reveal()).ok()?;
    CertificateIdentifier::try_from(certificate.chain.first()?).ok()
}

async fn query(
    client: &AcmeClient,
    directory: &str,
    id: &CertificateIdentifier<'_>,
) -> Result<RenewalAdvice, AcmeError> {
    // The query is not signed, so it needs no real account.
    let key = NodeKey::generate()?.to_tls();
    let account =
        client.builder().from_parts(String::new(), key.secret_der().into(), directory.into()).await?;
    match account.renewal_info(id).await {
        Ok((found, retry_after)) => {
            let [start, end] = [found.suggested_window.start, found.suggested_window.end]
                .map(|at| Timestamp::default().plus(Duration::from_secs(at.unix_timestamp().max(0) as u64)));
            Ok(RenewalAdvice::Window { start, end, retry_after })
        }
        Err(instant_acme::Error::Unsupported(_)) => Ok(RenewalAdvice::Unsupported),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use transport::outside_http::OutsideClient;

    use super::*;

    #[tokio::test]
    async fn window_is_read_although_the_server_demands_an_endless_pause() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/acme", listener.local_addr().unwrap());
        let directory = json!({ "newNonce": url, "newAccount": url, "newOrder": url, "renewalInfo": url });
        let window =
            json!({ "suggestedWindow": { "start": "1970-01-01T00:00:01Z", "end": "9999-01-01T00:00:00Z" } });
        let serving = async {
            for body in [directory, window] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1_024]).await.unwrap() > 0);
                let response = format!("HTTP/1.0 200 OK\r\nRetry-After: {}\r\n\r\n{body}", u64::MAX);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        };
        let client = AcmeClient(OutsideClient::for_server(&url.parse().unwrap()).await.unwrap());
        let id = CertificateIdentifier { authority_key_identifier: "a".into(), serial: "b".into() };
        let (advice, ()) = tokio::join!(async { query(&client, &url, &id).await.unwrap() }, serving);
        assert!(
            matches!(advice, RenewalAdvice::Window { start: Timestamp(1_000_000_000), .. }),
            "{advice:?}"
        );
    }
}
