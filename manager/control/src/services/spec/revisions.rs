//! Judges whether a revision of a stack has worked. Only such a revision is the target of a rollback.
//!
//! Pure. Not here: the result of a deployment (`crate::deployments`).

use std::sync::Arc;

use model::object::release::GitCommit;
use model::object::service::ServiceSpecVersion;
use model::object::stack::{DeployedSpec, DeploymentResult, STACK_LABEL};
use model::object::{Service, ServiceSpec, StackRevision};
use model::time::Timestamp;
use store::Tables;

use super::up_to_date::has_same_program;

/// The state of a stack that an automatic rollback restores: a revision, and the changes of commands while it was the newest.
pub(crate) struct RestoredRevision<'a> {
    pub revision: &'a StackRevision,
    /// Time of the next deployment. `None` for the newest revision.
    pub replaced_at: Option<Timestamp>,
}

impl RestoredRevision<'_> {
    pub fn includes_change_at(&self, at: Timestamp) -> bool {
        self.revision.meta.created_at <= at && self.replaced_at.is_none_or(|end| at < end)
    }
}

/// Returns `true` if a rollback may select the revision. A revision with a waiting rollout only counts while this
/// rollout continues, and after its promotion.
pub fn has_worked(tables: &Tables, revision: &StackRevision) -> bool {
    let is_kept = |service: &Arc<Service>| {
        let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
        let is_running =
            |version: &ServiceSpecVersion| version.number == service.current.number && !is_paused;
        service.versions().any(|version| {
            (version.worked || is_running(version)) && has_program(tables, revision, &version.spec)
        })
    };
    match revision.result {
        DeploymentResult::Succeeded => {
            !revision.deployed.iter().any(|deployed| is_withdrawn(tables, deployed))
        }
        DeploymentResult::Waiting => {
            revision.awaited.iter().all(|id| tables.services.get(*id).is_some_and(is_kept))
        }
        DeploymentResult::InProgress | DeploymentResult::Overridden | DeploymentResult::Failed(_) => false,
    }
}

/// Returns `true` if `service rollback` has returned from this spec to an earlier one.
fn is_withdrawn(tables: &Tables, deployed: &DeployedSpec) -> bool {
    tables.services.get(deployed.service).is_some_and(|service| {
        let since = service.version_at(deployed.number).map_or(deployed.at, |version| version.at);
        service.versions().any(|version| version.number < deployed.number && version.at > since)
    })
}

/// Returns the last revision before `revision` that has worked.
pub fn last_working_revision<'a>(
    tables: &'a Tables,
    revision: &StackRevision,
) -> Option<&'a Arc<StackRevision>> {
    let mut revisions = tables.revisions_of_stack(&revision.stack).into_iter();
    revisions.rfind(|earlier| earlier.number < revision.number && has_worked(tables, earlier))
}

/// Returns the newest revision of each stack whose deployment has no final result.
pub fn open_revisions(tables: &Tables) -> impl Iterator<Item = &Arc<StackRevision>> {
    let open = tables.stack_revisions.iter().filter(|revision| revision.result.is_open());
    open.filter(|revision| {
        tables.revisions_of_stack(&revision.stack).last().is_some_and(|newest| newest.id == revision.id)
    })
}

/// Returns the revisions that an automatic rollback undoes, oldest first: the newest revision, and the unfinished and failed
/// ones before it, up to the last rollback. If no revision has ever worked, only the newest one is undone.
pub(crate) fn undone_revisions<'a>(tables: &'a Tables, stack: &str) -> Vec<&'a Arc<StackRevision>> {
    let mut revisions = tables.revisions_of_stack(stack);
    let newest = revisions.len().saturating_sub(1);
    let base = revisions[..newest].iter().rposition(|revision| {
        has_worked(tables, revision) || revision.restored.is_some() || revision.result.is_rolled_back()
    });
    revisions.split_off(base.map_or(newest, |base| base + 1))
}

/// Returns `true` if the revision contains the program of this spec, apart from rotations of secrets and forced updates.
pub fn has_program(tables: &Tables, revision: &StackRevision, spec: &ServiceSpec) -> bool {
    let comparable = |spec: &ServiceSpec| {
        let mut spec = portable(tables, spec);
        spec.task.force_update = 0;
        for secret in &mut spec.task.container.secrets {
            secret.version = 0;
            secret.version_is_set = false;
        }
        spec
    };
    let stored = revision.services.iter().find(|stored| stored.name == spec.name);
    stored.is_some_and(|stored| has_same_program(&comparable(stored), &comparable(spec)))
}

/// Returns the commit from which a deployment has built the image of a spec.
pub fn commit_of_image<'a>(tables: &'a Tables, spec: &ServiceSpec) -> Option<&'a GitCommit> {
    let revisions = tables.revisions_of_stack(spec.labels.get(STACK_LABEL)?).into_iter();
    let with_image =
        revisions.filter(|revision| revision.release.built_images.contains(&spec.task.container.image));
    with_image.max_by_key(|revision| !revision.result.is_rolled_back())?.release.commit.as_ref()
}

/// Returns the spec in the form that revisions store. It refers to networks by name, because a network that is created
/// again has another ID. References that follow the newest version of a secret or config have no version, because old
/// versions are not kept for them.
pub fn portable(tables: &Tables, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    for attachment in &mut spec.task.networks {
        if let Some(network) = attachment.network().and_then(|id| tables.networks.get(id)) {
            attachment.target = network.spec.name.clone();
        }
    }
    for (_, reference) in spec.task.container.references_mut() {
        if reference.refresh.is_some() {
            reference.version = 0;
        }
    }
    spec
}

pub(crate) fn is_version(version: &ServiceSpecVersion, deployed: &DeployedSpec) -> bool {
    (version.number, version.at) == (deployed.number, deployed.at)
}
