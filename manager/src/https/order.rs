//! Orders the certificate of one domain, and stores the result.
//!
//! The key is generated in memory and only written to the encrypted store. Challenges also reach the nodes through the
//! store, so that the ACME server can connect to any node.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::http::orders::{self, OrderFailure};
use common::identity::NodeKey;
use common::identity::domain::{acme_digest, signing_request};
use common::object::http::{
    AcmeAccount, ChallengeKind, DomainChallenge, IssuedCertificate, ManagedCertificate,
};
use common::object::sensitive::Sensitive;
use serde_json::json;
use tokio::time::timeout;
use tracing::{info, warn};

use super::acme::AcmeSession;
use super::responses::{certificate, document, location, offered_challenge, text};
use crate::api::ClusterControl;
use crate::store::RaftLeaderTerm;

/// Maximum time of an order, and of one call of the DNS program. Both then count as failed.
const ORDER_TIME_MAX: Duration = Duration::from_secs(15 * 60);
const DNS_PROGRAM_TIME_MAX: Duration = Duration::from_secs(5 * 60);
/// Time in which nodes open their ports for the first route, before the server connects.
const LISTEN_PAUSE: Duration = Duration::from_millis(500);

pub struct CertificateOrder {
    pub control: Arc<dyn ClusterControl>,
    pub lead: RaftLeaderTerm,
    pub account: AcmeAccount,
    pub domain: String,
    pub kind: ChallengeKind,
}

impl CertificateOrder {
    pub async fn run(self) {
        let domain = self.domain.as_str();
        if self.write(|managed| orders::begin(managed, self.control.now())).await.is_err() {
            return; // the next check tries again
        }
        info!(domain, challenge = %self.kind, "ordering a certificate");
        let result =
            timeout(ORDER_TIME_MAX, self.order()).await.unwrap_or(Err("the order took too long".into()));
        match (self.write(|managed| orders::finish(managed, &result, self.control.now())).await, &result) {
            (Err(error), _) => warn!(domain, error, "cannot store the result of a certificate order"),
            (Ok(()), Err(failure)) => warn!(domain, error = failure.reason, "certificate order failed"),
            (Ok(()), Ok(issued)) => info!(domain, expires_at = %issued.expires_at, "stored a certificate"),
        }
    }

    async fn write(&self, change: impl Fn(&mut ManagedCertificate)) -> Result<(), String> {
        super::write(&*self.control, self.lead, |state| {
            change(state.certificates.entry(self.domain.clone()).or_default())
        })
        .await
    }

    async fn order(&self) -> Result<IssuedCertificate, OrderFailure> {
        let mut session = AcmeSession::open(&self.account).await?;
        let names = json!({ "identifiers": [{ "type": "dns", "value": self.domain }] });
        let created = session.post(&text(&session.directory["newOrder"])?, Some(names)).await?;
        let (url, order) = (location(&created)?, document(&created));
        self.authorize(&mut session, &text(&order["authorizations"][0])?).await?;
        session.wait_for(&url, "ready").await?;
        let key = NodeKey::generate().map_err(|error| error.to_string())?;
        let request = signing_request(&key, &self.domain).ok_or("cannot create a signing request")?;
        session.post(&text(&order["finalize"])?, Some(json!({ "csr": request }))).await?;
        let order = session.wait_for(&url, "valid").await?;
        let chain = session.post(&text(&order["certificate"])?, None).await?.into_body();
        let pem = Sensitive::new([key.to_pem().reveal(), &*String::from_utf8_lossy(&chain)].join("\n"));
        let certificate = certificate(pem.reveal(), &self.domain)?;
        // The time counts from now, so that a wrong clock cannot make the leader renew continuously.
        let renew_at = self.control.now().plus(certificate.not_after.since(certificate.not_before) / 3 * 2);
        let directory = self.account.directory.clone();
        Ok(IssuedCertificate { pem, directory, renew_at, expires_at: certificate.not_after })
    }

    /// Proves the control of the domain, unless the server remembers an earlier proof.
    async fn authorize(&self, session: &mut AcmeSession, url: &str) -> Result<(), OrderFailure> {
        let authorization = document(&session.post(url, None).await?);
        if authorization["status"] == "valid" {
            return Ok(());
        }
        let (token, trigger) = offered_challenge(&authorization, self.kind)?;
        let challenge = DomainChallenge { key_authorization: session.key.key_authorization(&token), token };
        let record = acme_digest(&challenge.key_authorization);
        let result = async {
            if self.kind == ChallengeKind::Dns {
                self.run_dns_program("present", &record).await?;
            } else {
                self.write(|managed| managed.challenge = Some(challenge.clone())).await?;
                tokio::time::sleep(LISTEN_PAUSE).await;
            }
            session.post(&trigger, Some(json!({}))).await?;
            session.wait_for(url, "valid").await.map(drop)
        };
        let result = result.await;
        if self.kind == ChallengeKind::Dns
            && let Err(error) = self.run_dns_program("cleanup", &record).await
        {
            warn!(domain = self.domain, error, "cannot remove the DNS record of a challenge");
        }
        result
    }

    /// The output of the program is dropped, because it can contain credentials.
    async fn run_dns_program(&self, action: &str, record: &str) -> Result<(), String> {
        let name = format!("_acme-challenge.{}.", self.domain.trim_start_matches("*."));
        let mut command = tokio::process::Command::new(&self.account.dns_program);
        command.args([action, &name, record]).kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        match timeout(DNS_PROGRAM_TIME_MAX, command.status()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("the DNS program has ended with {status}")),
            Ok(Err(error)) => Err(format!("cannot start the DNS program on the leader: {error}")),
            Err(_) => Err("the DNS program took too long".into()),
        }
    }
}
