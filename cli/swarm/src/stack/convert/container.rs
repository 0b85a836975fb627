//! Converts the settings of a service's containers.

use model::engine_api::container::{ContainerSpec, Device, DnsConfig, HealthCheck, Ulimit};
use model::object::template::escape_template;

use super::value::StackValue;
use super::{StackContext, mounts, payloads, ports, resources, security};
use crate::parse::shell_words::ShellWords;
use crate::parse::{device, image, service_value, ulimit};
use crate::service_spec::capabilities::update_capabilities;
use crate::stack::yaml_node::YamlNode;

pub fn spec(stack: &StackContext<'_>, service: StackValue<'_>, image: String) -> ContainerSpec {
    let mut container = ContainerSpec {
        // Like Docker's client, adds the tag `latest` to an image without a tag.
        image: image::parse(&image).map(|image| image.tagged()).unwrap_or(image),
        labels: stack.labels(service),
        command: command(service, "entrypoint"),
        args: command(service, "command"),
        hostname: service.text("hostname"),
        env: variables(service),
        dir: service.text("working_dir"),
        user: service.text("user"),
        groups: service.texts("group_add"),
        privileges: Some(security::privileges(stack, service)),
        init: service.flag("init"),
        stop_signal: service.text("stop_signal"),
        tty: service.flag("tty").filter(|tty| *tty),
        open_stdin: service.flag("stdin_open").unwrap_or_default(),
        read_only: service.flag("read_only").filter(|read_only| *read_only),
        mounts: mounts::mounts(stack, service),
        stop_grace_period: service.duration("stop_grace_period"),
        health_check: health_check(service.section("healthcheck")),
        hosts: service.parsed_items("extra_hosts", service_value::host),
        dns_config: dns_config(service),
        secrets: payloads::secret_references(stack, service),
        configs: payloads::config_references(stack, service),
        isolation: service.text("isolation"),
        sysctls: service.pairs("sysctls"),
        ulimits: ulimits(service),
        oom_score_adj: service.integer("oom_score_adj").unwrap_or_default(),
        privileged: service.flag("privileged").unwrap_or_default(),
        devices: devices(service),
        gpus: resources::gpus(service),
        shm_size: service.size("shm_size").unwrap_or_default(),
        security_opt: security::options(stack, service),
        cgroup_parent: service.text("cgroup_parent"),
        cpuset_cpus: service.text("cpuset"),
        host_pid: service.text("pid") == "host",
        host_ipc: service.text("ipc") == "host",
        exposed_ports: service.parsed_items("expose", ports::exposed),
        oci_runtime: service.text("runtime"),
        ..ContainerSpec::default()
    };
    update_capabilities(&mut container, &service.texts("cap_add"), &service.texts("cap_drop"));
    container
}

/// Returns the words of `entrypoint` or `command`. The Compose file contains a list of words, or a command line that is
/// split into words.
pub fn command(service: StackValue<'_>, key: &str) -> Vec<String> {
    match service.get(key).and_then(YamlNode::as_text) {
        Some(_) => service.parsed(key, str::parse::<ShellWords>).unwrap_or_default().0,
        None => service.texts(key),
    }
}

/// Returns variables in the form `NAME=VALUE`. A name without a value removes the variable that the image defines.
pub fn variables(service: StackValue<'_>) -> Vec<String> {
    let variables = service.get("environment").and_then(YamlNode::as_map).into_iter().flatten();
    let variable = |(name, value): (&String, &YamlNode)| match value.as_text() {
        Some(value) => format!("{name}={}", escape_foreign_template(value)),
        None => name.clone(),
    };
    let mut variables: Vec<String> = variables.map(variable).collect();
    variables.sort();
    variables
}

/// Escapes `{{` in a value that is meant for the program, as in Compose. A value that mentions a field of Swarm's templates
/// stays a template even if it is invalid, so that a misspelled field causes an error.
fn escape_foreign_template(value: &str) -> String {
    let is_own =
        [".Service.", ".Node.", ".Task.", "{{\"", "{{ \"", "{{`"].iter().any(|part| value.contains(part));
    if is_own { value.into() } else { escape_template(value) }
}

fn health_check(check: StackValue<'_>) -> Option<HealthCheck> {
    if !check.exists() {
        return None;
    }
    let shell = check.get("test").and_then(YamlNode::as_text);
    let test = match shell {
        Some(command) => vec!["CMD-SHELL".to_owned(), command.to_owned()],
        None => check.texts("test"),
    };
    if check.flag("disable") == Some(true) {
        if !test.is_empty() {
            check.error("disable", "a health check with a `test` cannot be disabled. Remove one of them");
        }
        return Some(HealthCheck { test: vec!["NONE".into()], ..HealthCheck::default() });
    }
    if test.first().is_some_and(|kind| !["NONE", "CMD", "CMD-SHELL"].contains(&kind.as_str())) {
        check.error(
            "test",
            "the list must start with `CMD` or `CMD-SHELL`, for example `[CMD, curl, -f, localhost]`",
        );
    }
    Some(HealthCheck {
        test,
        interval: check.duration("interval").unwrap_or_default(),
        timeout: check.duration("timeout").unwrap_or_default(),
        start_period: check.duration("start_period").unwrap_or_default(),
        start_interval: check.duration("start_interval").unwrap_or_default(),
        retries: check.integer("retries").unwrap_or_default(),
    })
}

fn dns_config(service: StackValue<'_>) -> Option<DnsConfig> {
    let config = DnsConfig {
        nameservers: service.parsed_items("dns", service_value::ip),
        search: service.texts("dns_search"),
        options: service.texts("dns_opt"),
    };
    (config != DnsConfig::default()).then_some(config)
}

fn ulimits(service: StackValue<'_>) -> Vec<Ulimit> {
    let limits = service.section("ulimits");
    let mut ulimits = Vec::new();
    for (name, limit) in limits.members() {
        let both = limits.text(name);
        let option = match limit.get("soft").or(limit.get("hard")) {
            Some(_) => format!("{name}={}:{}", limit.text("soft"), limit.text("hard")),
            None => format!("{name}={both}"),
        };
        match ulimit::parse(&option) {
            Ok(option) => ulimits.push(option.to_ulimit()),
            Err(error) => limits.error(name, error),
        }
    }
    ulimits.sort_by(|left, right| left.name.cmp(&right.name));
    ulimits
}

/// Converts devices in the form `SOURCE:TARGET:PERMISSIONS`, or mappings with these keys.
fn devices(service: StackValue<'_>) -> Vec<Device> {
    let device = |item: StackValue<'_>| {
        let text = item.as_text().map(str::to_owned).unwrap_or_else(|| {
            let parts = ["source", "target", "permissions"].map(|key| item.text(key));
            parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(":")
        });
        let option = device::parse(&text).map_err(|error| item.error("", error)).ok()?;
        Some(option.to_device())
    };
    service.checked_items("devices", &["source", "target", "permissions"]).filter_map(device).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_templates_of_other_programs_are_escaped() {
        assert_eq!(escape_foreign_template("(uid={{name}})"), r#"(uid={{"{{"}}name}})"#);
        for value in ["plain", "db-{{.Task.Slot}}", r#"{{index .Service.Labels "a"}}"#, r#"{{"{{"}}name}}"#] {
            assert_eq!(escape_foreign_template(value), value);
        }
    }
}
