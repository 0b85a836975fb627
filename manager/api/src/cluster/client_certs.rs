//! Endpoints `/swarm/x/client-certs`, which manages the certificates of remote API clients, and `/swarm/x/audit`, which
//! returns the audit log of the API.

use std::time::Duration;

use model::engine_api::access::{
    AuditOutcome, ClientCert, ClientCertIssued, ClientCertRequest, ClientCertsRevoked,
};
use model::error_chain::Report;
use model::identity::client::request_from_pem;
use model::object::client::{ClientState, add_client_record, check_client_name, find_clients};
use model::object::name_pattern::InvalidNamePattern;
use model::object::stack_access::StackScope;
use model::object::{AccessRole, ClientRecord, ClientSerial, Cluster};
use model::random::SystemRandom;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use crate::access::caller::{ApiCaller, CallerIdentity};
use crate::audit::select::{AuditFilter, merged};
use crate::certificates::{issue_client, trusted_roots};
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult, CreatedObjectId};
use crate::http::time::parse_time;

/// Minimum validity of a client certificate.
const CLIENT_EXPIRY_MIN: Duration = Duration::from_secs(1);
/// Maximum validity of a client certificate.
const CLIENT_EXPIRY_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// How long the first connection of a client waits until its use is recorded.
const FIRST_USE_WAIT: Duration = Duration::from_secs(1);

/// Maximum total length of the hosts of one certificate. A request with more is rejected.
const HOSTS_BYTES_MAX: usize = 512;
/// Maximum number of stacks and patterns of a client certificate. More are rejected.
const CLIENT_STACKS_MAX: usize = 32;

/// Default validity of a client certificate.
const VALID_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: ClientCertRequest = call.json(context).await?;
    let role: AccessRole = request
        .role
        .parse()
        .map_err(|error: model::object::UnknownWord| ApiError::invalid(error.to_string()))?;
    let stacks = scope(role, &request.stacks)?;
    let valid_for = valid_for(request.valid_for)?;
    check_client_name(&request.name).map_err(|error| ApiError::invalid(error.to_string()))?;
    if request.hosts.join(",").len() > HOSTS_BYTES_MAX {
        return Err(ApiError::invalid(format!("the addresses have more than {HOSTS_BYTES_MAX} bytes")));
    }
    let csr = request_from_pem(&request.csr).map_err(|error| ApiError::invalid(error.to_string()))?;
    let control = context.control()?;
    let serial = ClientSerial::generate(&mut SystemRandom);
    let (certificate, ca, expires, api_port) = change(&*control, &call.caller, |tables| {
        let cluster = tables.cluster().ok_or_else(no_cluster)?;
        let now = control.now().max(tables.newest);
        let record = ClientRecord {
            name: request.name.clone(),
            role,
            stacks: stacks.clone(),
            issued: now,
            expires: now.plus(valid_for),
            was_used: false,
            hosts: request.hosts.clone(),
            revoked: None,
        };
        let certificate = issue_client(cluster, &csr, serial, &record).map_err(|error| {
            ApiError::internal(format!("cannot issue a client certificate: {}", Report(&error)))
        })?;
        let expires = record.expires;
        let clients = add_client_record(&cluster.clients, serial, record, now)
            .map_err(|error| ApiError::conflict(error.to_string()))?;
        let next = Cluster { clients, ..Cluster::clone(cluster) };
        Ok((
            vec![ProposedChange::Cluster(ObjectWrite::update(next))],
            (certificate, trusted_roots(cluster), expires, cluster.spec.api_port),
        ))
    })
    .await?;
    let issued = ClientCertIssued {
        serial: serial.to_string(),
        expires: expires.to_rfc3339(),
        certificate,
        ca,
        api_port: context.host.fixed_api_port().unwrap_or(api_port),
    };
    let mut response = response::created(&issued)?;
    response.extensions_mut().insert(CreatedObjectId(issued.serial));
    Ok(response)
}

fn scope(role: AccessRole, patterns: &[String]) -> Result<StackScope, ApiError> {
    match (role, patterns.len()) {
        (AccessRole::Admin | AccessRole::Viewer, 0) => Ok(StackScope::Cluster),
        (AccessRole::Admin, _) => {
            Err(ApiError::invalid("an admin cannot be limited to stacks: use the role operator"))
        }
        (AccessRole::Operator, 0) => Err(ApiError::invalid(
            "an operator needs its stacks: add --stack shop, or a pattern such as --stack 'preview-*'",
        )),
        (_, ..=CLIENT_STACKS_MAX) => {
            let parsed: Result<_, InvalidNamePattern> =
                patterns.iter().map(|pattern| pattern.parse()).collect();
            parsed.map(StackScope::Stacks).map_err(|error| ApiError::invalid(error.to_string()))
        }
        _ => Err(ApiError::invalid(format!(
            "a certificate can name {CLIENT_STACKS_MAX} stacks: use a pattern"
        ))),
    }
}

fn valid_for(nanoseconds: i64) -> Result<Duration, ApiError> {
    let expiry = match u64::try_from(nanoseconds) {
        Ok(0) => VALID_FOR,
        Ok(nanoseconds) => Duration::from_nanos(nanoseconds),
        Err(_) => Duration::ZERO,
    };
    if (CLIENT_EXPIRY_MIN..=CLIENT_EXPIRY_MAX).contains(&expiry) {
        return Ok(expiry);
    }
    Err(ApiError::invalid(format!(
        "invalid validity of a client certificate: use {} s to {} days",
        CLIENT_EXPIRY_MIN.as_secs(),
        CLIENT_EXPIRY_MAX.as_secs() / 86_400
    )))
}

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let now = view.control.now();
    let cluster = view.tables.cluster().ok_or_else(no_cluster)?;
    let shown = |(serial, record): (&ClientSerial, &ClientRecord)| ClientCert {
        serial: serial.to_string(),
        name: record.name.clone(),
        role: record.role,
        stacks: record.stacks.patterns(),
        issued: record.issued.to_rfc3339(),
        expires: record.expires.to_rfc3339(),
        revoked: record.revoked.map(Timestamp::to_rfc3339).unwrap_or_default(),
        state: record.state(now),
    };
    let certs: Vec<ClientCert> = cluster.clients.iter().map(shown).collect();
    Ok(view.add_consistency_headers(response::json(&certs)?))
}

pub(crate) async fn revoke(context: &ApiContext, call: ApiCall) -> ApiResult {
    let text = &call.name;
    let control = context.control()?;
    let serials = change(&*control, &call.caller, |tables| {
        let cluster = tables.cluster().ok_or_else(no_cluster)?;
        let found = find_clients(&cluster.clients, text);
        if found.is_empty() {
            return Err(ApiError::not_found(format!(
                "client certificate {} does not exist or was already revoked",
                shortened(text)
            )));
        }
        let mut next = Cluster::clone(cluster);
        let now = control.now().max(tables.newest);
        for serial in &found {
            if let Some(record) = next.clients.get_mut(serial) {
                record.revoked.get_or_insert(now);
            }
        }
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], found))
    })
    .await?;
    response::json(&ClientCertsRevoked { serials: serials.iter().map(ToString::to_string).collect() })
}

/// Records the first use of a certificate, so that `swarm doctor` warns before the certificate expires.
pub(crate) async fn record_use(context: &ApiContext, serial: ClientSerial) {
    let Some(control) = context.host.manager() else { return };
    let updated = |tables: &Tables| {
        let cluster = tables.cluster()?;
        cluster
            .clients
            .get(&serial)
            .filter(|record| !record.was_used && record.state(control.now()) == ClientState::Valid)?;
        let mut next = Cluster::clone(cluster);
        next.clients.get_mut(&serial)?.was_used = true;
        Some(ProposedChange::Cluster(ObjectWrite::update(next)))
    };
    if updated(&control.local_tables()).is_none() || control.leader().is_none() {
        return;
    }
    // The daemon is the author, because the role of the client may not permit changes of the cluster.
    let daemon =
        ApiCaller { from: String::new(), who: CallerIdentity::User { uid: None, gid: None, pid: None } };
    let write = change(&*control, &daemon, |tables| Ok((Vec::from_iter(updated(tables)), ())));
    let _ = tokio::time::timeout(FIRST_USE_WAIT, write).await; // the next connection tries again
}

pub(super) fn no_cluster() -> ApiError {
    ApiError::not_found("the cluster is not initialized yet")
}

fn parse_outcome(word: &str) -> Result<Option<AuditOutcome>, ApiError> {
    if word.is_empty() {
        return Ok(None);
    }
    word.parse().map(Some).map_err(|_| {
        let allowed = AuditOutcome::ALL.map(|outcome| outcome.to_string()).join(", ");
        ApiError::invalid(format!("invalid outcome '{}': use {allowed}", shortened(word)))
    })
}

pub(crate) async fn audit(context: &ApiContext, call: ApiCall) -> ApiResult {
    let query = call.query();
    let outcome = parse_outcome(query.get("outcome"))?;
    let selection = AuditFilter {
        since: parse_time("since", query.get("since"))?,
        until: parse_time("until", query.get("until"))?,
        user: query.get("user").into(),
        object: query.get("object").into(),
        outcome,
        limit: query.number("limit")?.unwrap_or(AuditFilter::default().limit),
    }
    .bounded();
    let here = context.audit.read(selection.clone()).await;
    let only_here = query.flag("local");
    let elsewhere = match context.host.manager().filter(|_| !only_here) {
        Some(control) => control.audit_of_other_managers(selection.clone()).await,
        None => Vec::new(),
    };
    let limit = selection.limit;
    response::json(&merged(std::iter::once(here).chain(elsewhere).collect(), limit))
}
