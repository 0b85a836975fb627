//! A running container as its engine describes it, and the files that it sees.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::machines::hostname;

pub type Rows = BTreeSet<u64>;

/// The file to which a database appends each row that it has stored, as a hexadecimal number.
pub const ROWS_FILE: &str = "/data/rows";

#[derive(Clone, Debug, Default)]
pub struct RunningProgram {
    pub id: String,
    pub node: usize,
    pub is_privileged: bool,
    pub variables: BTreeMap<String, String>,
    /// Paths of the machine, by their path in the container.
    pub mounts: BTreeMap<PathBuf, PathBuf>,
}

impl RunningProgram {
    /// Converts the output of `docker inspect`.
    pub fn new(node: usize, container: &Value) -> Self {
        let variables = items(&container["Config"]["Env"]).filter_map(|pair| text(pair).split_once('='));
        let mounts = items(&container["Mounts"]);
        Self {
            id: text(&container["Id"]).into(),
            node,
            is_privileged: items(&container["HostConfig"]["CapAdd"])
                .any(|name| text(name).ends_with("SYS_ADMIN"))
// Only an attack joins the processes of another container.
|| !text(&container["HostConfig"]["PidMode"]).is_empty(),
            variables: variables.map(|(name, value)| (name.into(), value.into())).collect(),
            mounts: mounts
                .map(|mount| (text(&mount["Destination"]).into(), text(&mount["Source"]).into()))
                .collect(),
        }
    }

    /// Returns an environment variable, or an empty text. `application` describes the variables.
    pub fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    pub fn service(&self) -> &str {
        self.variable("SERVICE")
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.variable("ROLE") == role
    }

    pub fn works(&self) -> bool {
        !matches!(self.variable("QUALITY"), "crash" | "deaf")
    }

    /// Returns the row that a database writes by itself when it starts: its hostname.
    pub fn first_row(&self) -> u64 {
        u64::from_str_radix(&self.id[..12], 16).expect("the ID of a container is hexadecimal")
    }

    /// Returns the path of the machine that is mounted at this path of the container.
    pub fn resolve(&self, path: &str) -> Option<PathBuf> {
        self.mounts.iter().rev().find_map(|(target, source)| {
            let rest = Path::new(path).strip_prefix(target).ok()?;
            Some(source.components().chain(rest.components()).collect())
        })
    }

    pub fn read(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(self.resolve(path)?).ok()
    }
}

impl fmt::Display for RunningProgram {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [slot, version, quality] = ["SLOT", "VERSION", "QUALITY"].map(|name| self.variable(name));
        write!(
            formatter,
            "{}.{slot} (version {version}, {quality}) on {}",
            self.service(),
            hostname(self.node)
        )
    }
}

pub fn parse_rows(text: &str) -> Rows {
    text.lines().filter_map(|line| u64::from_str_radix(line, 16).ok()).collect()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
