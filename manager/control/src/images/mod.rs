//! Which images the cluster needs, and which nodes keep copies of them.
//!
//! Pure. An image is needed while a stored spec of a service or a revision of a stack refers to it. This includes the
//! images of all tasks. An image that has no registry cannot be pulled again, so two nodes keep a copy of it.
//!
//! Not here: which images a node removes (`images::retention` of the worker).

pub(crate) mod problems;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::object::image::{ImageDigest, digest_of, format_digest, image_key};
use model::object::node::NodeProblemKind;
use model::object::service::RuntimeKind;
use model::object::{Node, NodeAvailability, NodeId, NodeRole, NodeState, ServiceSpec};
use model::wire::images::{ImagePlan, StoreHistory};
use store::Tables;

use crate::placement::filter::{has_runtime, is_nearly_full};
use crate::placement::{fits, has_platform};

/// Number of nodes that keep a copy of an image without a registry.
const IMAGE_COPIES: usize = 2;
/// A plan reads all specs, so the pause of each node grows by this time with each node of the cluster.
const PLAN_PAUSE_PER_NODE: Duration = Duration::from_secs(1);

/// An image without a registry, and the nodes that keep a copy of it.
pub struct KeptImage<'a> {
    pub digest: ImageDigest,
    pub spec: &'a ServiceSpec,
    pub keepers: Vec<&'a Node>,
}

impl KeptImage<'_> {
    pub fn is_kept_by(&self, node: NodeId) -> bool {
        self.keepers.iter().any(|keeper| keeper.id == node)
    }

    /// Returns the node that has the only copy and the node that cannot get the second one, if this is the case.
    pub fn single_copy(&self) -> Option<(&Node, &Node)> {
        let lacks = |node: &Node| node.problem(NodeProblemKind::ImageCopy(self.digest)).is_some();
        match self.keepers[..] {
            [first, second] if !lacks(first) && lacks(second) => Some((first, second)),
            [first, second] if lacks(first) && !lacks(second) => Some((second, first)),
            _ => None,
        }
    }
}

/// Returns the plan for a node whose images have these keys, or `None` if the store does not contain the node.
pub fn plan(tables: &Tables, node: NodeId, keys: &BTreeSet<String>) -> Option<ImagePlan> {
    let cluster = tables.cluster().filter(|_| tables.nodes.get(node).is_some())?;
    let keys_of_specs = stored_specs(tables).flat_map(|spec| {
        let of_content =
            spec.task.image_content.into_iter().flat_map(|content| [content.config, content.id()]);
        of_content.map(|digest| format_digest(&digest)).chain([image_key(&spec.task.image_reference())])
    });
    let copies = kept_images(tables, None).into_iter().filter(|image| image.is_kept_by(node));
    Some(ImagePlan {
        history: StoreHistory { cluster: cluster.id, restored_by: cluster.restored_by },
        needed: keys_of_specs.filter(|key| keys.contains(key)).collect(),
        copies: copies.map(|image| image.spec.task.image_reference().into()).collect(),
        pause: PLAN_PAUSE_PER_NODE * u32::try_from(tables.nodes.len()).unwrap_or(u32::MAX),
    })
}

/// Returns the image with this reference, if nodes keep copies of it.
pub fn kept_image<'a>(tables: &'a Tables, reference: &str) -> Option<KeptImage<'a>> {
    kept_images(tables, Some(digest_of(reference)?)).pop()
}

/// Returns all images of which nodes keep copies, or only the image with the digest `only`.
///
/// Managers are preferred, because they may read all images. A worker only gets an image with which it could also get a
/// task. The order of the nodes is the same for all images, so that their common layers are only stored twice.
pub fn kept_images(tables: &Tables, only: Option<ImageDigest>) -> Vec<KeptImage<'_>> {
    let unregistered = stored_specs(tables).filter_map(|spec| {
        let digest = spec.task.image_content?.id();
        let is_wanted = only.is_none_or(|only| only == digest);
        (is_wanted && digest_of(&spec.task.image_reference()) == Some(digest)).then_some((digest, spec))
    });
    let specs: BTreeMap<ImageDigest, &ServiceSpec> = unregistered.collect();
    let is_usable =
        |node: &&Node| node.status.state != NodeState::Down && has_runtime(RuntimeKind::Container, node);
    let mut nodes: Vec<&Node> = tables.nodes.iter().map(|node| &**node).filter(is_usable).collect();
    nodes.sort_by_key(|node| {
        let is_drained = node.spec.availability == NodeAvailability::Drain;
        (is_drained, is_nearly_full(node), node.role != NodeRole::Manager, node.id)
    });
    let images = specs.into_iter().map(|(digest, spec)| {
        let may_keep = |node: &&Node| match node.role {
            NodeRole::Manager => has_platform(node, spec),
            NodeRole::Worker => fits(node, spec).is_ok(),
        };
        KeptImage {
            digest,
            spec,
            keepers: nodes.iter().copied().filter(may_keep).take(IMAGE_COPIES).collect(),
        }
    });
    images.collect()
}

fn stored_specs(tables: &Tables) -> impl Iterator<Item = &ServiceSpec> {
    let of_stacks = tables.stack_revisions.iter().flat_map(|revision| &revision.services);
    let of_services =
        tables.services.iter().flat_map(|service| service.versions()).map(|version| &version.spec);
    of_stacks
        .chain(of_services)
        .map(|spec| &**spec)
        .filter(|spec| spec.task.runtime == RuntimeKind::Container)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use model::object::image::ImageContent;
    use model::object::node::NodeProblem;
    use model::object::{Service, ServiceId};

    use super::*;
    use crate::problems::testing::{NOW, TestView};

    /// Returns a cluster with one manager and three workers. Its service has had the images `nginx`, then a built image,
    /// and then an image of a registry that the manager also has.
    pub fn cluster(constraint: &str) -> TestView {
        let mut view = TestView::new(1, 3);
        for id in 1..=4 {
            view.node(id, |node| node.description.as_mut().unwrap().runtimes = vec!["docker".into()]);
        }
        let spec = |image: String, config: Option<u8>| {
            let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
            spec.task.container.image = image;
            spec.task.placement.constraints = vec![constraint.into()];
            spec.task.image_content =
                config.map(|byte| ImageContent { config: [byte; 32], manifest: None, unpacked_bytes: 0 });
            spec
        };
        let mut service = Service::new(ServiceId(1), spec("nginx".into(), None), NOW);
        service.replace_spec(Arc::new(spec("shop:1".into(), Some(1))), NOW);
        service.replace_spec(Arc::new(spec(format!("shop:2@{}", key(2)), Some(3))), NOW);
        view.tables.set(service.id, Some(Arc::new(service)));
        view
    }

    pub fn report(node: &mut Node, kind: NodeProblemKind) {
        node.description.as_mut().unwrap().problems.push(NodeProblem { kind, text: "reason".into() });
    }

    fn key(byte: u8) -> String {
        format_digest(&[byte; 32])
    }

    #[test]
    fn images_of_all_stored_specs_are_needed() {
        let tables = cluster("node.id != x").tables;
        let needed = BTreeSet::from(["nginx:latest".into(), key(1), key(2), key(3)]);
        let keys = needed.iter().cloned().chain(["shop:1".into(), key(4)]).collect();
        let of_manager = plan(&tables, NodeId(1), &keys).unwrap();
        assert_eq!((of_manager.needed, of_manager.copies), (needed, vec![format!("shop:1@{}", key(1))]));
        assert!(plan(&tables, NodeId(3), &keys).unwrap().copies.is_empty());
        assert_eq!(plan(&tables, NodeId(9), &keys), None, "a restored cluster does not know a later node");
    }

    #[test]
    fn two_suitable_nodes_keep_an_image_without_a_registry() {
        type Case = (&'static str, fn(&mut Node), &'static [u128]);
        #[rustfmt::skip]
        let cases: [Case; 7] = [ // constraint, change of node 2, keepers
            ("node.id != x",         |_| {},                                                  &[1, 2]),
            ("node.id != x",         |node| node.status.state = NodeState::Down,              &[1, 3]),
            ("node.id != x",         |node| node.status.state = NodeState::Disconnected,      &[1, 2]),
            ("node.id != x",         |node| node.spec.availability = NodeAvailability::Drain, &[1, 3]),
            ("node.id != x",         |node| report(node, NodeProblemKind::Disk),              &[1, 3]),
            ("node.hostname == n4",  |_| {},                                                  &[1, 4]),
            ("node.role == manager", |_| {},                                                  &[1]),
        ];
        for (constraint, change, expected) in cases {
            let mut view = cluster(constraint);
            view.node(2, change);
            let image = kept_image(&view.tables, &format!("other@{}", key(1))).unwrap();
            assert_eq!(Vec::from_iter(image.keepers.iter().map(|node| node.id.0)), expected, "{constraint}");
        }
    }
}
