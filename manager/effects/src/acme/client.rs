//! Sends the requests of `instant-acme`. The caller limits the time.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use instant_acme::{Account, AccountBuilder, BodyWrapper, BytesResponse};
use model::object::http::AcmeAccount;
use model::time::Clock;
use system::clock::SystemClock;
use transport::outside_http::OutsideClient;

use super::responses::{AcmeError, checked};

/// Maximum size of a response. A larger one is an error.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone)]
pub struct AcmeClient(pub OutsideClient);

impl AcmeClient {
    pub async fn new(account: &AcmeAccount) -> Result<Self, AcmeError> {
        Ok(Self(OutsideClient::with_tls(&account.roots_pem).await?))
    }

    pub fn builder(&self) -> AccountBuilder {
        Account::builder_with_http(Box::new(self.clone()))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<Response<Bytes>, AcmeError> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let method = head.method.clone();
        let host = head.uri.authority().map(ToString::to_string).unwrap_or_default();
        let response = self.0.send(Request::from_parts(head, body.to_bytes()), RESPONSE_BYTES_MAX).await;
        checked(
            &method,
            response.map_err(|source| AcmeError::NoResponse { host, source })?,
            SystemClock.now(),
        )
    }
}

impl instant_acme::HttpClient for AcmeClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let sending = self.clone().send(request);
        Box::pin(async move {
            let response = sending.await.map_err(|error| instant_acme::Error::Other(error.into()))?;
            Ok(response.map(Full::new).into())
        })
    }
}
