//! Limits the logs of containers, unless their service or the engine has its own setting.
//!
//! The engine does not report its default log options, but adds them to each container. This module therefore creates one
//! container that never runs, and repeats this after each restart of the engine.

use bollard::models::{ContainerCreateBody, HostConfig, HostConfigLogConfig};
use bollard::query_parameters::{CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder};
use model::limits::ENGINE_STEP_TIME_MAX;
use tokio::sync::{Mutex, watch};
use tracing::warn;

use super::containers::TaskContainers;
use super::engine::{EngineCallError, EngineCallKind};

/// The only log driver that stores logs on the node without a limit. It is the default of Docker.
const UNLIMITED_DRIVER: &str = "json-file";
/// Default rotation of container logs, with the same limits as for the logs of process tasks.
const DEFAULT_OPTIONS: [(&str, &str); 2] = [("max-size", "10m"), ("max-file", "3")];

pub struct LogRotation {
    containers: TaskContainers,
    engine: Mutex<EngineLogs>,
}

struct EngineLogs {
    /// `None` until the engine was checked.
    is_unlimited: Option<bool>,
    reconnected: watch::Receiver<()>,
}

impl LogRotation {
    pub fn new(containers: TaskContainers) -> Self {
        let engine = EngineLogs { is_unlimited: None, reconnected: containers.known.reconnected() };
        Self { containers, engine: Mutex::new(engine) }
    }

    /// Adds the default limits to a new container of `image`, if its log would have none.
    pub async fn limit(&self, container: &mut ContainerCreateBody, image: &str) {
        let log = &mut container.host_config.get_or_insert_default().log_config;
        if log.as_ref().is_none_or(is_unlimited) && self.engine_is_unlimited(image).await {
            let log = log.get_or_insert_default();
            log.typ = Some(UNLIMITED_DRIVER.into());
            for (name, value) in DEFAULT_OPTIONS {
                log.config.get_or_insert_default().entry(name.into()).or_insert(value.into());
            }
        }
    }

    async fn engine_is_unlimited(&self, image: &str) -> bool {
        let mut engine = self.engine.lock().await;
        if engine.is_unlimited.is_none() || engine.reconnected.has_changed().unwrap_or_default() {
            engine.reconnected.mark_unchanged();
            let checked = self.check_engine(image).await;
            engine.is_unlimited = checked
                .inspect_err(|error| warn!(%error, "could not read the log settings of the engine"))
                .ok();
        }
        engine.is_unlimited == Some(true)
    }

    async fn check_engine(&self, image: &str) -> Result<bool, EngineCallError> {
        let name = format!("swarm-log-check-{}", self.containers.known.node);
        let body = ContainerCreateBody {
            image: Some(image.into()),
            entrypoint: Some(vec!["none".into()]),
            host_config: Some(HostConfig { network_mode: Some("none".into()), ..HostConfig::default() }),
            ..ContainerCreateBody::default()
        };
        let check = async |client: bollard::Docker| {
            if client.info().await?.logging_driver.as_deref() != Some(UNLIMITED_DRIVER) {
                return Ok(false);
            }
            let removal = || Some(RemoveContainerOptionsBuilder::default().force(true).v(true).build());
            let _ = client.remove_container(&name, removal()).await; // only exists after an interrupted check
            client
                .create_container(Some(CreateContainerOptionsBuilder::default().name(&name).build()), body)
                .await?;
            let found = client.inspect_container(&name, None).await;
            client.remove_container(&name, removal()).await?;
            Ok(found?.host_config.and_then(|host| host.log_config).is_some_and(|log| is_unlimited(&log)))
        };
        self.containers.engine.call(EngineCallKind::Create, ENGINE_STEP_TIME_MAX, check).await
    }
}

fn is_unlimited(log: &HostConfigLogConfig) -> bool {
    log.typ.as_deref().is_none_or(|driver| driver == UNLIMITED_DRIVER)
        && !log.config.as_ref().is_some_and(|options| options.contains_key("max-size"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_driver_or_a_size_is_an_own_setting() {
        #[rustfmt::skip]
        let cases = [ // driver, option, is unlimited
            (None,              "tag",      true),
            (Some("json-file"), "max-file", true),
            (Some("json-file"), "max-size", false),
            (None,              "max-size", false),
            (Some("journald"),  "tag",      false),
        ];
        for (driver, option, expected) in cases {
            let config = Some([(option.into(), "1".into())].into());
            let log = HostConfigLogConfig { typ: driver.map(Into::into), config };
            assert_eq!(is_unlimited(&log), expected, "{log:?}");
        }
    }
}
