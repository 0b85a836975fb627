//! Compares the desired content of a stack with the cluster, and returns the changes that deploy it. Pure.
//!
//! The changes are one proposal. If anything changes, it also contains a revision, which a rollback can restore.

use std::collections::BTreeSet;
use std::sync::Arc;

use control::placement::FreeResources;
use control::services::{has_worked, last_working_revision, portable};
use model::engine_api::stack::{StackDeployRequest, StackResult, StackRollbackRequest};
use model::limits::STACK_REVISIONS_MAX;
use model::object::release::Release;
use model::object::stack::{DeployedSpec, DeploymentResult};
use model::object::stack_access::StackScope;
use model::object::{AccessRole, ObjectMeta, StackRevision, StackRevisionId, Version};
use model::policy::stack::project_path_of_config;
use store::apply::apply;
use store::{ObjectWrite, Proposal, ProposedChange, Tables};

pub use super::content::StackContent;
pub use super::draft::PlanContext;
use super::draft::{StackDraft, stack_change};
use super::followers::in_planning_order;
use super::members::{StackMembers, not_found};
use super::services::AUTH_CHANGED;
use super::shared_data;
use crate::access::proposal::{Proposer, admit};
use crate::host::ControlError;
use crate::http::error::ApiError;
use crate::service::rules as service_rules;

/// How to deploy a stack.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeployOptions {
    /// The newest revision that the client has read. The deployment fails if another revision is the newest one now.
    /// `None` skips this check.
    pub base_revision: Option<u64>,
    pub prune: bool,
    /// If `true`, the plan contains only the result and no changes, so that nothing is written.
    pub dry_run: bool,
    /// If `true`, a result with questions turns the deployment into a dry run.
    pub ask: bool,
    /// If this deployment is a rollback, the number of the revision that it restores.
    pub restored: Option<u64>,
    pub waits_for_nodes: bool,
    pub hides_values: bool,
}

impl From<&StackDeployRequest> for DeployOptions {
    fn from(request: &StackDeployRequest) -> Self {
        let StackDeployRequest { base_revision, prune, dry_run, ask, wait_for_nodes, hide_values, .. } =
            *request;
        Self {
            base_revision,
            prune,
            dry_run,
            ask,
            restored: None,
            waits_for_nodes: wait_for_nodes,
            hides_values: hide_values,
        }
    }
}

/// Returns the changes that give a stack this content, and the response. If the stack already has the content, nothing
/// changes, except that a stack without revisions gets its first one.
pub fn deploy(
    tables: &Tables,
    stack: &str,
    content: &StackContent,
    options: DeployOptions,
    context: PlanContext,
) -> Result<(Vec<ProposedChange>, StackResult), ApiError> {
    check_base(tables, stack, options.base_revision)?;
    let mut draft = StackDraft::new(tables, stack, context);
    let mut revisions = tables.revisions_of_stack(stack).into_iter();
    draft.restored =
        revisions.find(|revision| Some(revision.number) == options.restored).map(|found| &**found);
    if let Some(restored) = draft.restored.filter(|restored| !has_worked(tables, restored)) {
        draft.result.questions.push(format!("revision {} has never worked completely", restored.number));
    }
    if options.hides_values {
        draft.reader = AccessRole::Viewer;
    }
    draft.problems = content.problems.clone();
    draft.result.notes.clone_from(&content.notes);
    // Remove services first, so that other services can publish the ports of the removed services.
    draft.other_services(content, options.prune);
    let removed = draft.result.changes.len();
    for network in &content.networks {
        let planned = draft.network(network);
        draft.note("network", &network.name, planned);
    }
    for payload in &content.payloads {
        let planned = draft.payload(payload);
        draft.note(payload.kind, &payload.spec.name, planned);
    }
    let of_project =
        tables.payloads.iter().filter(|config| project_path_of_config(&config.spec.labels).is_some());
    let omitted =
        of_project.filter(|config| content.payloads.iter().all(|sent| sent.spec.name != config.spec.name));
    draft.kept_payloads.extend(omitted.map(|config| config.id));
    draft.resolve_conflicts(&content.services);
    for spec in in_planning_order(&content.services) {
        let planned = draft.service(spec.clone()).and_then(|()| draft.check_writers(spec));
        let planned = planned.and_then(|()| draft.check_renamed_changes(spec));
        draft.note("service", &spec.name, planned);
    }
    draft.check_groups(&content.services);
    draft.note("stack", stack, shared_data::check(&draft.after, &content.services));
    draft.warn_about_unused_data();
    draft.result.changes.rotate_left(removed);
    draft.forecast();
    draft.finish(options, &content.release)
}

/// Returns the changes that restore a revision of a stack. Without a number, restores the last revision
/// before the newest one that has worked.
pub fn roll_back(
    tables: &Tables,
    stack: &str,
    request: &StackRollbackRequest,
    context: PlanContext,
) -> Result<(Vec<ProposedChange>, StackResult), ApiError> {
    let revision = revision_to_restore(tables, stack, request.revision)?;
    let content = StackContent::from_revision(tables, revision, &request.person);
    let restored = Some(revision.number);
    let StackRollbackRequest { dry_run, ask, .. } = *request;
    let options =
        DeployOptions { prune: true, hides_values: true, dry_run, ask, restored, ..DeployOptions::default() };
    deploy(tables, stack, &content, options, context)
}

fn revision_to_restore<'a>(
    tables: &'a Tables,
    stack: &str,
    number: Option<u64>,
) -> Result<&'a Arc<StackRevision>, ApiError> {
    let revisions = tables.revisions_of_stack(stack);
    let found = match number {
        Some(number) => revisions.iter().copied().find(|revision| revision.number == number),
        None => revisions.last().and_then(|newest| last_working_revision(tables, newest)),
    };
    if let Some(found) = found {
        // The user can want either: to repeat the failed rollback, or to undo it.
        let failed = revisions.last().filter(|newest| number.is_none() && newest.result.failure().is_some());
        if let Some(target) =
            failed.and_then(|newest| newest.restored).filter(|target| *target != found.number)
        {
            return Err(ApiError::conflict(format!(
                "the last rollback of stack {stack} has failed. Repeat it with `--to {target}`, or undo it with `--to {}`",
                found.number
            )));
        }
        return Ok(found);
    }
    if revisions.is_empty() && StackMembers::of(tables, stack).is_empty() {
        return Err(not_found(stack));
    }
    let wanted =
        number.map_or("no earlier revision that has worked".into(), |number| format!("no revision {number}"));
    let kept: Vec<String> = revisions.iter().map(|revision| revision.number.to_string()).collect();
    let kept = if kept.is_empty() { "none".into() } else { kept.join(", ") };
    Err(ApiError::invalid(format!("stack {stack} has {wanted}; available revisions: {kept}")))
}

/// Returns an error if another client has deployed the stack since the caller read its revision.
fn check_base(tables: &Tables, stack: &str, base: Option<u64>) -> Result<(), ApiError> {
    let newest = tables.revisions_of_stack(stack).pop();
    let Some(base) = base.filter(|base| *base != newest.map_or(0, |newest| newest.number)) else {
        return Ok(());
    };
    let now = match newest {
        Some(newest) => {
            format!("{} deployed revision {} at {}", newest.author, newest.number, newest.meta.created_at)
        }
        None => "it has no revisions now".into(),
    };
    Err(ApiError::conflict(format!(
        "stack {stack} has changed since revision {base}: {now}. Compare the stack again with `swarm stack diff`"
    )))
}

impl StackDraft<'_> {
    /// Finds the services of the stack that `content` does not contain. With `prune`, adds the changes that remove
    /// these services. Otherwise, lists them in the response.
    fn other_services(&mut self, content: &StackContent, prune: bool) {
        let wanted: BTreeSet<String> = content.services.iter().map(|spec| spec.name.to_lowercase()).collect();
        let services = StackMembers::of(self.before, self.stack).services;
        let others = services.iter().filter(|service| !wanted.contains(&service.name().to_lowercase()));
        for service in others {
            let name = service.name();
            if prune {
                let about = stack_change("service", name, service.id, "remove");
                let planned = self.push(service_rules::remove(service), about);
                self.note("service", name, planned);
            } else {
                self.result.leftover_services.push(name.into());
            }
        }
    }

    /// Adds a warning for each new or changed service whose tasks fit on no node.
    fn forecast(&mut self) {
        let mut free = FreeResources::default();
        for change in self.result.changes.iter().filter(|change| change.kind == "service") {
            let service = self.after.service_by_name(&change.name).filter(|service| !service.removed);
            let warning = service.and_then(|service| free.forecast(&self.after, service));
            self.result.warnings.extend(warning.map(|warning| format!("service {}: {warning}", change.name)));
        }
    }

    /// Returns all changes and the response, or an error if any object has a problem. If the stack changes, also adds
    /// its new revision.
    fn finish(
        mut self,
        options: DeployOptions,
        release: &Release,
    ) -> Result<(Vec<ProposedChange>, StackResult), ApiError> {
        std::mem::take(&mut self.problems).into_result()?;
        let revisions = self.before.revisions_of_stack(self.stack);
        let newest = revisions.last().map_or(0, |revision| revision.number);
        self.result.revision = newest;
        let members = StackMembers::of(&self.after, self.stack);
        // Create a revision if anything except registry credentials has changed. A stack that Docker's client has
        // deployed has no revision yet, and gets its first one even if nothing changes.
        let has_new_content = self.result.changes.iter().any(|change| change.fields != [AUTH_CHANGED]);
        // Repeating a failed or overridden deployment creates a revision even without changes, to record
        // the new result.
        let is_repeated = revisions.last().is_some_and(|newest| {
            matches!(newest.result, DeploymentResult::Failed(_) | DeploymentResult::Overridden)
        });
        if has_new_content || is_repeated || (revisions.is_empty() && !members.is_empty()) {
            self.result.revision = newest.saturating_add(1);
            let revision = self.revision(&members, options, release);
            self.changes.insert(0, ProposedChange::StackRevision(ObjectWrite::create(revision)));
            self.changes.extend(remove_surplus(self.before, &revisions));
        }
        self.check_size()?;
        if options.dry_run || (options.ask && !self.result.questions.is_empty()) {
            self.check_writes()?;
            self.result.revision = newest;
            // A dry run creates no objects, so the IDs of new objects are meaningless.
            let created = self.result.changes.iter_mut().filter(|change| change.action == "create");
            created.for_each(|change| change.id.clear());
        }
        Ok((self.changes, self.result))
    }

    /// Removes all changes. Returns an error if the store would reject them.
    fn check_writes(&mut self) -> Result<(), ApiError> {
        if self.changes.is_empty() {
            return Ok(());
        }
        // The handler has checked that the stack is one of the caller's.
        let proposer = Proposer {
            role: self.context.role,
            stacks: StackScope::Cluster,
            author: self.context.author.into(),
        };
        admit(&proposer, self.before, &mut self.changes)?;
        let id = self.context.random.next_u64().max(1);
        let proposal = Proposal { id, at: self.context.now, changes: std::mem::take(&mut self.changes) };
        let version = Version(self.before.version.0 + 1);
        let (result, _) = apply(&mut self.before.clone(), version, proposal);
        result.map(drop).map_err(|rejection| ControlError::from(rejection).into())
    }

    /// Returns a revision with the objects that the stack has after all changes. This includes services that the
    /// request does not contain but that keep running, so that a later rollback to this revision does not remove them.
    fn revision(
        &mut self,
        members: &StackMembers,
        options: DeployOptions,
        release: &Release,
    ) -> StackRevision {
        let specs = members.services.iter().map(|service| portable(&self.after, service.spec()).into());
        let is_changed = |name: &str| {
            let mut changes = self.result.changes.iter().filter(|change| change.fields != [AUTH_CHANGED]);
            changes.any(|change| change.kind == "service" && change.name == name)
        };
        let deployed = members.services.iter().filter(|service| is_changed(service.name())).map(|service| {
            DeployedSpec { service: service.id, number: service.current.number, at: service.current.at }
        });
        let deployed: Vec<_> = deployed.collect();
        let mut release = release.clone().cleaned();
        let images = members.services.iter().map(|service| service.spec().task.container.image.clone());
        release.built_images = images.filter(|image| release.built_images.contains(image)).collect();
        StackRevision {
            awaited: deployed
                .iter()
                .map(|deployed| deployed.service)
                .chain(self.still_awaited.drain(..))
                .collect(),
            waits_for_nodes: options.waits_for_nodes,
            result: DeploymentResult::InProgress,
            is_of_operator: false,
            was_privileged: members.services.iter().any(|service| service.is_privileged())
                || self.before.revisions_of_stack(self.stack).iter().any(|revision| revision.was_privileged),
            deployed,
            id: StackRevisionId::generate(self.context.random),
            meta: ObjectMeta::default(),
            stack: self.stack.into(),
            number: self.result.revision,
            author: self.context.author.into(),
            restored: options.restored,
            release,
            networks: members.networks.iter().map(|network| network.spec.clone()).collect(),
            payloads: members.stored_payloads(),
            services: specs.collect(),
        }
    }
}

pub fn remove_revision(revision: &StackRevision) -> ProposedChange {
    ProposedChange::StackRevision(ObjectWrite::Remove { id: revision.id, read_at: revision.meta.version })
}

/// Removes the oldest revisions, so that a new revision does not exceed the limit. Keeps the last working revision and its
/// successor, because a rollback needs both.
fn remove_surplus(tables: &Tables, revisions: &[&Arc<StackRevision>]) -> Vec<ProposedChange> {
    let working = revisions.windows(2).rfind(|pair| has_worked(tables, pair[0]));
    let is_kept = |revision: &StackRevision| working.into_iter().flatten().any(|kept| kept.id == revision.id);
    let surplus = (revisions.len() + 1).saturating_sub(STACK_REVISIONS_MAX);
    revisions
        .iter()
        .filter(|revision| !is_kept(revision))
        .take(surplus)
        .map(|revision| remove_revision(revision))
        .collect()
}
