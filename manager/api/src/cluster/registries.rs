//! Endpoints `/swarm/x/registries`: the cluster's credentials for image registries (`swarm registry login`).
//!
//! Admins manage them, and can share them with stacks. Nobody can read the passwords.
//!
//! Not here: sending the credentials to the nodes that pull images (`dispatch::payloads`).

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use hyper::StatusCode;
use model::engine_api::ErrorBody;
use model::engine_api::registry::{RegistryLoginRequest, RegistryLoginResult, RegistrySummary};
use model::error_chain::Report;
use model::limits::REGISTRY_AUTH_BYTES_MAX;
use model::object::Cluster;
use model::object::registry::{DOCKER_HUB, RegistryLogin, parse_registry};
use model::object::sensitive::Sensitive;
use model::time::Timestamp;
use serde_json::json;
use store::{ObjectWrite, ProposedChange};
use zeroize::Zeroizing;

use crate::cluster::client_certs::no_cluster;
use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

/// Maximum number of image registries for which the cluster stores credentials. Further logins are rejected.
const REGISTRY_LOGINS_MAX: usize = 100;
/// How long the Docker Engine can take to check credentials with a registry. After that, they are stored without a
/// check.
const REGISTRY_CHECK_WAIT: Duration = Duration::from_secs(10);

/// Address of Docker Hub in the credentials that Docker's client sends.
const DOCKER_HUB_ADDRESS: &str = "https://index.docker.io/v1/";

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let cluster = view.tables.cluster().ok_or_else(no_cluster)?;
    let shown = |(registry, login): (&String, &RegistryLogin)| RegistrySummary {
        registry: registry.clone(),
        username: login.username.clone(),
        updated_at: login.updated_at.to_rfc3339(),
    };
    let registries: Vec<RegistrySummary> = cluster.registry_logins.iter().map(shown).collect();
    Ok(view.add_consistency_headers(response::json(&registries)?))
}

/// Checks and stores the credentials for a registry. They replace earlier ones for the same registry. Tasks that still
/// have to pull an image from this registry get them immediately, and no service changes.
pub(crate) async fn login(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let request: RegistryLoginRequest = call.json(context).await?;
    let registry = host(&request.server_address)?;
    let password = request.password.as_ref().map(Sensitive::reveal).unwrap_or_default();
    if request.username.is_empty() || password.is_empty() {
        return Err(ApiError::invalid("a user name and a password are required"));
    }
    let address = if registry == DOCKER_HUB { DOCKER_HUB_ADDRESS } else { registry };
    let auth = json!({ "username": request.username, "password": password, "serveraddress": address });
    let auth = Zeroizing::new(auth.to_string());
    let encoded = Sensitive::new(URL_SAFE.encode(&*auth));
    if encoded.reveal().len() > REGISTRY_AUTH_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the registry credentials are larger than {REGISTRY_AUTH_BYTES_MAX} bytes"
        )));
    }
    let control = context.control()?;
    let unchecked = check(context, registry, &auth).await?;
    change(&*control, &call.caller, |tables| {
        let mut next = Cluster::clone(tables.cluster().ok_or_else(no_cluster)?);
        let before = next.registry_logins.remove(registry).map(|login| Timestamp(login.updated_at.0 + 1));
        if next.registry_logins.len() >= REGISTRY_LOGINS_MAX {
            return Err(ApiError::conflict(format!(
                "the cluster already has credentials for {REGISTRY_LOGINS_MAX} registries: remove some with `swarm registry logout`"
            )));
        }
        let login = RegistryLogin {
            username: request.username.clone(),
            auth: encoded.clone(),
            updated_at: control.now().max(tables.newest).max(before.unwrap_or_default()),
        };
        next.registry_logins.insert(registry.to_owned(), login);
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    response::json(&RegistryLoginResult {
        registry: registry.to_owned(),
        warnings: unchecked.into_iter().collect(),
    })
}

pub(crate) async fn logout(context: &ApiContext, call: ApiCall) -> ApiResult {
    let registry = host(&call.name)?;
    let control = context.control()?;
    change(&*control, &call.caller, |tables| {
        let mut next = Cluster::clone(tables.cluster().ok_or_else(no_cluster)?);
        if next.registry_logins.remove(registry).is_none() {
            return Err(ApiError::not_found(format!("the cluster has no credentials for {registry}")));
        }
        Ok((vec![ProposedChange::Cluster(ObjectWrite::update(next))], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Checks the credentials with the registry, through the Docker Engine of this node. Returns an error if the registry
/// rejects them, and `None` if it accepts them. If the check is not possible, returns the reason as a warning, because
/// other nodes may still reach the registry.
async fn check(context: &ApiContext, registry: &str, auth: &str) -> Result<Option<String>, ApiError> {
    if !context.engine.is_configured() {
        return Ok(Some("this manager has no Docker Engine".into()));
    }
    let reason = match context.engine.post_json("/auth", auth.into(), REGISTRY_CHECK_WAIT).await {
        Ok((status, _)) if status.is_success() => return Ok(None),
        Ok((status, body)) => {
            let message = serde_json::from_str::<ErrorBody>(&body).map(|body| body.message);
            let message = message.unwrap_or_else(|_| status.to_string());
            if is_rejection(status, &message) {
                return Err(ApiError::invalid(format!("{registry} rejected the user name or password")));
            }
            message
        }
        Err(error) => Report(&error).to_string(),
    };
    Ok(Some(reason))
}

/// Returns `true` if the registry has rejected the credentials. Some versions of the Docker Engine report this with
/// status 500, and mention the status of the registry only in the message.
fn is_rejection(status: StatusCode, message: &str) -> bool {
    let message = message.to_lowercase();
    status == StatusCode::UNAUTHORIZED
        || ["status: 401", "unauthorized", "incorrect username"].iter().any(|text| message.contains(text))
}

fn host(text: &str) -> Result<&str, ApiError> {
    parse_registry(text)
        .ok_or_else(|| ApiError::invalid(format!("invalid registry '{}': use HOST[:PORT]", shortened(text))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_credentials_differ_from_an_unreachable_registry() {
        #[rustfmt::skip]
        let cases = [ // status and message of the Docker Engine
            (500, "login attempt to http://127.0.0.1:5000/v2/ failed with status: 401 Unauthorized",               true),
            (401, "Get \"https://registry-1.docker.io/v2/\": unauthorized: incorrect username or password",        true),
            (500, "Get \"http://127.0.0.1:5000/v2/\": dial tcp 127.0.0.1:5000: connect: connection refused",       false),
            (500, "login attempt to http://r/v2/ failed with status: 503 Service Unavailable",                     false),
        ];
        for (status, message, expected) in cases {
            let status = StatusCode::from_u16(status).expect("valid status");
            assert_eq!(is_rejection(status, message), expected, "{message}");
        }
    }
}
