//! Handles the requests of managers about the disk of this node: what uses its space, and which image Swarm has built.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use model::engine_api::disk::NodeDiskUsage;
use model::error_chain::Report;
use model::object::image::{ImageContent, ImageDigest};
use serde_json::Value;
use tokio::io::AsyncRead;

use super::proxy::EngineProxy;

/// Paths of the requests, which managers send on a stream of the kind `Engine`.
pub(crate) const DISK_PATH: [&str; 3] = ["swarm", "x", "disk"];
pub(crate) const BUILT_PATH: [&str; 4] = ["swarm", "x", "images", "built"];

/// Maximum time in which the engine measures its data. It reads the size of each file in its volumes.
pub(crate) const DISK_USAGE_TIME_MAX: Duration = Duration::from_secs(50);

/// What only the daemon knows about the disk of this node.
pub trait NodeStorage: Send + Sync {
    /// Returns the size of the disk, its free space, and the size of the logs.
    fn measure(&self) -> BoxFuture<'_, NodeDiskUsage>;

    /// Returns the IDs of the images that the cluster does not need, as far as this node knows.
    fn unneeded_images(&self) -> BTreeSet<String>;

    /// Records that Swarm has built the image `id` with these names. The node removes it later if it was new.
    fn record_build(&self, id: &str, is_new: bool, names: &[&str]);

    /// Returns the number of an image's lowest layers that the engine already has.
    fn count_known_layers<'a>(&'a self, layers: &'a [ImageDigest]) -> BoxFuture<'a, usize>;

    /// Loads the archive of an image without giving it a name, and returns its ID.
    fn load_upload<'a>(
        &'a self,
        content: ImageContent,
        archive: &'a mut (dyn AsyncRead + Send + Unpin),
    ) -> BoxFuture<'a, anyhow::Result<String>>;
}

pub(crate) async fn usage(storage: &dyn NodeStorage, engine: &EngineProxy) -> NodeDiskUsage {
    let usage = storage.measure().await;
    if !engine.is_configured() {
        return usage;
    }
    match engine.get_json_within(DISK_USAGE_TIME_MAX, "/system/df").await {
        Ok(of_engine) => with_engine(usage, &of_engine, &storage.unneeded_images()),
        Err(error) => NodeDiskUsage { error: Report(&error).to_string(), ..usage },
    }
}

/// Adds the sizes from the engine's response to `GET /system/df`, in which an unknown size is -1.
fn with_engine(usage: NodeDiskUsage, of_engine: &Value, unneeded: &BTreeSet<String>) -> NodeDiskUsage {
    let bytes = |value: &Value| value.as_u64().unwrap_or_default();
    let list = |name: &str| of_engine[name].as_array().into_iter().flatten();
    let unused_images = list("Images")
        .filter(|image| {
            image["Containers"] == 0 && image["Id"].as_str().is_some_and(|id| unneeded.contains(id))
        })
        .map(|image| bytes(&image["Size"]).saturating_sub(bytes(&image["SharedSize"])));
    let cache = || list("BuildCache").filter(|entry| entry["Shared"] != true);
    let unused_cache = cache().filter(|entry| entry["InUse"] != true).map(|entry| bytes(&entry["Size"]));
    NodeDiskUsage {
        images: bytes(&of_engine["LayersSize"]),
        containers: list("Containers").map(|container| bytes(&container["SizeRw"])).sum(),
        volumes: list("Volumes").map(|volume| bytes(&volume["UsageData"]["Size"])).sum(),
        build_cache: cache().map(|entry| bytes(&entry["Size"])).sum(),
        reclaimable: unused_images.chain(unused_cache).sum(),
        ..usage
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_space_that_nothing_needs_is_reclaimable() {
        let image =
            |id, containers| json!({"Id": id, "Containers": containers, "Size": 30, "SharedSize": 10});
        let of_engine = json!({
            "LayersSize": 70,
            "Images": [image("unneeded", 0), image("for a rollback", 0), image("of a container", 1)],
            "Containers": [{"SizeRw": 5}, {}],
            "Volumes": [{"UsageData": {"Size": 7}}, {"UsageData": {"Size": -1}}],
            "BuildCache": [{"Size": 100}, {"Size": 200, "InUse": true}, {"Size": 400, "Shared": true}],
        });
        let unneeded = ["unneeded", "of a container"].map(String::from).into();
        let usage = with_engine(NodeDiskUsage::default(), &of_engine, &unneeded);
        let sizes = [usage.images, usage.containers, usage.volumes, usage.build_cache, usage.reclaimable];
        assert_eq!(sizes, [70, 5, 7, 300, 120]);
    }
}
