//! The owner of a volume, which is either the services with privileged settings or the services of operators. Pure.
//!
//! Specs refer to volumes by name, and a volume outlives its services. The first service that mounts a name therefore
//! sets its owner. Otherwise, an operator could read or prepare the files of a program that has root access to a node.
//!
//! Not here: rejecting services that mount a volume of the other owner (`access::volumes` of the API).

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Service;
use super::service::ServiceSpecVersion;

pub type VolumeOwners = BTreeMap<VolumePattern, VolumeOwner>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeOwner {
    Privileged,
    Operators,
}

/// The name of a volume, in which one `*` stands for the text that templates insert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumePattern(String);

impl VolumeOwner {
    /// Returns `None` for an unprivileged service that only admins have changed, which can share volumes with both owners.
    pub fn of(service: &Service, version: &ServiceSpecVersion) -> Option<Self> {
        match version.privileged {
            true => Some(Self::Privileged),
            false => service.controlled_by_operators.then_some(Self::Operators),
        }
    }
}

impl VolumePattern {
    pub fn of_name(name: &str) -> Self {
        Self(name.into())
    }

    /// Returns a pattern for all names to which the source of a mount of this service can expand.
    pub fn of_source(source: &str, service: &str) -> Self {
        let mut source = source.to_owned();
        for (field, text) in
            [(".Service.Name", service.to_owned()), (".Task.Name", format!("{service}.{{{{}}}}"))]
        {
            source = source.replace(&format!("{{{{{field}}}}}"), &text);
            source = source.replace(&format!("{{{{ {field} }}}}"), &text);
        }
        match source.split_once("{{").zip(source.rsplit_once("}}")) {
            // Templates can trim the whitespace around them.
            Some(((start, _), (_, end))) => Self(format!("{}*{}", start.trim_end(), end.trim_start())),
            None => Self(source),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `true` if both patterns can stand for the same name.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self.0.split_once('*'), other.0.split_once('*')) {
            (None, None) => self == other,
            (Some((start, end)), None) => other.0.starts_with(start) && other.0.ends_with(end),
            (None, Some(_)) => other.overlaps(self),
            (Some((start, end)), Some((other_start, other_end))) => {
                (start.starts_with(other_start) || other_start.starts_with(start))
                    && (end.ends_with(other_end) || other_end.ends_with(end))
            }
        }
    }
}

impl fmt::Display for VolumePattern {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_cannot_hide_a_name() {
        #[rustfmt::skip]
        let cases = [ // source in the service `web`, source in the service `ops`, whether they can be the same volume
            ("data",                             "data",                             true),
            ("data",                             "data2",                            false),
            ("{{.Service.Name}}-{{.Task.Slot}}", "{{.Service.Name}}-{{.Task.Slot}}", false),
            ("{{ .Task.Name }}",                 "{{.Task.Name}}",                   false),
            ("ops-1",                            "{{.Service.Name}}-{{.Task.Slot}}", true),
            (r#"{{"ops_data"}}"#,                "ops_data",                         true),
            (r#"ops_ {{- "" -}} data"#,          "ops_data",                         true),
            ("{{/* {{.Service.Name}} */}}data",  "data",                             true),
            ("{{.Node.Hostname}}-logs",          "{{.Node.Hostname}}-data",          false),
            ("a{{.Task.Slot}}",                  "{{.Node.Hostname}}-data",          true),
        ];
        for (web, ops, expected) in cases {
            let (web, ops) = (VolumePattern::of_source(web, "web"), VolumePattern::of_source(ops, "ops"));
            assert_eq!([web.overlaps(&ops), ops.overlaps(&web)], [expected; 2], "{web} {ops}");
        }
    }
}
