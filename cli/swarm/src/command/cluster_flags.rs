//! Cluster settings as command-line options, shared by `swarm init` and `swarm update`.

use model::policy::access::PROMETHEUS_LABEL;
use model::policy::node_age::{MAX_AGE_LABEL, REPLACE_PROGRAM_LABEL};
use model::policy::placement::{PlacementStrategy, STRATEGY_LABEL};
use serde_json::{Value, json};

use crate::parse::duration::Nanoseconds;
use crate::parse::external_ca;
pub use crate::parse::members::{member, member_or_null};

#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Cluster settings")]
pub struct ClusterFlags {
    /// TCP port on which all managers accept client certificates, usually 2376. 0 closes the port [default: 0]
    #[arg(long, value_name = "PORT")]
    pub api_port: Option<u16>,

    /// Validity period for node certificates (ns|us|ms|s|m|h) [default: 2160h]
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<Nanoseconds>,

    /// For compatibility with Docker: must be 5s. --liveness controls the detection of failures
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub dispatcher_heartbeat: Option<Nanoseconds>,

    /// Specifications of one or more certificate signing endpoints
    #[arg(long = "external-ca", value_name = "protocol=cfssl,url=URL[,cacert=FILE]", value_parser = external_ca::parse)]
    pub external_cas: Vec<Value>,

    /// Failure detection preset: local (one machine), lan (one site) or wan (several sites) [default: lan]
    #[arg(long, value_enum)]
    pub liveness: Option<Liveness>,

    /// Replace nodes this long after they have joined, such as 30d. An empty value removes the limit
    #[arg(long, value_name = "DURATION")]
    pub node_max_age: Option<String>,

    /// Program on the managers that replaces a node of the maximum age. An empty value removes it
    #[arg(long, value_name = "PATH")]
    pub node_replace_program: Option<String>,

    /// URL of the server for PromQL queries of services, such as http://10.0.0.5:9090. An empty value removes it
    #[arg(long, value_name = "URL", value_parser = parse_server)]
    pub prometheus: Option<String>,

    /// Number of additional Raft snapshots to retain [default: 0]
    #[arg(long, value_name = "N")]
    pub max_snapshots: Option<u64>,

    /// Number of log entries between Raft snapshots [default: 10000]
    #[arg(long, value_name = "N")]
    pub snapshot_interval: Option<u64>,

    /// Place tasks with reservations on the emptiest or the fullest node [default: spread]
    #[arg(long, value_name = "spread|binpack")]
    pub strategy: Option<PlacementStrategy>,

    /// Task history retention limit [default: 5]
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub task_history_limit: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Liveness {
    Local,
    Lan,
    Wan,
}

impl ClusterFlags {
    pub fn is_any_given(&self) -> bool {
        self.api_port.is_some()
            || self.cert_expiry.is_some()
            || self.dispatcher_heartbeat.is_some()
            || !self.external_cas.is_empty()
            || self.liveness.is_some()
            || self.node_max_age.is_some()
            || self.node_replace_program.is_some()
            || self.prometheus.is_some()
            || self.max_snapshots.is_some()
            || self.snapshot_interval.is_some()
            || self.strategy.is_some()
            || self.task_history_limit.is_some()
    }

    /// Writes the given options into the cluster's spec. The spec is edited as JSON, so that fields unknown to this
    /// version of the program keep their values.
    pub fn apply(&self, spec: &mut Value) {
        if let Some(port) = self.api_port {
            *member(spec, &["APIPort"]) = port.into();
        }
        if let Some(Nanoseconds(expiry)) = self.cert_expiry {
            *member(spec, &["CAConfig", "NodeCertExpiry"]) = expiry.into();
        }
        if let Some(Nanoseconds(period)) = self.dispatcher_heartbeat {
            *member(spec, &["Dispatcher", "HeartbeatPeriod"]) = period.into();
        }
        if !self.external_cas.is_empty() {
            *member(spec, &["CAConfig", "ExternalCAs"]) = json!(self.external_cas);
        }
        if let Some(liveness) = self.liveness {
            *member(spec, &["Liveness"]) = liveness.as_str().into();
        }
        let labels = [
            (PROMETHEUS_LABEL, &self.prometheus),
            (MAX_AGE_LABEL, &self.node_max_age),
            (REPLACE_PROGRAM_LABEL, &self.node_replace_program),
        ];
        for (label, value) in labels {
            match value.as_deref() {
                None => {}
                Some("") => {
                    if let Some(labels) = spec.get_mut("Labels").and_then(Value::as_object_mut) {
                        labels.remove(label);
                    }
                }
                Some(value) => *member(spec, &["Labels", label]) = value.into(),
            }
        }
        if let Some(count) = self.max_snapshots {
            *member(spec, &["Raft", "KeepOldSnapshots"]) = count.into();
        }
        if let Some(entries) = self.snapshot_interval {
            *member(spec, &["Raft", "SnapshotInterval"]) = entries.into();
        }
        if let Some(strategy) = self.strategy {
            *member(spec, &["Labels", STRATEGY_LABEL]) = strategy.to_string().into();
        }
        if let Some(limit) = self.task_history_limit {
            *member(spec, &["Orchestration", "TaskHistoryRetentionLimit"]) = limit.into();
        }
    }
}

impl Liveness {
    fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Lan => "lan",
            Self::Wan => "wan",
        }
    }
}

/// Rejects passwords, because all users of the cluster can read the URL.
fn parse_server(text: &str) -> Result<String, &'static str> {
    let is_url = (text.starts_with("http://") || text.starts_with("https://")) && !text.contains('@');
    let is_valid = text.is_empty() || is_url && text.parse::<hyper::Uri>().is_ok();
    is_valid
        .then(|| text.into())
        .ok_or("use a URL without a user and a password, such as http://10.0.0.5:9090")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_value_removes_its_label() {
        let mut spec = json!({"Labels": {MAX_AGE_LABEL: "30d", "team": "shop"}});
        ClusterFlags { node_max_age: Some(String::new()), ..ClusterFlags::default() }.apply(&mut spec);
        assert_eq!(spec, json!({"Labels": {"team": "shop"}}));
    }

    #[test]
    fn apply_changes_only_given_settings() {
        let mut spec = json!({
            "Name": "default", "FromTheFuture": 1, "CAConfig": {"NodeCertExpiry": 1, "ForceRotate": 2}, "Raft": null,
        });
        let flags = ClusterFlags {
            cert_expiry: Some(Nanoseconds(3)),
            max_snapshots: Some(4),
            liveness: Some(Liveness::Wan),
            ..ClusterFlags::default()
        };
        assert!(flags.is_any_given() && !ClusterFlags::default().is_any_given());
        ClusterFlags::default().apply(&mut spec);
        flags.apply(&mut spec);
        assert_eq!(
            spec,
            json!({
                "Name": "default", "FromTheFuture": 1, "CAConfig": {"NodeCertExpiry": 3, "ForceRotate": 2},
                "Raft": {"KeepOldSnapshots": 4}, "Liveness": "wan",
            })
        );
    }
}
