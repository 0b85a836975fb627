//! Reads the last known state of the cluster while the managers have no leader, for commands that only display it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hyper::Method;
use model::engine_api::ApiErrorKind;
use model::engine_api::problem::Problem;
use model::error_chain::Report;

use super::{ApiClient, ClientError};
use crate::exit::{CommandFailure, ExitReason};
use crate::output::problem;

const OUTDATED: &str = "The cluster has no leader. This is the last known state, which can be outdated. `swarm doctor` \
                        shows the missing managers.";

/// `true` after a request has failed because there is no leader. All further requests then return the last known state,
/// so that the output is consistent, and the command does not wait for a leader again.
#[derive(Clone, Debug, Default)]
pub struct LeaderLost(Arc<AtomicBool>);

impl ApiClient {
    /// Returns a client whose GET requests return the last known state of the connected manager if there is no leader.
    pub fn or_last_known_state(self) -> Self {
        Self { leader_lost: Some(LeaderLost::default()), ..self }
    }

    /// Completes the result of a command. If the command has failed or has printed an outdated state because there is no
    /// leader, returns an error with the cause and the next command from `swarm doctor`.
    pub async fn explain_missing_leader<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        let is_outdated = self.leader_lost.as_ref().is_some_and(|lost| lost.0.load(Ordering::Relaxed));
        let mut text = match &result {
            Ok(_) if is_outdated => OUTDATED.into(),
            Err(error) if ExitReason::for_error(error) == ExitReason::NoManager => {
                Report(error.as_ref()).to_string()
            }
            _ => return result,
        };
        let problems: Vec<Problem> = self.get("/swarm/x/problems").await.unwrap_or_default();
        let Some(mut cause) = problems.into_iter().find(Problem::is_missing_leader) else {
            return result.and(Err(CommandFailure::new(ExitReason::NoManager, text).into()));
        };
        problem::prepare(&mut cause, &self.options);
        text.push_str(&format!("\n{}", problem::describe(&cause).trim_end()));
        Err(CommandFailure::new(ExitReason::NoManager, text).into())
    }

    pub(super) async fn read(&self, path: &str) -> Result<Bytes, ClientError> {
        let request = |path: String| async move { self.request(Method::GET, &path, None, None).await };
        let Some(LeaderLost(lost)) = &self.leader_lost else { return request(path.into()).await };
        if !lost.load(Ordering::Relaxed) {
            match request(path.into()).await {
                Err(ClientError::ErrorResponse { kind: ApiErrorKind::NoLeader, .. }) => {
                    lost.store(true, Ordering::Relaxed);
                }
                response => return response,
            }
        }
        let separator = if path.contains('?') { '&' } else { '?' };
        request(format!("{path}{separator}consistency=local")).await
    }
}
