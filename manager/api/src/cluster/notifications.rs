//! Endpoints `/swarm/x/notifications`: the targets to which the cluster sends its problems. Nobody can read their URLs.
//!
//! Only admins use them, because managers connect to these addresses.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use control::notifications;
use hyper::Uri;
use model::engine_api::notification::{NotificationTargetRequest, NotificationTargetSummary};
use model::object::NotificationTargetId;
use model::object::id::{random_bits, to_base36};
use model::object::notification::{NotificationFormat, NotificationTarget};
use model::object::sensitive::Sensitive;
use model::object::volume::is_volume_name;
use model::random::{Random, SystemRandom};
use store::{ObjectWrite, ProposedChange, Tables};

use crate::context::{ApiCall, ApiContext, ClusterView, change};
use crate::http::error::ApiError;
use crate::http::request::shortened;
use crate::http::response::{self, ApiResult};

/// Maximum number of targets. Further ones are rejected.
const TARGETS_MAX: usize = 16;
/// Longer URLs and names are rejected.
const URL_BYTES_MAX: usize = 2_048;
const NAME_BYTES_MAX: usize = 63;

pub(crate) async fn list(context: &ApiContext, call: ApiCall) -> ApiResult {
    let view = ClusterView::of(context, call.query()).await?;
    let mut targets: Vec<_> = view.tables.notification_targets.iter().map(|target| summary(target)).collect();
    targets.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(view.add_consistency_headers(response::json(&targets)?))
}

pub(crate) async fn create(context: &ApiContext, mut call: ApiCall) -> ApiResult {
    let target = parse(call.json(context).await?)?;
    change(&*context.control()?, &call.caller, |tables| {
        check_unique(tables, &target)?;
        Ok((vec![ProposedChange::NotificationTarget(ObjectWrite::create(target.clone()))], ()))
    })
    .await?;
    let key = Some(target.signing_key.reveal()).filter(|key| !key.is_empty());
    let signing_key = key.map(|key| Sensitive::new(format!("whsec_{key}")));
    response::json(&NotificationTargetSummary { signing_key, ..summary(&target) })
}

pub(crate) async fn remove(context: &ApiContext, call: ApiCall) -> ApiResult {
    change(&*context.control()?, &call.caller, |tables| {
        let target = find(tables, &call.name)?;
        let removal = ObjectWrite::Remove { id: target.id, read_at: target.meta.version };
        Ok((vec![ProposedChange::NotificationTarget(removal)], ()))
    })
    .await?;
    Ok(response::no_content())
}

/// Sends a sample from this manager, and waits for the result.
pub(crate) async fn test(context: &ApiContext, call: ApiCall) -> ApiResult {
    let control = context.control()?;
    let target = find(&control.read().await?, &call.name)?.clone();
    let sample = notifications::sample(to_base36(random_bits(&mut SystemRandom)), control.now());
    control.send_notification(&target, target.gets_messages().then_some(&sample)).await?;
    Ok(response::no_content())
}

fn find<'a>(tables: &'a Tables, name: &str) -> Result<&'a Arc<NotificationTarget>, ApiError> {
    tables.notification_targets.iter().find(|target| target.name == name).ok_or_else(|| {
        // A user could pass the URL instead of the name. The audit log must not contain it.
        let name = if is_volume_name(name) { shortened(name) } else { "like this".into() };
        ApiError::not_found(format!("no target is named {name}. `swarm notify ls` lists the targets"))
    })
}

fn summary(target: &NotificationTarget) -> NotificationTargetSummary {
    let url = target.url.reveal().parse::<Uri>().unwrap_or_default();
    NotificationTargetSummary {
        name: target.name.clone(),
        format: target.format.to_string(),
        host: url.host().unwrap_or_default().into(),
        deployments: target.with_deployments,
        waiting: target.queue.len() as u64,
        error: target.failure.as_ref().map(|failure| failure.reason.clone()).unwrap_or_default(),
        signing_key: None,
    }
}

fn check_unique(tables: &Tables, new: &NotificationTarget) -> Result<(), ApiError> {
    let mut targets = tables.notification_targets.iter();
    let reason = match targets.find(|other| other.name == new.name || other.url == new.url) {
        Some(other) if other.url == new.url => {
            format!(
                "the target {0} already has this URL. To change it, first run `swarm notify rm {0}`",
                other.name
            )
        }
        Some(other) => format!("a target is already named {}. Choose another name with --name", other.name),
        None if tables.notification_targets.len() >= TARGETS_MAX => {
            format!("the cluster already has {TARGETS_MAX} targets. Remove one with `swarm notify rm`")
        }
        None => return Ok(()),
    };
    Err(ApiError::conflict(reason))
}

fn parse(request: NotificationTargetRequest) -> Result<NotificationTarget, ApiError> {
    let invalid = || ApiError::invalid("invalid URL: use one that starts with https:// or http://");
    let url = request.url.filter(|url| url.reveal().len() <= URL_BYTES_MAX).ok_or_else(invalid)?;
    let parsed = url.reveal().parse::<Uri>().ok().filter(is_web_address).ok_or_else(invalid)?;
    let format = match &*request.format {
        "" => format_of(&parsed),
        word => word.parse().map_err(|error| ApiError::invalid(format!("{error}")))?,
    };
    let name = if request.name.is_empty() { format.to_string() } else { request.name };
    if !is_volume_name(&name) || name.len() > NAME_BYTES_MAX {
        return Err(ApiError::invalid("invalid name: use 2 to 63 letters, digits, '_', '.' or '-'"));
    } else if request.deployments && format == NotificationFormat::Heartbeat {
        return Err(ApiError::invalid("a heartbeat contains no messages: omit --deployments"));
    }
    let mut target =
        NotificationTarget::new(NotificationTargetId::generate(&mut SystemRandom), name, url, format);
    target.with_deployments = request.deployments;
    if format == NotificationFormat::Json {
        let mut key = [0; 32];
        SystemRandom.fill(&mut key);
        target.signing_key = Sensitive::new(BASE64.encode(key));
    }
    Ok(target)
}

fn is_web_address(url: &Uri) -> bool {
    let address =
        url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default();
    // An invalid port would silently become the default port.
    let has_valid_port = url.port_u16().is_some() || url.host() == Some(address);
    matches!(url.scheme_str(), Some("http" | "https"))
        && url.host().is_some_and(|host| !host.is_empty())
        && has_valid_port
}

/// Recognizes the URLs of well-known services.
fn format_of(url: &Uri) -> NotificationFormat {
    match url.host().unwrap_or_default() {
        "hooks.slack.com" => NotificationFormat::Slack,
        "discord.com" if url.path().ends_with("/slack") => NotificationFormat::Slack,
        "hc-ping.com" => NotificationFormat::Heartbeat,
        host if host.starts_with("ntfy.") => NotificationFormat::Ntfy,
        _ => NotificationFormat::Json,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_is_checked_and_determines_the_default_type() {
        #[rustfmt::skip]
        let cases = [
            ("https://hooks.slack.com/services/secret",    Some("slack")),
            ("https://discord.com/api/webhooks/1/a/slack", Some("slack")),
            ("https://me:secret@ntfy.example.com/topic",   Some("ntfy")),
            ("https://hc-ping.com/secret",                 Some("heartbeat")),
            ("http://[::1]:8080",                          Some("json")),
            ("http://host:99999/secret",                   None),
            ("ntfy.sh/secret",                             None),
            ("ftp://host/secret",                          None),
            ("",                                           None),
        ];
        for (url, expected) in cases {
            let result = parse(NotificationTargetRequest {
                url: Some(Sensitive::new(url.into())),
                ..Default::default()
            });
            assert_eq!(result.as_ref().ok().map(|target| &*target.name), expected, "{url}");
            let shown =
                result.map(|target| format!("{:?}", summary(&target))).unwrap_or_else(|error| error.message);
            assert!(!shown.contains("secret"), "{shown}");
        }
    }
}
