//! Table of all keys in Compose files: the type of their value, and how Swarm treats them.
//!
//! A key that changes what a program may do or access is an error if Swarm does not support it. A key for tuning causes
//! a warning, and a key for development is ignored. Each message states the alternative.

use Shape::{
    Command, Flag, Free, Hosts, Items, Members, Named, Number, Numbers, Pairs, Section, Shorthand, Text,
    Texts,
};
use model::object::closest_word;

use super::short_form;

pub struct KeyRule {
    pub name: &'static str,
    pub shape: Shape,
    pub treatment: Treatment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    Applied,
    Ignored,
    /// The key has no effect, which causes a warning. Contains the text after "KEY has no effect: ".
    Warning(&'static str),
    /// The key is rejected. Contains the text after "KEY is not supported: ".
    Error(&'static str),
}

/// Type of a value. It determines the permitted short forms, and how values of several files are merged.
#[derive(Clone, Copy)]
pub enum Shape {
    /// Any value. Mappings are merged and lists are concatenated.
    Free,
    Text,
    Number,
    Flag,
    /// A number, or a mapping that contains numbers.
    Numbers,
    /// A string or a list of strings. A later file replaces the value.
    Command,
    /// A string or a list of strings. Lists are concatenated without duplicates.
    Texts,
    /// A mapping, or a list of `KEY=VALUE`.
    Pairs,
    /// A mapping from host to address, or a list of `HOST:ADDRESS`.
    Hosts,
    /// A mapping with fixed keys.
    Section(&'static [KeyRule]),
    /// A mapping with fixed keys. The short form is a string, which becomes the value of the given key.
    Shorthand(&'static str, &'static [KeyRule]),
    /// A mapping from names that the user selects to sections with the given keys.
    Named(&'static [KeyRule]),
    /// Like `Named`, but the file can also contain a list of names. Each name then gets a section that contains only
    /// the given key and value, or an empty section.
    Members(&'static [KeyRule], Option<(&'static str, &'static str)>),
    /// A list of sections, each of which can also be written in a short form.
    Items(&'static ItemRule),
}

pub struct ItemRule {
    pub keys: &'static [KeyRule],
    /// Converts the short form of an item, for example `8080:80`, to sections.
    pub expand: short_form::Expand,
    /// Keys that identify an item, such as the target of a mount. If items of two files have the same values for these
    /// keys, the later item replaces the earlier one.
    pub identity: &'static [&'static str],
}

const fn applied(name: &'static str, shape: Shape) -> KeyRule {
    KeyRule { name, shape, treatment: Treatment::Applied }
}

const fn ignored(name: &'static str, shape: Shape) -> KeyRule {
    KeyRule { name, shape, treatment: Treatment::Ignored }
}

const fn warning(name: &'static str, shape: Shape, instead: &'static str) -> KeyRule {
    KeyRule { name, shape, treatment: Treatment::Warning(instead) }
}

const fn error(name: &'static str, shape: Shape, instead: &'static str) -> KeyRule {
    KeyRule { name, shape, treatment: Treatment::Error(instead) }
}

const CPU: &str = "use `deploy.resources.limits.cpus` to limit the CPU time";
const MEMORY: &str = "use `deploy.resources.limits.memory` to limit the memory";
const IO: &str = "containers on Swarm have no limits for disks";
const HOST_ACCESS: &str =
    "services cannot change their access to the host. Remove the key, or run the container with `docker run`";
const HOOK: &str = "run the command in the entrypoint of the image";
const BUILD_OPTION: &str = "run `docker buildx build` yourself, and deploy without `--build`";
const CLUSTER_ADDRESS: &str = "the cluster assigns all addresses. Connect to the service by its name";

pub const FILE: &[KeyRule] = &[
    ignored("version", Text),
    applied("name", Text),
    applied("include", Free),
    applied("services", Named(SERVICE)),
    applied("networks", Named(NETWORK)),
    applied("volumes", Named(VOLUME)),
    applied("secrets", Named(SECRET)),
    applied("configs", Named(CONFIG)),
    error("models", Free, "run the model as a service, and pass its address in `environment`"),
];

pub const SERVICE: &[KeyRule] = &[
    applied("image", Text),
    applied("command", Command),
    applied("entrypoint", Command),
    applied("environment", Pairs),
    applied("user", Text),
    applied("working_dir", Text),
    applied("hostname", Text),
    applied("tty", Flag),
    applied("stdin_open", Flag),
    applied("read_only", Flag),
    applied("init", Flag),
    applied("isolation", Text),
    applied("stop_signal", Text),
    applied("stop_grace_period", Text),
    applied("sysctls", Pairs),
    applied("ulimits", Numbers),
    applied("cap_add", Texts),
    applied("cap_drop", Texts),
    applied("oom_score_adj", Number),
    applied("healthcheck", Section(HEALTHCHECK)),
    applied("logging", Section(LOGGING)),
    applied("labels", Pairs),
    applied("dns", Texts),
    applied("dns_search", Texts),
    applied("extra_hosts", Hosts),
    applied("credential_spec", Section(CREDENTIAL_SPEC)),
    applied("env_file", Items(&ENV_FILE)),
    applied("label_file", Texts),
    applied("dns_opt", Texts),
    applied("group_add", Texts),
    applied("ports", Items(&PORT)),
    applied("volumes", Items(&MOUNT)),
    applied("tmpfs", Texts),
    applied("shm_size", Text),
    applied("secrets", Items(&GRANT)),
    applied("configs", Items(&GRANT)),
    applied("networks", Members(ATTACHMENT, None)),
    applied("network_mode", Text),
    applied("restart", Text),
    applied("depends_on", Members(DEPENDENCY, Some(("condition", "service_started")))),
    applied("container_name", Text),
    applied("links", Texts),
    applied("expose", Texts),
    ignored("attach", Flag),
    ignored("develop", Free),
    applied("profiles", Texts),
    applied("extends", Shorthand("service", EXTENDS)),
    applied("build", Shorthand("context", BUILD)),
    applied("platform", Text),
    warning("pull_policy", Text, "nodes pull an image if they do not have it"),
    warning("pull_refresh_after", Text, "nodes pull an image if they do not have it"),
    applied("scale", Number),
    applied("cpus", Text),
    applied("mem_limit", Text),
    applied("mem_reservation", Text),
    applied("pids_limit", Number),
    applied("memswap_limit", Text),
    applied("mem_swappiness", Number),
    warning("cpu_count", Number, CPU),
    warning("cpu_percent", Number, CPU),
    warning("cpu_shares", Number, CPU),
    warning("cpu_quota", Text, CPU),
    warning("cpu_period", Text, CPU),
    warning("cpu_rt_period", Text, CPU),
    warning("cpu_rt_runtime", Text, CPU),
    applied("cpuset", Text),
    warning("blkio_config", Free, IO),
    warning("storage_opt", Free, IO),
    warning("oom_kill_disable", Flag, MEMORY),
    applied("security_opt", Texts),
    applied("privileged", Flag),
    applied("devices", Free),
    applied("gpus", Free),
    error("device_cgroup_rules", Texts, HOST_ACCESS),
    applied("runtime", Text),
    applied("pid", Text),
    applied("ipc", Text),
    error("uts", Text, HOST_ACCESS),
    error("cgroup", Text, HOST_ACCESS),
    error("cgroupns_mode", Text, HOST_ACCESS),
    applied("cgroup_parent", Text),
    error("userns_mode", Text, HOST_ACCESS),
    error("use_api_socket", Flag, "mount the socket of the Docker Engine in `volumes`"),
    warning("domainname", Text, "use `hostname` with the complete name"),
    warning("mac_address", Text, CLUSTER_ADDRESS),
    warning("annotations", Pairs, "use `labels`"),
    warning("external_links", Texts, "attach both services to the same external network"),
    applied("pre_start", Free),
    error("post_start", Free, HOOK),
    error("pre_stop", Free, "set the command with `swarm service update --pre-stop`"),
    error("provider", Free, "run the provider yourself, and pass its address in `environment`"),
    error("models", Free, "run the model as a service, and pass its address in `environment`"),
    applied("volumes_from", Texts),
    error("volume_driver", Text, "set `driver` of the volume in the top-level `volumes`"),
    applied("deploy", Section(DEPLOY)),
];

const BUILD: &[KeyRule] = &[
    applied("context", Text),
    applied("dockerfile", Text),
    applied("dockerfile_inline", Text),
    applied("args", Pairs),
    applied("labels", Pairs),
    applied("target", Text),
    applied("network", Text),
    applied("extra_hosts", Hosts),
    applied("shm_size", Text),
    applied("ulimits", Numbers),
    applied("isolation", Text),
    applied("pull", Flag),
    applied("no_cache", Flag),
    applied("no_cache_filter", Texts),
    applied("cache_from", Texts),
    applied("cache_to", Texts),
    applied("additional_contexts", Pairs),
    applied("platforms", Texts),
    applied("tags", Texts),
    applied("secrets", Items(&GRANT)),
    applied("ssh", Texts),
    warning("privileged", Flag, BUILD_OPTION),
    warning("entitlements", Texts, BUILD_OPTION),
    warning("provenance", Text, BUILD_OPTION),
    warning("sbom", Text, BUILD_OPTION),
];

const HEALTHCHECK: &[KeyRule] = &[
    applied("test", Command),
    applied("interval", Text),
    applied("timeout", Text),
    applied("retries", Number),
    applied("start_period", Text),
    applied("start_interval", Text),
    applied("disable", Flag),
];

const LOGGING: &[KeyRule] = &[applied("driver", Text), applied("options", Pairs)];

const CREDENTIAL_SPEC: &[KeyRule] =
    &[applied("config", Text), applied("file", Text), applied("registry", Text)];

const EXTENDS: &[KeyRule] = &[applied("service", Text), applied("file", Text)];

const ENV_FILE: ItemRule = ItemRule {
    keys: &[applied("path", Text), applied("required", Flag), applied("format", Text)],
    expand: short_form::env_file,
    identity: &["path"],
};

const PORT: ItemRule = ItemRule {
    keys: &[
        applied("target", Number),
        applied("published", Number),
        applied("protocol", Text),
        applied("mode", Text),
        applied("host_ip", Text),
        ignored("name", Text),
        ignored("app_protocol", Text),
    ],
    expand: short_form::port,
    identity: &["host_ip", "published", "target", "protocol"],
};

const MOUNT: ItemRule = ItemRule {
    keys: &[
        applied("type", Text),
        applied("source", Text),
        applied("target", Text),
        applied("read_only", Flag),
        applied("consistency", Text),
        applied("bind", Section(MOUNT_BIND)),
        applied("volume", Section(MOUNT_VOLUME)),
        applied("tmpfs", Section(MOUNT_TMPFS)),
        applied("image", Section(MOUNT_IMAGE)),
    ],
    expand: short_form::mount,
    identity: &["target"],
};

const MOUNT_BIND: &[KeyRule] = &[
    applied("propagation", Text),
    applied("create_host_path", Flag),
    applied("recursive", Text),
    warning("selinux", Text, "set the label of the directory on the nodes"),
];
const MOUNT_VOLUME: &[KeyRule] =
    &[applied("nocopy", Flag), applied("subpath", Text), applied("labels", Pairs)];
const MOUNT_TMPFS: &[KeyRule] = &[applied("size", Text), applied("mode", Number)];
const MOUNT_IMAGE: &[KeyRule] = &[applied("subpath", Text)];

const GRANT: ItemRule = ItemRule {
    keys: &[
        applied("source", Text),
        applied("target", Text),
        applied("uid", Text),
        applied("gid", Text),
        applied("mode", Number),
    ],
    expand: short_form::grant,
    identity: &["source", "target"],
};

const ATTACHMENT: &[KeyRule] = &[
    applied("aliases", Texts),
    applied("driver_opts", Pairs),
    applied("ipv4_address", Text),
    warning("ipv6_address", Text, "networks forward connections over IPv4. Use `ipv4_address`"),
    warning("link_local_ips", Texts, CLUSTER_ADDRESS),
    warning("mac_address", Text, CLUSTER_ADDRESS),
    warning("interface_name", Text, "the Docker Engine names the interfaces"),
    warning("priority", Number, "the Docker Engine selects the order of networks"),
    warning("gw_priority", Number, "the Docker Engine selects the default gateway"),
];

const DEPENDENCY: &[KeyRule] =
    &[applied("condition", Text), applied("required", Flag), applied("restart", Flag)];

const DEPLOY: &[KeyRule] = &[
    applied("mode", Text),
    applied("replicas", Number),
    applied("endpoint_mode", Text),
    applied("labels", Pairs),
    applied("update_config", Section(UPDATE)),
    applied("rollback_config", Section(UPDATE)),
    applied("restart_policy", Section(RESTART)),
    applied("placement", Section(PLACEMENT)),
    applied("resources", Section(RESOURCES)),
];

const UPDATE: &[KeyRule] = &[
    applied("parallelism", Number),
    applied("delay", Text),
    applied("failure_action", Text),
    applied("monitor", Text),
    applied("max_failure_ratio", Number),
    applied("order", Text),
];

const RESTART: &[KeyRule] = &[
    applied("condition", Text),
    applied("delay", Text),
    applied("max_attempts", Number),
    applied("window", Text),
];

const PLACEMENT: &[KeyRule] =
    &[applied("constraints", Texts), applied("preferences", Free), applied("max_replicas_per_node", Number)];

const RESOURCES: &[KeyRule] =
    &[applied("limits", Section(LIMITS)), applied("reservations", Section(RESERVATIONS))];

const LIMITS: &[KeyRule] = &[applied("cpus", Text), applied("memory", Text), applied("pids", Number)];

const RESERVATIONS: &[KeyRule] = &[
    applied("cpus", Text),
    applied("memory", Text),
    applied("generic_resources", Free),
    applied("devices", Free),
];

const NETWORK: &[KeyRule] = &[
    applied("name", Text),
    applied("driver", Text),
    applied("driver_opts", Pairs),
    applied("attachable", Flag),
    applied("internal", Flag),
    applied("labels", Pairs),
    applied("external", Flag),
    applied("ipam", Section(IPAM)),
    warning("enable_ipv4", Flag, CLUSTER_ADDRESS),
    warning("enable_ipv6", Flag, CLUSTER_ADDRESS),
];

const IPAM: &[KeyRule] = &[applied("driver", Text), applied("config", Free), applied("options", Pairs)];

const VOLUME: &[KeyRule] = &[
    applied("name", Text),
    applied("driver", Text),
    applied("driver_opts", Pairs),
    applied("external", Flag),
    applied("labels", Pairs),
    warning("x-cluster-spec", Free, "Swarm has no cluster volumes. Use `driver` to select a volume plugin"),
];

const SECRET: &[KeyRule] = &[
    applied("name", Text),
    applied("file", Text),
    applied("environment", Text),
    applied("external", Flag),
    applied("labels", Pairs),
    applied("driver", Text),
    applied("driver_opts", Pairs),
    applied("template_driver", Text),
];

const CONFIG: &[KeyRule] = &[
    applied("name", Text),
    applied("file", Text),
    applied("environment", Text),
    applied("content", Text),
    applied("external", Flag),
    applied("labels", Pairs),
    applied("template_driver", Text),
];

/// Returns the rule of the key `name`, or `None` if the key is unknown.
pub fn rule<'a>(rules: &'a [KeyRule], name: &str) -> Option<&'a KeyRule> {
    rules.iter().find(|rule| rule.name == name)
}

/// Returns the known key that is most similar to the unknown key `name`, or `None` if more than two characters differ.
pub fn closest(rules: &[KeyRule], name: &str) -> Option<&'static str> {
    closest_word(name, rules.iter().map(|rule| rule.name))
        .filter(|(distance, known)| *distance <= 2 && *distance < known.len())
        .map(|(_, known)| known)
}
