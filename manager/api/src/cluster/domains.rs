//! Endpoint `/swarm/x/http`: the routes by domain, and their settings (`swarm http`).
//!
//! Only admins may change the settings, because the DNS program runs on the managers with the rights of the daemon.

use anyhow::{Context, bail};
use control::domains;
use hyper::Uri;
use model::engine_api::http::{AcmeRequest, HttpSettingsRequest};
use model::identity::NodeKey;
use model::limits::PROPOSAL_CHANGES_MAX;
use model::object::http::{AcmeAccount, ChallengeKind, HttpState};
use model::object::sensitive::Sensitive;
use model::object::{Cluster, ManagedCertificate};
use model::policy::http_syntax::parse_ranges;
use store::{ObjectWrite, ProposedChange};
use transport::tls::TlsClient;

use crate::cluster::client_certs::no_cluster;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::host::ClusterControl;
use crate::http::error::ApiError;
use crate::http::response::{self, ApiResult};

/// Maximum size of the settings of the ACME account. Larger ones are rejected.
const ACCOUNT_BYTES_MAX: usize = 32 << 10;

pub(crate) async fn status(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let status = domains::status(&view.tables, context.control()?.now());
    Ok(view.add_consistency_headers(response::json(&status)?))
}

pub(crate) async fn update(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: HttpSettingsRequest = call.json(context).await?;
    let control = context.control()?;
    let bound_key = bind_external_account(&*control, &request).await?;
    let now = control.now();
    change(&*control, &call.caller, |tables| {
        let mut next = Cluster::clone(tables.cluster().ok_or_else(no_cluster)?);
        apply(&mut next.http, &request).map_err(|error| ApiError::invalid(format!("{error:#}")))?;
        if let (Some(account), Some(key)) = (&mut next.http.settings.acme, &bound_key) {
            account.key_pem = key.clone();
        }
        let mut changes = vec![ProposedChange::Cluster(ObjectWrite::update(next))];
        if request.acme.is_some() {
            let waiting =
                tables.certificates.iter().filter(|stored| stored.attempts > 0 || stored.retry_at > now);
            changes.extend(waiting.map(|stored| retry_now(stored)).take(PROPOSAL_CHANGES_MAX - 1));
        }
        Ok((changes, ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Returns the key of a new ACME account, if the request contains the credentials of an external account.
async fn bind_external_account(
    control: &dyn ClusterControl,
    request: &HttpSettingsRequest,
) -> Result<Option<Sensitive>, ApiError> {
    let Some(acme) = request.acme.as_ref().filter(|acme| !acme.eab_key_id.is_empty()) else {
        return Ok(None);
    };
    let hmac_key = acme.eab_hmac_key.as_ref().ok_or_else(|| ApiError::invalid("the HMAC key is missing"))?;
    // Validate the request on a copy of the settings first, because the ACME binding credentials may only work once.
    let mut state = control.read().await?.cluster().ok_or_else(no_cluster)?.http.clone();
    apply(&mut state, request).map_err(|error| ApiError::invalid(format!("{error:#}")))?;
    let Some(account) = &state.settings.acme else { return Ok(None) };
    control.bind_acme_account(account, &acme.eab_key_id, hmac_key).await.map(Some)
}

/// The admin may have removed the cause of failures.
fn retry_now(stored: &ManagedCertificate) -> ProposedChange {
    let mut next = stored.clone();
    domains::orders::forget_failures(&mut next);
    ProposedChange::ManagedCertificate(ObjectWrite::update(next))
}

fn apply(state: &mut HttpState, request: &HttpSettingsRequest) -> anyhow::Result<()> {
    let settings = &mut state.settings;
    settings.http_port = request.http_port.unwrap_or(settings.http_port);
    settings.https_port = request.https_port.unwrap_or(settings.https_port);
    if settings.http_port == settings.https_port || settings.http_port.min(settings.https_port) == 0 {
        bail!("the ports for HTTP and HTTPS must differ, and must not be 0");
    }
    settings.traefik_labels = request.traefik_labels.unwrap_or(settings.traefik_labels);
    match request.trusted_proxies.as_deref() {
        None => {}
        Some("") => settings.trusted_proxies.clear(),
        Some(ranges) => {
            settings.trusted_proxies = parse_ranges(ranges)
                .context("invalid trusted proxies: use addresses and ranges, such as 10.0.0.0/8,192.0.2.7")?;
        }
    }
    if let Some(acme) = &request.acme {
        settings.acme = match acme.directory.as_str() {
            "" => None,
            _ => Some(account(acme, settings.acme.as_ref())?),
        };
    }
    Ok(())
}

fn account(request: &AcmeRequest, before: Option<&AcmeAccount>) -> anyhow::Result<AcmeAccount> {
    let AcmeRequest { directory, email, roots, challenge, dns_program, .. } = request.clone();
    let challenge = (!challenge.is_empty()).then(|| challenge.parse::<ChallengeKind>());
    let challenge = challenge.transpose()?;
    let is_https = directory.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
    #[rustfmt::skip]
    let rules = [
        (directory.len() + email.len() + roots.len() + dns_program.len() > ACCOUNT_BYTES_MAX, "the settings are too large"),
        (!is_https || directory.contains('@'),                        "invalid directory: use a URL that starts with https://"),
        (!email.contains('@') || email.contains([' ', ',']),          "invalid email address"),
        (!roots.is_empty() && TlsClient::new(&roots, None).is_err(),  "the CA file contains no certificate in PEM format"),
        (!dns_program.is_empty() && !dns_program.starts_with('/'),    "the DNS program needs an absolute path"),
        (challenge == Some(ChallengeKind::Dns) && dns_program.is_empty(), "the challenge dns-01 needs --dns-program"),
    ];
    if let Some((_, reason)) = rules.into_iter().find(|(is_wrong, _)| *is_wrong) {
        bail!(reason);
    }
    let key_pem = match before {
        Some(account) => account.key_pem.clone(),
        None => NodeKey::generate()?.to_pem(),
    };
    Ok(AcmeAccount { directory, email, roots_pem: roots, challenge, dns_program, key_pem })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_checked_and_the_account_keeps_its_key() {
        let good = AcmeRequest {
            directory: "https://ca.example/dir".into(),
            email: "a@b.example".into(),
            ..Default::default()
        };
        let acme = |acme| HttpSettingsRequest { acme: Some(acme), ..Default::default() };
        let mut state = HttpState::default();
        apply(&mut state, &acme(good.clone())).unwrap();
        let before = state.clone();
        apply(&mut state, &acme(good.clone())).unwrap();
        assert_eq!(state, before);
        for wrong in [
            HttpSettingsRequest { http_port: Some(443), ..Default::default() },
            HttpSettingsRequest { trusted_proxies: Some("all".into()), ..Default::default() },
            acme(AcmeRequest { directory: "http://ca.example".into(), ..good.clone() }),
            acme(AcmeRequest { roots: "text".into(), ..good.clone() }),
            acme(AcmeRequest { challenge: "dns-01".into(), ..good.clone() }),
            acme(AcmeRequest { dns_program: "hook".into(), ..good }),
        ] {
            assert!(apply(&mut state.clone(), &wrong).is_err(), "{wrong:?}");
        }
        apply(&mut state, &acme(AcmeRequest::default())).unwrap();
        assert_eq!(state, HttpState::default());
    }
}
