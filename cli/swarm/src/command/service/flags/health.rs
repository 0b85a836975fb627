//! Options for health checks, readiness checks and the pre-stop command. An unhealthy task is stopped and replaced. A
//! task that is not ready keeps running, but receives no connections.

use model::engine_api::container::{ContainerSpec, HealthCheck, HttpProbe, ReadyCheck, TcpProbe};
use model::engine_api::service::ServiceSpec;
use model::policy::health::{HEALTH_HTTP_LABEL, HEALTH_TCP_LABEL};

use super::set;
use crate::parse::duration::Nanoseconds;
use crate::parse::number::boolean;
use crate::parse::ready;
use crate::parse::shell_words::ShellWords;
use crate::service_spec::{self, setting_error};

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Health and readiness")]
pub struct HealthFlags {
    /// Command to run to check health
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true, group = "health")]
    pub health_cmd: Option<String>,

    /// HTTP endpoint to check health, without a command in the task (healthy if the status is below 400)
    #[arg(long, value_name = "PORT/PATH", value_parser = ready::http, group = "health")]
    pub health_http: Option<ready::HttpCheck>,

    /// TCP port to check health, without a command in the task
    #[arg(long, value_name = "PORT", value_parser = ready::port, group = "health")]
    pub health_tcp: Option<u16>,

    /// Time between running the check (ms|s|m|h) [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub health_interval: Option<Nanoseconds>,

    /// Maximum time to allow one check to run (ms|s|m|h) [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub health_timeout: Option<Nanoseconds>,

    /// Consecutive failures needed to report unhealthy [default: 3]
    #[arg(long, value_name = "N")]
    pub health_retries: Option<u32>,

    /// Start period for the container to initialize before counting retries towards unstable (ms|s|m|h) [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub health_start_period: Option<Nanoseconds>,

    /// Time between running the check during the start period (ms|s|m|h) [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub health_start_interval: Option<Nanoseconds>,

    /// Disable any container-specified HEALTHCHECK
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub no_healthcheck: Option<bool>,

    /// Command to run in the task to check whether it accepts connections (without a shell)
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true, group = "ready")]
    pub ready_cmd: Option<ShellWords>,

    /// HTTP endpoint to check whether the task accepts connections (ready if the status is below 400)
    #[arg(long, value_name = "PORT/PATH", value_parser = ready::http, group = "ready")]
    pub ready_http: Option<ready::HttpCheck>,

    /// TCP port to check whether the task accepts connections
    #[arg(long, value_name = "PORT", value_parser = ready::port, group = "ready")]
    pub ready_tcp: Option<u16>,

    /// Time between running the readiness check (ms|s|m|h) [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub ready_interval: Option<Nanoseconds>,

    /// Maximum time to allow one readiness check to run (ms|s|m|h) [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = non_negative_duration)]
    pub ready_timeout: Option<Nanoseconds>,

    /// Command to run in the task before the stop signal is sent (without a shell)
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub pre_stop: Option<ShellWords>,
}

/// Parses a duration. Negative durations are an error.
pub fn non_negative_duration(text: &str) -> anyhow::Result<Nanoseconds> {
    let duration: Nanoseconds = text.parse()?;
    anyhow::ensure!(duration.0 >= 0, "duration cannot be negative");
    Ok(duration)
}

impl HealthFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) -> anyhow::Result<()> {
        self.apply_health_labels(spec);
        let container = service_spec::container(spec);
        self.apply_health(container)?;
        self.apply_ready(container)?;
        set(&mut container.pre_stop, self.pre_stop.clone().map(|ShellWords(words)| words));
        Ok(())
    }

    /// Each kind of health check replaces the others.
    fn apply_health_labels(&self, spec: &mut ServiceSpec) {
        let http =
            self.health_http.as_ref().map(|http| (HEALTH_HTTP_LABEL, format!("{}{}", http.port, http.path)));
        let label = http.or(self.health_tcp.map(|port| (HEALTH_TCP_LABEL, port.to_string())));
        if label.is_some() || self.health_cmd.is_some() || self.no_healthcheck == Some(true) {
            spec.labels.retain(|name, _| name != HEALTH_HTTP_LABEL && name != HEALTH_TCP_LABEL);
            spec.labels.extend(label.map(|(name, value)| (name.into(), value)));
        }
    }

    fn apply_health(&self, container: &mut ContainerSpec) -> anyhow::Result<()> {
        let times =
            [self.health_interval, self.health_timeout, self.health_start_period, self.health_start_interval];
        let any =
            self.health_cmd.is_some() || self.health_retries.is_some() || times.iter().any(Option::is_some);
        if self.no_healthcheck == Some(true) {
            if any || self.health_http.is_some() || self.health_tcp.is_some() {
                return Err(setting_error("--no-healthcheck conflicts with --health-* options"));
            }
            container.health_check =
                Some(HealthCheck { test: vec!["NONE".into()], ..HealthCheck::default() });
            return Ok(());
        }
        if !any {
            return Ok(());
        }
        let check = container.health_check.get_or_insert_default();
        if check.test.first().is_some_and(|kind| kind == "NONE") {
            check.test.clear();
        }
        let [interval, timeout, start_period, start_interval] = times.map(|time| time.map(|time| time.0));
        set(&mut check.interval, interval);
        set(&mut check.timeout, timeout);
        set(&mut check.start_period, start_period);
        set(&mut check.start_interval, start_interval);
        set(&mut check.retries, self.health_retries.map(i64::from));
        match self.health_cmd.as_deref() {
            None => {}
            Some("") => check.test.clear(),
            Some(command) => check.test = vec!["CMD-SHELL".into(), command.into()],
        }
        Ok(())
    }

    fn apply_ready(&self, container: &mut ContainerSpec) -> anyhow::Result<()> {
        let unset = ReadyCheck::default();
        let probe = match (&self.ready_cmd, &self.ready_http, self.ready_tcp) {
            (Some(ShellWords(words)), ..) if words.is_empty() => {
                container.ready_check = None;
                return Ok(());
            }
            (Some(ShellWords(words)), ..) => Some(ReadyCheck { test: words.clone(), ..unset }),
            (None, Some(http), _) => {
                let probe = HttpProbe { port: http.port.into(), path: http.path.clone() };
                Some(ReadyCheck { http: Some(probe), ..unset })
            }
            (None, None, Some(port)) => {
                Some(ReadyCheck { tcp: Some(TcpProbe { port: port.into() }), ..unset })
            }
            (None, None, None) => None,
        };
        if let Some(probe) = probe {
            let old = container.ready_check.take().unwrap_or_default();
            container.ready_check =
                Some(ReadyCheck { interval: old.interval, timeout: old.timeout, ..probe });
        }
        if self.ready_interval.or(self.ready_timeout).is_none() {
            return Ok(());
        }
        let Some(check) = &mut container.ready_check else {
            return Err(setting_error(
                "--ready-interval and --ready-timeout need one of --ready-cmd, --ready-http and --ready-tcp",
            ));
        };
        set(&mut check.interval, self.ready_interval.map(|time| time.0));
        set(&mut check.timeout, self.ready_timeout.map(|time| time.0));
        Ok(())
    }
}
