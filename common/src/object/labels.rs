//! Tables of all `swarm.*` labels of services, nodes and networks: their values, their purpose, and how to check them.
//!
//! Not here: the code that reads a label (`ports`, `dependency` and `slot_order`).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::str::FromStr;

use super::backup_policy::{
    BACKUP_COMMAND_LABEL, BACKUP_LABEL, BackupMode, KEEP_LABEL, MODE_LABEL, RESTORE_COMMAND_LABEL, Retention,
    TARGET_LABEL,
};
use super::dependency::{AFTER_LABEL, ServiceDependency};
use super::fixed_address::{FIXED_ADDRESS_LABEL, parse_fixed_addresses};
use super::http_labels::{HTTP_LABELS, HTTP_PREFIX};
use super::job_policy::{
    MISSED_LABEL, MissedPolicy, OVERLAP_LABEL, OverlapPolicy, SCHEDULE_LABEL, SCHEDULE_OFF, TIME_ZONE_LABEL,
};
use super::lease::WRITERS_LABEL;
use super::ports::{
    ACCEPT_PROXY_LABEL, AFFINITY_LABEL, Affinity, BALANCE_LABEL, Balance, HOST_IP_LABEL,
    PROXY_PROTOCOL_LABEL, ProxyProtocol, port_suffix,
};
use super::project::{MOUNTS_LABEL, parse_mount_choices};
use super::rollout_policy::{ROLLOUT_LABELS, ROLLOUT_PREFIX};
use super::scaling::{SCALE_LABEL, SCALE_LABELS};
use super::schedule::CronSchedule;
use super::slot_order::{ORDER_LABEL, ORDER_WAIT_LABEL};
use super::task_socket::DOCKER_SOCKET_LABEL;
use super::time_zone::TimeZone;
use super::volume::{LOST_LABEL, LostDataPolicy, is_volume_name};
use super::volume_job::{COPY_LABEL, parse_copy_interval};
use super::{AccessRole, closest_word};

const PREFIX: &str = "swarm.";
/// Prefixes of labels that belong to other tools for Docker Swarm: swarm-cronjob and several autoscalers. They are
/// accepted without a check, because existing stacks use them.
const LABELS_OF_OTHER_TOOLS: [&str; 2] = ["swarm.cronjob.", "swarm.autoscaler"];

/// Label with which an admin gives the users of a node's local socket a role in the cluster.
pub const ACCESS_LABEL: &str = "swarm.access";

/// Label with which an admin decides whether services and containers of operators may use a network.
pub const OPERATORS_LABEL: &str = "swarm.operators";

/// Value of the label `swarm.operators`: who may use a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorAccess {
    /// Operators may use the network, together with any other service.
    Allow,
    /// Only admins may use the network.
    Deny,
}

impl FromStr for OperatorAccess {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "allow" => Ok(Self::Allow),
            "deny" => Ok(Self::Deny),
            _ => Err(()),
        }
    }
}

/// Definition of a `swarm.*` label with which users configure a service, a node or a network.
pub struct ConfigLabel {
    pub name: &'static str,
    /// `true` if the label can also apply to a single port, with the suffix `.<port>`.
    pub has_port_suffix: bool,
    /// Description of the valid values. Error messages insert it after "use ".
    pub values: &'static str,
    /// Effect of the label. The text starts with a verb in the third person.
    pub help: &'static str,
    pub(super) is_valid: fn(&str) -> bool,
}

pub const SERVICE_LABELS: [ConfigLabel; 24] = [
    ConfigLabel {
        name: ACCEPT_PROXY_LABEL,
        has_port_suffix: true,
        values: "true or false",
        help: "accepts the PROXY protocol from a load balancer in front of published ports",
        is_valid: parses::<bool>,
    },
    ConfigLabel {
        name: AFFINITY_LABEL,
        has_port_suffix: true,
        values: "none or client",
        help: "sends all connections of a client to the same task",
        is_valid: parses::<Affinity>,
    },
    ConfigLabel {
        name: AFTER_LABEL,
        has_port_suffix: false,
        values: "services with the condition started, healthy or completed, such as db:healthy,migrate:completed",
        help: "delays the first start until other services are started, healthy or completed",
        is_valid: |value| value.split(',').all(|entry| ServiceDependency::parse(entry).is_some()),
    },
    ConfigLabel {
        name: BACKUP_COMMAND_LABEL,
        has_port_suffix: false,
        values: "a shell command, such as pg_dump -Fc -U postgres shop",
        help: "backs up the output of this command in a task instead of the files of the volumes",
        is_valid: |value| !value.trim().is_empty(),
    },
    ConfigLabel {
        name: RESTORE_COMMAND_LABEL,
        has_port_suffix: false,
        values: "a shell command that reads a backup from its standard input",
        help: "restores the output of the backup command in a task",
        is_valid: |value| !value.trim().is_empty(),
    },
    ConfigLabel {
        name: KEEP_LABEL,
        has_port_suffix: false,
        values: "numbers of backups, days, weeks and months, such as 3 7d 4w 6m",
        help: "selects the backups that are kept. Also valid for volumes",
        is_valid: parses::<Retention>,
    },
    ConfigLabel {
        name: MODE_LABEL,
        has_port_suffix: false,
        values: "command, pause, stop or live",
        help: "determines how a backup gets consistent data. Also valid for volumes",
        is_valid: parses::<BackupMode>,
    },
    ConfigLabel {
        name: TARGET_LABEL,
        has_port_suffix: false,
        values: "a name from `swarm volume target ls`",
        help: "selects where backups are stored. Also valid for volumes",
        is_valid: is_volume_name,
    },
    // This label follows the labels that start with its name, which would otherwise count as its suffixes.
    ConfigLabel {
        name: BACKUP_LABEL,
        has_port_suffix: false,
        values: "a cron schedule in UTC, such as 0 3 * * * or @daily",
        help: "backs up the volumes on this schedule. Also valid for volumes",
        is_valid: parses::<CronSchedule>,
    },
    ConfigLabel {
        name: BALANCE_LABEL,
        has_port_suffix: true,
        values: "any or local",
        help: "selects the tasks that receive connections: on any node, or preferably on the same node",
        is_valid: parses::<Balance>,
    },
    ConfigLabel {
        name: DOCKER_SOCKET_LABEL,
        has_port_suffix: false,
        values: "cluster or engine",
        help: "determines whether /var/run/docker.sock in a stack is the socket of the cluster or of the node's engine",
        is_valid: |value| matches!(value, "cluster" | "engine"),
    },
    ConfigLabel {
        name: HOST_IP_LABEL,
        has_port_suffix: true,
        values: "an IP address of the nodes, such as 127.0.0.1",
        help: "publishes ports on a single IP address of each node",
        is_valid: parses::<IpAddr>,
    },
    ConfigLabel {
        name: FIXED_ADDRESS_LABEL,
        has_port_suffix: false,
        values: "an IPv4 address for each network that needs one, such as 172.30.0.2,10.5.0.9",
        help: "gives a service with one replica fixed addresses on its networks",
        is_valid: |value| parse_fixed_addresses(value).is_some(),
    },
    ConfigLabel {
        name: MOUNTS_LABEL,
        has_port_suffix: false,
        values: "targets of bind mounts with files, data or host, such as /etc/app=files,/var/lib/app=data",
        help: "selects whether a stack treats a bind mount as project files, as data or as a path of the nodes",
        is_valid: |value| parse_mount_choices(value).is_some(),
    },
    ConfigLabel {
        name: ORDER_LABEL,
        has_port_suffix: false,
        values: "any or slots",
        help: "starts and updates the tasks one after the other",
        is_valid: |value| matches!(value, "any" | "slots"),
    },
    ConfigLabel {
        name: ORDER_WAIT_LABEL,
        has_port_suffix: false,
        values: "a duration, such as 30s or 5m",
        help: "limits how long tasks with an order wait for a task that runs but is not ready",
        is_valid: |value| crate::time::parse_duration(value).is_some(),
    },
    ConfigLabel {
        name: PROXY_PROTOCOL_LABEL,
        has_port_suffix: true,
        values: "v1 or v2",
        help: "sends the address of the client to tasks with the PROXY protocol",
        is_valid: parses::<ProxyProtocol>,
    },
    ConfigLabel {
        name: MISSED_LABEL,
        has_port_suffix: false,
        values: "run, skip or the longest delay, such as 2h",
        help: "determines whether a job still runs if its time has passed without a leader",
        is_valid: parses::<MissedPolicy>,
    },
    ConfigLabel {
        name: OVERLAP_LABEL,
        has_port_suffix: false,
        values: "forbid, allow or replace",
        help: "determines what happens if a job is due while its previous run has not ended",
        is_valid: parses::<OverlapPolicy>,
    },
    ConfigLabel {
        name: TIME_ZONE_LABEL,
        has_port_suffix: false,
        values: "the name of a time zone, such as Europe/Berlin",
        help: "selects the time zone of the schedule",
        is_valid: parses::<TimeZone>,
    },
    // This label follows the labels that start with its name, which would otherwise count as its suffixes.
    ConfigLabel {
        name: SCHEDULE_LABEL,
        has_port_suffix: false,
        values: "a cron schedule, such as 0 3 * * * or @daily, or off",
        help: "runs a job on this schedule, instead of after each update",
        is_valid: |value| value == SCHEDULE_OFF || parses::<CronSchedule>(value),
    },
    ConfigLabel {
        name: WRITERS_LABEL,
        has_port_suffix: false,
        values: "one or many",
        help: "one permits a single writer for shared storage and for volumes with a standby copy; many lets all replicas \
               write to the same data on one node. Also valid for volumes",
        is_valid: |value| matches!(value, "one" | "many"),
    },
    ConfigLabel {
        name: LOST_LABEL,
        has_port_suffix: false,
        values: "wait or empty",
        help: "determines whether tasks wait for a lost node with their data, or start without this data. Also valid for \
               volumes",
        is_valid: parses::<LostDataPolicy>,
    },
    ConfigLabel {
        name: COPY_LABEL,
        has_port_suffix: false,
        values: "a duration of at least 5s, such as 5m",
        help: "updates a standby copy of the volumes on a second node at this interval. Also valid for volumes",
        is_valid: |value| parse_copy_interval(value).is_some(),
    },
];

pub const NODE_LABELS: [ConfigLabel; 1] = [ConfigLabel {
    name: ACCESS_LABEL,
    has_port_suffix: false,
    values: "viewer, operator or admin",
    help: "gives the users of the node's local socket this role in the cluster",
    is_valid: parses::<AccessRole>,
}];

pub const NETWORK_LABELS: [ConfigLabel; 1] = [ConfigLabel {
    name: OPERATORS_LABEL,
    has_port_suffix: false,
    values: "allow or deny",
    help: "decides whether services and containers of operators may use the network",
    is_valid: parses::<OperatorAccess>,
}];

/// Returns the value of the label `swarm.operators`, or `None` if it is missing or invalid.
pub fn operator_access(labels: &BTreeMap<String, String>) -> Option<OperatorAccess> {
    labels.get(OPERATORS_LABEL)?.parse().ok()
}

/// Returns the role that the labels of a node give the users of its local socket. Returns `None` if the label
/// `swarm.access` is missing or invalid.
pub fn node_access(labels: &BTreeMap<String, String>) -> Option<AccessRole> {
    labels.get(ACCESS_LABEL)?.parse().ok()
}

/// Checks the `swarm.*` labels that an update adds to a node or changes. Existing labels are not checked, so that they
/// never prevent other updates.
pub fn check_node_labels(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), String> {
    let mut changed = after.iter().filter(|(label, value)| before.get(*label) != Some(*value));
    changed.try_for_each(|(label, value)| match label.starts_with(PREFIX) {
        true => check(&NODE_LABELS, label, value),
        false => Ok(()),
    })
}

/// Checks all `swarm.*` labels of a network. The error is a message for users about the first invalid label.
pub fn check_network_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    check_own_labels(&NETWORK_LABELS, labels)
}

pub(super) fn parses<T: FromStr>(value: &str) -> bool {
    value.parse::<T>().is_ok()
}

/// Checks all `swarm.*` labels of a service. The error is a message for users about the first invalid label.
pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    let (scale, labels): (_, BTreeMap<_, _>) =
        labels.clone().into_iter().partition(|(label, _)| label.starts_with(SCALE_LABEL));
    check_own_labels(&SCALE_LABELS, &scale)?;
    let (rollout, labels): (_, BTreeMap<_, _>) =
        labels.into_iter().partition(|(label, _)| label.starts_with(ROLLOUT_PREFIX));
    check_own_labels(&ROLLOUT_LABELS, &rollout)?;
    let (http, others) = labels.into_iter().partition(|(label, _)| label.starts_with(HTTP_PREFIX));
    check_own_labels(&SERVICE_LABELS, &others).and_then(|()| check_own_labels(HTTP_LABELS, &http))
}

fn check_own_labels(table: &[ConfigLabel], labels: &BTreeMap<String, String>) -> Result<(), String> {
    let is_foreign = |label: &str| LABELS_OF_OTHER_TOOLS.iter().any(|start| label.starts_with(start));
    let own = labels.iter().filter(|(label, _)| label.starts_with(PREFIX) && !is_foreign(label));
    own.into_iter().try_for_each(|(label, value)| check(table, label, value))
}

fn check(table: &[ConfigLabel], label: &str, value: &str) -> Result<(), String> {
    let known = table.iter().find_map(|known| Some((known, port_suffix(label, known.name)?)));
    let Some((known, port)) = known.filter(|(known, port)| known.has_port_suffix || port.is_none()) else {
        return Err(unknown(table, label));
    };
    if port.is_some_and(|port| port.parse::<u16>().map_or(true, |number| number == 0)) {
        return Err(format!("label {label}: the suffix after {} must be a port number", known.name));
    }
    if !(known.is_valid)(value) {
        return Err(format!("invalid label {label}={value}: use {}", known.values));
    }
    Ok(())
}

fn unknown(table: &[ConfigLabel], label: &str) -> String {
    let closest = closest_word(label, table.iter().map(|known| known.name));
    let closest = closest.map(|(_, name)| name).unwrap_or_default();
    format!("unknown label {label}: did you mean {closest}? Names with the prefix {PREFIX} are reserved")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_labels_are_rejected() {
        const AFTER: &str = "use services with the condition started, healthy or completed, such as db:healthy,migrate:completed";
        #[rustfmt::skip]
        let cases = [ // label, value, expected error
            ("swarm.balance",          "local",           None),
            ("swarm.balance.80",       "any",             None),
            ("swarm.affinity",         "client",          None),
            ("swarm.accept-proxy",     "false",           None),
            ("swarm.host-ip",          "::1",             None),
            ("swarm.proxy-protocol.1", "v2",              None),
            ("swarm.after",            "db",              None),
            ("swarm.after",            "db:healthy, a_b", None),
            ("swarm.backup",           "0 3 * * *",       None),
            ("swarm.backup.keep",      "7d 4w",           None),
            ("swarm.backup.target",    "/etc",            Some("invalid label swarm.backup.target=/etc: use a name from `swarm volume target ls`".into())),
            ("swarm.order",            "slots",           None),
            ("swarm.order-wait",       "1m30s",           None),
            ("swarm.order",            "slot",            Some("invalid label swarm.order=slot: use any or slots".into())),
            ("swarm.order-wait",       "30",              Some("invalid label swarm.order-wait=30: use a duration, such as 30s or 5m".into())),
            ("swarm.cronjob.enable",   "true",            None), // a label of another tool
            ("com.example.swarm.x",    "x",               None),
            ("swarming",               "x",               None),
            ("swarm.balanced",         "x",               Some("unknown label swarm.balanced: did you mean swarm.balance? Names with the prefix swarm. are reserved".into())),
            ("swarm.hostip.80",        "::1",             Some("unknown label swarm.hostip.80: did you mean swarm.host-ip? Names with the prefix swarm. are reserved".into())),
            ("swarm.after.80",         "db",              Some("unknown label swarm.after.80: did you mean swarm.after? Names with the prefix swarm. are reserved".into())),
            ("swarm.container",        "x",               Some("unknown label swarm.container: did you mean swarm.after? Names with the prefix swarm. are reserved".into())),
            ("swarm.balance",          "locl",            Some("invalid label swarm.balance=locl: use any or local".into())),
            ("swarm.affinity.80",      "ip",              Some("invalid label swarm.affinity.80=ip: use none or client".into())),
            ("swarm.accept-proxy",     "v1",              Some("invalid label swarm.accept-proxy=v1: use true or false".into())),
            ("swarm.proxy-protocol",   "v3",              Some("invalid label swarm.proxy-protocol=v3: use v1 or v2".into())),
            ("swarm.host-ip.8080",     "localhost",       Some("invalid label swarm.host-ip.8080=localhost: use an IP address of the nodes, such as 127.0.0.1".into())),
            ("swarm.after",            "db:ready",        Some(format!("invalid label swarm.after=db:ready: {AFTER}"))),
            ("swarm.after",            "",                Some(format!("invalid label swarm.after=: {AFTER}"))),
            ("swarm.balance.http",     "local",           Some("label swarm.balance.http: the suffix after swarm.balance must be a port number".into())),
            ("swarm.balance.0",        "local",           Some("label swarm.balance.0: the suffix after swarm.balance must be a port number".into())),
        ];
        for (name, value, wrong) in cases {
            let labels = [(name.to_string(), value.to_string())].into();
            assert_eq!(check_labels(&labels).err(), wrong, "{name}={value}");
        }
    }

    #[test]
    fn only_changed_labels_of_nodes_are_checked() {
        #[rustfmt::skip]
        let cases = [ // label, value before, value after, expected error
            ("swarm.access", "",     "admin",  None),
            ("swarm.access", "root", "root",   None),
            ("swarm.access", "",     "root",   Some("invalid label swarm.access=root: use viewer, operator or admin")),
            ("swarm.acess",  "",     "viewer", Some("unknown label swarm.acess: did you mean swarm.access? Names with the prefix swarm. are reserved")),
            ("zone",         "",     "a",      None),
        ];
        for (name, before, after, wrong) in cases {
            let labels = |value: &str| [(name.to_string(), value.to_string())].into();
            assert_eq!(
                check_node_labels(&labels(before), &labels(after)).err().as_deref(),
                wrong,
                "{name}={after}"
            );
        }
        let access = |value: &str| node_access(&[(ACCESS_LABEL.to_string(), value.to_string())].into());
        assert_eq!((access("viewer"), access("root")), (Some(AccessRole::Viewer), None));
        assert_eq!(node_access(&BTreeMap::new()), None);
    }
}
