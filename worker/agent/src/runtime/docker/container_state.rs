//! Converts the engine's description of a container to the state of its task.
//!
//! Pure.

use std::net::{IpAddr, Ipv4Addr};

use bollard::models::{
    ContainerInspectResponse, ContainerState, ContainerStateStatusEnum, HealthStatusEnum, PortBinding,
};
use model::object::ports::{PortConfig, PublishMode};
use model::object::task::ContainerStatus;
use model::object::task_error::{TaskCause, TaskError};
use model::time::Timestamp;
use traffic::task_port::TaskAddresses;

use crate::runtime::{ObservedTask, RunError, TaskExit, TaskHealth};

/// Length to which the output of a failed health check is cut in the status of its task.
const ENGINE_REASON_BYTES_MAX: usize = 512;
/// Number of consecutive failed checks after which the engine reports a container as unhealthy, unless it is configured.
const HEALTH_RETRIES_DEFAULT: i64 = 3;

/// Stage in the life of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerStage {
    Created,
    Running,
    Ended,
}

pub fn stage(found: &ContainerInspectResponse) -> Result<ContainerStage, RunError> {
    use ContainerStateStatusEnum as Status;
    match found.state.as_ref().and_then(|state| state.status) {
        Some(Status::CREATED) => Ok(ContainerStage::Created),
        // Another program may have paused or restarted the container. It still belongs to the task and uses its
        // resources.
        Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => {
            Ok(ContainerStage::Running)
        }
        Some(Status::EXITED | Status::STOPPED | Status::DEAD | Status::REMOVING) => Ok(ContainerStage::Ended),
        Some(Status::EMPTY) | None => {
            Err(RunError::Temporary("the Docker Engine of this node sent no state for a container".into()))
        }
    }
}

pub fn observed_task(found: &ContainerInspectResponse) -> Result<ObservedTask, RunError> {
    let state = found.state.clone().unwrap_or_default();
    let id = found.id.clone().unwrap_or_default();
    Ok(match stage(found)? {
        ContainerStage::Created => ObservedTask::Prepared,
        ContainerStage::Running => ObservedTask::Running {
            container: ContainerStatus { id, pid: state.pid.unwrap_or_default(), exit_code: None },
            ports: ports(found),
            health: health(found, &state),
        },
        ContainerStage::Ended => {
            let code = state.exit_code.unwrap_or_default();
            let container = ContainerStatus { id, pid: 0, exit_code: Some(code) };
            ObservedTask::Ended(TaskExit { container, code, reason: reason(&state) })
        }
    })
}

/// Returns the time of the last start, or `None` if the container has never run.
pub fn started_at(found: &ContainerInspectResponse) -> Option<Timestamp> {
    parse_time(found.state.as_ref()?.started_at.as_ref()?)
}

/// Returns the time of the last exit. For a running container, this is the end of its previous run.
pub fn finished_at(found: &ContainerInspectResponse) -> Option<Timestamp> {
    parse_time(found.state.as_ref()?.finished_at.as_ref()?)
}

fn parse_time(text: &str) -> Option<Timestamp> {
    Timestamp::from_rfc3339(text).filter(|time| *time > Timestamp::default())
}

/// Returns the container's IP address in `network`, a network of the Docker Engine. Returns `None` if the container is
/// not running or has no address in this network.
pub fn address_in(found: &ContainerInspectResponse, network: &str) -> Result<Option<IpAddr>, RunError> {
    if stage(found)? != ContainerStage::Running {
        return Ok(None);
    }
    let networks = found.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let address = networks.and_then(|networks| networks.get(network)?.ip_address.as_ref());
    Ok(address.and_then(|text| text.parse().ok()))
}

/// Returns the addresses at which the container's ports can be reached from this node.
pub fn addresses(found: &ContainerInspectResponse) -> Result<TaskAddresses, RunError> {
    if stage(found)? != ContainerStage::Running {
        return Ok(TaskAddresses::default());
    }
    let mode = found.host_config.as_ref().and_then(|host| host.network_mode.as_deref());
    if mode == Some("host") {
        // The container uses the network of the host. Without its process ID, its sockets cannot be distinguished from
        // those of other programs, so no address is returned.
        let pid =
            found.state.as_ref().and_then(|state| i32::try_from(state.pid?).ok()).filter(|pid| *pid > 0);
        let addresses = pid.map(|_| Ipv4Addr::LOCALHOST.into()).into_iter().collect();
        return Ok(TaskAddresses {
            addresses,
            host_process: pid,
            exposed_port: exposed_port(found),
            ..Default::default()
        });
    }
    let networks = found.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
    let mut networks: Vec<_> = networks.into_iter().flatten().collect();
    networks.sort_by_key(|(name, _)| name.as_str());
    let addresses =
        networks.iter().flat_map(|(_, network)| [&network.ip_address, &network.global_ipv6_address]);
    let addresses = addresses.flatten().filter_map(|text| text.parse().ok()).collect();
    Ok(TaskAddresses { addresses, exposed_port: exposed_port(found), ..Default::default() })
}

fn exposed_port(found: &ContainerInspectResponse) -> Option<u16> {
    let exposed = found.config.as_ref()?.exposed_ports.as_ref()?;
    let mut ports = exposed.iter().filter_map(|port| port.strip_suffix("/tcp")?.parse().ok());
    ports.next().filter(|_| ports.next().is_none())
}

fn reason(state: &ContainerState) -> TaskError {
    if state.oom_killed == Some(true) {
        return TaskError::new(TaskCause::OutOfMemory, "out of memory");
    }
    state.error.as_deref().unwrap_or_default().trim().into()
}

fn health(found: &ContainerInspectResponse, state: &ContainerState) -> TaskHealth {
    let Some(health) = &state.health else { return TaskHealth::Unchecked };
    let retries = found.config.as_ref().and_then(|config| config.healthcheck.as_ref()?.retries);
    let retries = retries.filter(|retries| *retries > 0).unwrap_or(HEALTH_RETRIES_DEFAULT);
    match health.status {
        // The engine reports a container as unhealthy from a pause until the next successful check.
        Some(HealthStatusEnum::UNHEALTHY) if health.failing_streak.is_some_and(|failed| failed < retries) => {
            if health.log.iter().flatten().any(|check| check.exit_code == Some(0)) {
                TaskHealth::Healthy
            } else {
                TaskHealth::Starting
            }
        }
        Some(HealthStatusEnum::STARTING) => TaskHealth::Starting,
        Some(HealthStatusEnum::HEALTHY) => TaskHealth::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => {
            let last = health.log.iter().flatten().next_back();
            let output = last.and_then(|check| check.output.as_deref()).unwrap_or_default().trim();
            let code = last.and_then(|check| check.exit_code).unwrap_or_default();
            let reason = if output.is_empty() {
                format!("health check failed with exit code {code}")
            } else {
                start_of(output, ENGINE_REASON_BYTES_MAX).into()
            };
            TaskHealth::Unhealthy { reason }
        }
        Some(HealthStatusEnum::EMPTY | HealthStatusEnum::NONE) | None => TaskHealth::Unchecked,
    }
}

/// Returns the first `bytes_max` bytes of a text, or less to avoid splitting a character.
fn start_of(text: &str, bytes_max: usize) -> &str {
    let end = (0..=bytes_max.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or_default()]
}

/// Returns the published ports of a container with their assigned numbers, without duplicates. For a dynamic port,
/// engines can assign different numbers for IPv4 and IPv6. In this case, only the one for IPv4 is returned.
fn ports(found: &ContainerInspectResponse) -> Vec<PortConfig> {
    let published = found.network_settings.as_ref().and_then(|settings| settings.ports.as_ref());
    let mut ports: Vec<PortConfig> = published
        .into_iter()
        .flatten()
        .flat_map(|(name, bindings)| {
            let is_v6 = |binding: &&PortBinding| binding.host_ip.as_ref().is_some_and(|ip| ip.contains(':'));
            let (v6, v4): (Vec<_>, Vec<_>) = bindings.iter().flatten().partition(is_v6);
            let bindings = if v4.is_empty() { v6 } else { v4 };
            let numbers = bindings.into_iter().filter_map(|binding| binding.host_port.as_ref()?.parse().ok());
            numbers.filter_map(|published: u16| {
                let (target, protocol) = name.split_once('/')?;
                Some(PortConfig {
                    name: String::new(),
                    protocol: protocol.parse().ok()?,
                    target: target.parse().ok()?,
                    published,
                    mode: PublishMode::Host,
                })
            })
        })
        .collect();
    ports.sort();
    ports.dedup();
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(json: serde_json::Value) -> ContainerInspectResponse {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn ended_container_reports_exit_code_and_reason() {
        #[rustfmt::skip]
        let cases = [ // columns: state in the engine, expected exit code, expected reason
            (r#"{"Status":"exited","ExitCode":0,"Error":""}"#, 0, ""),
            (r#"{"Status":"exited","ExitCode":137,"OOMKilled":true}"#, 137, "out of memory"),
            (r#"{"Status":"exited","ExitCode":127,"Error":"exec: nope: not found\n"}"#, 127, "exec: nope: not found"),
            (r#"{"Status":"dead","ExitCode":255}"#, 255, ""),
            (r#"{"Status":"removing","ExitCode":1}"#, 1, ""),
        ];
        for (state, code, reason) in cases {
            let state: serde_json::Value = serde_json::from_str(state).unwrap();
            let Ok(ObservedTask::Ended(exit)) =
                observed_task(&found(serde_json::json!({"Id": "c1", "State": state})))
            else {
                panic!("expected an ended task: {state}");
            };
            assert_eq!((exit.code, &*exit.reason), (code, reason), "{state}");
            assert_eq!(exit.container, ContainerStatus { id: "c1".into(), pid: 0, exit_code: Some(code) });
        }
    }

    #[test]
    fn health_is_taken_from_last_check() {
        let unhealthy = |reason: &str| TaskHealth::Unhealthy { reason: reason.into() };
        #[rustfmt::skip]
        let cases = [ // columns: health in the engine, expected health
            ("null", TaskHealth::Unchecked),
            (r#"{"Status":"none"}"#, TaskHealth::Unchecked),
            (r#"{"Status":"starting"}"#, TaskHealth::Starting),
            (r#"{"Status":"healthy","Log":[{"ExitCode":0}]}"#, TaskHealth::Healthy),
            (r#"{"Status":"unhealthy","Log":[{"ExitCode":1,"Output":"old"},{"ExitCode":7,"Output":"no answer\n"}]}"#, unhealthy("no answer")),
            (r#"{"Status":"unhealthy","Log":[{"ExitCode":7}]}"#, unhealthy("health check failed with exit code 7")),
            (r#"{"Status":"unhealthy","FailingStreak":3,"Log":[{"Output":"down"}]}"#, unhealthy("down")),
            (r#"{"Status":"unhealthy","FailingStreak":0,"Log":[{"ExitCode":0}]}"#, TaskHealth::Healthy), // was paused
            (r#"{"Status":"unhealthy","FailingStreak":0}"#, TaskHealth::Starting),
        ];
        for (json, wanted) in cases {
            let health: serde_json::Value = serde_json::from_str(json).unwrap();
            let state = serde_json::json!({"Status": "running", "Pid": 42, "Health": health});
            let Ok(ObservedTask::Running { container, health, .. }) =
                observed_task(&found(serde_json::json!({"State": state})))
            else {
                panic!("expected a running task: {json}");
            };
            assert_eq!((container.pid, health), (42, wanted), "{json}");
        }
    }

    #[test]
    fn ports_and_addresses_are_read() {
        let port = |protocol: &str, target, published| PortConfig {
            protocol: protocol.parse().unwrap(),
            target,
            published,
            mode: PublishMode::Host,
            ..PortConfig::default()
        };
        let running = found(serde_json::json!({
            "State": {"Status": "running"},
            "NetworkSettings": {
                "Ports": {
                    "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "::", "HostPort": "8081"}],
                    "53/udp": [{"HostIp": "0.0.0.0", "HostPort": "49153"}],
                    "443/tcp": null, "odd": [{"HostPort": "1"}], "1/tcp": [{"HostPort": "many"}],
                },
                "Networks": {"bridge": {"IPAddress": "172.17.0.2"}},
            },
        }));
        let Ok(ObservedTask::Running { ports, .. }) = observed_task(&running) else {
            panic!("expected a running task")
        };
        assert_eq!(ports, [port("tcp", 80, 8080), port("udp", 53, 49153)]);
        let address: IpAddr = "172.17.0.2".parse().unwrap();
        assert_eq!(
            addresses(&running),
            Ok(TaskAddresses { addresses: vec![address], host_process: None, ..Default::default() })
        );
        assert_eq!(address_in(&running, "bridge"), Ok(Some(address)));
        assert_eq!(address_in(&running, "other"), Ok(None));

        let on_host = found(serde_json::json!({
            "State": {"Status": "running", "Pid": 812}, "HostConfig": {"NetworkMode": "host"},
            "NetworkSettings": {"Networks": {"host": {"IPAddress": ""}}},
        }));
        let shared = TaskAddresses {
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            host_process: Some(812),
            ..Default::default()
        };
        assert_eq!(addresses(&on_host), Ok(shared));
        assert_eq!(address_in(&on_host, "host"), Ok(None));
        let alone = found(serde_json::json!({
            "State": {"Status": "running"}, "NetworkSettings": {"Networks": {"none": {"IPAddress": ""}}},
        }));
        assert_eq!(addresses(&alone), Ok(TaskAddresses::default()));
    }

    #[test]
    fn a_reason_is_cut_between_characters() {
        assert_eq!(start_of("aé", 2), "a");
        assert_eq!(start_of("aé", 3), "aé");
        assert_eq!(start_of("", 3), "");
    }
}
