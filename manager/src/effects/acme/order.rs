//! Orders the certificate of one domain, and reports the result.
//!
//! The key is generated in memory and only written to the encrypted store. Challenges also reach the nodes through the
//! store, so that the ACME server can connect to any node.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::http::orders::OrderFailure;
use common::shutdown::BackgroundTasks;
use model::identity::NodeKey;
use model::identity::domain::{acme_digest, signing_request};
use model::object::http::{ChallengeKind, DomainChallenge, IssuedCertificate};
use model::object::sensitive::Sensitive;
use serde_json::json;
use tokio::time::timeout;
use tracing::info;

use super::dns_record::DnsRecord;
use super::responses::{certificate, document, location, offered_challenge, text};
use super::session::AcmeSession;
use crate::api::ClusterControl;
use crate::control::{CertificateRequest, EffectEvent};
use crate::effects::StepReporter;

/// Maximum time of an order, which then counts as failed.
const ORDER_TIME_MAX: Duration = Duration::from_secs(15 * 60);
/// Time in which nodes open their ports for the first route, before the server connects.
const LISTEN_PAUSE: Duration = Duration::from_millis(500);

pub(in crate::effects) struct CertificateOrder {
    pub control: Arc<dyn ClusterControl>,
    pub steps: StepReporter,
    pub cleanups: BackgroundTasks,
    pub request: CertificateRequest,
}

impl CertificateOrder {
    pub async fn run(self) {
        let domain = self.request.domain.clone();
        info!(domain, challenge = %self.request.challenge, "ordering a certificate");
        let result =
            timeout(ORDER_TIME_MAX, self.order()).await.unwrap_or(Err("the order took too long".into()));
        self.steps.report(EffectEvent::OrderEnded { domain, result }).await;
    }

    async fn order(&self) -> Result<IssuedCertificate, OrderFailure> {
        let mut session = AcmeSession::open(&self.request.account).await?;
        let names = json!({ "identifiers": [{ "type": "dns", "value": self.request.domain }] });
        let created = session.post(&text(&session.directory["newOrder"])?, Some(names)).await?;
        let (url, order) = (location(&created)?, document(&created));
        self.authorize(&mut session, &text(&order["authorizations"][0])?).await?;
        session.wait_for(&url, "ready").await?;
        let key = NodeKey::generate().map_err(|error| error.to_string())?;
        let request = signing_request(&key, &self.request.domain).ok_or("cannot create a signing request")?;
        session.post(&text(&order["finalize"])?, Some(json!({ "csr": request }))).await?;
        let order = session.wait_for(&url, "valid").await?;
        let chain = session.post(&text(&order["certificate"])?, None).await?.into_body();
        let pem = Sensitive::new([key.to_pem().reveal(), &*String::from_utf8_lossy(&chain)].join("\n"));
        let certificate = certificate(pem.reveal(), &self.request.domain)?;
        // The time counts from now, so that a wrong clock cannot make the leader renew continuously.
        let renew_at = self.control.now().plus(certificate.not_after.since(certificate.not_before) / 3 * 2);
        let directory = self.request.account.directory.clone();
        Ok(IssuedCertificate { pem, directory, renew_at, expires_at: certificate.not_after })
    }

    /// Proves the control of the domain, unless the server remembers an earlier proof.
    async fn authorize(&self, session: &mut AcmeSession, url: &str) -> Result<(), OrderFailure> {
        let authorization = document(&session.post(url, None).await?);
        if authorization["status"] == "valid" {
            return Ok(());
        }
        let (token, trigger) = offered_challenge(&authorization, self.request.challenge)?;
        let challenge = DomainChallenge { key_authorization: session.key.key_authorization(&token), token };
        let mut record = None;
        let result = async {
            if self.request.challenge == ChallengeKind::Dns {
                let value = acme_digest(&challenge.key_authorization);
                record.insert(DnsRecord::new(&self.request, value, self.cleanups.clone())).present().await?;
            } else {
                let domain = self.request.domain.clone();
                self.steps.store(EffectEvent::ChallengeOffered { domain, challenge }).await;
                tokio::time::sleep(LISTEN_PAUSE).await;
            }
            session.post(&trigger, Some(json!({}))).await?;
            session.wait_for(url, "valid").await.map(drop)
        };
        let result = result.await;
        if let Some(record) = record {
            record.remove().await;
        }
        result
    }
}
