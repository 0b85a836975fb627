//! Selects the image of each service with a `build` section. Its code only changes with `--build` (G18).
//!
//! A name such as `shop-web:latest` refers to a different image in the engine of each manager. Without `--build`, the
//! image therefore comes from the deployed service, and not from an engine.
//!
//! Not here: running the builds (`build`), and images from registries (`images`).

use std::collections::{BTreeMap, BTreeSet};

use model::engine_api::service::{Service, ServiceSpec};
use model::engine_api::stack::{StackDeployRequest, StackRevision};
use model::object::release::GitCommit;
use serde_json::{Value, json};

use super::build::{self, BuildMode};
use super::images::{self, StackImageFlags, image_of};
use super::{member_filter, revisions};
use crate::client::{ApiClient, escape};
use crate::command::service::lookups::PinnedImage;
use crate::parse::filter::with_filters;
use crate::stack::ImageBuild;

/// The images of the `build` sections in one deployment.
pub struct CodeSelection<'a> {
    client: &'a ApiClient,
    stack: &'a str,
    builds: &'a [ImageBuild],
    /// The selected images, by their name with its tag.
    pinned: BTreeMap<String, PinnedImage>,
    /// Set if an image is from an earlier build. Contains the commit of this build, if it is known.
    earlier_commit: Option<Option<GitCommit>>,
    pub notes: Vec<String>,
}

impl<'a> CodeSelection<'a> {
    pub fn new(client: &'a ApiClient, stack: &'a str, builds: &'a [ImageBuild]) -> Self {
        Self { client, stack, builds, pinned: BTreeMap::new(), earlier_commit: None, notes: Vec::new() }
    }

    /// Selects the images that the services run now. The request then fails if another deployment precedes it.
    pub async fn keep_deployed(&mut self, request: &mut StackDeployRequest) -> anyhow::Result<()> {
        if self.builds.is_empty() {
            return Ok(());
        }
        let history = revisions(self.client, self.stack).await?;
        let services: Vec<Service> =
            self.client.get(&with_filters("/services", &[member_filter(self.stack)])).await?;
        let deployed: Vec<ServiceSpec> = services.into_iter().map(|service| service.spec).collect();
        let mut kept = Vec::new();
        for build in self.builds {
            let own = deployed_image(build, &deployed, &history);
            // A new service with the same build as an existing one must run the same code.
            let is_new = !deployed.iter().any(|spec| build.services.contains(&spec.name));
            let mut twins = self.builds.iter().filter(|other| is_new && other.has_same_source(build));
            let Some(found) =
                own.or_else(|| twins.find_map(|twin| deployed_image(twin, &deployed, &history)))
            else {
                continue;
            };
            check_not_failed(self.stack, found.spec, &history)?;
            let platforms =
                found.spec.task_template.placement.iter().flat_map(|placement| &placement.platforms);
            let image = format!("{}@{}", build.tagged(), found.digest);
            self.pinned.insert(
                build.tagged(),
                PinnedImage {
                    image,
                    platforms: platforms.map(|platform| json!(platform)).collect(),
                    has_registry: false,
                },
            );
            self.earlier_commit.get_or_insert_with(|| found.revision.release.commit.clone());
            kept.extend(build.services.iter().cloned());
        }
        if let Some(commit) = &self.earlier_commit {
            let origin =
                commit.as_ref().map(|commit| format!(" (commit {})", commit.short())).unwrap_or_default();
            self.notes.push(format!(
                "Keeping the deployed image of {}{origin}. To deploy new code, use --build",
                kept.join(", ")
            ));
            request.base_revision = history.first().map(|newest| newest.number);
        }
        Ok(())
    }

    /// Returns the remaining builds whose image no registry has. The image in the engine of the only manager is used, as
    /// with Docker Compose. With several managers, the result would depend on the connection.
    pub async fn missing(
        &mut self,
        flags: &StackImageFlags,
        is_import: bool,
    ) -> anyhow::Result<Vec<ImageBuild>> {
        let mut missing = Vec::new();
        for build in self.builds {
            let name = build.tagged();
            if self.pinned.contains_key(&name) || flags.resolve_image == images::ResolveImage::Never {
                continue;
            }
            let Some(found) =
                images::look_up(self.client, &name, true, flags.with_registry_auth).await?.pinned
            else {
                missing.push(build.clone());
                continue;
            };
            let local: Value =
                self.client.get(&format!("/images/{}/json", escape(&name))).await.unwrap_or_default();
            let is_local = local["Id"].as_str().is_some_and(|id| found.image.ends_with(id));
            if !is_local && found.has_registry {
                continue;
            }
            let info: Value = self.client.get("/info").await?;
            if !is_local || info["Swarm"]["Managers"].as_u64() > Some(1) && !is_import {
                missing.push(build.clone());
            } else {
                self.notes.push(format!("Using the existing image {name}. To deploy new code, use --build"));
                self.earlier_commit.get_or_insert(None);
                self.pinned.insert(name, found);
            }
        }
        Ok(missing)
    }

    pub async fn build(&mut self, mode: BuildMode, builds: &[ImageBuild]) -> anyhow::Result<()> {
        self.pinned.extend(build::run(self.client, mode, builds).await?);
        Ok(())
    }

    /// Sets the selected images, also in services that only name them, and records their commit. Returns these services.
    pub fn apply(&self, request: &mut StackDeployRequest, commit: Option<GitCommit>) -> BTreeSet<String> {
        let release = &mut request.release;
        release.built_images = self.pinned.values().map(|pinned| pinned.image.clone()).collect();
        release.commit = self.earlier_commit.clone().unwrap_or_else(|| commit.clone());
        release.settings_commit = commit.filter(|commit| Some(commit) != release.commit.as_ref());
        let mut names = BTreeSet::new();
        for spec in request.services.iter_mut().map(|service| &mut service.spec) {
            if let Some(pinned) = self.pinned.get(image_of(spec)) {
                images::pin(spec, pinned);
                names.insert(spec.name.clone());
            }
        }
        names
    }
}

struct DeployedImage<'a> {
    spec: &'a ServiceSpec,
    digest: &'a str,
    revision: &'a StackRevision,
}

/// Returns the image with the name of this build that a service runs, unless it is from a registry.
fn deployed_image<'a>(
    build: &ImageBuild,
    deployed: &'a [ServiceSpec],
    history: &'a [StackRevision],
) -> Option<DeployedImage<'a>> {
    let (own, others): (Vec<_>, Vec<_>) =
        deployed.iter().partition(|spec| build.services.contains(&spec.name));
    own.into_iter().chain(others).find_map(|spec| {
        let (_, digest) = image_of(spec).split_once('@').filter(|(name, _)| *name == build.tagged())?;
        let with_image = history
            .iter()
            .filter(|revision| revision.release.built_images.iter().any(|built| built == image_of(spec)));
        Some(DeployedImage {
            spec,
            digest,
            revision: with_image.min_by_key(|revision| revision.failure.is_some())?,
        })
    })
}

/// After a failure without a rollback, tasks run the old or the new image, and only the user can select one.
fn check_not_failed(stack: &str, spec: &ServiceSpec, history: &[StackRevision]) -> anyhow::Result<()> {
    let Some(failure) = history.first().and_then(|newest| newest.failure.as_ref()) else { return Ok(()) };
    let working = history.iter().find(|revision| Some(revision.number) == failure.working_revision);
    let old_image = working.and_then(|working| working.images.get(&spec.name));
    anyhow::ensure!(
        failure.rollback_obstacle.is_empty() || old_image.is_none_or(|old| old == image_of(spec)),
        "cannot keep the image of {}, because the deployment of a new image has failed without a rollback. Deploy the \
         code of this folder with --build, or first restore the old code with `swarm stack rollback {stack}`",
        spec.name
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(image: &str) -> ServiceSpec {
        serde_json::from_value(
            json!({"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Image": image}}}),
        )
        .unwrap()
    }

    fn history(obstacle: &str) -> Vec<StackRevision> {
        let revision = |number: u64, image: &str, failure: Value| json!({"Number": number, "Images": {"shop_web": image}, "Release": {"BuiltImages": [image]}, "Failure": failure});
        let failure = json!({"RollbackObstacle": obstacle, "WorkingRevision": 1});
        serde_json::from_value(json!([
            revision(2, "web:latest@2", failure),
            revision(1, "web:latest@1", Value::Null)
        ]))
        .unwrap()
    }

    #[test]
    fn only_a_built_image_with_the_same_name_is_kept() {
        for (name, running, expected) in [
            ("web", "web:latest@1", Some("1")),
            ("web:2", "web:latest@1", None),
            ("web", "web:latest@pulled", None),
        ] {
            let (services, arguments, variables, dockerfile) = Default::default();
            let build = ImageBuild { image: name.into(), services, arguments, variables, dockerfile };
            assert_eq!(
                deployed_image(&build, &[spec(running)], &history("")).map(|found| found.digest),
                expected
            );
        }
    }

    #[test]
    fn image_of_a_failed_deployment_is_not_kept() {
        assert!(check_not_failed("shop", &spec("web:latest@1"), &history("")).is_ok());
        assert!(check_not_failed("shop", &spec("web:latest@2"), &history("of data")).is_err());
    }
}
