//! Specs for one-off work, such as a database migration: a job with one task that is never restarted.

use model::engine_api::container::{ContainerSpec, HealthCheck};
use model::engine_api::service::{Mode, ReplicatedJob, ServiceSpec};
use model::engine_api::task::{NetworkAttachment, RestartPolicy, TaskSpec};
use model::object::project::ProjectFolderName;
use model::policy::access::inherited_limits;

use super::{container, new_spec};

/// Returns the spec of a job that runs one task once, without restarts and health checks.
pub fn one_off(name: &str) -> ServiceSpec {
    let job = ReplicatedJob { max_concurrent: Some(1), total_completions: Some(1) };
    let mut spec = new_spec(name, Mode { replicated_job: Some(job), ..Mode::default() });
    spec.task_template.restart_policy =
        Some(RestartPolicy { condition: "none".into(), ..RestartPolicy::default() });
    container(&mut spec).health_check = Some(no_health_check());
    spec
}

/// Returns a spec for a single run of a task in the environment of another service: with its image, networks,
/// variables, secrets, configs, mounts, user, working directory, resources and placement.
///
/// The task must not receive requests or data that are meant for the service. The spec therefore omits the service's
/// network aliases, published ports and labels. Proxies and log collectors also use the labels to find tasks.
pub fn one_off_like(name: &str, original: &ServiceSpec) -> ServiceSpec {
    let mut spec = one_off(name);
    spec.labels = inherited_limits(&original.labels.clone().into()).into();
    let networks = original.task_networks().iter().map(|network| NetworkAttachment {
        target: network.target.clone(),
        aliases: Vec::new(),
        driver_opts: network.driver_opts.clone(),
    });
    spec.task_template = TaskSpec {
        networks: networks.collect(),
        restart_policy: spec.task_template.restart_policy,
        // Uses the default log driver, because the container engine cannot return the task's output with some other
        // drivers.
        log_driver: None,
        force_update: 0,
        ..original.task_template.clone()
    };
    let container = container(&mut spec);
    *container = ContainerSpec {
        labels: Default::default(),
        tty: None,
        open_stdin: false,
        health_check: Some(no_health_check()),
        ready_check: None,
        pre_stop: Vec::new(),
        ..std::mem::take(container)
    };
    // Services share no project folder, so the task gets its own copy of the project files.
    for mount in container.mounts.iter_mut().filter(|mount| mount.kind == "project") {
        if let Some(mut folder) = ProjectFolderName::parse(&mount.source) {
            folder.service = name.into();
            mount.source = folder.to_string();
        }
    }
    spec
}

/// Returns a setting that disables the health check, even if the image defines one. Such a check usually tests a
/// server, which a one-off task does not run, and a failed check would stop the task.
fn no_health_check() -> HealthCheck {
    HealthCheck { test: vec!["NONE".into()], ..HealthCheck::default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_off_task_gets_the_environment_but_not_the_traffic_of_a_service() {
        let original = json!({
            "Name": "shop_web",
            "Labels": {
                "com.docker.stack.namespace": "shop", "swarm.after": "db:healthy", "traefik.enable": "true",
                "swarm.access.stacks": "shop",
            },
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "shop:1@sha256:00", "Command": ["/entry"], "Args": ["serve"], "Env": ["A=1"], "Dir": "/app",
                    "User": "app", "TTY": true, "OpenStdin": true, "Labels": {"com.docker.stack.namespace": "shop"},
                    "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}],
                    "Secrets": [{"SecretID": "s1", "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}}],
                    "Healthcheck": {"Test": ["CMD", "curl"]}, "ReadyCheck": {"Tcp": {"Port": 80}}, "PreStop": ["sleep", "1"],
                },
                "Resources": {"Limits": {"MemoryBytes": 64}},
                "RestartPolicy": {"Condition": "any", "Delay": 5},
                "Placement": {"Constraints": ["node.labels.db==true"]},
                "Networks": [{"Target": "n1", "Aliases": ["web"]}],
                "LogDriver": {"Name": "syslog"}, "ForceUpdate": 3, "Runtime": "container",
            },
            "Mode": {"Replicated": {"Replicas": 3}},
            "UpdateConfig": {"Parallelism": 2, "MaxFailureRatio": 0},
            "EndpointSpec": {"Mode": "vip", "Ports": [{"TargetPort": 80, "PublishedPort": 80}]},
        });
        let original: ServiceSpec = serde_json::from_value(original).expect("valid spec");
        let expected = json!({
            "Name": "run-1", "Labels": {"swarm.access.stacks": "shop"},
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "shop:1@sha256:00", "Command": ["/entry"], "Args": ["serve"], "Env": ["A=1"], "Dir": "/app",
                    "User": "app",
                    "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data"}],
                    "Secrets": [{"SecretID": "s1", "SecretName": "key", "File": {"Name": "key", "UID": "0", "GID": "0", "Mode": 292}}],
                    "Healthcheck": {"Test": ["NONE"]},
                },
                "Resources": {"Limits": {"MemoryBytes": 64}},
                "RestartPolicy": {"Condition": "none"},
                "Placement": {"Constraints": ["node.labels.db==true"]},
                "Networks": [{"Target": "n1"}],
                "ForceUpdate": 0, "Runtime": "container",
            },
            "Mode": {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}},
            "EndpointSpec": {"Mode": "vip"},
        });
        let spec = serde_json::to_value(one_off_like("run-1", &original)).expect("valid spec");
        assert_eq!(spec, expected);
    }
}
