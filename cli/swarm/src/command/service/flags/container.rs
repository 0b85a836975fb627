//! Container options of a service: command, user, capabilities, stop signal and logging.

use model::engine_api::container::{CredentialSpec, Driver};
use model::engine_api::service::ServiceSpec;

use super::set;
use crate::parse::duration::Nanoseconds;
use crate::parse::number::boolean;
use crate::parse::service_value::option;
use crate::parse::shell_words::ShellWords;
use crate::service_spec;
use crate::service_spec::capabilities::update_capabilities;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Container")]
pub struct ContainerFlags {
    /// Overwrite the default ENTRYPOINT of the image
    #[arg(long, value_name = "COMMAND", allow_hyphen_values = true)]
    pub entrypoint: Option<ShellWords>,

    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,

    /// Username or UID (format: USER[:GROUP])
    #[arg(short, long)]
    pub user: Option<String>,

    /// Container hostname (can contain templates such as {{.Node.Hostname}})
    #[arg(long)]
    pub hostname: Option<String>,

    /// Use an init inside each service container to forward signals and reap processes [default: setting of the engine]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub init: Option<bool>,

    /// Allocate a pseudo-TTY
    #[arg(short, long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub tty: Option<bool>,

    /// Mount the container's root filesystem as read only
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub read_only: Option<bool>,

    /// Time to wait before force killing a task (ns|us|ms|s|m|h) [default: 10s]
    #[arg(long, value_name = "DURATION")]
    pub stop_grace_period: Option<Nanoseconds>,

    /// Signal to stop the container [default: signal of the image, or SIGTERM]
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,

    /// Add Linux capabilities (can be repeated, ALL: all capabilities)
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_add: Vec<String>,

    /// Drop Linux capabilities (can be repeated, ALL: all capabilities)
    #[arg(long, value_name = "CAPABILITY")]
    pub cap_drop: Vec<String>,

    /// Logging driver for service [default: setting of the engine]
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,

    /// Logging driver options (can be repeated)
    #[arg(long = "log-opt", value_name = "KEY=VALUE", value_parser = option, requires = "log_driver")]
    pub log_options: Vec<(String, String)>,

    /// Service container isolation mode (Windows only)
    #[arg(long, value_name = "KIND", hide_short_help = true)]
    pub isolation: Option<String>,

    /// Credential spec for managed service account (Windows only): config://, file:// or registry://
    #[arg(long, value_name = "SPEC", hide_short_help = true, value_parser = CredentialSpecArg::parse)]
    pub credential_spec: Option<CredentialSpecArg>,
}

/// Value of `--credential-spec`: the member of the spec's `CredentialSpec` to set, and the value of this member. `None`
/// removes the credential spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialSpecArg(pub Option<(&'static str, String)>);

impl CredentialSpecArg {
    fn parse(text: &str) -> anyhow::Result<Self> {
        crate::parse::service_value::credential_spec(text).map(Self).map_err(anyhow::Error::msg)
    }

    fn to_spec(&self) -> Option<CredentialSpec> {
        let (member, value) = self.0.clone()?;
        let mut spec = CredentialSpec::default();
        match member {
            "Config" => spec.config = value,
            "File" => spec.file = value,
            _ => spec.registry = value,
        }
        Some(spec)
    }
}

impl ContainerFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        let container = service_spec::container(spec);
        set(&mut container.command, self.entrypoint.clone().map(|ShellWords(words)| words));
        set(&mut container.dir, self.workdir.clone());
        set(&mut container.user, self.user.clone());
        set(&mut container.hostname, self.hostname.clone());
        set(&mut container.stop_signal, self.stop_signal.clone());
        set(&mut container.isolation, self.isolation.clone());
        container.tty = self.tty.or(container.tty);
        container.read_only = self.read_only.or(container.read_only);
        container.init = self.init.or(container.init);
        container.stop_grace_period =
            self.stop_grace_period.map(|period| period.0).or(container.stop_grace_period);
        if let Some(credential_spec) = &self.credential_spec {
            container.privileges.get_or_insert_default().credential_spec = credential_spec.to_spec();
        }
        update_capabilities(container, &self.cap_add, &self.cap_drop);
        // A new driver replaces all previous options, because they depend on the driver.
        if let Some(driver) = self.log_driver.clone().filter(|driver| !driver.is_empty()) {
            let options = self.log_options.iter().cloned().collect();
            spec.task_template.log_driver = Some(Driver { name: driver, options });
        }
    }
}
