//! Restart policy, update settings and rollback settings of a service.

use clap::ArgMatches;
use model::engine_api::service::{ServiceSpec, UpdateConfig};

use super::set;
use crate::parse::duration::Nanoseconds;
use crate::parse::number::ratio;
use crate::service_spec::new_update_config;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Restarts")]
pub struct RestartFlags {
    /// Restart when condition is met [default: any]
    #[arg(long, value_name = "WHEN", value_parser = ["none", "on-failure", "any"])]
    pub restart_condition: Option<String>,

    /// Delay between restart attempts (ns|us|ms|s|m|h) [default: 5s]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub restart_delay: Option<Nanoseconds>,

    /// Maximum delay between restart attempts, which grows after repeated failures (ns|us|ms|s|m|h) [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub restart_max_delay: Option<Nanoseconds>,

    /// Maximum number of restarts before giving up (0: unlimited)
    #[arg(long, value_name = "N")]
    pub restart_max_attempts: Option<u64>,

    /// Window used to evaluate the restart policy (ns|us|ms|s|m|h, 0: unlimited)
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub restart_window: Option<Nanoseconds>,
}

impl RestartFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        if *self == Self::default() {
            return;
        }
        let policy = spec.task_template.restart_policy.get_or_insert_default();
        set(&mut policy.condition, self.restart_condition.clone());
        policy.delay = self.restart_delay.map(|time| time.0).or(policy.delay);
        policy.max_delay = self.restart_max_delay.map(|time| time.0).or(policy.max_delay);
        policy.window = self.restart_window.map(|time| time.0).or(policy.window);
        policy.max_attempts = self.restart_max_attempts.or(policy.max_attempts);
    }
}

/// Options for updates and rollbacks of a service, without their prefix `--update-` or `--rollback-`.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct RollFlags {
    /// Maximum number of tasks replaced simultaneously (0 to replace all at once) [default: 1]
    #[arg(long, id = "parallelism", value_name = "N")]
    pub parallelism: Option<u64>,

    /// Delay between the replacement of tasks (ns|us|ms|s|m|h) [default: 0s]
    #[arg(long, id = "delay", value_name = "DURATION", allow_hyphen_values = true)]
    pub delay: Option<Nanoseconds>,

    /// Duration after each task replacement to monitor for failure (ns|us|ms|s|m|h) [default: 5s]
    #[arg(long, id = "monitor", value_name = "DURATION", allow_hyphen_values = true)]
    pub monitor: Option<Nanoseconds>,

    /// Action on failure [default: pause]
    #[arg(long, id = "failure-action", value_name = "ACTION", value_parser = ["pause", "continue", "rollback"])]
    pub failure_action: Option<String>,

    /// Failure rate to tolerate, from 0 to 1 [default: 0]
    #[arg(long, id = "max-failure-ratio", value_name = "RATIO", value_parser = ratio, allow_hyphen_values = true)]
    pub max_failure_ratio: Option<f64>,

    /// Order in which the old task stops and the new task starts [default: depends on the service]
    #[arg(long, id = "order", value_name = "ORDER", value_parser = ["start-first", "stop-first"])]
    pub order: Option<String>,

    /// Maximum time without a successful replacement before failure (ns|us|ms|s|m|h, 0: unlimited)
    #[arg(long, id = "progress-deadline", value_name = "DURATION")]
    pub progress_deadline: Option<Nanoseconds>,

    /// Minimum time that a new task must be healthy and ready (ns|us|ms|s|m|h) [default: 0s]
    #[arg(long, id = "min-healthy", value_name = "DURATION")]
    pub min_healthy: Option<Nanoseconds>,
}

const ROLL_FLAGS: [&str; 8] = [
    "parallelism",
    "delay",
    "monitor",
    "failure-action",
    "max-failure-ratio",
    "order",
    "progress-deadline",
    "min-healthy",
];

impl RollFlags {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Writes the options into `config`, the update or rollback settings of a spec. If no option was given, `config`
    /// stays unchanged. If `config` is `None`, the settings without an option get Docker's defaults.
    pub fn apply(&self, config: &mut Option<UpdateConfig>) {
        if self.is_empty() {
            return;
        }
        let config = config.get_or_insert_with(new_update_config);
        set(&mut config.parallelism, self.parallelism);
        set(&mut config.delay, self.delay.map(|time| time.0));
        set(&mut config.failure_action, self.failure_action.clone());
        set(&mut config.max_failure_ratio, self.max_failure_ratio);
        set(&mut config.order, self.order.clone());
        config.monitor = self.monitor.map(|time| time.0).or(config.monitor);
        config.progress_deadline = self.progress_deadline.map(|time| time.0).or(config.progress_deadline);
        config.min_healthy = self.min_healthy.map(|time| time.0).or(config.min_healthy);
    }
}

/// Defines a type with the options of `RollFlags` and a common prefix, for example `--update-delay`.
macro_rules! prefixed {
    ($name:ident, $word:literal, $heading:literal) => {
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $name(pub RollFlags);

        impl clap::Args for $name {
            fn augment_args(command: clap::Command) -> clap::Command {
                // `swarm service update` has each of these options twice, for example `--update-delay` and
                // `--rollback-delay`. The IDs of a command's arguments must be unique, so the IDs get the prefix, too.
                ROLL_FLAGS.iter().fold(command, |command, name| {
                    let flags = RollFlags::augment_args(clap::Command::new("flags"));
                    let flag = flags.get_arguments().find(|flag| flag.get_id() == *name);
                    let flag = flag.expect("`ROLL_FLAGS` only contains options of `RollFlags`").clone();
                    let flag = match ($word, *name) {
                        // `rollback` is not a valid value here, because a failed rollback cannot be rolled back.
                        ("rollback", "failure-action") => flag.value_parser(["pause", "continue"]),
                        _ => flag,
                    };
                    let long = concat!($word, "-").to_owned() + name;
                    command.arg(flag.id(long.clone()).long(long).help_heading($heading))
                })
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                Self::augment_args(command)
            }
        }

        impl clap::FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                Ok(Self(roll_flags($word, matches)))
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                self.0 = roll_flags($word, matches);
                Ok(())
            }
        }
    };
}

prefixed!(UpdateFlags, "update", "Updates");
prefixed!(RollbackFlags, "rollback", "Rollbacks");

fn roll_flags(word: &str, matches: &ArgMatches) -> RollFlags {
    fn get<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, word: &str, name: &str) -> Option<T> {
        matches.get_one::<T>(&format!("{word}-{name}")).cloned()
    }
    RollFlags {
        parallelism: get(matches, word, "parallelism"),
        delay: get(matches, word, "delay"),
        monitor: get(matches, word, "monitor"),
        failure_action: get(matches, word, "failure-action"),
        max_failure_ratio: get(matches, word, "max-failure-ratio"),
        order: get(matches, word, "order"),
        progress_deadline: get(matches, word, "progress-deadline"),
        min_healthy: get(matches, word, "min-healthy"),
    }
}
