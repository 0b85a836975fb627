//! Decides which networks a caller without privileged settings may create, change and remove. Pure.
//!
//! Not here: which services may use the same network (`network_sharing` of the store).

use std::sync::Arc;

use cluster_state::decide::allocate::risk_of_subnet;
use cluster_state::store::{ObjectWrite, Tables};
use model::object::{AccessRole, Network};
use model::policy::access::OperatorAccess;
use model::policy::check::change_above_role;

use super::privileges::forbidden;
use crate::http::error::ApiError;

/// Checks the write, and marks a new network as an operator's.
pub(super) fn authorize(tables: &Tables, write: &mut ObjectWrite<Network>) -> Result<(), ApiError> {
    check_label(tables, write)?;
    let ObjectWrite::Create(network) = write else { return Ok(()) };
    for subnet in network.subnets.iter().map(|subnet| subnet.subnet) {
        if let Some(risk) = risk_of_subnet(tables, subnet) {
            return Err(forbidden(format!("subnet {subnet} needs the role admin: {risk}")));
        }
    }
    Arc::make_mut(network).is_from_operator = true;
    Ok(())
}

/// Rejects a change of the label that decides whether operators may use a network, and the removal of a network that
/// they may not use. Otherwise, they could replace it with a network of the same name that they may use.
fn check_label(tables: &Tables, write: &ObjectWrite<Network>) -> Result<(), ApiError> {
    let current = tables.networks.get(write.id());
    let action = match write {
        ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. } => {
            let before = current.map(|current| current.spec.labels.clone()).unwrap_or_default();
            change_above_role(AccessRole::Operator, &before, &next.spec.labels)
                .map(|label| format!("setting the label {label} of network {}", next.spec.name))
        }
        ObjectWrite::Remove { .. } => current
            .filter(|current| current.spec.labels.policy().operators == Some(OperatorAccess::Deny))
            .map(|current| format!("removing network {}, which only admins may use,", current.spec.name)),
    };
    action.map_or(Ok(()), |action| Err(forbidden(format!("{action} needs the role admin"))))
}
