//! How connections reach the tasks of a service: `--endpoint-mode` and `--exclude-failing`.

use model::engine_api::service::ServiceSpec;
use model::policy::connections::EXCLUDE_FAILING_LABEL;

use crate::parse::number::boolean;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Network")]
pub struct EndpointFlags {
    /// Endpoint mode (vip or dnsrr) [default: vip]
    #[arg(long, value_name = "MODE", value_parser = ["vip", "dnsrr"], ignore_case = true)]
    pub endpoint_mode: Option<String>,

    /// Send less traffic to tasks that fail much more often than the others [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    pub exclude_failing: Option<bool>,
}

impl EndpointFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        if let Some(excludes) = self.exclude_failing {
            spec.labels.insert(EXCLUDE_FAILING_LABEL.into(), excludes.to_string());
        }
        if let Some(mode) = &self.endpoint_mode {
            spec.endpoint_spec.get_or_insert_default().mode = mode.to_lowercase();
        }
    }
}
