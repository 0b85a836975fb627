//! Signs and sends the requests of an ACME account (RFC 8555).
//!
//! The server is not trusted: each response is limited in size, and the caller limits the time.

use std::time::Duration;

use bytes::Bytes;
use cluster_state::http::orders::OrderFailure;
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use model::identity::domain::AcmeKey;
use model::object::http::AcmeAccount;
use serde_json::{Value, json};
use transport::outside_http::OutsideClient;

use super::responses::{document, has_status, header_text, location, rejection, text};

const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of attempts for a request whose nonce the server rejects.
const NONCE_ATTEMPTS_MAX: usize = 10;
/// First and longest pause between two queries of an object that the server is processing.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(200);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(5);

pub struct AcmeSession {
    client: OutsideClient,
    pub key: AcmeKey,
    pub directory: Value,
    account_url: Option<String>,
    nonce: Option<String>,
}

impl AcmeSession {
    /// Finds the account of the key, or creates it.
    pub async fn open(account: &AcmeAccount) -> Result<Self, OrderFailure> {
        let key = AcmeKey::from_pem(account.key_pem.reveal()).ok_or("the key of the account is damaged")?;
        let client = OutsideClient::with_tls(&account.roots_pem).await.map_err(|error| error.to_string())?;
        let mut session = Self { client, key, directory: Value::Null, account_url: None, nonce: None };
        session.directory = document(&session.send(Method::GET, &account.directory, String::new()).await?);
        let url = text(&session.directory["newAccount"])?;
        let contact =
            json!({ "termsOfServiceAgreed": true, "contact": [format!("mailto:{}", account.email)] });
        session.account_url = Some(location(&session.post(&url, Some(contact)).await?)?);
        Ok(session)
    }

    /// Sends a signed request. A request without a payload only reads.
    pub async fn post(&mut self, url: &str, payload: Option<Value>) -> Result<Response<Bytes>, OrderFailure> {
        for _ in 0..NONCE_ATTEMPTS_MAX {
            if self.nonce.is_none() {
                self.send(Method::HEAD, &text(&self.directory["newNonce"])?, String::new()).await?;
            }
            let nonce = self.nonce.take().ok_or("the server has sent no nonce")?;
            let body = self.key.sign(url, &nonce, self.account_url.as_deref(), payload.as_ref());
            let response = self.send(Method::POST, url, body.ok_or("cannot sign a request")?).await?;
            if response.status().is_success() {
                return Ok(response);
            }
            if document(&response)["type"] != "urn:ietf:params:acme:error:badNonce" {
                return Err(rejection(&response));
            }
        }
        Err("the server rejects all nonces".into())
    }

    /// Reads an order or an authorization until it has the wanted status. Fails if it gets another final status.
    pub async fn wait_for(&mut self, url: &str, wanted: &str) -> Result<Value, OrderFailure> {
        let mut pause = POLL_PAUSE_MIN;
        loop {
            let object = document(&self.post(url, None).await?);
            if has_status(&object, wanted)? {
                return Ok(object);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(POLL_PAUSE_MAX);
        }
    }

    async fn send(
        &mut self,
        method: Method,
        url: &str,
        body: String,
    ) -> Result<Response<Bytes>, OrderFailure> {
        let url: Uri = url.parse().map_err(|_| "the server has sent an invalid URL")?;
        let host = url.authority().map_or("", |authority| authority.as_str());
        let request = Request::builder()
            .method(method)
            .uri(&url)
            .header(header::USER_AGENT, "swarm")
            .header(header::CONTENT_TYPE, "application/jose+json")
            .body(Bytes::from(body))
            .map_err(|error| error.to_string())?;
        let response = self.client.send(request, RESPONSE_BYTES_MAX).await;
        let response = response.map_err(|error| format!("{host} did not respond: {error}"))?;
        self.nonce = header_text(&response, "replay-nonce");
        // A rate limit can also apply to the directory and to nonces.
        if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            return Err(rejection(&response));
        }
        Ok(response)
    }
}
