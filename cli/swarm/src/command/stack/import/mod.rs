//! `swarm stack import`: takes over a project of Docker Compose that runs on this machine.
//!
//! The command stops the containers (`project`) before it deploys the stack, and starts them again only after all tasks
//! have ended, so that a volume never has two writers. `compare` checks first that the Compose files describe the
//! containers.
//!
//! The cluster only records the node of a volume when a task has used it. The first deployment therefore has constraints
//! for this node, and a second one removes them without replacing tasks.

mod compare;
mod privileges;
mod project;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use model::engine_api::container::Mount;
use model::engine_api::image::EngineImage;
use model::engine_api::service::{Service, ServiceSpec};
use model::engine_api::stack::StackResult;
use model::engine_api::task::Task;
use model::error_chain::Report;
use model::policy::stack::MOUNTS_LABEL;
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use self::compare::{ImportComparison, ImportedService};
use self::project::ComposeProject;
use super::deploy::{self, SendOptions, StackContentFlags};
use super::files::stack_name;
use super::{changes, member_filter, path, wait};
use crate::client::{ApiClient, escape};
use crate::command::service::flags::health::non_negative_duration;
use crate::command::service::flags::wait::WaitFlags;
use crate::context::endpoint::DaemonEndpoint;
use crate::exit::{CommandFailure, ExitReason};
use crate::output::note;
use crate::parse::duration::Nanoseconds;
use crate::parse::filter::with_filters;
use crate::parse::members::member_or_null;
use crate::polling::StatePolling;

/// How long the tasks of a failed import can take to end.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// Take over a project of Docker Compose
///
/// Stops the containers of a project on this machine, and deploys its Compose files as a stack with the same name. The
/// tasks use the same images and volumes. Nothing is deleted. If the stack does not converge, it is removed, and the
/// containers start again.
#[derive(Clone, Debug, clap::Args)]
#[command(
    mut_arg("files", |files| files.help("Compose file [default: the files with which the project was started]")),
    mut_arg("prune", |prune| prune.hide(true)),
    // The registry can have a newer version of a tag, which could convert the data.
    mut_arg("resolve_image", |resolve| resolve.default_value("never").hide(true)),
    after_help = "\
Examples:
  swarm stack import --dry-run
  TAG=1.28 swarm stack import --profile debug shop     # as for `docker compose up`"
)]
pub struct Args {
    /// Name of the project [default: `name` in the Compose file, or the current directory]
    pub project: Option<String>,

    #[command(flatten)]
    pub content: StackContentFlags,

    /// Check the project and show the new objects, but change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Import the project even if its containers differ from the Compose files
    #[arg(long)]
    pub force: bool,

    /// Return to the containers if the stack has not converged after this time (ms|s|m|h) [default: when the stack
    /// cannot converge]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub timeout: Option<Nanoseconds>,
}

struct StackImport<'a> {
    client: &'a ApiClient,
    content: StackContentFlags,
    project: ComposeProject,
    /// ID of this node.
    node: String,
    /// Services of the Compose files, by their names in the files.
    services: BTreeMap<String, ImportedService>,
}

pub async fn run(args: Args, client: &ApiClient) -> anyhow::Result<()> {
    let import = StackImport::prepare(client, stack_name(args.project)?, args.content).await?;
    let stack = &import.project.name;
    import.check(args.force).await?;
    let plan = import.send(true, |service| service.needs_node).await?;
    if args.dry_run {
        return Ok(changes::print_plan(stack, &plan)?);
    }
    import.name_built_images().await?;
    if let Err(error) = import.take_over(args.timeout).await {
        note(&Report(error.as_ref()).to_string());
        import.undo().await?;
        let text = format!("project {stack} was not imported. Its containers are running again");
        return Err(CommandFailure::new(ExitReason::for_error(&error), text).into());
    }
    // Each update runs a job again, so jobs keep their constraint until the next deployment.
    if let Err(error) = import.send(false, |service| service.needs_node && !service.runs_always()).await {
        let error = Report(error.as_ref());
        note(&format!("warning: services stay on this node until the next `swarm stack deploy`: {error}"));
    }
    note(&format!(
        "Project {stack} now runs as a stack. Its containers are stopped. Do not start them, because the tasks use the \
         same data. To remove them, run `docker compose down` without --volumes."
    ));
    Ok(())
}

impl<'a> StackImport<'a> {
    async fn prepare(
        client: &'a ApiClient,
        name: String,
        mut content: StackContentFlags,
    ) -> anyhow::Result<Self> {
        let is_local = matches!(client.endpoint(), DaemonEndpoint::Socket(daemon)
            if !daemon.socket().to_string_lossy().ends_with("cluster.sock"));
        if !is_local {
            let text =
                "cannot import through this address. Use the socket swarm.sock on the project's machine";
            return Err(CommandFailure::usage(text).into());
        }
        let members: Vec<Service> = client.get(&with_filters("/services", &[member_filter(&name)])).await?;
        if !members.is_empty() {
            let text = format!("cannot import {name}: a stack has this name. See `swarm stack ps {name}`");
            return Err(CommandFailure::new(ExitReason::Conflict, text).into());
        }
        let info: Value = client.get("/info").await?;
        let node =
            member_or_null(&info, &["Swarm", "NodeID"]).as_str().context("this node has no ID")?.into();
        let project = ComposeProject::find(client, name).await?;
        project.add_files(&mut content.files);
        let loaded = content.files.load_as(&project.name)?;
        let (_, converted) = content.files.convert(Some(project.name.clone()))?;
        for warning in &converted.warnings {
            note(&format!("warning: {warning}"));
        }
        let mut services = ImportedService::all(&project.name, &loaded, &converted);
        for service in services.values_mut() {
            service.image_id = match client.get(&format!("/images/{}/json", escape(service.image()))).await {
                Ok(EngineImage { id, .. }) => Some(id),
                Err(error) if error.exit() == ExitReason::NotFound => None,
                Err(error) => return Err(error.into()),
            };
        }
        Ok(Self { client, content, project, node, services })
    }

    /// Returns an error if the tasks would have other data or settings than the containers, unless `force` is set.
    async fn check(&self, force: bool) -> anyhow::Result<()> {
        let copies: Vec<_> = self.client.get("/swarm/x/volumes").await?;
        let Self { project, services, node, .. } = self;
        for (key, service) in services {
            let settings: Vec<String> = service.privileges().into_iter().collect();
            if !settings.is_empty() {
                note(&format!("Service {key} has access to the node: {}", settings.join(", ")));
            }
        }
        let comparison =
            ImportComparison { containers: &project.containers, services, copies: &copies, node };
        let differences = comparison.differences();
        if !force && !differences.is_empty() {
            bail!(
                "cannot import {}, because the stack would differ from the containers:\n  {}\nUse the variables and \
                 profiles of `docker compose up`, correct the Compose files, or accept the differences with --force",
                project.name,
                differences.join("\n  ")
            );
        }
        differences.iter().for_each(|difference| note(&format!("warning: {difference}")));
        Ok(())
    }

    /// Gives the images that Docker Compose has built the names that the stack uses. Version 1 selects other names.
    async fn name_built_images(&self) -> anyhow::Result<()> {
        for container in &self.project.containers {
            let service = self.services.get(container.service());
            if let Some(service) = service.filter(|service| service.is_built && service.image_id.is_none()) {
                let path =
                    format!("/images/{}/tag?repo={}", escape(&container.image), escape(service.image()));
                self.client.post_empty(&path).await?;
            }
        }
        Ok(())
    }

    /// Deploys the stack, with a constraint for this node on the selected services. Reads the files each time, because
    /// the containers can change mounted files until they stop.
    async fn send(
        &self,
        dry_run: bool,
        is_bound: fn(&ImportedService) -> bool,
    ) -> anyhow::Result<StackResult> {
        let (stack, mut converted) = self.content.files.convert(Some(self.project.name.clone()))?;
        let bound = self.services.values().filter(|service| is_bound(service));
        let bound: BTreeSet<&String> = bound.map(|service| &service.spec.name).collect();
        let specs = converted.request.services.iter_mut().map(|service| &mut service.spec);
        for ServiceSpec { task_template, .. } in specs.filter(|spec| bound.contains(&spec.name)) {
            task_template
                .placement
                .get_or_insert_default()
                .constraints
                .push(format!("node.id=={}", self.node));
        }
        converted.request.services.iter_mut().for_each(|service| keep_folders_in_place(&mut service.spec));
        let options = SendOptions {
            dry_run,
            build: deploy::CodeRequest::Import,
            waits_for_nodes: true,
            ..SendOptions::default()
        };
        Ok(deploy::send_converted(self.client, &self.content, stack, converted, options).await?.1)
    }

    /// Replaces the containers with tasks, and waits until they converge. A signal only ends the wait, because a
    /// cancelled request could still take effect after `undo`.
    async fn take_over(&self, timeout: Option<Nanoseconds>) -> anyhow::Result<()> {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let mut hangup = signal(SignalKind::hangup())?;
        let stack = &self.project.name;
        self.project.stop(self.client, |name| self.services.get(name)?.grace_seconds()).await?;
        let result = self.send(false, |service| service.needs_node).await?;
        changes::print_changes(stack, &result)?;
        let flags = WaitFlags { timeout, ..WaitFlags::default() };
        let next_step = "Returning to the containers of Docker Compose.";
        tokio::select! {
            // Poll the signals first, because `wait::wait` also receives Ctrl-C, and would report that
            // the deployment continues.
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
            outcome = wait::wait(self.client, &flags, stack, &result, Some(next_step)) => {
                return outcome;
            }
        }
        bail!("the import was interrupted. {next_step}")
    }

    /// Removes the stack, and starts the containers after its last task has ended.
    async fn undo(&self) -> anyhow::Result<()> {
        let stack = &self.project.name;
        self.remove_stack().await.with_context(|| {
            format!(
                "project {stack} stays stopped, because tasks may still use its data. Run `swarm stack rm {stack}`, \
                 wait until `docker ps` shows none of its tasks, and then run `docker compose up --detach \
                 --force-recreate`"
            )
        })?;
        self.project.start(self.client).await
    }

    async fn remove_stack(&self) -> anyhow::Result<()> {
        let stack = &self.project.name;
        let mut polling = StatePolling::new(Some(REMOVAL_TIME_MAX));
        loop {
            // The cluster lists the tasks of a removed service until their nodes have reported that they have ended.
            let tasks = match self.client.delete(&path(stack)).await {
                Err(error) if error.exit() != ExitReason::NotFound => Err(error),
                _ => self.client.get::<Vec<Task>>(&with_filters("/tasks", &[member_filter(stack)])).await,
            };
            match tasks {
                Ok(tasks) if tasks.iter().all(|task| task.node_id != self.node) => return Ok(()),
                Ok(_) => polling.note_response(),
                Err(error) if polling.tolerates(&error) => {}
                Err(error) => return Err(error.into()),
            }
            polling.pause(Duration::MAX, &format!("the removal of stack {stack}")).await?;
        }
    }
}

/// Labels writable bind mounts as host paths, because the containers have their data there. Later deployments remember
/// the choice.
fn keep_folders_in_place(spec: &mut ServiceSpec) {
    let mounts = spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let is_data =
        |mount: &&Mount| mount.kind == "bind" && !mount.read_only && Path::new(&mount.source).is_dir();
    let choices: Vec<_> = mounts.filter(is_data).map(|mount| format!("{}=host", mount.target)).collect();
    if !choices.is_empty() {
        spec.labels.entry(MOUNTS_LABEL.into()).or_insert(choices.join(","));
    }
}
