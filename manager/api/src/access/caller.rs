//! Identifies the sender of an API request: a user of the local socket, the owner of a client certificate, or a user of
//! another node. Checks whether the caller still has access to the cluster and whether its role is sufficient.

use std::net::SocketAddr;

use hyper::StatusCode;
use model::engine_api::access::AuditWho;
use model::identity::{ClientCertificate, NodeCertificate};
use model::object::client::ClientState;
use model::object::stack_access::StackScope;
use model::object::task_socket::TaskGrant;
use model::object::{AccessRole, ClientSerial, NodeId, TaskId};
use model::policy::access::ACCESS_LABEL;
use model::time::Timestamp;
use store::Tables;

use crate::audit::{cached_user_name, user_name};
use crate::http::error::ApiError;
use crate::http::request::{RequestTarget, shortened};

/// Sender of all requests on one API connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiCaller {
    /// Path of the local socket, or IP address and port of a remote client or of another node.
    pub from: String,
    pub who: CallerIdentity,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CallerIdentity {
    /// A user of the local socket. The file permissions of the socket decide who can connect to it. The IDs of the
    /// user, group and process come from the kernel.
    User {
        uid: Option<u32>,
        gid: Option<u32>,
        pid: Option<i32>,
    },
    Client {
        serial: ClientSerial,
        name: String,
        role: AccessRole,
    },
    /// User of the local socket of another node, which has forwarded the request.
    NodeUser {
        node: NodeId,
        /// Role in the label `swarm.access` of `node` when the request arrived. `None` if the users of `node` have no
        /// access.
        role: Option<AccessRole>,
        /// The local user, as reported by the node. Only for the audit log.
        user: ReportedUser,
    },
    /// A task that has connected to its own socket.
    Task {
        grant: TaskGrant,
        /// The node that has forwarded the request, or `None` if the task runs on this node.
        node: Option<NodeId>,
    },
    /// Owner of a certificate that is not a client certificate, such as a node. Such callers may not use the API.
    Other {
        name: String,
    },
}

/// IDs of a local user, group and process, as reported by another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReportedUser {
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub pid: Option<i32>,
}

impl ApiCaller {
    pub fn of_socket(path: &str, stream: &tokio::net::UnixStream) -> Self {
        let peer = stream.peer_cred().ok();
        let who = CallerIdentity::User {
            uid: peer.map(|peer| peer.uid()),
            gid: peer.map(|peer| peer.gid()),
            pid: peer.and_then(|peer| peer.pid()),
        };
        Self { from: path.into(), who }
    }

    /// Identifies a remote client by its certificate in DER format. The TLS handshake has already verified the
    /// certificate chain.
    pub fn of_certificate(addr: SocketAddr, der: &[u8]) -> Self {
        let who = match (ClientCertificate::from_der(der), NodeCertificate::from_der(der)) {
            (Ok(facts), _) => {
                CallerIdentity::Client { serial: facts.serial, name: facts.name, role: facts.role }
            }
            (Err(_), Ok(facts)) => CallerIdentity::Other { name: format!("node {}", facts.node) },
            (Err(_), Err(_)) => CallerIdentity::Other { name: "nobody".into() },
        };
        Self { from: SocketAddr::new(addr.ip().to_canonical(), addr.port()).to_string(), who }
    }

    pub fn role(&self) -> Option<AccessRole> {
        match &self.who {
            CallerIdentity::User { .. } => Some(AccessRole::Admin),
            CallerIdentity::Client { role, .. } => Some(*role),
            CallerIdentity::Task { grant, .. } => Some(grant.role),
            CallerIdentity::NodeUser { role, .. } => *role,
            CallerIdentity::Other { .. } => None,
        }
    }

    pub fn serial(&self) -> Option<ClientSerial> {
        match &self.who {
            CallerIdentity::Client { serial, .. } => Some(*serial),
            CallerIdentity::User { .. }
            | CallerIdentity::NodeUser { .. }
            | CallerIdentity::Task { .. }
            | CallerIdentity::Other { .. } => None,
        }
    }

    /// Returns `true` if another node has forwarded the request.
    pub fn is_on_other_node(&self) -> bool {
        matches!(self.who, CallerIdentity::NodeUser { .. } | CallerIdentity::Task { node: Some(_), .. })
    }

    pub fn is_task(&self) -> bool {
        matches!(self.who, CallerIdentity::Task { .. })
    }

    /// Returns `true` for a user of this node's local socket. All requests of such a user arrive on this node, while
    /// the requests of other callers can arrive on different managers.
    pub fn is_local_user(&self) -> bool {
        matches!(self.who, CallerIdentity::User { .. })
    }

    /// Checks whether the caller may use an object of this node's Docker Engine that does not belong to a task, such as
    /// a container that was started with `docker run`. Users of other nodes may not use such objects on the main
    /// socket. Admins can use the containers of all nodes on `cluster.sock` (see `cluster_view`).
    pub fn check_engine_access(&self, target: &RequestTarget) -> Result<(), ApiError> {
        if !self.is_on_other_node() {
            return Ok(());
        }
        let what = match target.segments.as_slice() {
            [collection, name, ..] if collection == "containers" => format!("container: {}", shortened(name)),
            [collection, name, ..] if collection == "exec" => format!("exec instance: {}", shortened(name)),
            [collection, name] if collection == "networks" => format!("network: {}", shortened(name)),
            path => format!("object in the cluster: /{}", shortened(&path.join("/"))),
        };
        Err(ApiError::not_found(format!("No such {what}")))
    }

    /// Checks the client certificate against the cluster's records: it must be registered with the same name and role,
    /// and must not be revoked or expired. Users of another node must still have at least the role with which their
    /// request arrived. Users of the local socket are always accepted.
    pub fn check(&self, tables: Option<&Tables>, now: Timestamp) -> Result<(), ApiError> {
        let refused = |reason: String| Err(ApiError::new(StatusCode::FORBIDDEN, reason));
        let (serial, name, role) = match &self.who {
            CallerIdentity::User { .. } | CallerIdentity::Task { node: None, .. } => return Ok(()),
            CallerIdentity::Task { grant: TaskGrant { task, role }, node: Some(node) } => {
                if role_of_task(tables.ok_or_else(ApiError::manager_not_ready)?, *task, *node) >= Some(*role)
                {
                    return Ok(());
                }
                return refused(format!("task {task} on node {node} does not have the role {role}"));
            }
            CallerIdentity::NodeUser { node, role, .. } => {
                let tables = tables.ok_or_else(ApiError::manager_not_ready)?;
                if role.is_some() && access_of_node(tables, *node) >= *role {
                    return Ok(());
                }
                return Err(ApiError::needs_role(format!(
                    "the users of node {node} have no access to the cluster. An admin can permit it on a manager: `swarm node update --label-add {ACCESS_LABEL}=viewer {node}`"
                )));
            }
            CallerIdentity::Other { name } => {
                return refused(format!(
                    "the certificate of {name} is not a client certificate: create one with `swarm client-cert create`"
                ));
            }
            CallerIdentity::Client { serial, name, role } => (serial, name, role),
        };
        let Some(cluster) = tables.and_then(|tables| tables.cluster()) else {
            return Err(ApiError::unavailable(
                "this node is not a manager, so it cannot check client certificates. Send the request to a manager",
            ));
        };
        let record =
            cluster.clients.get(serial).filter(|record| record.name == *name && record.role == *role);
        match record.map(|record| (record.state(now), record.revoked)) {
            Some((ClientState::Valid, _)) => Ok(()),
            Some((ClientState::Revoked, at)) => refused(format!(
                "the client certificate {serial} of {name} was revoked at {}",
                at.unwrap_or_default()
            )),
            Some((ClientState::Expired, _)) => {
                refused(format!("the client certificate {serial} of {name} has expired"))
            }
            None => {
                refused(format!("the client certificate {serial} of {name} does not exist in this cluster"))
            }
        }
    }

    /// Returns the stacks to which the role of the caller applies. Only admins and viewers can have the whole cluster.
    pub fn stacks(&self, tables: &Tables) -> StackScope {
        let is_viewer = self.role() == Some(AccessRole::Viewer);
        let scope = match &self.who {
            _ if self.role() == Some(AccessRole::Admin) => return StackScope::Cluster,
            CallerIdentity::Client { serial, .. } => {
                tables.cluster().and_then(|cluster| Some(cluster.clients.get(serial)?.stacks.clone()))
            }
            CallerIdentity::NodeUser { node, .. } => tables
                .nodes
                .get(*node)
                .map(|node| node.spec.labels.policy().access_stacks.clone().unwrap_or_default()),
            CallerIdentity::Task { grant, .. } => stacks_of_task(tables, *grant),
            CallerIdentity::User { .. } | CallerIdentity::Other { .. } => None,
        };
        scope.filter(|scope| is_viewer || *scope != StackScope::Cluster).unwrap_or(StackScope::NONE)
    }

    /// Returns the name of the caller in the history of services and stacks, which is the same as in the audit log: the
    /// name of the local user or in the client certificate, or the ID of the node that forwarded the request.
    pub async fn author(&self) -> String {
        let who = self.audit_who();
        match who.uid.filter(|_| who.name.is_empty()) {
            Some(uid) => match cached_user_name(uid) {
                Some(name) => name,
                None => {
                    let named = tokio::task::spawn_blocking(move || user_name(uid)).await;
                    named.unwrap_or_else(|_| uid.to_string())
                }
            },
            None if who.name.is_empty() => who.kind,
            None => who.name,
        }
    }

    /// Describes the caller for the audit log.
    pub fn audit_who(&self) -> AuditWho {
        match &self.who {
            CallerIdentity::User { uid, gid, pid } => AuditWho {
                kind: "user".into(),
                role: Some(AccessRole::Admin),
                uid: *uid,
                gid: *gid,
                pid: *pid,
                ..AuditWho::default()
            },
            CallerIdentity::Client { serial, name, role } => AuditWho {
                kind: "client".into(),
                name: name.clone(),
                role: Some(*role),
                serial: serial.to_string(),
                ..AuditWho::default()
            },
            CallerIdentity::NodeUser { node, role, user } => AuditWho {
                kind: "node-user".into(),
                name: node.to_string(),
                role: *role,
                uid: user.uid,
                gid: user.gid,
                pid: user.pid,
                ..AuditWho::default()
            },
            CallerIdentity::Task { grant, node } => AuditWho {
                kind: "task".into(),
                name: node.map(|node| node.to_string()).unwrap_or_default(),
                role: Some(grant.role),
                ..AuditWho::default()
            },
            CallerIdentity::Other { name } => match name.strip_prefix("node ") {
                Some(node) => AuditWho { kind: "node".into(), name: node.into(), ..AuditWho::default() },
                None => AuditWho { kind: "stranger".into(), name: name.clone(), ..AuditWho::default() },
            },
        }
    }
}

/// Returns the role that an admin has given the users of a node, or `None` if they have no access.
pub(crate) fn access_of_node(tables: &Tables, node: NodeId) -> Option<AccessRole> {
    tables.nodes.get(node)?.spec.labels.policy().access
}

/// Returns the highest role that a task has on its sockets, if it runs on `node`. A node could delay the report that a task
/// has ended, so the role ends when the task should stop.
fn role_of_task(tables: &Tables, task: TaskId, node: NodeId) -> Option<AccessRole> {
    let task = tables.tasks.get(task)?;
    if task.node != Some(node) || !task.is_on_node() || !task.should_run() {
        return None;
    }
    let role = tables.services.get(task.service)?.spec_at(task.spec)?.task.container.granted_role()?;
    (role < AccessRole::Admin || tables.nodes.get(node)?.has_admin_access()).then_some(role)
}

/// Returns the stacks in the label of the task's service, or else its own stack. A viewer of the admins, such as a reverse
/// proxy, sees the whole cluster.
fn stacks_of_task(tables: &Tables, grant: TaskGrant) -> Option<StackScope> {
    let service = tables.services.get(tables.tasks.get(grant.task)?.service)?;
    let is_sandboxed = tables.stack_access().is_sandboxed(service.owner.as_deref());
    match &service.spec().policy().access_stacks {
        Some(stacks) => Some(stacks.clone()),
        None if grant.role == AccessRole::Viewer && !is_sandboxed => Some(StackScope::Cluster),
        None => Some(StackScope::Stacks(vec![service.owner.as_ref()?.parse().ok()?])),
    }
}

/// Returns an error if the caller does not have at least the role `least`. `what` names the request in the error.
pub(crate) fn require_role(caller: &ApiCaller, least: AccessRole, what: &str) -> Result<(), ApiError> {
    let role = match caller.role() {
        Some(role) if role >= least => return Ok(()),
        role => role.map_or("none", AccessRole::as_str),
    };
    let reason = match &caller.who {
        CallerIdentity::NodeUser { node, .. } => format!(
            "the role of the users of node {node} is {role}. An admin can change it on a manager: `swarm node update --label-add {ACCESS_LABEL}={least} {node}`"
        ),
        CallerIdentity::Task { .. } => {
            format!("the role of this task is {role}. Deploy its stack with --grant {least}")
        }
        CallerIdentity::User { .. } | CallerIdentity::Client { .. } | CallerIdentity::Other { .. } => {
            format!("the role of this certificate is {role}. Ask an admin of the cluster")
        }
    };
    Err(ApiError::needs_role(format!("{what} needs the role {least}, but {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::cluster::Authority;
    use model::object::sensitive::Sensitive;
    use model::object::{ClientRecord, Cluster, ClusterId};
    use std::time::Duration;
    use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

    const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);

    fn tables() -> Tables {
        let secret = || Sensitive::new(String::new());
        let record = |name: &str, expires: u64, revoked: Option<Timestamp>| ClientRecord {
            name: name.into(),
            role: AccessRole::Operator,
            stacks: Default::default(),
            issued: NOW,
            expires: NOW.plus(Duration::from_secs(expires)),
            was_used: false,
            hosts: Vec::new(),
            revoked,
        };
        let cluster = Cluster {
            clients: [
                (ClientSerial(1), record("alice", 100, None)),
                (ClientSerial(2), record("alice", 100, Some(NOW))),
                (ClientSerial(3), record("alice", 5, None)),
            ]
            .into(),
            ..Cluster::new(ClusterId(1), Authority::new(String::new(), secret(), secret(), secret()))
        };
        let store = ClusterStore::new();
        let changes = vec![ProposedChange::Cluster(ObjectWrite::create(cluster))];
        store.apply(1, Proposal { id: 1, at: NOW, changes }).expect("an empty store");
        store.snapshot()
    }

    fn client(serial: u128, name: &str, role: AccessRole) -> ApiCaller {
        ApiCaller {
            from: String::new(),
            who: CallerIdentity::Client { serial: ClientSerial(serial), name: name.into(), role },
        }
    }

    #[test]
    fn certificates_that_do_not_match_their_record_are_rejected() {
        let tables = tables();
        let now = NOW.plus(Duration::from_secs(10));
        use AccessRole::{Admin, Operator};
        let grant = TaskGrant { task: TaskId(1), role: Admin };
        #[rustfmt::skip]
        let cases = [
            (client(1, "alice", Operator), ""),
            (client(1, "alice", Admin),    "does not exist in this cluster"), // not the registered role
            (client(1, "bob", Operator),   "does not exist in this cluster"),
            (client(9, "alice", Operator), "does not exist in this cluster"),
            (client(2, "alice", Operator), "was revoked at"),
            (client(3, "alice", Operator), "has expired"),
            (ApiCaller { from: String::new(), who: CallerIdentity::Other { name: "node x".into() } }, "is not a client certificate"),
            (ApiCaller { from: String::new(), who: CallerIdentity::Task { grant, node: Some(NodeId(1)) } }, "does not have the role"),
            (ApiCaller { from: String::new(), who: CallerIdentity::User { uid: None, gid: None, pid: None } }, ""),
        ];
        for (caller, expected) in cases {
            match caller.check(Some(&tables), now) {
                Ok(()) => assert_eq!(expected, "", "{caller:?}"),
                Err(error) => {
                    assert!(!expected.is_empty() && error.message.contains(expected), "{caller:?}: {error}");
                    assert_eq!(error.status, StatusCode::FORBIDDEN);
                }
            }
        }
        let nowhere = client(1, "alice", Operator).check(None, now).expect_err("not a manager");
        assert_eq!(nowhere.status, StatusCode::SERVICE_UNAVAILABLE);
    }

    #[test]
    fn error_names_the_required_role() {
        for (role, least, enough) in [
            (AccessRole::Viewer, AccessRole::Viewer, true),
            (AccessRole::Viewer, AccessRole::Operator, false),
            (AccessRole::Operator, AccessRole::Admin, false),
            (AccessRole::Admin, AccessRole::Operator, true),
        ] {
            let told = require_role(&client(1, "alice", role), least, "GET /x");
            assert_eq!(told.is_ok(), enough);
            assert!(
                told.err().is_none_or(|error| error.message.contains(&format!("needs the role {least}")))
            );
        }
    }
}
