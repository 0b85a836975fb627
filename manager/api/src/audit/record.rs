//! Creates the audit record of an API request: the caller, the action, the object and the result.
//!
//! Reads the clock, and passes the record to the writer of the audit log.

use hyper::StatusCode;
use model::engine_api::access::{AuditObject, AuditOutcome, AuditRecord, AuditWho};
use model::foreign_text;
use model::object::PayloadKind;
use model::time::{Clock, Monotonic};
use store::Tables;
use system::clock::SystemClock;

use super::{Audit, redact};
use crate::http::error::ApiError;
use crate::http::request::{Query, RequestTarget};
use crate::http::response::CreatedObjectId;
use crate::lookup;

/// Length to which a path or a name is cut in an audit record.
const AUDIT_NAME_CHARS_MAX: usize = 256;

/// Query parameters that are copied to the audit record. They describe the request and never contain secrets.
const FLAGS: [&str; 9] = [
    "force",
    "insertDefaults",
    "port",
    "registryAuthFrom",
    "rollback",
    "rotateManagerToken",
    "rotateManagerUnlockKey",
    "rotateWorkerToken",
    "version",
];

/// Audit record of a request in progress.
///
/// If the record is dropped before it is complete, for example because the client has disconnected, it is written
/// anyway: the requested change may still happen.
pub(crate) struct PendingAuditRecord {
    audit: Audit,
    record: AuditRecord,
    began: Monotonic,
    written: bool,
}

impl PendingAuditRecord {
    pub fn begin(
        audit: &Audit,
        who: AuditWho,
        from: &str,
        id: &str,
        node: String,
        method: &str,
        path: &str,
    ) -> Self {
        let clock = SystemClock;
        let record = AuditRecord {
            time: clock.now().to_rfc3339(),
            id: id.into(),
            node,
            who,
            from: sanitize(from),
            action: format!("{method} {}", sanitize(path)),
            method: sanitize(method),
            path: sanitize(path),
            outcome: AuditOutcome::Abandoned,
            ..AuditRecord::default()
        };
        Self { audit: audit.clone(), record, began: clock.monotonic(), written: false }
    }

    /// Adds the action, the object and the query parameters of the request. `tables` provides the ID and name of the
    /// object.
    pub fn describe_request(&mut self, target: &RequestTarget, tables: Option<&Tables>) {
        let path: Vec<&str> = target.segments.iter().map(String::as_str).collect();
        let (action, object) = action_and_object(&self.record.method, &path, tables);
        if let Some(action) = action {
            self.record.action = action;
        }
        self.record.object = object;
        self.record.flags = flags(&target.query);
    }

    /// Adds the result of the request. `made` is the ID of the object that the request has created, if any.
    pub fn set_result(
        &mut self,
        status: StatusCode,
        error: Option<&ApiError>,
        made: Option<&CreatedObjectId>,
        tables: Option<&Tables>,
    ) {
        self.record.status = status.as_u16();
        self.record.error = error.map(redact::error).unwrap_or_default();
        self.record.outcome = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => {
                AuditOutcome::Refused
            }
            status if status.is_client_error() || status.is_server_error() => AuditOutcome::Failed,
            _ => AuditOutcome::Done,
        };
        self.record.duration = SystemClock.monotonic().since(self.began).as_secs_f64() * 1_000.0;
        if let Some(CreatedObjectId(id)) = made {
            let given = id.as_str();
            let kind = self.record.object.kind.clone();
            self.record.object = find_object(&kind, given, tables);
        }
    }

    /// Passes the complete record to the writer of the audit log.
    pub async fn write(mut self) {
        self.written = true;
        let record = std::mem::take(&mut self.record);
        self.audit.write(record).await;
    }

    /// Discards the record. Used if a caller is rejected so often that its records would displace those of earlier
    /// rejections.
    pub fn discard(mut self) {
        self.written = true;
    }
}

impl Drop for PendingAuditRecord {
    fn drop(&mut self) {
        if !self.written {
            self.record.duration = SystemClock.monotonic().since(self.began).as_secs_f64() * 1_000.0;
            self.audit.write_now(std::mem::take(&mut self.record));
        }
    }
}

fn flags(query: &Query) -> Vec<String> {
    let shown = FLAGS.iter().filter(|name| !query.get(name).is_empty());
    shown.map(|name| format!("{name}={}", sanitize(query.get(name)))).collect()
}

/// Returns the action and the object of a request to the cluster, such as `service update` and the service. The action
/// is `None` for requests to the Docker Engine, which are recorded by method and path only.
fn action_and_object(method: &str, path: &[&str], tables: Option<&Tables>) -> (Option<String>, AuditObject) {
    let kind = |collection: &str| match collection {
        "services" => Some("service"),
        "nodes" => Some("node"),
        "tasks" => Some("task"),
        "secrets" => Some("secret"),
        "configs" => Some("config"),
        "networks" => Some("network"),
        "stacks" => Some("stack"),
        "client-certs" => Some("client-cert"),
        "registries" => Some("registry"),
        "notifications" => Some("notify"),
        _ => None,
    };
    let none = AuditObject::default;
    let of = |kind: &str, verb: &str, name: Option<&str>| {
        let object = match name {
            Some(name) => find_object(kind, name, tables),
            None => AuditObject { kind: kind.into(), ..none() },
        };
        (Some(format!("{kind} {verb}")), object)
    };
    let rest = match path {
        ["swarm", "x", rest @ ..] => rest,
        ["swarm", rest @ ..] => {
            let verb = if rest.is_empty() { "inspect".into() } else { rest.join(" ") };
            return (
                Some(sanitize(&format!("swarm {verb}"))),
                AuditObject { kind: "swarm".into(), ..none() },
            );
        }
        path => path,
    };
    match (method, rest) {
        ("POST", ["stacks", name]) => of("stack", "deploy", Some(name)),
        ("POST", ["http"]) => of("http", "update", None),
        ("POST", ["notifications"]) => of("notify", "add", None),
        ("POST", ["registries"]) => of("registry", "login", None),
        ("DELETE", ["registries", name]) => of("registry", "logout", Some(name)),
        ("POST", [collection, "create"]) | ("POST", [collection @ "client-certs"])
            if kind(collection).is_some() =>
        {
            of(kind(collection).unwrap_or_default(), "create", None)
        }
        ("DELETE", [collection, name]) if kind(collection).is_some() => {
            of(kind(collection).unwrap_or_default(), "remove", Some(name))
        }
        (_, [collection, name, verb]) if kind(collection).is_some() => {
            of(kind(collection).unwrap_or_default(), &sanitize(verb), Some(name))
        }
        (_, [collection, name]) if kind(collection).is_some() => {
            of(kind(collection).unwrap_or_default(), "inspect", Some(name))
        }
        (_, [collection]) if kind(collection).is_some() => {
            of(kind(collection).unwrap_or_default(), "ls", None)
        }
        _ => (None, none()),
    }
}

/// Finds the ID and name of the object that a request refers to. If the object does not exist, returns the name or ID
/// from the request as its name.
fn find_object(kind: &str, given: &str, tables: Option<&Tables>) -> AuditObject {
    let found = tables.and_then(|tables| match kind {
        "service" => {
            let service = lookup::service(tables, given).ok()?;
            Some((service.id.to_string(), service.name().to_owned()))
        }
        "node" => {
            let node = lookup::node(tables, given).ok()?;
            let name = node.description.as_ref().map(|description| description.hostname.clone());
            Some((node.id.to_string(), name.unwrap_or_default()))
        }
        "task" => {
            let task = lookup::task(tables, given).ok()?;
            Some((task.id.to_string(), lookup::full_task_name(tables, &task).unwrap_or_default()))
        }
        "secret" | "config" => {
            let of_kind = if kind == "secret" { PayloadKind::Secret } else { PayloadKind::Config };
            let by_id = || tables.payloads.get(given.parse().ok()?);
            let payload = tables.payload_by_name(of_kind, given).or_else(by_id)?;
            Some((payload.id.to_string(), payload.spec.name.clone()))
        }
        "network" => {
            let by_id = || tables.networks.get(given.parse().ok()?);
            let network = tables.network_by_name(given).or_else(by_id)?;
            Some((network.id.to_string(), network.spec.name.clone()))
        }
        "client-cert" => {
            let clients = &tables.cluster()?.clients;
            let serial = given.parse().ok()?;
            Some((given.to_owned(), clients.get(&serial)?.name.clone()))
        }
        _ => None,
    });
    let (id, name) = found.unwrap_or_else(|| (String::new(), given.to_owned()));
    AuditObject { kind: kind.into(), id: sanitize(&id), name: sanitize(&name) }
}

/// Makes text of a client safe for the audit log: removes control characters and secrets, and limits the length.
fn sanitize(text: &str) -> String {
    let shown = foreign_text::clean(text, AUDIT_NAME_CHARS_MAX);
    redact::text(&shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_and_objects_are_named() {
        #[rustfmt::skip]
        let cases = [
            ("POST",   "services/create",            Some("service create"),    "service", ""),
            ("POST",   "services/web/update",        Some("service update"),    "service", "web"),
            ("DELETE", "services/web",               Some("service remove"),    "service", "web"),
            ("POST",   "swarm/x/services/web/rebalance", Some("service rebalance"), "service", "web"),
            ("POST",   "secrets/create",             Some("secret create"),     "secret",  ""),
            ("DELETE", "nodes/n1",                   Some("node remove"),       "node",    "n1"),
            ("POST",   "networks/create",            Some("network create"),    "network", ""),
            ("DELETE", "networks/front",             Some("network remove"),    "network", "front"),
            ("POST",   "swarm/update",               Some("swarm update"),      "swarm",   ""),
            ("GET",    "swarm/unlockkey",            Some("swarm unlockkey"),   "swarm",   ""),
            ("POST",   "swarm/x/client-certs",       Some("client-cert create"), "client-cert", ""),
            ("DELETE", "swarm/x/client-certs/alice", Some("client-cert remove"), "client-cert", "alice"),
            ("POST",   "swarm/x/stacks/shop",        Some("stack deploy"),      "stack",   "shop"),
            ("POST",   "swarm/x/stacks/shop/rollback", Some("stack rollback"),  "stack",   "shop"),
            ("DELETE", "swarm/x/stacks/shop",        Some("stack remove"),      "stack",   "shop"),
            ("POST",   "containers/create",          None,                      "",        ""),
            ("GET",    "nodes",                      Some("node ls"),           "node",    ""),
        ];
        for (method, path, action, kind, name) in cases {
            let path: Vec<&str> = path.split('/').collect();
            let (found, object) = action_and_object(method, &path, None);
            assert_eq!(
                (found.as_deref(), object.kind.as_str(), object.name.as_str()),
                (action, kind, name),
                "{path:?}"
            );
        }
    }

    #[test]
    fn only_query_parameters_without_secrets_are_recorded() {
        let query = Query::parse("version=7&rotateWorkerToken=true&buildargs=hunter2&force=SWMTKN-1-a-b")
            .expect("valid query");
        assert_eq!(flags(&query), ["force=SWMTKN-…", "rotateWorkerToken=true", "version=7"]);
    }
}
