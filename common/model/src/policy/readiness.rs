//! Labels of the checks that decide which tasks get connections: the readiness check, and the check for the primary task.
//!
//! Not here: which task is the primary if several pass the check (`store::primary`).

use std::time::Duration;

use super::health::{http_probe, tcp_probe};
use super::table::{Label, LabelReader, LabelledObject, not_blank};
use super::{Labels, Policy};
use crate::object::container::{ReadyCheck, ReadyProbe};
use crate::object::{AccessRole, FeatureLevel, ServiceSpec, TaskSpec};

pub(super) const LABELS: &[Label] = &[
    Label {
        name: "swarm.ready.http",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port and a path, such as 80/ready",
        help: "only sends connections to tasks that pass this HTTP request",
        read: LabelReader::Whole(|policy, text| add(&mut policy.readiness.ready, http_probe(text))),
    },
    Label {
        name: "swarm.ready.tcp",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port, such as 5432",
        help: "only sends connections to tasks that listen on this port",
        read: LabelReader::Whole(|policy, text| add(&mut policy.readiness.ready, tcp_probe(text))),
    },
    Label {
        name: "swarm.ready.cmd",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a shell command, such as pg_isready",
        help: "only sends connections to tasks in which this command succeeds",
        read: LabelReader::Whole(|policy, text| add(&mut policy.readiness.ready, command_probe(text))),
    },
    Label {
        name: "swarm.primary.http",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a port and a path, such as 8008/primary",
        help: "sends all connections to the one task that passes this HTTP request",
        read: LabelReader::Whole(|policy, text| add(&mut policy.readiness.primary, http_probe(text))),
    },
    Label {
        name: "swarm.primary.cmd",
        objects: &[LabelledObject::Service],
        role: AccessRole::Operator,
        level: FeatureLevel::FIRST,
        values: "a shell command, such as redis-cli role | grep -q ^master",
        help: "sends all connections to the one task in which this command succeeds",
        read: LabelReader::Whole(|policy, text| add(&mut policy.readiness.primary, command_probe(text))),
    },
];

/// These are lists so that the API can refuse a service with two checks of the same kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReadinessLabels {
    pub(super) ready: Vec<ReadyProbe>,
    pub(super) primary: Vec<ReadyProbe>,
}

impl Policy {
    /// Returns the check that only the primary task passes.
    pub fn primary_probe(&self) -> Option<&ReadyProbe> {
        self.readiness.primary.first()
    }

    /// Returns `true` if one task of the service is the primary, and all others are its standbys.
    pub fn has_primary(&self) -> bool {
        self.primary_probe().is_some()
    }
}

impl TaskSpec {
    /// Returns the readiness check of the spec, or else that of the labels of its service.
    pub fn ready_check(&self, labels: &Labels) -> Option<ReadyCheck> {
        self.container.extra.ready.clone().or_else(|| {
            let probe = labels.policy().readiness.ready.first()?.clone();
            Some(ReadyCheck { probe, interval: Duration::ZERO, timeout: Duration::ZERO })
        })
    }
}

impl ServiceSpec {
    pub fn has_primary(&self) -> bool {
        self.policy().has_primary()
    }
}

fn add(probes: &mut Vec<ReadyProbe>, probe: Option<ReadyProbe>) -> bool {
    probe.map(|probe| probes.push(probe)).is_some()
}

fn command_probe(text: &str) -> Option<ReadyProbe> {
    not_blank(text).map(|line| ReadyProbe::Command(vec!["/bin/sh".into(), "-c".into(), line]))
}
