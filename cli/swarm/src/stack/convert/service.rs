//! Converts services of a Compose file to specs of the API.

use model::engine_api::container::Driver;
use model::engine_api::node::Platform;
use model::engine_api::service::{Mode, Nothing, Replicated, ReplicatedJob, ServiceSpec};
use model::engine_api::stack::StackService;
use model::engine_api::task::{Placement, Preference, RestartPolicy, Spread, TaskSpec};
use model::object::stack::STACK_IMAGE_LABEL;
use model::policy::http::HTTP_PREFIX;
use model::policy::job::SCHEDULE_LABEL;

use super::value::StackValue;
use super::{
    StackContext, addresses, build, container, dependencies, group, networks, policy, ports, pre_start,
    resources,
};

pub fn services(stack: &StackContext<'_>) -> Vec<StackService> {
    let services = stack.file.section("services").members();
    let awaited = dependencies::awaited_completions(&services);
    let spec = |(key, service): &(&str, StackValue<'_>)| {
        let mut spec = spec(stack, key, *service, awaited.contains(key));
        let steps = pre_start::jobs(stack, key, *service, &mut spec);
        [spec].into_iter().chain(steps).map(|spec| StackService { spec, registry_auth: None })
    };
    services.iter().flat_map(spec).collect()
}

/// Converts one service. `is_awaited` means that another service starts only after this one has completed.
fn spec(stack: &StackContext<'_>, key: &str, service: StackValue<'_>, is_awaited: bool) -> ServiceSpec {
    let deploy = service.section("deploy");
    let name = stack.service_name(key);
    stack.check_name("services", &name, service);
    let mut labels = stack.labels(deploy);
    let image = build::image(stack, key, service);
    labels.insert(STACK_IMAGE_LABEL.to_owned(), image.clone());
    labels.extend(ports::host_ip_labels(service));
    labels.extend(dependencies::label(stack, service));
    if let Some(label) = service.pairs("labels").keys().find(|label| label.starts_with(HTTP_PREFIX)) {
        service
            .warning("labels", format!("the label {label} has no effect here: move it to `deploy.labels`"));
    }

    let restart_policy = policy::restart_policy(service);
    // If other services wait for the completion of this service, Docker Compose runs its container once. This requires
    // a job, because a replicated service would start the container again, and never converge. A service that must
    // always restart, or that has an explicit mode, does not become a job.
    let restarts = restart_policy.as_ref().is_some_and(|policy| policy.condition == "any");
    let is_scheduled = labels.contains_key(SCHEDULE_LABEL);
    let runs_once = (is_scheduled || is_awaited && !restarts) && deploy.get("mode").is_none();
    // A migration that has failed halfway can damage data if it runs again.
    let no_restart = || RestartPolicy { condition: "none".into(), ..RestartPolicy::default() };
    let restart_policy = restart_policy.or_else(|| (runs_once && !is_scheduled).then(no_restart));
    if service.pairs("labels").keys().any(|label| label.starts_with(SCHEDULE_LABEL)) {
        service.error(
            "labels",
            "a schedule has no effect as a label of the containers. Move it to `deploy.labels`",
        );
    }
    let mode_name = if runs_once { "replicated-job".to_owned() } else { deploy.text("mode") };
    let mode = mode(service, &mode_name);
    labels.extend(addresses::label(stack, key, service, &mode));
    labels.extend(group::labels(stack, service, mode_name.ends_with("job")));
    let update = |key: &str| policy::update_config(deploy.section(key)).filter(|_| !runs_once);
    let logging = service.section("logging");
    ServiceSpec {
        name,
        labels,
        task_template: TaskSpec {
            container_spec: Some(container::spec(stack, service, image)),
            resources: Some(resources::resources(service)),
            restart_policy,
            placement: Some(placement(service)),
            networks: networks::attachments(stack, key, service),
            log_driver: logging
                .exists()
                .then(|| Driver { name: logging.text("driver"), options: logging.pairs("options") }),
            ..TaskSpec::default()
        },
        update_config: update("update_config"),
        rollback_config: update("rollback_config"),
        endpoint_spec: Some(ports::endpoint(service)),
        mode,
        ..ServiceSpec::default()
    }
}

fn mode(service: StackValue<'_>, mode: &str) -> Mode {
    let deploy = service.section("deploy");
    let replicas = deploy.integer("replicas").or_else(|| service.integer("scale"));
    let mode = match mode {
        "" | "replicated" => Mode { replicated: Some(Replicated { replicas }), ..Mode::default() },
        "replicated-job" => {
            let job = ReplicatedJob { max_concurrent: replicas, total_completions: replicas };
            Mode { replicated_job: Some(job), ..Mode::default() }
        }
        "global" => Mode { global: Some(Nothing {}), ..Mode::default() },
        "global-job" => Mode { global_job: Some(Nothing {}), ..Mode::default() },
        _ => {
            let modes = "`replicated`, `global`, `replicated-job` or `global-job`";
            deploy.error("mode", format!("unknown mode `{mode}`. Use {modes}"));
            Mode::default()
        }
    };
    if replicas.is_some() && (mode.global.is_some() || mode.global_job.is_some()) {
        let text = "`replicas` has no meaning for a global service. Remove it, or use the mode `replicated`";
        deploy.error("replicas", text);
    }
    mode
}

fn placement(service: StackValue<'_>) -> Placement {
    let placement = service.section("deploy").section("placement");
    let spread = |preference: StackValue<'_>| Preference {
        spread: Some(Spread { spread_descriptor: preference.text("spread") }),
    };
    Placement {
        constraints: placement.texts("constraints"),
        preferences: placement.checked_items("preferences", &["spread"]).map(spread).collect(),
        max_replicas: placement.integer("max_replicas_per_node").unwrap_or_default(),
        platforms: service.parsed("platform", platform).into_iter().collect(),
    }
}

/// Parses `OS/ARCHITECTURE`, optionally with a variant of the architecture.
fn platform(text: &str) -> Result<Platform, &'static str> {
    let (os, architecture) = text.split_once('/').unwrap_or((text, ""));
    let (architecture, variant) = architecture.split_once('/').unwrap_or((architecture, ""));
    let architecture = match (architecture, variant) {
        // For ARM, nodes report the architecture with the kernel's name, such as `armv7l`.
        ("arm", "") => "armv7l".to_owned(),
        ("arm", variant) => format!("arm{variant}l"),
        (architecture, _) => architecture.to_owned(),
    };
    if os.is_empty() {
        Err("write the platform as `linux/amd64`")
    } else {
        Ok(Platform { architecture, os: os.into() })
    }
}
