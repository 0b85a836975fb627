//! Converts the steps in `pre_start` to jobs, which run one after the other before their service starts or is updated.

use model::engine_api::container::{ContainerSpec, HealthCheck};
use model::engine_api::service::{Mode, ReplicatedJob, ServiceSpec};
use model::engine_api::task::RestartPolicy;
use model::object::stack::{STACK_IMAGE_LABEL, STACK_LABEL};
use model::policy::data::WRITERS_LABEL;
use model::policy::dependency::AFTER_LABEL;
use model::policy::stack::{DOCKER_SOCKET_LABEL, ROLLBACK_LABEL};

use super::value::StackValue;
use super::{StackContext, container, service_key};
use crate::parse::image;

const STEP_KEYS: [&str; 7] =
    ["command", "image", "user", "privileged", "working_dir", "environment", "per_replica"];
/// Labels of the service that determine what its mounts mean. Other labels would make proxies send requests to the job.
const INHERITED_LABELS: [&str; 7] = [
    ROLLBACK_LABEL,
    STACK_LABEL,
    STACK_IMAGE_LABEL,
    AFTER_LABEL,
    DOCKER_SOCKET_LABEL,
    "swarm.mounts",
    "swarm.volume.",
];

/// Returns one job for each step, and makes `spec` wait for the last one. The first job waits for the dependencies of
/// the service.
pub fn jobs(
    stack: &StackContext<'_>,
    key: &str,
    service: StackValue<'_>,
    spec: &mut ServiceSpec,
) -> Vec<ServiceSpec> {
    let mut jobs = Vec::new();
    for (index, step) in service.checked_items("pre_start", &STEP_KEYS).enumerate() {
        let key = step_key(key, index);
        let job = job(spec, stack.scoped(&key), step);
        stack.check_name("services", &job.name, step);
        spec.labels.insert(AFTER_LABEL.into(), format!("{key}:completed"));
        jobs.push(job);
    }
    jobs
}

/// Returns the names of the jobs that use the image of their service.
pub fn jobs_with_same_image(stack: &StackContext<'_>, key: &str, service: StackValue<'_>) -> Vec<String> {
    let steps = service.items("pre_start").enumerate().filter(|(_, step)| step.text("image").is_empty());
    steps.map(|(index, _)| stack.scoped(&step_key(key, index))).collect()
}

fn step_key(key: &str, index: usize) -> String {
    format!("{}-pre-start-{}", service_key(key), index + 1)
}

fn job(service: &ServiceSpec, name: String, step: StackValue<'_>) -> ServiceSpec {
    if step.flag("per_replica") == Some(true) {
        step.error(
            "per_replica",
            "a step cannot run for each replica: run its command in the entrypoint of the image",
        );
    }
    let mut labels = service.labels.clone();
    labels.retain(|label, _| INHERITED_LABELS.iter().any(|inherited| label.starts_with(inherited)));
    let mut task = service.task_template.clone();
    task.restart_policy = Some(RestartPolicy { condition: "none".into(), ..RestartPolicy::default() });
    task.networks.iter_mut().for_each(|network| network.aliases.clear());
    let container = task.container_spec.get_or_insert_default();
    if let Some(image) =
        step.parsed("image", |name| image::parse(name).map(|image| image.tagged()).ok_or("invalid name"))
    {
        labels.insert(STACK_IMAGE_LABEL.into(), step.text("image"));
        container.image = image;
        container.command = Vec::new();
        (container.user, container.dir) = Default::default();
    } else if step.get("command").is_none() {
        step.error("", "a step of `pre_start` needs a `command` or an `image`");
    }
    let of_volumes = container.mounts.iter().filter_map(|mount| Some(&mount.volume_options.as_ref()?.labels));
    if of_volumes.chain([&labels]).any(|labels| labels.get(WRITERS_LABEL).is_some_and(|value| value == "one"))
    {
        step.error(
            "",
            "a step would be a second writer of the data: run its command in the entrypoint of the image",
        );
    }
    apply_step(container, step);
    let mode = Mode { replicated_job: Some(ReplicatedJob::default()), ..Mode::default() };
    ServiceSpec { name, labels, task_template: task, mode, ..ServiceSpec::default() }
}

fn apply_step(container: &mut ContainerSpec, step: StackValue<'_>) {
    container.args = container::command(step, "command");
    container.health_check = Some(HealthCheck { test: vec!["NONE".into()], ..HealthCheck::default() });
    container.hostname.clear();
    container.privileged = step.flag("privileged").unwrap_or(container.privileged);
    for (key, setting) in [("user", &mut container.user), ("working_dir", &mut container.dir)] {
        if step.get(key).is_some() {
            *setting = step.text(key);
        }
    }
    for variable in container::variables(step).into_iter().chain(step.texts("environment")) {
        container.env.retain(|other| other.split('=').next() != variable.split('=').next());
        container.env.push(variable);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::stack::convert::tests::convert::web;

    #[test]
    fn steps_are_jobs_between_the_dependencies_and_the_service() {
        let keys = "depends_on: [db]\nports: ['80:80']\nenvironment: {A: a, B: b}\ndeploy: {labels: {traefik.enable: x}}
pre_start: [{command: migrate up, environment: [B=c]}, {image: busybox, user: root}]";
        let request = web(keys).request();
        let [web, first, second] = [0, 1, 2].map(|index| &request["Services"][index]["Spec"]);
        let after = [first, second, web].map(|spec| spec["Labels"]["swarm.after"].as_str().unwrap());
        assert_eq!(after, ["db:started", "web-pre-start-1:completed", "web-pre-start-2:completed"]);
        let [migrate, other] = [first, second].map(|spec| &spec["TaskTemplate"]["ContainerSpec"]);
        assert_eq!((&migrate["Args"], &migrate["Env"]), (&json!(["migrate", "up"]), &json!(["A=a", "B=c"])));
        assert_eq!((&other["Image"], &other["User"]), (&json!("busybox:latest"), &json!("root")));
        assert!(first["EndpointSpec"].is_null() && first["Labels"]["traefik.enable"].is_null(), "{first}");
    }
}
