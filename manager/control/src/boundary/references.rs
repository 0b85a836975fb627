//! Lists the objects to which the spec of a service refers, with their owners.
//!
//! The functions name all fields of a spec and of its policy. A new field therefore does not compile until it is listed here.

use model::object::container::{ContainerSpec, Mount, MountKind};
use model::object::image::{digest_of, image_key, parse_digest};
use model::object::registry::{DOCKER_HUB, registry_of, without_tag};
use model::object::stack_access::{PROMETHEUS_SERVER, SharedKind};
use model::object::{Payload, Service, ServiceSpec, StackRevision, TaskSpec};
use model::policy::Policy;
use model::policy::group::main_service_name;
use store::Tables;

use crate::domains;

/// An engine follows the redirects of a registry to any address of its node. The users of these registries cannot choose
/// their redirects.
const PUBLIC_REGISTRIES: [&str; 8] = [
    DOCKER_HUB,
    "gcr.io",
    "ghcr.io",
    "mcr.microsoft.com",
    "public.ecr.aws",
    "quay.io",
    "registry.gitlab.com",
    "registry.k8s.io",
];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectReference<'a> {
    /// `None` for a service, which cannot be shared.
    pub kind: Option<SharedKind>,
    pub name: String,
    /// The stack that owns the object, or `None` for the cluster.
    pub owner: Option<&'a str>,
}

impl<'a> ObjectReference<'a> {
    pub fn of_cluster(kind: SharedKind, name: impl Into<String>) -> Self {
        Self { kind: Some(kind), name: name.into(), owner: None }
    }

    pub fn to_payload(payload: &'a Payload) -> Self {
        Self {
            kind: Some(payload.kind.into()),
            name: payload.spec.name.clone(),
            owner: payload.owner.as_deref(),
        }
    }

    fn to_service(tables: &'a Tables, name: String) -> Self {
        Self { kind: None, owner: tables.stack_access().stack_of_name(&name), name }
    }
}

/// Returns the references of one of the specs of `service`.
pub fn references<'a>(tables: &'a Tables, service: &Service, spec: &ServiceSpec) -> Vec<ObjectReference<'a>> {
    let ServiceSpec {
        name: _,
        labels: _,
        task,
        mode: _,
        update: _,
        rollback: _,
        endpoint,
        has_deprecated_networks: _,
    } = spec;
    let TaskSpec {
        runtime: _,
        container,
        resources: _,
        restart: _,
        placement: _, // all stacks may use all nodes
        networks,
        log_driver: _,
        force_update: _,
        registry_auth: _,
        image_content: _,
        trial: _,
    } = task;
    let mut found = of_container(tables, service, container);
    found.extend(of_labels(tables, service, spec));
    for network in networks.iter().filter_map(|attachment| tables.networks.get(attachment.network()?)) {
        let name = network.spec.name.clone();
        found.push(ObjectReference {
            kind: Some(SharedKind::Network),
            name,
            owner: network.owner.as_deref(),
        });
    }
    let ports = endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.published != 0);
    found.extend(ports.map(|port| ObjectReference::of_cluster(SharedKind::Port, port.published.to_string())));
    found
}

fn of_container<'a>(
    tables: &'a Tables,
    service: &Service,
    container: &ContainerSpec,
) -> Vec<ObjectReference<'a>> {
    #[rustfmt::skip]
    let ContainerSpec {
        image, mounts, secrets, configs,
        labels: _, // `of_labels` includes the labels for Traefik
        command: _, args: _, hostname: _, env: _, dir: _, user: _, groups: _, privileges: _, init: _, tty: _,
        open_stdin: _, read_only: _, stop_signal: _, stop_grace_period: _, health: _, hosts: _, dns: _, isolation: _,
        sysctls: _, capabilities_add: _, capabilities_drop: _, ulimits: _, oom_score_adj: _, extra: _,
    } = container;
    let is_own = |stack: &str| service.owner.as_deref() == Some(stack);
    let mut found = image_references(tables, image, is_own);
    let payloads = secrets.iter().chain(configs).filter_map(|file| tables.payloads.get(file.payload()?));
    found.extend(payloads.map(|payload| ObjectReference::to_payload(payload)));
    for Mount { kind, source, .. } in mounts.iter().filter(|mount| !mount.source.is_empty()) {
        match kind {
            MountKind::Volume => {
                let name = without_templates(source, service.name());
                let owner = tables.stack_access().stack_of_name(&name);
                found.push(ObjectReference { kind: Some(SharedKind::Volume), name, owner });
            }
            // A template could expand to any registry and image.
            MountKind::Image if source.contains("{{") => {
                found.push(ObjectReference::of_cluster(SharedKind::Image, "*"))
            }
            MountKind::Image => found.extend(image_references(tables, source, is_own)),
            // The name of a project folder begins with its service. Paths of a node are privileged settings.
            MountKind::Project
            | MountKind::Bind
            | MountKind::NamedPipe
            | MountKind::Cluster
            | MountKind::Tmpfs => {}
        }
    }
    found
}

fn of_labels<'a>(tables: &'a Tables, service: &Service, spec: &ServiceSpec) -> Vec<ObjectReference<'a>> {
    #[rustfmt::skip]
    let Policy {
        dependencies, placement, rollout, scaling,
        http: _, group: _, // read below, together with other labels
        backup: _, // all stacks may write to all targets
        connections: _, proxy_protocol: _, fixed_addresses: _, health: _, readiness: _, order: _, job: _, data: _, stack: _,
        node_age: _, access: _, access_stacks: _, entry_target: _, prometheus: _, used: _,
    } = spec.policy();
    let labels = &spec.labels;
    let exists = |name: &String| tables.service_by_name(name).is_some();
    let awaited = dependencies.iter().filter_map(|dependency| dependency.full_names(labels).find(exists));
    let neighbours = placement.rules.iter().filter_map(|rule| rule.full_names(labels).find(exists));
    let services = awaited.chain(neighbours).chain(main_service_name(labels));
    let mut found: Vec<_> = services.map(|name| ObjectReference::to_service(tables, name)).collect();

    if rollout.query.is_some() || scaling.query.is_some() {
        found.push(ObjectReference::of_cluster(SharedKind::Server, PROMETHEUS_SERVER));
    }
    let (domains, secrets) =
        domains::domains_and_secrets(tables, &Service::new(service.id, spec.clone(), service.current.at));
    found.extend(domains.into_iter().map(|domain| ObjectReference::of_cluster(SharedKind::Domain, domain)));
    found.extend(secrets.into_iter().map(ObjectReference::to_payload));
    found
}

/// Returns the registry of an image unless it is public, and the image itself if it can contain the code of another stack.
/// `is_own` selects the stacks of the user.
///
/// A complete digest needs no permission for the image, because only those who may read an image can know its digest.
pub fn image_references(
    tables: &Tables,
    image: &str,
    is_own: impl Fn(&str) -> bool,
) -> Vec<ObjectReference<'static>> {
    let mut found = Vec::new();
    let registry = registry_of(image);
    // A node does not ask for credentials if it already has a private image, so a login protects the whole registry.
    let has_login = tables.cluster().is_some_and(|cluster| cluster.registry_logins.contains_key(registry));
    if has_login || !PUBLIC_REGISTRIES.contains(&registry) {
        found.push(ObjectReference::of_cluster(SharedKind::Registry, registry));
    }
    if digest_of(image).or(parse_digest(image)).is_none() {
        let name = repository(image);
        let is_short_id =
            name == "sha256" || (!image.is_empty() && image.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let mut foreign = tables.stack_revisions.iter().filter(|revision| !is_own(&revision.stack));
        let mut earlier = tables.stack_access().earlier_images.iter();
        let is_foreign = foreign.any(|revision| claimed_images(revision).any(|built| built == name))
            || earlier.any(|(stack, built)| *built == name && !is_own(stack));
        if is_short_id || is_foreign {
            found.push(ObjectReference::of_cluster(SharedKind::Image, name));
        }
    }
    found
}

/// Returns the names of the built images of a revision that other stacks may not use.
pub fn claimed_images(revision: &StackRevision) -> impl Iterator<Item = String> {
    // An operator's build only claims image names that begin with the stack name, so that it cannot take a name such as
    // `nginx` from all other stacks.
    let may_claim = |name: &String| {
        !revision.is_of_operator
            || name.strip_prefix(&revision.stack).is_some_and(|rest| rest.starts_with(['_', '-']))
    };
    revision.release.built_images.iter().map(|built| repository(built)).filter(may_claim)
}

/// Returns the name of an image as the engine lists it, without its tag and digest.
fn repository(image: &str) -> String {
    without_tag(&image_key(image.split_once('@').map_or(image, |(name, _)| name))).into()
}

/// Returns the source of a mount, with one `*` instead of the text that its templates insert.
fn without_templates(source: &str, service: &str) -> String {
    let mut source = source.to_owned();
    for (field, text) in
        [(".Service.Name", service.to_owned()), (".Task.Name", format!("{service}.{{{{}}}}"))]
    {
        source = source.replace(&format!("{{{{{field}}}}}"), &text);
        source = source.replace(&format!("{{{{ {field} }}}}"), &text);
    }
    match source.split_once("{{").zip(source.rsplit_once("}}")) {
        // Replace the remaining templates with `*`, including the whitespace around them, which a template can trim.
        Some(((start, _), (_, end))) => format!("{}*{}", start.trim_end(), end.trim_start()),
        None => source,
    }
}
