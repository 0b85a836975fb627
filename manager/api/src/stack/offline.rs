//! Checks the content of a stack without a cluster, with the rules of a deployment. Pure.

use model::engine_api::stack::StackDeployRequest;
use model::object::cluster::Authority;
use model::object::sensitive::Sensitive;
use model::object::{AccessRole, Cluster, ClusterId};
use model::policy::fixed_address::remove_fixed_addresses;
use model::random::SeededRandom;
use model::time::Timestamp;
use store::{ObjectWrite, ProposedChange, Tables};

use super::content::StackContent;
use super::plan::{self, DeployOptions, PlanContext};
use crate::http::error::ApiError;
use crate::service::rules::NODE_NETWORKS;

/// Returns the error with which an empty cluster would refuse the deployment of an admin. Assumes that all external
/// objects exist.
pub fn check_stack(stack: &str, request: StackDeployRequest, now: Timestamp) -> Result<(), ApiError> {
    let mut tables = Tables::default();
    let none = || Sensitive::new(String::new());
    let cluster = Cluster::new(ClusterId(1), Authority::new(String::new(), none(), none(), none()));
    ProposedChange::Cluster(ObjectWrite::create(cluster)).preview(&mut tables);
    let mut content = StackContent::from_request(stack, request)?;
    remove_external_objects(&mut content);
    content.place_at_host_paths(&tables, stack, None);
    let random = &mut SeededRandom::new(0, "offline");
    let context = PlanContext { role: AccessRole::Admin, author: "", now, random };
    plan::deploy(&tables, stack, &content, DeployOptions::default(), context).map(drop)
}

fn remove_external_objects(StackContent { networks, payloads, services, .. }: &mut StackContent) {
    let is_payload = |name: &String| payloads.iter().any(|payload| payload.spec.name == *name);
    for spec in services {
        spec.task.container.secrets.retain(|secret| is_payload(&secret.name));
        spec.task.container.configs.retain(|config| is_payload(&config.name));
        let count = spec.task.networks.len();
        spec.task.networks.retain(|attached| {
            NODE_NETWORKS.contains(&attached.target.as_str())
                || networks.iter().any(|network| network.name == attached.target)
        });
        if spec.task.networks.len() < count {
            remove_fixed_addresses(&mut spec.labels);
        }
    }
}
