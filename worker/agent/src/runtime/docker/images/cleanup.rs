//! Keeps the images that the cluster needs, and removes those of Swarm that it no longer needs.
//!
//! Each round lists the images, asks a manager for a plan, and carries out what `retention` decides. Without a plan,
//! nothing is removed. The engine itself refuses to remove an image that a container uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bollard::query_parameters::{ListImagesOptionsBuilder, RemoveImageOptions, TagImageOptionsBuilder};
use model::error_chain::Report;
use model::limits::{ENGINE_CALL_TIME_MAX, ENGINE_STEP_TIME_MAX, FRAME_BYTES_MAX, IMAGE_MESSAGE_WAIT};
use model::object::NodeId;
use model::object::image::{PROTECTED_REPOSITORY, digest_of, image_key};
use model::object::node::{NodeProblem, NodeProblemKind};
use model::time::{Clock, Monotonic};
use model::wire::images::{ImagePlan, ImagePlanRequest};
use system::clock::SystemClock;
use system::frame::{expect_message, write_message};
use tokio::time::timeout;
use tracing::{debug, info};
use transport::StreamKind;

use super::ImageExchange;
use super::reference::find_image;
use super::retention::{ImageAction, ListedImage, action};
use crate::runtime::docker::engine::{EngineCallError, EngineCallKind, EngineClient, NOT_FOUND};

/// Pause before a node tries again to get a copy of an image.
const COPY_RETRY: Duration = Duration::from_secs(60);
/// Maximum number of missing copies that a node reports. It reports further ones when these are solved.
const COPY_PROBLEMS_MAX: usize = 8;

/// Free space of the disks of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskLevel {
    Sufficient,
    /// The node removes unneeded images without a delay.
    Low,
    /// The node also reports a problem, and fetches no copies of images.
    NearlyFull,
}

pub struct ImageCleaner {
    exchange: Arc<ImageExchange>,
    /// Start of the tags with which this node protects images. Several nodes can share an engine.
    tag_prefix: String,
    /// When the managers expect the next request.
    pub due_at: Monotonic,
    /// IDs of the images that the last plan did not need.
    pub unneeded: BTreeSet<String>,
    /// When and why this node has failed to get a copy, by the reference of the image.
    missing: BTreeMap<String, (Monotonic, String)>,
}

impl ImageCleaner {
    pub fn new(exchange: Arc<ImageExchange>, node: NodeId) -> Self {
        let tag_prefix = format!("{PROTECTED_REPOSITORY}:{node}-");
        let (due_at, unneeded, missing) = Default::default();
        Self { exchange, tag_prefix, due_at, unneeded, missing }
    }

    /// Runs one round. The next round repeats what has failed.
    pub async fn clean(&mut self, disk: DiskLevel) -> Result<(), EngineCallError> {
        let records = &self.exchange.records;
        let started_at = SystemClock.monotonic();
        let images = list(&self.exchange.engine, &self.tag_prefix).await?;
        let keys = images.iter().flat_map(|image| image.keys(records.get(&image.id).as_ref())).collect();
        let Some(plan) = self.request_plan(&ImagePlanRequest { keys }).await else { return Ok(()) };
        self.due_at = started_at.plus(plan.pause);
        let is_needed = |image: &&ListedImage| image.is_needed(records.get(&image.id).as_ref(), &plan);
        let (needed, unneeded): (Vec<_>, Vec<_>) = images.iter().partition(is_needed);
        self.unneeded = unneeded.iter().map(|image| image.id.clone()).collect();
        records.edit(|records| {
            let needed: BTreeSet<&String> = needed.iter().map(|image| &image.id).collect();
            records.retain(|id, record| {
                needed.contains(id) || self.unneeded.contains(id) || record.used_at >= started_at
            });
            // The plan does not cover an image that has arrived after the listing. Its record gets no history, so the image stays.
            for (id, record) in records.iter_mut().filter(|(_, record)| record.used_at < started_at) {
                record.note_plan(plan.history, needed.contains(id), started_at);
            }
        });
        // Tag the needed images before removing others, because the engine removes untagged parent
        // images along with an image.
        for image in &needed {
            self.treat(image, &images, &plan, disk).await?;
        }
        for image in unneeded {
            if let Err(error) = self.treat(image, &images, &plan, disk).await {
                debug!(image = image.id, %error, "unneeded image not removed");
            }
        }
        self.fetch_copies(&plan, disk).await;
        Ok(())
    }

    /// Returns a problem for each image of which this node should have a copy, but could not get one.
    pub fn problems(&self) -> Vec<NodeProblem> {
        let problems = self.missing.iter().filter_map(|(image, (_, reason))| {
            let text = format!("this node cannot keep a copy of {image}: {reason}");
            Some(NodeProblem { kind: NodeProblemKind::ImageCopy(digest_of(image)?), text })
        });
        problems.take(COPY_PROBLEMS_MAX).collect()
    }

    async fn request_plan(&self, request: &ImagePlanRequest) -> Option<ImagePlan> {
        let nodes = self.exchange.cluster_nodes()?;
        let manager = (nodes.managers)().into_iter().next()?;
        let exchange = async {
            let mut stream = (nodes.open)(manager, StreamKind::ImagePlan).await.ok()?;
            write_message(&mut stream.send, request).await.ok()?;
            expect_message(&mut stream.recv, FRAME_BYTES_MAX).await.ok()
        };
        timeout(IMAGE_MESSAGE_WAIT, exchange).await.ok()?
    }

    async fn treat(
        &self,
        image: &ListedImage,
        all: &[ListedImage],
        plan: &ImagePlan,
        disk: DiskLevel,
    ) -> Result<(), EngineCallError> {
        let ImageExchange { engine, records, .. } = &*self.exchange;
        let decide = |image: &ListedImage| {
            let record = records.get(&image.id);
            action(image, record.as_ref(), plan, disk >= DiskLevel::Low, SystemClock.monotonic())
        };
        if decide(image) == ImageAction::Keep {
            return Ok(());
        }
        // A user may have tagged the image since the list.
        let Some(found) = find_image(engine, &image.id).await? else { return Ok(()) };
        let tags = found.repo_tags.unwrap_or_default();
        let digests = found.repo_digests.unwrap_or_default();
        let image = ListedImage::new(image.id.clone(), tags, digests, &self.tag_prefix);
        match decide(&image) {
            ImageAction::Keep => {}
            ImageAction::Protect => {
                let now = SystemClock.monotonic();
                records.edit(|records| {
                    records.entry(image.id.clone()).or_default().note_plan(plan.history, true, now)
                });
                let digits: String = image.id.trim_start_matches("sha256:").chars().take(12).collect();
                tag(engine, &image.id, &format!("{}{digits}", self.tag_prefix)).await?;
            }
            ImageAction::Unprotect => {
                // Move the protecting tag to an image with a name before deleting it, because deleting its last tag
                // removes an image.
                let Some(named) = [&image].into_iter().chain(all).find(|other| !other.names.is_empty())
                else {
                    return Ok(());
                };
                for protection in &image.protections {
                    tag(engine, &named.names[0], protection).await?;
                    remove(engine, protection).await?;
                }
            }
            ImageAction::Remove => {
                for reference in image.protections.iter().chain(&image.names).chain([&image.id]) {
                    remove(engine, reference).await?;
                }
                info!(image = image.id, "unneeded image removed");
            }
        }
        Ok(())
    }

    async fn fetch_copies(&mut self, plan: &ImagePlan, disk: DiskLevel) {
        let absent =
            Vec::from_iter(plan.copies.iter().filter(|image| !plan.needed.contains(&image_key(image))));
        self.missing.retain(|image, _| absent.contains(&image));
        for image in absent {
            if self.missing.get(image).is_some_and(|(at, _)| SystemClock.monotonic().since(*at) < COPY_RETRY)
            {
                continue;
            }
            let failure = match disk {
                DiskLevel::NearlyFull => Some("its disk is nearly full".into()),
                DiskLevel::Sufficient | DiskLevel::Low => self
                    .exchange
                    .fetch(image, None, &|_| ())
                    .await
                    .err()
                    .map(|error| Report(&error).to_string()),
            };
            match failure {
                Some(reason) => self.missing.insert(image.clone(), (SystemClock.monotonic(), reason)),
                None => self.missing.remove(image),
            };
        }
    }
}

/// Lists all images, including those that are only the parent of another one.
pub async fn list(engine: &EngineClient, tag_prefix: &str) -> Result<Vec<ListedImage>, EngineCallError> {
    let options = ListImagesOptionsBuilder::default().all(true).build();
    let call = async |client: bollard::Docker| client.list_images(Some(options)).await;
    let images = engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, call).await?.into_iter();
    Ok(images
        .map(|image| ListedImage::new(image.id, image.repo_tags, image.repo_digests, tag_prefix))
        .collect())
}

async fn tag(engine: &EngineClient, image: &str, name: &str) -> Result<(), EngineCallError> {
    let (repository, tag) = name.split_once(':').unwrap_or_default();
    let options = TagImageOptionsBuilder::default().repo(repository).tag(tag).build();
    let call = async |client: bollard::Docker| client.tag_image(image, Some(options)).await;
    engine.call(EngineCallKind::Change, ENGINE_CALL_TIME_MAX, call).await
}

async fn remove(engine: &EngineClient, reference: &str) -> Result<(), EngineCallError> {
    let call = async |client: bollard::Docker| {
        client.remove_image(reference, None::<RemoveImageOptions>, None).await
    };
    match engine.call(EngineCallKind::Change, ENGINE_STEP_TIME_MAX, call).await {
        Err(error) if !error.has_status(NOT_FOUND) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
