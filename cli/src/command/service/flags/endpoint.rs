//! Endpoint mode of a service: `--endpoint-mode`.

use model::engine_api::service::ServiceSpec;

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Network")]
pub struct EndpointFlags {
    /// Endpoint mode (vip or dnsrr) [default: vip]
    #[arg(long, value_name = "MODE", value_parser = ["vip", "dnsrr"], ignore_case = true)]
    pub endpoint_mode: Option<String>,
}

impl EndpointFlags {
    pub fn apply(&self, spec: &mut ServiceSpec) {
        if let Some(mode) = &self.endpoint_mode {
            spec.endpoint_spec.get_or_insert_default().mode = mode.to_lowercase();
        }
    }
}
