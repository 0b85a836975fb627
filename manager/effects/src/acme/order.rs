//! Orders the certificate of one domain, and reports the result.
//!
//! The key is generated in memory and only written to the encrypted store. Challenges also reach the nodes through the
//! store, so that the ACME server can connect to any node.

use std::sync::Arc;
use std::time::Duration;

use control::topic::{CertificateRequest, EffectEvent};
use hyper::StatusCode;
use instant_acme::{AuthorizationStatus, ChallengeType, Identifier, NewOrder, Order, OrderStatus};
use model::backoff::Backoff;
use model::identity::NodeKey;
use model::identity::domain::signing_request;
use model::object::http::{ChallengeKind, DomainChallenge, IssuedCertificate};
use model::object::sensitive::Sensitive;
use model::time::Clock;
use system::clock::SystemClock;
use system::shutdown::BackgroundTasks;
use tokio::time::timeout;
use tracing::info;

use super::dns_record::DnsRecord;
use super::responses::{AcmeError, NO_REASON, certificate, is_token, time_until_renewal};
use super::{account, renewal};
use crate::StepReporter;
use crate::host::EffectHost;

/// Maximum time of an order, which then counts as failed.
const ORDER_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// Time in which nodes open their ports for the first route, before the server connects.
const LISTEN_PAUSE: Duration = Duration::from_millis(500);
/// Pauses between the queries of an order that the server is processing.
const POLL_PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

pub(crate) struct CertificateOrder {
    pub host: Arc<dyn EffectHost>,
    pub steps: StepReporter,
    pub cleanups: BackgroundTasks,
    pub request: CertificateRequest,
}

impl CertificateOrder {
    pub async fn run(self) {
        let domain = self.request.domain.clone();
        info!(domain, challenge = %self.request.challenge, "ordering a certificate");
        let ordering = async { self.order().await.map_err(AcmeError::into_failure) };
        let result = timeout(ORDER_TIME_MAX, ordering).await.unwrap_or(Err("the order took too long".into()));
        self.steps.report(EffectEvent::OrderEnded { domain, result }).await;
    }

    async fn order(&self) -> Result<IssuedCertificate, AcmeError> {
        let mut order = self.create().await?;
        let mut record = None;
        let authorized = self.authorize(&mut order, &mut record).await;
        if let Some(record) = record {
            record.remove().await;
        }
        authorized?;
        let key = NodeKey::generate()?;
        let request = signing_request(&key, &self.request.domain);
        order.finalize_csr(&request.ok_or(AcmeError::Invalid("cannot create a signing request"))?).await?;
        wait_for(&mut order, OrderStatus::Valid).await?;
        let chain = order.certificate().await?.unwrap_or_default();
        let pem = Sensitive::new([key.to_pem().reveal(), &chain].join("\n"));
        let certificate = certificate(pem.reveal(), &self.request.domain, SystemClock.now())?;
        // The time of the cluster can be ahead of the real time, which must not make the leader renew continuously.
        let pause = time_until_renewal(certificate.not_before..certificate.not_after, SystemClock.now());
        let renew_at = self.host.now().plus(pause);
        let directory = self.request.account.directory.clone();
        Ok(IssuedCertificate { pem, directory, renew_at, expires_at: certificate.not_after })
    }

    /// Names the previous certificate if the server accepts this, because such orders are exempt from rate limits.
    async fn create(&self) -> Result<Order, AcmeError> {
        let account = account::open(&self.request.account).await?;
        let names = [Identifier::Dns(self.request.domain.clone())];
        if let Some(previous) = self.request.replaces.as_ref().and_then(renewal::identifier) {
            match account.new_order(&NewOrder::new(&names).replaces(previous)).await.map_err(AcmeError::from)
            {
                Err(AcmeError::Protocol(_)) => {}
                Err(AcmeError::Rejected { status, .. })
                    if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS => {}
                result => return result,
            }
        }
        Ok(account.new_order(&NewOrder::new(&names)).await?)
    }

    /// Proves the host of the domain, unless the server remembers an earlier proof. The caller removes `record`.
    async fn authorize(&self, order: &mut Order, record: &mut Option<DnsRecord>) -> Result<(), AcmeError> {
        let mut authorizations = order.authorizations();
        if let Some(mut authorization) = authorizations.next().await.transpose()?
            && authorization.status != AuthorizationStatus::Valid
        {
            let kind = self.request.challenge;
            let mut offer =
                authorization.challenge(challenge_type(kind)).ok_or(AcmeError::NoChallenge(kind))?;
            if !is_token(&offer.token) {
                return Err(AcmeError::Invalid("the server has sent an invalid token"));
            }
            let proof = offer.key_authorization();
            if kind == ChallengeKind::Dns {
                record
                    .insert(DnsRecord::new(&self.request, proof.dns_value(), self.cleanups.clone()))
                    .present()
                    .await?;
            } else {
                let domain = self.request.domain.clone();
                let challenge =
                    DomainChallenge { token: offer.token.clone(), key_authorization: proof.as_str().into() };
                self.steps.store(EffectEvent::ChallengeOffered { domain, challenge }).await;
                tokio::time::sleep(LISTEN_PAUSE).await;
            }
            match offer.set_ready().await {
                // The server can report a failed check of the challenge, and repeat it. The status of the order decides.
                Err(instant_acme::Error::Api(problem))
                    if problem.r#type.as_ref().is_none_or(|kind| !kind.ends_with(":badNonce")) => {}
                result => result?,
            }
        }
        wait_for(order, OrderStatus::Ready).await
    }
}

async fn wait_for(order: &mut Order, wanted: OrderStatus) -> Result<(), AcmeError> {
    let mut pauses = POLL_PAUSES;
    while matches!(order.refresh().await?.status, OrderStatus::Pending | OrderStatus::Processing) {
        tokio::time::sleep(pauses.next_pause()).await;
    }
    if order.state().status == wanted {
        return Ok(());
    }
    // The challenge has a more precise reason than the order.
    let mut problem = order.state().error.clone();
    if let Some(authorization) = order.authorizations().next().await {
        problem = authorization?.challenges.iter().find_map(|challenge| challenge.error.clone()).or(problem);
    }
    Err(problem
        .and_then(|problem| problem.detail)
        .map_or(AcmeError::Invalid(NO_REASON), AcmeError::OrderFailed))
}

fn challenge_type(kind: ChallengeKind) -> ChallengeType {
    match kind {
        ChallengeKind::Http => ChallengeType::Http01,
        ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
        ChallengeKind::Dns => ChallengeType::Dns01,
    }
}
