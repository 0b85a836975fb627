//! Access per stack: the stacks of a client, the stacks that run in the sandbox, and what admins have shared. Pure.
//!
//! Not here: the rule that uses these records (`control::boundary`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::PayloadKind;
use super::name_pattern::NamePattern;
use super::stack::STACK_LABEL;
use super::words::words;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackAccess {
    /// The stacks that an operator has changed. Each of them owns all new names that begin with `STACK_`. An entry
    /// outlives its stack, because the volumes do.
    pub sandboxed: BTreeSet<String>,
    pub shares: BTreeSet<StackShare>,
    /// Volumes of sandboxed stacks that a task or a command of an admin has created, so that they lack the label of their owner.
    pub adopted_volumes: BTreeSet<String>,
    /// The stack and the name of each image that a deleted revision has built. Nodes can still have the image under this name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier_images: BTreeSet<(String, String)>,
}

/// The permission for stacks to use objects that they do not own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StackShare {
    pub stack: NamePattern,
    pub kind: SharedKind,
    pub name: NamePattern,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SharedKind {
    Network,
    Secret,
    Config,
    Volume,
    Registry,
    Image,
    Domain,
    Port,
    /// `METADATA_SERVER` or `PROMETHEUS_SERVER`.
    Server,
}

words!(
    SharedKind,
    "kind of object",
    "network, secret, config, volume, registry, image, domain, port or server",
    Network = "network",
    Secret = "secret",
    Config = "config",
    Volume = "volume",
    Registry = "registry",
    Image = "image",
    Domain = "domain",
    Port = "port",
    Server = "server"
);

/// The metadata service of the cloud in which a node runs.
pub const METADATA_SERVER: &str = "metadata";
/// The cluster's server for PromQL queries, which has the statistics of all stacks.
pub const PROMETHEUS_SERVER: &str = "prometheus";

/// The part of the cluster to which the role of a client applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StackScope {
    #[default]
    Cluster,
    Stacks(Vec<NamePattern>),
}

impl StackAccess {
    /// Returns the sandboxed stack that owns new objects with this name.
    pub fn stack_of_name(&self, name: &str) -> Option<&str> {
        self.sandboxed.iter().map(String::as_str).find(|stack| is_name_in_stack(name, stack))
    }

    pub fn is_sandboxed(&self, owner: Option<&str>) -> bool {
        owner.is_some_and(|stack| self.sandboxed.contains(stack))
    }

    pub fn is_shared(&self, stack: &str, kind: SharedKind, name: &str) -> bool {
        self.shares_of(kind, name).any(|share| share.stack.matches(stack))
    }

    pub fn shares_of(&self, kind: SharedKind, name: &str) -> impl Iterator<Item = &StackShare> {
        self.shares.iter().filter(move |share| share.kind == kind && share.name.matches(name))
    }
}

impl StackScope {
    pub const NONE: Self = Self::Stacks(Vec::new());

    pub fn contains(&self, stack: &str) -> bool {
        match self {
            Self::Cluster => true,
            Self::Stacks(patterns) => patterns.iter().any(|pattern| pattern.matches(stack)),
        }
    }

    /// Returns the patterns as text, or nothing for the whole cluster.
    pub fn patterns(&self) -> Vec<String> {
        match self {
            Self::Cluster => Vec::new(),
            Self::Stacks(patterns) => patterns.iter().map(ToString::to_string).collect(),
        }
    }
}

impl fmt::Display for StackScope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => out.write_str("all"),
            Self::Stacks(patterns) if patterns.is_empty() => out.write_str("none"),
            Self::Stacks(_) => out.write_str(&self.patterns().join(", ")),
        }
    }
}

impl From<PayloadKind> for SharedKind {
    fn from(kind: PayloadKind) -> Self {
        match kind {
            PayloadKind::Secret => Self::Secret,
            PayloadKind::Config => Self::Config,
        }
    }
}

/// Returns the stack that the labels of an object name.
pub fn stack_in_labels(labels: &BTreeMap<String, String>) -> Option<&str> {
    labels.get(STACK_LABEL).map(String::as_str).filter(|stack| !stack.is_empty())
}

/// Returns `true` if the name begins with `STACK_`. Ignores case, as the lookup of services and networks does.
pub fn is_name_in_stack(name: &str, stack: &str) -> bool {
    name.split_at_checked(stack.len())
        .is_some_and(|(start, rest)| start.eq_ignore_ascii_case(stack) && rest.starts_with('_'))
}
