//! The table of all endpoints: who may use an endpoint, whether the audit log records it, how long it may take, and its
//! handler.
//!
//! Requests for other paths are forwarded to the Docker Engine of this node, or of the node that runs the container.
//! They require the role `admin`, because an engine has root access to its machine. `container::operators` has the exceptions.
//!
//! What a request writes is checked in `access::proposal`. Some handlers also limit what it reads: only admins may see the
//! join tokens (`cluster::membership`), or use networks and events of the engine (`network`, `events`).

use futures_util::future::BoxFuture;
use model::object::AccessRole;

use super::access::caller::ApiCaller;
use super::cluster::{
    backup, client_certs, disks, domains, entry, load, membership, nodes, notifications, program, reboot,
    registries, status, system, upgrade,
};
use super::container::commit::commit;
use super::container::forward::forward_to_engine;
use super::container::{descriptions, operators};
use super::context::{ApiCall, ApiContext};
use super::http::response::ApiResult;
use super::network::{containers, handlers as networks};
use super::payload::handlers as payloads;
use super::service::{explain, handlers as services, jobs, tasks};
use super::stack::{handlers as stacks, shares};
use super::{blobs, events, image as images, logs, overview, port_forward, recovery, volume};

type Handler = for<'a> fn(&'a ApiContext, ApiCall) -> BoxFuture<'a, ApiResult>;

pub(crate) struct Route {
    pub method: &'static str,
    /// Path without the API version. `*` matches the segment that names the object, and `**` matches one or more
    /// segments.
    pub path: &'static str,
    /// The least privileged role that may use the endpoint.
    pub role: AccessRole,
    pub audit: AuditMode,
    pub time_limit: TimeLimit,
    pub handler: Handler,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuditMode {
    /// The audit log records a request to the endpoint only if the caller was rejected, with status 401, 403 or 429.
    Rejected,
    /// The audit log also records the accepted requests to the endpoint.
    Always,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeLimit {
    /// The response must begin within `API_REQUEST_TIME_MAX`, and the client must read it without long pauses.
    Request,
    /// The response must begin within `API_REQUEST_TIME_MAX`. Then, the client may stop reading it for any length of
    /// time.
    Stream,
    /// The handler decides how long to wait for the result. A time limit of the router would not stop the operation,
    /// because it continues without the client.
    Handler,
    /// The Docker Engine handles the request, and decides how long this takes.
    Engine,
}

impl TimeLimit {
    /// Returns `true` if the response must begin within `API_REQUEST_TIME_MAX`.
    pub fn is_bounded(self) -> bool {
        matches!(self, Self::Request | Self::Stream)
    }

    /// Returns `true` if the client may stop reading the response for any length of time.
    pub fn may_pause(self) -> bool {
        matches!(self, Self::Stream | Self::Engine)
    }
}

macro_rules! routes {
    ($($method:ident $path:literal $role:ident $audit:ident $time_limit:ident $handler:path;)+) => {
        pub(crate) static ROUTES: &[Route] = &[$(Route {
            method: stringify!($method),
            path: $path,
            role: AccessRole::$role,
            audit: AuditMode::$audit,
            time_limit: TimeLimit::$time_limit,
            handler: |context, call| Box::pin($handler(context, call)),
        }),+];
    };
}

routes! {
    // Columns: method, path, least privileged role, audit mode, time limit, handler.
    HEAD   "_ping"                         Viewer   Rejected Request system::ping;
    GET    "_ping"                         Viewer   Rejected Request system::ping;
    GET    "version"                       Viewer   Rejected Request system::version;
    GET    "info"                          Viewer   Rejected Request system::info;
    GET    "events"                        Viewer   Rejected Stream  events::stream;

    GET    "swarm"                         Viewer   Rejected Request membership::inspect;
    POST   "swarm/init"                    Admin    Always   Handler membership::init;
    POST   "swarm/join"                    Admin    Always   Handler membership::join;
    POST   "swarm/leave"                   Admin    Always   Handler membership::leave;
    POST   "swarm/update"                  Admin    Always   Request membership::update;
    GET    "swarm/unlockkey"               Admin    Always   Request membership::unlock_key;
    POST   "swarm/unlock"                  Admin    Always   Handler membership::unlock;

    GET    "nodes"                         Viewer   Rejected Request nodes::list;
    GET    "nodes/*"                       Viewer   Rejected Request nodes::inspect;
    POST   "nodes/*/update"                Admin    Always   Request nodes::update;
    DELETE "nodes/*"                       Admin    Always   Request nodes::remove;

    GET    "services"                      Viewer   Rejected Request services::list;
    GET    "services/*"                    Viewer   Rejected Request services::inspect;
    GET    "services/*/logs"               Viewer   Rejected Stream  logs::of_service;
    POST   "services/create"               Operator Always   Request services::create;
    POST   "services/*/update"             Operator Always   Request services::update;
    DELETE "services/*"                    Operator Always   Request services::remove;
    GET    "tasks"                         Viewer   Rejected Request tasks::list;
    GET    "tasks/*"                       Viewer   Rejected Request tasks::inspect;
    GET    "tasks/*/logs"                  Viewer   Rejected Stream  logs::of_task;

    GET    "secrets"                       Viewer   Rejected Request payloads::list;
    GET    "secrets/*"                     Viewer   Rejected Request payloads::inspect;
    POST   "secrets/create"                Operator Always   Request payloads::create;
    POST   "secrets/*/update"              Operator Always   Request payloads::update;
    DELETE "secrets/*"                     Operator Always   Request payloads::remove;
    GET    "configs"                       Viewer   Rejected Request payloads::list;
    GET    "configs/*"                     Viewer   Rejected Request payloads::inspect;
    POST   "configs/create"                Operator Always   Request payloads::create;
    POST   "configs/*/update"              Operator Always   Request payloads::update;
    DELETE "configs/*"                     Operator Always   Request payloads::remove;

    GET    "networks"                      Viewer   Rejected Stream  networks::list;
    GET    "networks/*"                    Viewer   Rejected Stream  networks::inspect;
    POST   "networks/create"               Operator Always   Stream  networks::create;
    DELETE "networks/*"                    Operator Always   Stream  networks::remove;
    POST   "networks/*/connect"            Admin    Always   Engine  containers::change_networks;
    POST   "networks/*/disconnect"         Admin    Always   Engine  containers::change_networks;
    POST   "containers/*/start"            Admin    Always   Engine  containers::start;
    POST   "containers/create"             Admin    Always   Engine  containers::create;
    GET    "containers/*/attach/ws"        Admin    Always   Engine  forward_to_engine;
    POST   "commit"                        Admin    Always   Engine  commit;
    GET    "distribution/**/json"          Operator Rejected Engine  images::distribution;

    GET    "swarm/x/events"                Viewer   Rejected Stream  events::stream_of_cluster;
    GET    "swarm/x/raft"                  Viewer   Rejected Request status::raft;
    GET    "swarm/x/problems"              Viewer   Rejected Request status::problems;
    POST   "swarm/x/problems/known"        Admin    Always   Request status::mark_problems;
    GET    "swarm/x/way-back"              Admin    Rejected Request status::way_back;
    GET    "swarm/x/gossip"                Viewer   Rejected Request status::gossip;
    GET    "swarm/x/mesh"                  Viewer   Rejected Request status::mesh;
    GET    "swarm/x/metrics"               Viewer   Rejected Request status::metrics;
    GET    "swarm/x/overview"              Viewer   Rejected Request overview::overview;
    GET    "swarm/x/application"           Viewer   Rejected Request overview::application::parts;
    GET    "swarm/x/load"                  Viewer   Rejected Request load::cluster;
    GET    "swarm/x/load/services/*"       Viewer   Rejected Request load::service;
    GET    "swarm/x/load/nodes/*"          Viewer   Rejected Request load::node;
    GET    "swarm/x/history/services/*"    Viewer   Rejected Request load::service_history;
    GET    "swarm/x/history/nodes/*"       Viewer   Rejected Request load::node_history;
    GET    "swarm/x/debug"                 Admin    Rejected Request status::debug;
    POST   "swarm/x/lab/cut"               Admin    Always   Request status::cut;
    POST   "swarm/x/lab/heal"              Admin    Always   Request status::heal;
    GET    "swarm/x/services/*/history"    Viewer   Rejected Request services::history;
    GET    "swarm/x/services/*/explain"    Viewer   Rejected Request explain::explain;
    POST   "swarm/x/services/*/rebalance"  Operator Always   Request services::rebalance;
    POST   "swarm/x/services/*/pause"      Operator Always   Request services::pause;
    POST   "swarm/x/services/*/resume"     Operator Always   Request services::resume;
    POST   "swarm/x/services/*/promote"    Operator Always   Request services::promote;
    POST   "swarm/x/services/*/connect"    Operator Always   Stream  port_forward::to_service;
    GET    "swarm/x/jobs"                  Viewer   Rejected Request jobs::list;
    POST   "swarm/x/jobs"                  Admin    Always   Request jobs::update_settings;
    GET    "swarm/x/jobs/*"                Viewer   Rejected Request jobs::inspect;
    POST   "swarm/x/jobs/*/run"            Operator Always   Request jobs::run;
    POST   "swarm/x/tasks/*/connect"       Operator Always   Stream  port_forward::to_task;
    POST   "swarm/x/secrets/*/rotate"      Operator Always   Request payloads::rotate;
    GET    "swarm/x/secrets/*/history"     Viewer   Rejected Request payloads::history;
    POST   "swarm/x/configs/*/rotate"      Operator Always   Request payloads::rotate;
    GET    "swarm/x/configs/*/history"     Viewer   Rejected Request payloads::history;
    POST   "swarm/x/networks/*/update"     Operator Always   Request networks::update;
    POST   "swarm/x/blobs"                 Operator Always   Request blobs::upload;
    POST   "swarm/x/blobs/missing"         Operator Always   Request blobs::missing;
    POST   "swarm/x/stacks/*"              Operator Always   Request stacks::deploy;
    DELETE "swarm/x/stacks/*"              Operator Always   Request stacks::remove;
    POST   "swarm/x/stacks/*/rollback"     Operator Always   Request stacks::roll_back;
    GET    "swarm/x/stacks/*/history"      Viewer   Rejected Request stacks::history;
    POST   "swarm/x/stacks/*/share"        Admin    Always   Request shares::share;
    POST   "swarm/x/stacks/*/unshare"      Admin    Always   Request shares::unshare;
    GET    "swarm/x/shares"                Viewer   Rejected Request shares::list;
    GET    "swarm/x/images"                Admin    Rejected Request images::list;
    POST   "swarm/x/images/push"           Admin    Always   Stream  images::push;
    POST   "swarm/x/images/built"          Admin    Always   Request images::record_build;
    POST   "swarm/x/images/known-layers"   Operator Always   Request images::upload::count_known_layers;
    POST   "swarm/x/images/upload"         Operator Always   Handler images::upload::receive;
    POST   "swarm/x/images/volumes"        Operator Always   Engine  images::declared_volumes;
    DELETE "swarm/x/images/**"             Admin    Always   Handler images::remove;
    GET    "swarm/x/disks"                 Admin    Rejected Handler disks::list;
    GET    "swarm/x/volumes"               Viewer   Rejected Request volume::list;
    POST   "swarm/x/volumes/release"       Operator Always   Request volume::release;
    POST   "swarm/x/volumes/recover"       Admin    Always   Request volume::recover;
    POST   "swarm/x/volumes/recover-all"   Admin    Always   Handler volume::recover_all;
    POST   "swarm/x/volumes/accept"        Admin    Always   Request volume::accept;
    POST   "swarm/x/volumes/move"          Operator Always   Request volume::start_move;
    POST   "swarm/x/volumes/clone"         Admin    Always   Request volume::start_clone;
    POST   "swarm/x/volumes/cancel"        Operator Always   Request volume::cancel;
    POST   "swarm/x/volumes/remove"        Admin    Always   Handler volume::remove;
    GET    "swarm/x/volumes/jobs/*"        Viewer   Rejected Request volume::inspect_job;
    POST   "swarm/x/volumes/backup"        Operator Always   Request volume::backups::start;
    GET    "swarm/x/volumes/backups"       Operator Rejected Request volume::backups::list;
    GET    "swarm/x/volumes/backups/file"  Admin    Always   Stream  volume::backups::download;
    POST   "swarm/x/volumes/restore/prepare" Admin  Always   Request volume::restore::prepare;
    POST   "swarm/x/volumes/restore"       Admin    Always   Request volume::restore::start;
    GET    "swarm/x/volumes/targets"       Operator Rejected Request volume::targets::list;
    POST   "swarm/x/volumes/targets"       Admin    Always   Request volume::targets::create;
    DELETE "swarm/x/volumes/targets/*"     Admin    Always   Request volume::targets::remove;
    GET    "swarm/x/registries"            Viewer   Rejected Request registries::list;
    POST   "swarm/x/registries"            Admin    Always   Request registries::login;
    DELETE "swarm/x/registries/*"          Admin    Always   Request registries::logout;
    GET    "swarm/x/notifications"         Admin    Rejected Request notifications::list;
    POST   "swarm/x/notifications"         Admin    Always   Request notifications::create;
    DELETE "swarm/x/notifications/*"       Admin    Always   Request notifications::remove;
    POST   "swarm/x/notifications/*/test"  Admin    Always   Request notifications::test;
    GET    "swarm/x/http"                  Viewer   Rejected Request domains::status;
    POST   "swarm/x/http"                  Admin    Always   Request domains::update;
    GET    "swarm/x/entry"                 Viewer   Rejected Request entry::status;
    POST   "swarm/x/entry"                 Admin    Always   Request entry::update;
    GET    "swarm/x/reboot"                Viewer   Rejected Request reboot::status;
    POST   "swarm/x/reboot"                Admin    Always   Request reboot::start;
    DELETE "swarm/x/reboot"                Admin    Always   Request reboot::cancel;
    GET    "swarm/x/backup"                Admin    Always   Request backup::take;
    POST   "swarm/x/restore"               Admin    Always   Handler backup::restore;
    POST   "swarm/x/restore/plan"          Admin    Always   Handler recovery::restore::plan;
    POST   "swarm/x/restore/target"        Admin    Always   Handler recovery::restore::start;
    GET    "swarm/x/recovery"              Admin    Rejected Request recovery::remaining;
    POST   "swarm/x/recovery/finish"       Admin    Always   Request recovery::finish;
    POST   "swarm/x/rotate-data-keys"      Admin    Always   Request membership::rotate_data_keys;
    GET    "swarm/x/upgrade"               Viewer   Rejected Request upgrade::status;
    POST   "swarm/x/upgrade/finish"        Admin    Always   Request upgrade::finish;
    GET    "swarm/x/nodes/*/program"       Admin    Rejected Request program::forward;
    POST   "swarm/x/nodes/*/program"       Admin    Always   Handler program::forward;
    GET    "swarm/x/managers"              Viewer   Rejected Request status::managers;
    GET    "swarm/x/digest"                Admin    Rejected Request upgrade::digest;
    GET    "swarm/x/client-certs"          Admin    Rejected Request client_certs::list;
    POST   "swarm/x/client-certs"          Admin    Always   Request client_certs::create;
    DELETE "swarm/x/client-certs/*"        Admin    Always   Request client_certs::revoke;
    GET    "swarm/x/audit"                 Admin    Rejected Request client_certs::audit;
    GET    "swarm/x/caller"                Viewer   Rejected Request status::caller;
}

/// Returns the route that matches a request, and the name of the object in the request's path. Returns `None` if no
/// route matches.
pub(crate) fn find(method: &str, path: &[String]) -> Option<(&'static Route, String)> {
    ROUTES
        .iter()
        .filter(|route| route.method == method)
        .find_map(|route| Some((route, matched(route.path, path)?)))
}

/// Returns the least privileged role that may send a request. Requests without a route require the role `admin`.
pub(crate) fn least_role(route: Option<&Route>) -> AccessRole {
    route.map_or(AccessRole::Admin, |route| route.role)
}

/// Like `least_role`, but tasks with any role can list containers, images and volumes. These lists contain no
/// environment variables. Viewers can inspect containers, and operators can use the containers of their stacks.
pub(crate) fn least_role_of(
    caller: &ApiCaller,
    route: Option<&Route>,
    method: &str,
    path: &[String],
) -> AccessRole {
    let is_list = method == "GET"
        && (path == ["containers", "json"] || path == ["images", "json"] || path == ["volumes"]);
    if is_list && caller.is_task() || descriptions::is_inspection(method, path) {
        AccessRole::Viewer
    } else if operators::is_permitted(method, path) {
        AccessRole::Operator
    } else {
        least_role(route)
    }
}

/// Returns `true` if the audit log records the request even if it is accepted.
pub(crate) fn is_audited(route: Option<&Route>, method: &str) -> bool {
    route.map_or(!matches!(method, "GET" | "HEAD"), |route| route.audit == AuditMode::Always)
}

/// Returns the segment of `path` that matches `*` in `pattern`, or an empty string if `pattern` has no `*`. At the end
/// of `pattern`, `**` matches all remaining segments, which are returned with slashes between them. Returns `None` if
/// `path` does not match.
fn matched(pattern: &str, path: &[String]) -> Option<String> {
    if let Some(start) = pattern.strip_suffix("/**") {
        let (first, rest) = path.split_at_checked(start.split('/').count())?;
        return (!rest.is_empty() && start.split('/').eq(first)).then(|| rest.join("/"));
    }
    if let Some((first, last)) = pattern.split_once("/**/") {
        let matches = matches!(path, [start, _, .., end] if start == first && end == last);
        return matches.then(String::new);
    }
    if pattern.split('/').count() != path.len() {
        return None;
    }
    let mut name = "";
    for (part, segment) in pattern.split('/').zip(path) {
        match part {
            "*" => name = segment,
            part if part == segment => {}
            _ => return None,
        }
    }
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use model::object::AccessRole::{Admin, Operator, Viewer};
    use model::object::ClientSerial;

    use super::*;
    use crate::access::caller::{ApiCaller, CallerIdentity, require_role};

    fn path_of(text: &str) -> Vec<String> {
        text.split('/').map(Into::into).collect()
    }

    fn least(method: &str, path: &str) -> AccessRole {
        least_role(find(method, &path_of(path)).map(|(route, _)| route))
    }

    #[test]
    fn the_name_of_the_object_is_found_in_the_path() {
        #[rustfmt::skip]
        let cases = [
            ("GET",  "services",                     Some("")),
            ("GET",  "services/web",                 Some("web")),
            ("POST", "services/create/update",       Some("create")),
            ("GET",  "swarm/x/services/web/history", Some("web")),
            ("GET",  "distribution/a/b/json",        Some("")),
            ("DELETE", "swarm/x/images/team/shop:1", Some("team/shop:1")),
            ("DELETE", "swarm/x/images",             None),
            ("DELETE", "swarm/x",                    None),
            ("GET",  "services/web/tasks",           None),
        ];
        for (method, path, expected) in cases {
            let found = find(method, &path_of(path)).map(|(_, name)| name);
            assert_eq!(found.as_deref(), expected, "{method} {path}");
        }
    }

    #[test]
    fn each_request_has_one_route() {
        for (index, route) in ROUTES.iter().enumerate() {
            let (found, _) = find(route.method, &path_of(&route.path.replace("**", "a/b"))).expect("a route");
            assert!(std::ptr::eq(found, &ROUTES[index]), "{} {} has two routes", route.method, route.path);
        }
    }

    #[test]
    fn the_least_role_of_a_request() {
        #[rustfmt::skip]
        let cases = [
            ("HEAD",   "_ping",                          Viewer),
            ("GET",    "services",                       Viewer),
            ("GET",    "services/web",                   Viewer),
            ("GET",    "services/create",                Viewer), // `create` can be the name of a service
            ("POST",   "services/create",                Operator),
            ("POST",   "services/web/update",            Operator),
            ("DELETE", "services/web",                   Operator),
            ("PUT",    "services/web",                   Admin),
            ("POST",   "services/web",                   Admin),
            ("GET",    "services/web/logs/more",         Admin),
            ("POST",   "nodes/n1/update",                Admin),
            ("DELETE", "nodes/n1",                       Admin),
            ("GET",    "swarm",                          Viewer),
            ("POST",   "swarm",                          Admin),
            ("GET",    "swarm/unlockkey",                Admin),
            ("POST",   "swarm/update",                   Admin),
            ("GET",    "swarm/x/audit",                  Admin),
            ("GET",    "swarm/x/anything",               Admin),
            ("GET",    "containers/json",                Admin),
            ("POST",   "containers/create",              Admin),
            ("POST",   "build",                          Admin),
            ("GET",    "networks",                       Viewer),
            ("GET",    "networks/front",                 Viewer),
            ("POST",   "networks/create",                Operator),
            ("POST",   "networks/front/connect",         Admin),
            ("POST",   "networks/prune",                 Admin),
            ("DELETE", "networks/front",                 Operator),
            ("GET",    "distribution/library/nginx/json", Operator),
            ("GET",    "distribution/json",              Admin),
            ("GET",    "distribution/x/tags",            Admin),
            ("GET",    "nodes/n1/update",                Admin),
            ("get",    "nodes",                          Admin),
            ("OPTIONS", "nodes",                         Admin),
        ];
        for (method, path, role) in cases {
            assert_eq!(least(method, path), role, "{method} {path}");
        }
        assert_eq!(least_role(None), Admin);
    }

    /// Checks one request per endpoint with every role. `tests/cluster/access.rs` sends some of them with real
    /// certificates.
    #[test]
    fn every_role_is_admitted_to_its_endpoints_and_refused_at_the_others() {
        #[rustfmt::skip]
        let cases = [
            (Viewer, "GET _ping, HEAD _ping, GET version, GET info, GET events, GET swarm, GET nodes, GET nodes/n, \
                GET services, GET services/s, GET services/s/logs, GET tasks, GET tasks/t, GET tasks/t/logs, \
                GET secrets, GET secrets/s, GET configs, GET configs/c, GET networks, GET networks/n, \
                GET swarm/x/events, GET swarm/x/raft, GET swarm/x/problems, GET swarm/x/gossip, GET swarm/x/mesh, GET swarm/x/metrics, \
                GET swarm/x/overview, GET swarm/x/application, GET swarm/x/load, GET swarm/x/load/services/s, GET swarm/x/load/nodes/n, \
                GET swarm/x/history/services/s, GET swarm/x/history/nodes/n, \
                GET swarm/x/services/s/history, GET swarm/x/services/s/explain, GET swarm/x/jobs, GET swarm/x/jobs/j, \
                GET swarm/x/secrets/s/history, GET swarm/x/configs/c/history, GET swarm/x/stacks/s/history, \
                GET swarm/x/entry, GET swarm/x/reboot, GET swarm/x/managers, GET swarm/x/shares, \
                GET swarm/x/http, GET swarm/x/registries, GET swarm/x/caller, GET swarm/x/volumes/jobs/j, GET swarm/x/upgrade"),
            (Operator, "POST services/create, POST services/s/update, DELETE services/s, \
                POST secrets/create, POST secrets/s/update, DELETE secrets/s, \
                POST configs/create, POST configs/c/update, DELETE configs/c, \
                POST networks/create, DELETE networks/n, GET distribution/i/json, \
                POST swarm/x/services/s/rebalance, POST swarm/x/services/s/pause, POST swarm/x/services/s/resume, \
                POST swarm/x/services/s/promote, \
                POST swarm/x/services/s/connect, POST swarm/x/tasks/t/connect, POST swarm/x/jobs/j/run, \
                POST swarm/x/secrets/s/rotate, POST swarm/x/configs/c/rotate, \
                POST swarm/x/networks/n/update, POST swarm/x/volumes/move, \
                POST swarm/x/volumes/backup, GET swarm/x/volumes/backups, GET swarm/x/volumes/targets, \
                POST swarm/x/blobs, POST swarm/x/blobs/missing, \
                POST swarm/x/stacks/s, POST swarm/x/stacks/s/rollback, DELETE swarm/x/stacks/s, \
                POST swarm/x/images/known-layers, POST swarm/x/images/upload, POST swarm/x/images/volumes"),
            (Admin, "POST swarm/x/http, POST swarm/init, POST swarm/join, POST swarm/leave, POST swarm/update, GET swarm/unlockkey, \
                POST swarm/unlock, DELETE nodes/n, POST networks/n/connect, POST networks/n/disconnect, POST containers/c/start, \
                GET containers/c/attach/ws, GET swarm/x/debug, \
                POST swarm/x/jobs, POST swarm/x/lab/cut, POST swarm/x/lab/heal, GET swarm/x/backup, POST swarm/x/restore, \
                POST swarm/x/restore/plan, POST swarm/x/restore/target, GET swarm/x/recovery, POST swarm/x/recovery/finish, \
                POST swarm/x/rotate-data-keys, GET swarm/x/client-certs, POST swarm/x/client-certs, \
                GET swarm/x/images, POST swarm/x/images/push, DELETE swarm/x/images/team/shop:1, \
                POST swarm/x/images/built, GET swarm/x/disks, GET swarm/x/nodes/n/program, POST swarm/x/nodes/n/program, \
                DELETE swarm/x/client-certs/c, GET swarm/x/audit, GET swarm/x/something/new, PUT services/s, \
                GET containers/json, POST containers/create, POST commit, POST containers/x/kill, POST build, GET images/json, \
                POST swarm/x/upgrade/finish, POST swarm/x/volumes/remove, GET swarm/x/digest, \
                POST swarm/x/volumes/restore, POST swarm/x/volumes/restore/prepare, POST swarm/x/volumes/targets, \
                DELETE swarm/x/volumes/targets/t, POST swarm/x/volumes/recover-all, \
                GET swarm/x/volumes/backups/file, POST swarm/x/entry, POST swarm/x/reboot, DELETE swarm/x/reboot, \
                GET swarm/x/notifications, POST swarm/x/notifications, DELETE swarm/x/notifications/n, POST swarm/x/notifications/n/test, \
                POST swarm/x/volumes/clone, POST swarm/x/volumes/accept, POST swarm/x/volumes/recover, \
                POST swarm/x/registries, DELETE swarm/x/registries/r, POST swarm/x/stacks/s/share, POST swarm/x/stacks/s/unshare, \
                POST swarm/x/problems/known, GET swarm/x/way-back, \
                POST nodes/n/update, GET volumes, GET system/df, POST auth, GET nothing/like/it"),
        ];
        let caller = |who| ApiCaller { from: String::new(), who };
        let client = |role| CallerIdentity::Client { serial: ClientSerial(1), name: "alice".into(), role };
        let mut seen = 0;
        for (wanted, requests) in cases {
            for request in requests.split(", ") {
                let (method, path) = request.split_once(' ').expect("a method and a path");
                let admits = |who| require_role(&caller(who), least(method, path), request).is_ok();
                for role in AccessRole::ALL {
                    assert_eq!(admits(client(role)), role >= wanted, "{role} {request}");
                }
                assert!(
                    admits(CallerIdentity::User { uid: None, gid: None, pid: None }),
                    "local user: {request}"
                );
                assert!(
                    !admits(CallerIdentity::Other { name: "node n".into() }),
                    "certificate of a node: {request}"
                );
                seen += 1;
            }
        }
        assert!(seen >= ROUTES.len(), "{seen} requests for {} routes", ROUTES.len());
    }

    #[test]
    fn viewers_cannot_change_anything_and_every_change_is_audited() {
        for route in ROUTES {
            let reads = matches!(route.method, "GET" | "HEAD");
            assert!(route.role > Viewer || reads, "{} {}", route.method, route.path);
            assert!(route.audit == AuditMode::Always || reads, "{} {}", route.method, route.path);
        }
        assert!(is_audited(None, "POST") && !is_audited(None, "GET"));
    }
}
