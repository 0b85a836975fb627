//! Decides which nodes may receive an image, which nodes have it, and which one sends it next. Pure.

use std::collections::BTreeSet;

use control::images::kept_image;
use model::limits::IMAGE_SENDS_PER_NODE_MAX;
use model::object::image::digest_of;
use model::object::node::image_architecture;
use model::object::{Node, NodeId, NodeRole, NodeState, Service, TaskSpec, TaskState};
use store::Tables;

/// A node that has the image, as far as the manager knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageHolder {
    pub node: NodeId,
    /// Number of images that this manager has told the node to send, and that are not complete.
    pub uploads: usize,
    pub state: HolderState,
}

/// Result of the last attempt to send the image from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HolderState {
    Untried,
    /// The node already sends the maximum number of images. It can be asked again later.
    Busy,
    /// The receiver could not use what the node has sent. The node is only selected again if no other node is left.
    Rejected,
    /// The node does not have the image, could not send it, or would send the same unusable data again. It is not
    /// selected again.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextSender {
    Node(NodeId),
    /// All nodes that have the image are busy.
    Wait,
    /// No node can provide the image.
    NoneLeft,
}

/// Selects the node with the fewest uploads. Never selects the node that needs the image.
pub fn next_sender(holders: &[ImageHolder], receiver: NodeId) -> NextSender {
    let usable =
        holders.iter().filter(|holder| holder.node != receiver && holder.state != HolderState::Failed);
    let (rejected, others): (Vec<&ImageHolder>, Vec<&ImageHolder>) =
        usable.partition(|holder| holder.state == HolderState::Rejected);
    let usable = if others.is_empty() { rejected } else { others };
    let free = usable
        .iter()
        .filter(|holder| holder.state != HolderState::Busy && holder.uploads < IMAGE_SENDS_PER_NODE_MAX);
    match free.min_by_key(|holder| (holder.uploads, holder.node)) {
        Some(holder) => NextSender::Node(holder.node),
        None if usable.is_empty() => NextSender::NoneLeft,
        None => NextSender::Wait,
    }
}

/// Returns `true` unless the node has failed or left.
pub fn is_reachable(tables: &Tables, node: NodeId) -> bool {
    tables.nodes.get(node).is_some_and(|node| node.status.state != NodeState::Down)
}

/// Returns the spec for which a node needs an image: that of one of its tasks, or one for which it keeps a copy.
pub fn spec_with_image<'t>(tables: &'t Tables, node: NodeId, image: &str) -> Option<&'t TaskSpec> {
    let kept = || kept_image(tables, image).filter(|kept| kept.is_kept_by(node)).map(|kept| &kept.spec.task);
    task_with_image(tables, node, image).or_else(|| kept().filter(|spec| spec.image_reference() == image))
}

/// Returns the workers that keep a copy of the image. The engines of managers are inspected instead.
pub fn keeping_workers(tables: &Tables, image: &str) -> impl Iterator<Item = NodeId> {
    let keepers = kept_image(tables, image).into_iter().flat_map(|kept| kept.keepers);
    keepers.filter(|node| node.role == NodeRole::Worker).map(|node| node.id)
}

/// Returns the spec of an unfinished task that needs the image with exactly this reference on the node.
fn task_with_image<'t>(tables: &'t Tables, node: NodeId, image: &str) -> Option<&'t TaskSpec> {
    tables.tasks_on_node(node).filter(|task| !task.status.state.is_final()).find_map(|task| {
        let spec = &tables.services.get(task.service)?.spec_at(task.spec)?.task;
        (spec.image_reference() == image).then_some(spec)
    })
}

/// Returns the nodes that run a task with this image, or have run one. Before a rollback, the image can exist only on
/// nodes that no longer run such a task.
pub fn nodes_with_task(tables: &Tables, image: &str) -> BTreeSet<NodeId> {
    let digest = digest_of(image);
    let same = |other: &str| digest.map_or(other == image, |digest| digest_of(other) == Some(digest));
    let uses = |service: &Service, spec| {
        service.spec_at(spec).is_some_and(|spec| same(&spec.task.image_reference()))
    };
    let specs = |service: &Service| {
        let numbers = service.earlier.keys().copied().chain([service.current.number]);
        numbers.filter(|number| uses(service, *number)).collect::<BTreeSet<u64>>()
    };
    let services = tables.services.iter().map(|service| (service.id, specs(service)));
    let tasks = services.filter(|(_, specs)| !specs.is_empty()).flat_map(|(service, specs)| {
        tables.tasks_of_service(service).filter(move |task| specs.contains(&task.spec))
    });
    let has_started = |state: TaskState| {
        use TaskState::{Complete, Failed, Running, Shutdown};
        matches!(state, Running | Complete | Shutdown | Failed)
    };
    tasks.filter(|task| has_started(task.status.state)).filter_map(|task| task.node).collect()
}

/// Returns `true` if a node can run an image for the given platform. An empty `os` or `architecture` is unknown, and
/// matches every node.
pub fn can_run(node: &Node, os: &str, architecture: &str) -> bool {
    let Some(platform) = node.description.as_ref().map(|description| &description.platform) else {
        return true;
    };
    let own = match image_architecture(&platform.architecture) {
        name if name.starts_with("armv") => "arm",
        name => name,
    };
    let is_same = |image: &str, own: &str| image.is_empty() || own.is_empty() || image == own;
    is_same(os, &platform.os) && (is_same(architecture, own) || runs_older(own, architecture))
}

/// Returns `true` if processors with the architecture `own` also run images for `image`, their 32-bit predecessor.
fn runs_older(own: &str, image: &str) -> bool {
    matches!((own, image), ("amd64", "386") | ("arm64", "arm"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::{NodeAvailability, NodeRole, ServiceId, ServiceSpec, Task, TaskId, TaskSlot};
    use model::time::Timestamp;

    use super::HolderState::{Busy, Failed, Rejected, Untried};
    use super::NextSender::{NoneLeft, Wait};
    use super::*;

    #[test]
    fn free_node_with_the_fewest_uploads_sends_next() {
        const FULL: usize = IMAGE_SENDS_PER_NODE_MAX;
        type Holders<'a> = &'a [(u128, usize, HolderState)]; // node, uploads, state
        let first = |number| NextSender::Node(NodeId(number));
        #[rustfmt::skip]
        let cases: [(Holders<'_>, NextSender); 13] = [
            (&[],                                                           NoneLeft),
            (&[(1, 0, Untried), (2, 0, Untried)],                           first(1)),
            (&[(1, 1, Untried), (2, 0, Untried)],                           first(2)),
            (&[(1, 0, Busy),    (2, 1, Untried)],                           first(2)),
            (&[(1, 0, Busy),    (2, FULL, Untried)],                        Wait),
            (&[(1, 0, Failed),  (2, 0, Busy)],                              Wait),
            (&[(1, 0, Failed),  (2, 0, Failed)],                            NoneLeft),
            (&[(1, 0, Rejected), (2, 1, Untried)],                          first(2)),
            (&[(1, 0, Rejected), (2, 0, Busy)],                             Wait),
            (&[(1, 0, Rejected), (2, 0, Failed)],                           first(1)),
            (&[(1, FULL, Rejected)],                                        Wait),
            // Node 9 needs the image. It can already be in the list, for example because it runs an older container.
            (&[(9, 0, Untried)],                                            NoneLeft),
            (&[(9, 0, Untried), (1, FULL, Untried)],                        Wait),
        ];
        for (holders, expected) in cases {
            let holder = |&(node, uploads, state)| ImageHolder { node: NodeId(node), uploads, state };
            let holders: Vec<ImageHolder> = holders.iter().map(holder).collect();
            assert_eq!(next_sender(&holders, NodeId(9)), expected, "{holders:?}");
        }
    }

    #[test]
    fn only_nodes_with_a_task_need_an_image() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let (image, same) = (format!("shop:1@{digest}"), format!("other/shop@{digest}"));
        let mut tables = Tables::default();
        for (id, image) in [(1, &image), (2, &same)] {
            let mut spec = ServiceSpec::default();
            spec.task.container.image = image.clone();
            let service = Service::new(ServiceId(id), spec, Timestamp(1));
            tables.set(service.id, Some(Arc::new(service)));
        }
        #[rustfmt::skip]
        let tasks = [ // node, service, state
            (1, 1, TaskState::Running),
            (2, 1, TaskState::Preparing),
            (3, 1, TaskState::Failed),
            (4, 2, TaskState::Running),
            (5, 2, TaskState::Rejected),
        ];
        for (node, service, state) in tasks {
            let mut task =
                Task::new(TaskId(node), ServiceId(service), TaskSlot::Number(1), 1, TaskState::Running);
            task.node = Some(NodeId(node));
            task.status.state = state;
            tables.set(task.id, Some(Arc::new(task)));
        }
        let needs = |node, image: &str| task_with_image(&tables, NodeId(node), image).is_some();
        assert_eq!((1..=5).filter(|node| needs(*node, &image)).collect::<Vec<_>>(), [1, 2]);
        assert!(!needs(1, "shop:1") && !needs(1, &same));
        assert_eq!(nodes_with_task(&tables, &image), BTreeSet::from([1, 3, 4].map(NodeId)));
        assert_eq!(nodes_with_task(&tables, "shop:1"), BTreeSet::new());
    }

    #[test]
    fn images_for_other_platforms_are_recognized() {
        #[rustfmt::skip]
        let cases = [ // architecture of the node, platform of the image, can run
            ("x86_64",  "linux",   "amd64", true),
            ("x86_64",  "linux",   "386",   true),
            ("x86_64",  "linux",   "arm64", false),
            ("aarch64", "linux",   "arm",   true),
            ("aarch64", "linux",   "amd64", false),
            ("armv7l",  "linux",   "arm",   true),
            ("armv7l",  "linux",   "arm64", false),
            ("x86_64",  "windows", "amd64", false),
            ("x86_64",  "",        "",      true),
        ];
        for (own, os, architecture, expected) in cases {
            let mut node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
            let platform = model::object::node::Platform { architecture: own.into(), os: "linux".into() };
            node.description = Some(model::object::NodeDescription { platform, ..Default::default() });
            assert_eq!(can_run(&node, os, architecture), expected, "{own} {os}/{architecture}");
        }
        assert!(can_run(&Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active), "linux", "arm64"));
    }
}
