//! Converts `network_mode`, `pid` and `ipc` with `service:NAME`, and `volumes_from`, to the labels of a group.
//!
//! The loader has already copied the mounts of `volumes_from` (`stack::volumes_from`).

use std::collections::BTreeSet;

use model::policy::group::{SHARE_LABEL, SharedNamespace, WITH_LABEL};

use super::StackContext;
use super::value::StackValue;
use crate::stack::volumes_from;

const NAMESPACE_KEYS: [(&str, SharedNamespace); 3] = [
    ("network_mode", SharedNamespace::Network),
    ("pid", SharedNamespace::Pid),
    ("ipc", SharedNamespace::Ipc),
];

/// Returns no labels if the service shares nothing with another one. A job only gets the mounts of `volumes_from`.
pub fn labels(stack: &StackContext<'_>, service: StackValue<'_>, is_job: bool) -> Vec<(String, String)> {
    if shares_network(service) && service.get("pre_start").is_some() {
        service.error(
            "pre_start",
            "a step would run outside of the shared network: run its command in the entrypoint of the image",
        );
    }
    let shared = NAMESPACE_KEYS
        .iter()
        .filter_map(|(key, namespace)| Some((owner(service, key)?, namespace.to_string())));
    let (mains, namespaces): (BTreeSet<&str>, Vec<String>) = shared.unzip();
    if mains.len() > 1 {
        service.error("", "`network_mode`, `pid` and `ipc` must name the same service");
    }
    let main = mains.first().copied().or_else(|| main_for_volumes(stack, service).filter(|_| !is_job));
    let Some(main) = main else { return Vec::new() };
    let shared = if namespaces.is_empty() { "none".into() } else { namespaces.join(",") };
    vec![(WITH_LABEL.into(), stack.service_name(main)), (SHARE_LABEL.into(), shared)]
}

/// Returns `true` if the service uses the network of another one, because of `network_mode` or its labels.
pub fn shares_network(service: StackValue<'_>) -> bool {
    let labels = model::policy::Labels::from(service.section("deploy").pairs("labels"));
    owner(service, "network_mode").is_some() || labels.policy().group.shares(SharedNamespace::Network)
}

fn owner<'a>(service: StackValue<'a>, key: &str) -> Option<&'a str> {
    service.section(key).as_text()?.strip_prefix("service:")
}

/// Returns the first service of `volumes_from`, unless it cannot be a main service. Shared volumes also keep services
/// on one node without a group.
fn main_for_volumes<'a>(stack: &StackContext<'_>, service: StackValue<'a>) -> Option<&'a str> {
    let (name, _) = volumes_from::parse(service.items("volumes_from").next()?.as_text()?);
    let other = stack.file.section("services").section(name);
    let is_member = other.get("volumes_from").is_some()
        || NAMESPACE_KEYS.iter().any(|(key, _)| owner(other, key).is_some());
    // A container that only provides volumes often exits at once, which would end its group.
    let may_end = ["no", "on-failure"].iter().any(|policy| other.text("restart").starts_with(policy));
    let has_label = service.section("deploy").pairs("labels").contains_key(WITH_LABEL);
    (!is_member && !may_end && !has_label).then_some(name)
}
