//! Converts the policies of a service: when a task is restarted, and how updates replace tasks.

use model::engine_api::service::UpdateConfig;
use model::engine_api::task::RestartPolicy;
use model::object::lifecycle::{FailureAction, RestartCondition, UpdateOrder};

use super::value::StackValue;
use crate::parse::number;

/// Returns the policy in `deploy.restart_policy`, or else the one in `restart`. If both are missing, the cluster uses
/// its default for services: it restarts tasks after every exit.
pub fn restart_policy(service: StackValue<'_>) -> Option<RestartPolicy> {
    let policy = service.section("deploy").section("restart_policy");
    if !policy.exists() {
        return service.parsed("restart", short_policy);
    }
    Some(RestartPolicy {
        condition: policy.word::<RestartCondition>("condition"),
        delay: policy.duration("delay"),
        max_attempts: policy.integer("max_attempts"),
        window: policy.duration("window"),
        max_delay: None,
    })
}

/// Parses `no`, `always`, `unless-stopped` or `on-failure[:ATTEMPTS]`. Unlike this function, `docker stack deploy`
/// ignores `no`, and restarts the task.
fn short_policy(text: &str) -> Result<RestartPolicy, &'static str> {
    const EXPECTED: &str = "use `no`, `always`, `unless-stopped` or `on-failure:3`";
    let (name, attempts) = text.split_once(':').map_or((text, None), |(name, count)| (name, Some(count)));
    let condition = match name {
        // Some YAML tools read `no` as a boolean, and write it as `false`.
        "no" | "false" => "none",
        "always" | "unless-stopped" => "any",
        "on-failure" => "on-failure",
        _ => return Err(EXPECTED),
    };
    let attempts = attempts.map(|count| count.parse().map_err(|_| EXPECTED)).transpose()?;
    Ok(RestartPolicy {
        condition: condition.into(),
        max_attempts: attempts.filter(|count| *count > 0),
        ..RestartPolicy::default()
    })
}

/// Converts `update_config` or `rollback_config`.
pub fn update_config(config: StackValue<'_>) -> Option<UpdateConfig> {
    config.exists().then(|| UpdateConfig {
        parallelism: config.integer("parallelism").unwrap_or(1),
        delay: config.duration("delay").unwrap_or_default(),
        failure_action: config.word::<FailureAction>("failure_action"),
        // Like Docker's client, omits a duration of 0, so that the default applies.
        monitor: config.duration("monitor").filter(|monitor| *monitor != 0),
        max_failure_ratio: config.parsed("max_failure_ratio", number::ratio).unwrap_or_default(),
        order: config.word::<UpdateOrder>("order"),
        ..UpdateConfig::default()
    })
}
