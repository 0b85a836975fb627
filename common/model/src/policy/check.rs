//! Checks labels against their table: names, values, and the roles that may change them.
//!
//! Not here: labels that are valid but do not fit each other (`conflicts`).

use super::data::is_data_label;
use super::table::{self, LabelledObject, RESERVED_PREFIX};
use super::{Labels, Policy};
use crate::object::{AccessRole, closest_word};

/// Prefixes of labels that belong to other tools for Docker Swarm: swarm-cronjob and several autoscalers. They are
/// accepted without a check, because existing stacks use them.
const LABELS_OF_OTHER_TOOLS: [&str; 2] = ["swarm.cronjob.", "swarm.autoscaler"];

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLabel {
    #[error(
        "unknown label {name}: did you mean {closest}? Names with the prefix {RESERVED_PREFIX} are reserved"
    )]
    Unknown { name: String, closest: &'static str },
    #[error("label {name}: the suffix after {known} must be a port number")]
    Suffix { name: String, known: &'static str },
    #[error("invalid label {name}={value}: use {values}")]
    Value { name: String, value: String, values: &'static str },
    #[error("{name} is a label of services: remove it from the volume")]
    OnVolume { name: String },
}

/// Returns an error for the first invalid label of an object.
pub fn check_labels(object: LabelledObject, labels: &Labels) -> Result<(), InvalidLabel> {
    check_changed_labels(object, &Labels::default(), labels)
}

/// Only checks the labels that an update adds or changes, so that existing ones never prevent other updates.
pub fn check_changed_labels(
    object: LabelledObject,
    before: &Labels,
    after: &Labels,
) -> Result<(), InvalidLabel> {
    let is_checked = |name: &str| match object {
        // On a volume, check only the data labels, because stack deployments store their own records in other labels.
        LabelledObject::Volume => is_data_label(name),
        LabelledObject::Service
        | LabelledObject::Node
        | LabelledObject::Network
        | LabelledObject::Cluster => {
            name.starts_with(RESERVED_PREFIX)
                && !LABELS_OF_OTHER_TOOLS.iter().any(|start| name.starts_with(start))
        }
    };
    let mut changed =
        after.iter().filter(|(name, value)| is_checked(name) && before.get(*name) != Some(*value));
    changed.try_for_each(|(name, value)| check(object, name, value))
}

/// Returns the name of a label that is added, changed or removed, although this needs a higher role.
pub fn change_above_role(role: AccessRole, before: &Labels, after: &Labels) -> Option<&'static str> {
    let names = before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name));
    let mut changed = names.filter_map(|name| table::find(name));
    changed.find(|(label, _)| label.role > role).map(|(label, _)| label.name)
}

fn check(object: LabelledObject, name: &str, value: &str) -> Result<(), InvalidLabel> {
    match table::find(name) {
        Some((label, port)) if label.objects.contains(&object) => {
            let invalid =
                || InvalidLabel::Value { name: name.into(), value: value.into(), values: label.values };
            label.read_into(&mut Policy::default(), port, value).then_some(()).ok_or_else(invalid)
        }
        Some(_) if object == LabelledObject::Volume => Err(InvalidLabel::OnVolume { name: name.into() }),
        Some(_) | None => Err(unknown(object, name)),
    }
}

fn unknown(object: LabelledObject, name: &str) -> InvalidLabel {
    let known = || table::all().filter(|label| label.objects.contains(&object));
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    if let Some(label) = known().find(|label| label.name == stem && label.has_port_suffix()) {
        return InvalidLabel::Suffix { name: name.into(), known: label.name };
    }
    let closest = closest_word(name, known().map(|label| label.name));
    InvalidLabel::Unknown { name: name.into(), closest: closest.map_or("", |(_, name)| name) }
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
            ("swarm.balance.080",      "local",           Some("label swarm.balance.080: the suffix after swarm.balance must be a port number".into())),
            ("swarm.balance.0",        "local",           Some("label swarm.balance.0: the suffix after swarm.balance must be a port number".into())),
        ];
        for (name, value, wrong) in cases {
            let labels = [(name.to_string(), value.to_string())].into();
            let result = check_labels(LabelledObject::Service, &labels);
            assert_eq!(result.err().map(|error| error.to_string()), wrong, "{name}={value}");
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
                check_changed_labels(LabelledObject::Node, &labels(before), &labels(after))
                    .err()
                    .map(|error| error.to_string())
                    .as_deref(),
                wrong,
                "{name}={after}"
            );
        }
    }

    #[test]
    fn every_change_of_a_label_needs_its_role() {
        for label in table::all() {
            let with = |value: &str| Labels::from([(label.name.into(), value.into())]);
            let (none, one, other) = (Labels::default(), with("1"), with("2"));
            let expected = (label.role == AccessRole::Admin).then_some(label.name);
            for (before, after) in [(&none, &one), (&one, &other), (&one, &none)] {
                assert_eq!(change_above_role(AccessRole::Operator, before, after), expected);
                assert_eq!(change_above_role(AccessRole::Admin, before, after), None);
            }
            assert_eq!(change_above_role(AccessRole::Operator, &one, &one), None);
        }
    }
}
