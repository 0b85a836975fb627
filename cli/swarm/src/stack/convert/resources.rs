//! Converts the resources of a service: limits, reservations and GPUs.
//!
//! The keys in `deploy.resources` take precedence over the older keys of the service, such as `mem_limit`.

use model::engine_api::task::{DiscreteResource, GenericResource, Limits, Reservations, Resources};

use super::value::StackValue;
use crate::parse::{cpus, device, service_value};
use crate::stack::yaml_node::YamlNode;

pub fn resources(service: StackValue<'_>) -> Resources {
    let resources = service.section("deploy").section("resources");
    let own_limits = resources.section("limits");
    let own_reservations = resources.section("reservations");
    let limits = Limits {
        nano_cpus: amount(own_limits.parsed("cpus", cpus::parse), || service.parsed("cpus", cpus::parse)),
        memory_bytes: amount(own_limits.size("memory"), || service.size("mem_limit")),
        pids: amount(own_limits.integer("pids"), || service.integer("pids_limit")),
    };
    let reservations = Reservations {
        nano_cpus: own_reservations.parsed("cpus", cpus::parse).unwrap_or_default(),
        memory_bytes: amount(own_reservations.size("memory"), || service.size("mem_reservation")),
        generic_resources: own_reservations
            .checked_items("generic_resources", &["discrete_resource_spec"])
            .filter_map(generic_resource)
            .collect(),
    };
    Resources {
        swap_bytes: swap_bytes(service, limits.memory_bytes),
        memory_swappiness: service.integer("mem_swappiness"),
        limits: (own_limits.exists() || limits != Limits::default()).then_some(limits),
        reservations: (own_reservations.exists() || reservations != Reservations::default())
            .then_some(reservations),
    }
}

fn amount(deploy: Option<i64>, service: impl FnOnce() -> Option<i64>) -> i64 {
    deploy.or_else(service).unwrap_or_default()
}

/// Converts `memswap_limit`, which is the sum of memory and swap. The API expects only the swap.
fn swap_bytes(service: StackValue<'_>, memory_bytes: i64) -> Option<i64> {
    let total = service.parsed("memswap_limit", service_value::swap).filter(|total| *total != 0)?;
    if total == -1 {
        return Some(-1);
    }
    if memory_bytes == 0 || total < memory_bytes {
        let text =
            "`memswap_limit` is the sum of memory and swap. Set `mem_limit` to the part of it that is memory";
        service.error("memswap_limit", text);
    }
    Some(total - memory_bytes)
}

fn generic_resource(resource: StackValue<'_>) -> Option<GenericResource> {
    let discrete = resource.section("discrete_resource_spec");
    if !discrete.exists() {
        resource.error("", "a generic resource needs a `discrete_resource_spec` with `kind` and `value`");
    }
    let spec = DiscreteResource { kind: discrete.text("kind"), value: discrete.integer("value")? };
    Some(GenericResource { discrete_resource_spec: Some(spec), named_resource_spec: None })
}

/// Returns the GPUs in the format of `docker run --gpus`, from `gpus` or from `deploy.resources.reservations.devices`.
pub fn gpus(service: StackValue<'_>) -> String {
    if service.get("gpus").and_then(YamlNode::as_text).is_some() {
        return service.parsed("gpus", device::gpus).unwrap_or_default();
    }
    let reservations = service.section("deploy").section("resources").section("reservations");
    let requests: Vec<StackValue<'_>> = service
        .checked_items("gpus", &GPU_KEYS)
        .chain(reservations.checked_items("devices", &GPU_KEYS))
        .collect();
    if let [_, second, ..] = requests[..] {
        second.error("", "a service can only request one type of device");
    }
    requests.first().map(|request| gpu_request(*request)).unwrap_or_default()
}

const GPU_KEYS: [&str; 5] = ["capabilities", "driver", "count", "device_ids", "options"];

fn gpu_request(request: StackValue<'_>) -> String {
    let capabilities = request.texts("capabilities");
    if !capabilities.is_empty() && !capabilities.iter().any(|capability| capability == "gpu") {
        request.error(
            "capabilities",
            "only devices with the capability `gpu` are supported. Use `devices` for others",
        );
    }
    if request.get("options").is_some() {
        request.error("options", "options of GPU drivers are not supported. Remove them");
    }
    let mut fields = Vec::new();
    let ids = request.texts("device_ids");
    let count = request.text("count");
    match (ids.is_empty(), count.as_str()) {
        (false, _) => fields.push(format!("device={}", ids.join(","))),
        (true, "" | "all" | "-1") => fields.push("count=all".into()),
        (true, _) => fields.extend(request.integer::<u32>("count").map(|count| format!("count={count}"))),
    }
    let driver = request.text("driver");
    if !driver.is_empty() {
        fields.push(format!("driver={driver}"));
    }
    let others = capabilities.iter().filter(|capability| *capability != "gpu");
    fields.extend(others.map(|capability| format!("capabilities={capability}")));
    fields.join(",")
}
