//! Placement of tasks: constraints and preferences as parsed types.
//!
//! A constraint has the form `key operator value`. Docker has the operators `==` and `!=`. This project adds `=~` and
//! `!~`, which take a pattern with `*` and `?`, and `in (a, b)` and `not in (a, b)`. Comparisons ignore upper and lower
//! case.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::Node;
use super::cidr::Cidr;
use super::node::Platform;

/// Where the tasks of a service can run, and how they are spread. Constraints and preferences are stored as text,
/// because the API returns them as the user wrote them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Constraints that a node must meet to run a task. `Constraint::parse` parses them.
    pub constraints: Vec<String>,
    /// Labels over whose values the tasks are spread evenly, outermost label first. `LabelKey::parse` parses them.
    pub spread_over: Vec<String>,
    /// Maximum number of tasks of the service on one node. 0 means no limit.
    pub replicas_max_per_node: u64,
    /// Platforms on which the tasks can run. An empty list allows all platforms, and an empty field of a platform
    /// allows all its values.
    pub platforms: Vec<Platform>,
}

/// A condition that a node must meet to run a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Constraint {
    /// Text of the constraint, as the user wrote it.
    text: Box<str>,
    attribute: NodeAttribute,
    /// If `true`, the node must not match any of `values`. Otherwise, it must match at least one of them.
    negated: bool,
    values: Vec<ConstraintValue>,
}

/// Why a text is not a valid constraint. The messages are the same as in Docker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    #[error("invalid expr: {0}")]
    Expression(String),
    #[error("key '{0}' is invalid")]
    Key(String),
    #[error("value '{0}' is invalid")]
    Value(String),
    #[error("constraint expected one operator from ==, !=")]
    Operator,
}

/// Property of a node that a constraint compares with its values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum NodeAttribute {
    Id,
    Hostname,
    Address,
    Role,
    Os,
    Architecture,
    Label(LabelKey),
    /// A property that nodes do not have. No node meets such a constraint, whatever its operator is.
    Unknown,
}

/// A label of a node or of its Docker Engine, to which a constraint or a placement preference refers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LabelKey {
    /// `node.labels.NAME`: a label that users set in the cluster.
    Node(Box<str>),
    /// `engine.labels.NAME`: a label that is set on the node itself, in the configuration of its Docker Engine or with
    /// the option `--label` of its Swarm daemon.
    Engine(Box<str>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum ConstraintValue {
    Word(Box<str>),
    Pattern(Box<str>),
}

/// Number of bits before the IPv4 address in an IPv4-mapped IPv6 address.
const MAPPED_PREFIX_BITS: u8 = 96;

impl Constraint {
    pub fn parse(text: &str) -> Result<Self, ConstraintError> {
        // Docker's own operators are tried first, so that each constraint which Docker accepts has the same meaning
        // here.
        for (operator, negated, is_pattern) in
            [("==", false, false), ("!=", true, false), ("=~", false, true), ("!~", true, true)]
        {
            if let Some((key, value)) = text.split_once(operator) {
                let subject = NodeAttribute::parse(key)?;
                let value = parse_value(value)?;
                let value =
                    if is_pattern { ConstraintValue::Pattern(value) } else { ConstraintValue::Word(value) };
                return Ok(Self {
                    text: text.trim().into(),
                    attribute: subject,
                    negated,
                    values: vec![value],
                });
            }
        }
        let (left, list) = text.split_once(" in ").ok_or(ConstraintError::Operator)?;
        let (key, negated) = match left.trim_end().strip_suffix(" not") {
            Some(key) => (key, true),
            None => (left, false),
        };
        let subject = NodeAttribute::parse(key)?;
        let list = list.trim().strip_prefix('(').and_then(|list| list.strip_suffix(')'));
        let list = list.ok_or_else(|| ConstraintError::Expression(text.into()))?;
        let values = list.split(',').map(|value| parse_value(value).map(ConstraintValue::Word));
        Ok(Self {
            text: text.trim().into(),
            attribute: subject,
            negated,
            values: values.collect::<Result<_, _>>()?,
        })
    }

    pub fn matches(&self, node: &Node) -> bool {
        let described = node.description.as_ref();
        let hit = match &self.attribute {
            NodeAttribute::Unknown => return false,
            NodeAttribute::Address => match self.matches_address(&node.status.addr) {
                Some(hit) => hit,
                None => return false,
            },
            NodeAttribute::Id => self.matches_any_value(&node.id.to_string()),
            NodeAttribute::Role => self.matches_any_value(&node.spec.role.to_string()),
            NodeAttribute::Hostname => {
                self.matches_any_value(described.map_or("", |described| &described.hostname))
            }
            NodeAttribute::Os => {
                self.matches_any_value(described.map_or("", |described| &described.platform.os))
            }
            NodeAttribute::Architecture => {
                self.matches_any_value(described.map_or("", |described| &described.platform.architecture))
            }
            NodeAttribute::Label(key) => self.matches_any_value(key.value(node)),
        };
        hit != self.negated
    }

    /// Returns a node label, as `NAME=VALUE`, with which every node meets the constraint. Returns `None` if a label is
    /// not sufficient, or if its value could have a special meaning in a shell.
    pub fn sufficient_label(&self) -> Option<String> {
        let NodeAttribute::Label(LabelKey::Node(name)) = &self.attribute else { return None };
        let Some(ConstraintValue::Word(value)) = self.values.first().filter(|_| !self.negated) else {
            return None;
        };
        let is_harmless = |byte: u8| byte.is_ascii_alphanumeric() || b":-_./".contains(&byte);
        value.bytes().all(is_harmless).then(|| format!("{name}={value}"))
    }

    fn matches_any_value(&self, found: &str) -> bool {
        self.values.iter().any(|value| match value {
            ConstraintValue::Word(word) => word.eq_ignore_ascii_case(found),
            ConstraintValue::Pattern(pattern) => matches_pattern(pattern.as_bytes(), found.as_bytes()),
        })
    }

    /// Returns whether the node's IP address matches one of the values. Returns `None` if a value is neither an address
    /// nor a network: no node meets such a constraint.
    fn matches_address(&self, found: &str) -> Option<bool> {
        let address: Option<IpAddr> = found.parse().ok();
        let mut hit = false;
        for value in &self.values {
            hit |= match value {
                ConstraintValue::Pattern(pattern) => matches_pattern(pattern.as_bytes(), found.as_bytes()),
                ConstraintValue::Word(word) => match word.parse::<IpAddr>() {
                    Ok(wanted) => address.is_some_and(|found| found.to_canonical() == wanted.to_canonical()),
                    Err(_) => {
                        let network = parse_network(word)?;
                        address.is_some_and(|found| network.contains(found.to_canonical()))
                    }
                },
            };
        }
        Some(hit)
    }
}

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl NodeAttribute {
    fn parse(key: &str) -> Result<Self, ConstraintError> {
        let key = key.trim();
        let mut bytes = key.bytes();
        let starts = bytes.next().is_some_and(|byte| byte.is_ascii_alphabetic() || byte == b'_');
        let goes_on = bytes.all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !starts || !goes_on || key.len() < 2 {
            return Err(ConstraintError::Key(key.into()));
        }
        if let Some(label) = LabelKey::parse(key) {
            return Ok(NodeAttribute::Label(label));
        }
        Ok(match key.to_ascii_lowercase().as_str() {
            "node.id" => NodeAttribute::Id,
            "node.hostname" => NodeAttribute::Hostname,
            "node.ip" => NodeAttribute::Address,
            "node.role" => NodeAttribute::Role,
            "node.platform.os" => NodeAttribute::Os,
            "node.platform.arch" => NodeAttribute::Architecture,
            _ => NodeAttribute::Unknown,
        })
    }
}

impl LabelKey {
    /// Parses a key such as `node.labels.zone`. Returns `None` if the text does not refer to a label. As in Docker, the
    /// prefix `node.labels.` is not case-sensitive, but the name of the label is.
    pub fn parse(text: &str) -> Option<Self> {
        let after = |prefix: &str| {
            let (head, name) = text.split_at_checked(prefix.len())?;
            (head.eq_ignore_ascii_case(prefix) && !name.is_empty()).then(|| name.into())
        };
        after("node.labels.").map(Self::Node).or_else(|| after("engine.labels.").map(Self::Engine))
    }

    /// Returns the value of this label on a node, or an empty text if the node does not have the label.
    pub fn value<'a>(&self, node: &'a Node) -> &'a str {
        let value = match self {
            Self::Node(name) => node.spec.labels.get(&**name),
            Self::Engine(name) => {
                let description = node.description.as_ref();
                description.and_then(|description| description.engine.labels.get(&**name))
            }
        };
        value.map_or("", |value| value)
    }
}

fn parse_value(value: &str) -> Result<Box<str>, ConstraintError> {
    let value = value.trim();
    let allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || br":-_.*()?+[]\^$|/".contains(&byte)
    };
    if value.is_empty() || !value.bytes().all(allowed) {
        return Err(ConstraintError::Value(value.into()));
    }
    Ok(value.into())
}

/// Matches a text with a pattern, in which `*` stands for any text and `?` for one ASCII character. After a mismatch,
/// only the last `*` is extended, never an earlier one. The time is therefore at most proportional to the product of
/// both lengths.
fn matches_pattern(pattern: &[u8], text: &[u8]) -> bool {
    let mut at = 0;
    let mut from = 0;
    let mut star: Option<(usize, usize)> = None;
    while from < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                star = Some((at, from));
                at += 1;
            }
            Some(byte) if *byte == b'?' || byte.eq_ignore_ascii_case(&text[from]) => {
                at += 1;
                from += 1;
            }
            _ => match &mut star {
                None => return false,
                Some((star_at, taken_to)) => {
                    *taken_to += 1;
                    at = *star_at + 1;
                    from = *taken_to;
                }
            },
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// Parses a network in the form `address/prefix length`. The address can have bits after the prefix.
///
/// An IPv4-mapped network such as `::ffff:10.1.0.0/112` becomes the IPv4 network, because the addresses of nodes are
/// converted in the same way before they are compared.
fn parse_network(text: &str) -> Option<Cidr> {
    let (address, length) = text.split_once('/')?;
    let (address, length): (IpAddr, u8) = (address.parse().ok()?, length.parse().ok()?);
    match (address, address.to_canonical(), length.checked_sub(MAPPED_PREFIX_BITS)) {
        (IpAddr::V6(_), IpAddr::V4(mapped), Some(length)) => Cidr::around(mapped.into(), length),
        _ => Cidr::around(address, length),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::node::NodeDescription;
    use crate::object::{NodeAvailability, NodeId, NodeRole};
    use proptest::prelude::*;

    fn node() -> Node {
        let mut node = Node::new(NodeId(36), NodeRole::Manager, NodeAvailability::Active);
        node.status.addr = "10.1.2.3".into();
        node.spec.labels.insert("zone".into(), "East-1".into());
        let mut description = NodeDescription { hostname: "Alpha".into(), ..NodeDescription::default() };
        description.platform = Platform { architecture: "x86_64".into(), os: "linux".into() };
        description.engine.labels.insert("disk".into(), "ssd".into());
        node.description = Some(description);
        node
    }

    #[test]
    fn constraints_match_nodes() {
        #[rustfmt::skip]
        let cases = [
            ("node.id == 0000000000000000000000010", true),
            ("node.hostname==alpha", true),
            ("NODE.hostname == ALPHA", true),
            ("node.hostname != alpha", false),
            ("node.role == manager", true),
            ("node.role == worker", false),
            ("node.ip == 10.1.2.3", true),
            ("node.ip == ::ffff:10.1.2.3", true),
            ("node.ip == 10.1.0.0/16", true),
            ("node.ip != 10.1.0.0/16", false),
            ("node.ip == 0.0.0.0/0", true),
            ("node.ip == ::ffff:10.1.0.0/112", true),
            ("node.ip == ::ffff:10.2.0.0/112", false),
            ("node.ip != ::ffff:10.1.0.0/129", false), // the length is too large: matches no node
            ("node.ip == fe80::/10", false),
            ("node.ip != fe80::/10", true),
            ("node.ip == 10.1", false), // neither an address nor a network: matches no node
            ("node.ip != 10.1", false),
            ("node.ip != 10.0.0.0/33", false),
            ("node.ip =~ 10.*", true),
            ("node.ip in (10.1.2.2, 10.1.2.0/24)", true),
            ("node.platform.os == Linux", true),
            ("node.platform.arch == x86_64", true),
            ("node.platform.arch == amd64", false),
            ("node.labels.zone == east-1", true),
            ("Node.Labels.zone == east-1", true),
            ("node.labels.Zone == east-1", false), // the name of a label is case-sensitive
            ("node.labels.gone != a", true),       // a missing label counts as empty
            ("node.labels.gone == a", false),
            ("engine.labels.disk == ssd", true),
            ("engine.labels.disk != ssd", false),
            ("node.labels.zone =~ east-*", true),
            ("node.labels.zone =~ *st-?", true),
            ("node.labels.zone =~ east", false),
            ("node.labels.zone !~ west*", true),
            ("node.labels.gone =~ ?*", false),     // checks if the label has a value
            ("node.labels.zone =~ ?*", true),
            ("node.labels.zone in (west-1, EAST-1)", true),
            ("node.labels.zone in (west-1)", false),
            ("node.labels.zone not in (west-1, west-2)", true),
            ("node.labels.zone not in (east-1)", false),
            ("node.labels.zone == east-*", false), // `==` does not support patterns
            ("node.colour == red", false),
            ("node.colour != red", false),
            ("node.labels. != red", false),
        ];
        for (text, expected) in cases {
            let constraint = Constraint::parse(text).expect(text);
            assert_eq!(constraint.matches(&node()), expected, "{text}");
        }
    }

    #[test]
    fn only_label_names_are_case_sensitive() {
        #[rustfmt::skip]
        let cases = [ // text, expected value of the label on the node
            ("node.labels.zone",   Some("East-1")),
            ("Node.Labels.zone",   Some("East-1")),
            ("node.labels.Zone",   Some("")),
            ("ENGINE.LABELS.disk", Some("ssd")),
            ("engine.labels.zone", Some("")),
            ("node.labels.",       None),
            ("node.hostname",      None),
            ("zone",               None),
            ("ä",                  None),
        ];
        for (text, value) in cases {
            let node = node();
            assert_eq!(LabelKey::parse(text).as_ref().map(|key| key.value(&node)), value, "{text}");
        }
    }

    #[test]
    fn missing_node_properties_count_as_empty() {
        let node = Node::new(NodeId(1), NodeRole::Worker, NodeAvailability::Active);
        for (text, expected) in [
            ("node.hostname == a", false),
            ("node.hostname != a", true),
            ("engine.labels.a != a", true),
            ("node.ip != 10.0.0.0/8", true),
            ("node.ip == 10.0.0.1", false),
        ] {
            assert_eq!(Constraint::parse(text).expect(text).matches(&node), expected, "{text}");
        }
    }

    #[test]
    fn labels_that_meet_a_constraint() {
        #[rustfmt::skip]
        let cases = [
            ("node.labels.disk == ssd",          Some("disk=ssd")),
            ("node.labels.zone in (eu-1, eu-2)", Some("zone=eu-1")),
            ("node.labels.disk != hdd",          None),
            ("node.labels.disk =~ ssd*",         None),
            ("node.labels.disk == $(reboot)",    None),
            ("engine.labels.disk == ssd",        None),
            ("node.role == worker",              None),
        ];
        for (text, label) in cases {
            assert_eq!(Constraint::parse(text).expect(text).sufficient_label().as_deref(), label, "{text}");
        }
    }

    #[test]
    fn invalid_constraints_have_docker_messages() {
        #[rustfmt::skip]
        let cases = [
            ("", "constraint expected one operator from ==, !="),
            ("node.id", "constraint expected one operator from ==, !="),
            ("node.id = a", "constraint expected one operator from ==, !="),
            ("node.id > a", "constraint expected one operator from ==, !="),
            ("== a", "key '' is invalid"),
            ("a == b", "key 'a' is invalid"),
            ("1node == b", "key '1node' is invalid"),
            ("no de == b", "key 'no de' is invalid"),
            ("node.id ==", "value '' is invalid"),
            ("node.id == a,b", "value 'a,b' is invalid"),
            ("node.id == ä", "value 'ä' is invalid"),
            ("node.id === a", "value '= a' is invalid"),
            ("node.id in a", "invalid expr: node.id in a"),
            ("node.id in ()", "value '' is invalid"),
            ("node.id in (a,,b)", "value '' is invalid"),
        ];
        for (text, error) in cases {
            assert_eq!(Constraint::parse(text).expect_err(text).to_string(), error, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in ".{0,60}") {
            let _ = Constraint::parse(&text).map(|constraint| constraint.matches(&node()));
        }

        #[test]
        fn text_like_a_constraint_does_not_panic(
            text in "(node.ip|node.labels.zone) ?(==|!=|=~|!~|in|not in) ?[(]?[0-9a-f:.*?/, ]{0,20}[)]?",
        ) {
            let _ = Constraint::parse(&text).map(|constraint| constraint.matches(&node()));
        }

        #[test]
        fn a_constraint_and_its_opposite_never_both_match(value in "[a-z0-9*?-]{1,8}") {
            for (one, other) in [("==", "!="), ("=~", "!~")] {
                let matches = |operator| {
                    let text = format!("node.labels.zone {operator} {value}");
                    Constraint::parse(&text).expect("valid constraint").matches(&node())
                };
                prop_assert_ne!(matches(one), matches(other));
            }
        }
    }
}
