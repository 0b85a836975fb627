//! Sends one notification or heartbeat to a target.
//!
//! The URL is a secret, so errors and logs never contain it.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use control::notifications::text::{self, WebhookContent};
use control::topic::DeliveryError;
use hyper::{Method, Request, Uri, header};
use model::object::ClusterId;
use model::object::notification::{Notification, NotificationFormat, NotificationTarget};
use model::time::Timestamp;
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use transport::outside_http::OutsideClient;

use crate::host::EffectHost;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Sends a message, or a heartbeat if `message` is `None`.
pub async fn send(
    host: &dyn EffectHost,
    target: &NotificationTarget,
    message: Option<&Notification>,
) -> Result<(), DeliveryError> {
    let cluster = host.local_tables().cluster().map(|cluster| cluster.id).unwrap_or_default();
    let request = request(target, cluster, message, host.now()).ok_or(DeliveryError::InvalidUrl)?;
    let client = OutsideClient::for_server(request.uri())
        .await
        .map_err(|error| DeliveryError::Connection(Arc::new(error)))?;
    let response = timeout(REQUEST_TIME_MAX, client.send(request, RESPONSE_BYTES_MAX)).await;
    // The body of an error is not shown, because servers often repeat the URL in it.
    match response
        .map_err(|_| DeliveryError::TimedOut)?
        .map_err(|error| DeliveryError::Connection(Arc::new(error)))?
        .status()
    {
        status if status.is_success() => Ok(()),
        status => Err(DeliveryError::Status(status)),
    }
}

fn request(
    target: &NotificationTarget,
    cluster: ClusterId,
    message: Option<&Notification>,
    now: Timestamp,
) -> Option<Request<Bytes>> {
    let url: Uri = target.url.reveal().parse().ok()?;
    let authority = url.authority()?.as_str();
    let (credentials, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let mut request = Request::builder()
        .uri(format!("{}://{host}{path}", url.scheme_str()?))
        .header(header::USER_AGENT, "swarm");
    if !credentials.is_empty() {
        let credentials: Vec<u8> = percent_decode_str(credentials).collect();
        request = request.header(header::AUTHORIZATION, format!("Basic {}", BASE64.encode(credentials)));
    }
    let Some(message) = message else { return request.body(Bytes::new()).ok() };
    let WebhookContent { mut headers, body } = text::content(target.format, cluster, message);
    headers.push(("webhook-id", message.id.clone()));
    if target.format == NotificationFormat::Json {
        let seconds = now.since(Timestamp::default()).as_secs();
        let key = BASE64.decode(target.signing_key.reveal()).ok()?;
        headers.push(("webhook-timestamp", seconds.to_string()));
        headers.push(("webhook-signature", signature(&key, &message.id, seconds, &body)));
    }
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    request.method(Method::POST).body(body.into()).ok()
}

/// Signs a message according to the specification "Standard Webhooks".
fn signature(key: &[u8], id: &str, seconds: u64, body: &str) -> String {
    let tag =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", BASE64.encode(tag))
}

#[cfg(test)]
mod tests {
    use model::object::NotificationTargetId;
    use model::object::sensitive::Sensitive;

    use super::*;

    #[test]
    fn signature_matches_the_example_of_the_specification() {
        let key = BASE64.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signed =
            signature(&key, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn credentials_in_the_url_become_a_header() {
        let url = Sensitive::new("https://me:p%40ss@example.com:8443/ping?a=1".into());
        let target =
            NotificationTarget::new(NotificationTargetId(1), "a".into(), url, NotificationFormat::Heartbeat);
        let request = request(&target, ClusterId(1), None, Timestamp::default()).unwrap();
        assert_eq!(request.uri(), "https://example.com:8443/ping?a=1");
        assert_eq!(request.headers()[header::AUTHORIZATION], "Basic bWU6cEBzcw==");
    }
}
