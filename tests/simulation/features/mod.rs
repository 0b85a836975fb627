//! The decisions about scaling, volume jobs, leases and certificates, with new leaders and failing writes.
//!
//! The tests carry out the effects of the real control loop. No full pass runs, so a missing wake-up makes a test fail.

mod certificates;
mod leases;
mod scaling;
mod volume_jobs;

use model::object::{Cluster, ServiceSpec};
use store::{ObjectWrite, ProposedChange};

use crate::services::cluster::ServiceWorld;
use crate::world::fixtures::new_cluster;

/// Returns a spec with labels whose names omit `swarm.`.
fn spec(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let labels = labels.iter().map(|(name, value)| (format!("swarm.{name}"), value.to_string())).collect();
    let mut spec = ServiceSpec { name: name.into(), labels, ..ServiceSpec::default() };
    spec.task.container.image = "v1".into();
    spec
}

fn create_cluster(world: &mut ServiceWorld, edit: impl FnOnce(&mut Cluster)) {
    let mut cluster = new_cluster();
    edit(&mut cluster);
    world.write(vec![ProposedChange::Cluster(ObjectWrite::create(cluster))]).unwrap();
}
