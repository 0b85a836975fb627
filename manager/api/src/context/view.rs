//! The cluster state that a read request returns: the current state, or the local state of this manager if the client
//! requests it with `?consistency=local`.

use std::sync::Arc;

use hyper::Response;
use hyper::header::HeaderValue;
use model::object::NodeRole;
use store::Tables;

use super::ApiContext;
use crate::host::{ApiHost, ClusterControl, HostStatus, LocalState, NodeFailure};
use crate::http::body::HttpBody;
use crate::http::error::ApiError;
use crate::http::request::{Query, shortened};

/// The cluster state for one read request.
pub(crate) struct ClusterView {
    pub tables: Tables,
    pub control: Arc<dyn ClusterControl>,
    consistency: Consistency,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Consistency {
    Linearizable,
    Local,
}

impl ClusterView {
    /// Reads the cluster state. With `?consistency=local`, returns the possibly outdated state of this manager, which
    /// requires no leader. Otherwise, returns the current state, or an error if there is no leader.
    pub async fn of(context: &ApiContext, query: &Query) -> Result<Self, ApiError> {
        let consistency = match query.get("consistency") {
            "" | "linearizable" => Consistency::Linearizable,
            "local" => Consistency::Local,
            other => {
                return Err(ApiError::invalid(format!(
                    "invalid consistency '{}': use linearizable or local",
                    shortened(other)
                )));
            }
        };
        let control = context.control()?;
        let tables = match consistency {
            Consistency::Linearizable => control.read().await?,
            Consistency::Local => control.observed_tables(),
        };
        Ok(Self { tables, control, consistency })
    }

    /// Adds response headers that indicate whether the state may be outdated.
    pub fn add_consistency_headers(&self, mut response: Response<HttpBody>) -> Response<HttpBody> {
        if self.consistency == Consistency::Local {
            let headers = response.headers_mut();
            headers.insert("Swarm-Consistency", HeaderValue::from_static("local"));
            if self.control.leader().is_none() {
                headers.insert("Swarm-Stale", HeaderValue::from_static("true"));
            }
        }
        response
    }
}

/// Returns the interface to the cluster, or an error if this node is not an active manager.
pub(crate) fn control(host: &dyn ApiHost) -> Result<Arc<dyn ClusterControl>, ApiError> {
    host.manager().ok_or_else(|| why_no_control(&host.status()))
}

fn why_no_control(status: &HostStatus) -> ApiError {
    match (&status.state, status.role) {
        (LocalState::Locked, _) => ApiError::locked(),
        (LocalState::Error(NodeFailure::CertificatesExpired), _) => {
            ApiError::unavailable(NodeFailure::CertificatesExpired.to_string())
        }
        // Report why the node could not be started. Docker's message for this case only says that the manager is being
        // prepared or has connection problems.
        (LocalState::Error(reason), _) => ApiError::manager_stopped(&reason.to_string()),
        (LocalState::Inactive, _) | (_, None) => ApiError::not_in_a_swarm(),
        (_, Some(NodeRole::Manager)) => ApiError::manager_not_ready(),
        (_, Some(NodeRole::Worker)) => ApiError::not_a_manager(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_state_has_its_error_message() {
        let expired = LocalState::Error(NodeFailure::CertificatesExpired);
        let broken = || LocalState::Error(NodeFailure::Other("a disk is full".into()));
        #[rustfmt::skip]
        let cases = [ // state, role, start of the message
            (LocalState::Inactive, None,                    "This node is not a swarm manager. Use \"docker swarm init\" or "),
            (LocalState::Pending,  None,                    "This node is not a swarm manager. Use \"docker swarm init\" or "),
            (LocalState::Pending,  Some(NodeRole::Manager), "This node is not a swarm manager. Manager is being prepared or "),
            (LocalState::Active,   Some(NodeRole::Manager), "This node is not a swarm manager. Manager is being prepared or "),
            (LocalState::Active,   Some(NodeRole::Worker),  "This node is not a swarm manager. Worker nodes can't be used to "),
            (LocalState::Locked,   Some(NodeRole::Manager), "Swarm is encrypted and needs to be unlocked before it can be used."),
            (expired,              Some(NodeRole::Worker),  "Swarm certificates have expired. To replace them, leave the swarm"),
            (broken(),             Some(NodeRole::Manager), "This node is not a swarm manager. It cannot take part in the swarm: a disk is full"),
            (broken(),             None,                    "This node is not a swarm manager. It cannot take part in the swarm: a disk is full"),
        ];
        for (state, role, start) in cases {
            let status = HostStatus { state, role, ..HostStatus::default() };
            let message = why_no_control(&status).message;
            assert!(message.starts_with(start), "{status:?}: {message}");
        }
    }
}
