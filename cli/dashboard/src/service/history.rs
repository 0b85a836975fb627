//! Earlier specs of the service, with the differences between them and the command that returns to each one.

use askama::Template;
use model::engine_api::service::{SpecDifference, SpecVersion};

use super::{ServiceData, nanoseconds};
use crate::component::CommandLine;
use crate::page::PageContext;
use crate::part::{ListItems, Part};
use crate::{name, text};

const VERSIONS_MAX: usize = 10;
/// Maximum length of a value in the summary of a version. Longer values are only shown in the details of the version.
const SUMMARY_VALUE_CHARS_MAX: usize = 40;

/// Fields of the spec that users change most often, the most important first: name in the API, name for users, and
/// unit.
const SPEC_FIELDS: [(&str, &str, Unit); 14] = [
    ("Image", "image", Unit::Image),
    ("Mode.Replicated.Replicas", "replicas", Unit::Text),
    ("Resources.Limits.MemoryBytes", "memory limit", Unit::Bytes),
    ("Resources.Reservations.MemoryBytes", "reserved memory", Unit::Bytes),
    ("Resources.Limits.NanoCPUs", "CPU limit", Unit::Cpus),
    ("Resources.Reservations.NanoCPUs", "reserved CPU", Unit::Cpus),
    ("Env", "environment", Unit::Text),
    ("Command", "command", Unit::Text),
    ("Args", "arguments", Unit::Text),
    ("Placement.Constraints", "constraints", Unit::Text),
    ("EndpointSpec.Ports", "ports", Unit::Text),
    ("UpdateConfig.Delay", "update delay", Unit::Nanoseconds),
    ("StopGracePeriod", "time to stop", Unit::Nanoseconds),
    ("ForceUpdate", "restart", Unit::Text),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Text,
    Image,
    Bytes,
    Cpus,
    Nanoseconds,
}

#[derive(Template)]
#[template(path = "service/history.html")]
struct History {
    count: usize,
    items: ListItems,
}

#[derive(Template)]
#[template(path = "service/version.html")]
struct Version<'a> {
    version: &'a SpecVersion,
    summary: String,
    age: String,
    members: Vec<Member>,
    command: Option<CommandLine>,
}

/// A changed field of the spec, with its removed and added values as lines of a diff.
struct Member {
    name: String,
    removed: Vec<String>,
    added: Vec<String>,
}

pub fn part(data: &ServiceData, context: &PageContext) -> Part {
    let versions = &data.history[..data.history.len().min(VERSIONS_MAX)];
    let oldest = data.history.last().map(|version| version.number);
    let item = |version: &SpecVersion| {
        let line = format!("swarm service rollback --to {} {}", version.number, data.name());
        let item = Version {
            version,
            summary: match version.differences[..] {
                [] if version.number == 1 => "first version".into(),
                [] if Some(version.number) == oldest => "oldest stored version".into(),
                _ => summary(&version.differences),
            },
            age: text::age(&version.at, context.now),
            members: version.differences.iter().map(member).collect(),
            command: (!version.current).then(|| CommandLine::new("Go back", line)),
        };
        Part::new(format!("spec-{}", version.number), &item)
    };
    let template = History { count: versions.len(), items: ListItems };
    Part::list("history", &template, versions.iter().map(item).collect())
}

/// Describes the most important difference and the number of other differences, such as `image 1.4 → 1.5, 1 more`.
fn summary(differences: &[SpecDifference]) -> String {
    let known = |difference: &SpecDifference| {
        SPEC_FIELDS.iter().position(|(member, ..)| *member == difference.member)
    };
    let Some(first) =
        differences.iter().min_by_key(|difference| known(difference).unwrap_or(SPEC_FIELDS.len()))
    else {
        return "no changes".into();
    };
    let (name, unit) = known(first)
        .map(|index| (SPEC_FIELDS[index].1, SPEC_FIELDS[index].2))
        .unwrap_or((first.member.as_str(), Unit::Text));
    let is_short = |value: &String| value.chars().count() <= SUMMARY_VALUE_CHARS_MAX;
    let text = match (&first.removed[..], &first.added[..]) {
        _ if first.member == "ForceUpdate" => "restarted".into(),
        ([before], [after]) if unit == Unit::Image => match name::version_change(before, after) {
            Some((before, after)) => format!("{name} {before} → {after}"),
            None => format!("{name} changed"),
        },
        ([before], [after]) if !before.contains('=') && is_short(before) && is_short(after) => {
            format!("{name} {} → {}", format(unit, before), format(unit, after))
        }
        ([], [_, ..]) => format!("{name} added"),
        ([_, ..], []) => format!("{name} removed"),
        _ => format!("{name} changed"),
    };
    match differences.len() - 1 {
        0 => text,
        more => format!("{text}, {more} more"),
    }
}

fn member(difference: &SpecDifference) -> Member {
    let known = SPEC_FIELDS.iter().find(|(member, ..)| *member == difference.member);
    let unit = known.map_or(Unit::Text, |(.., unit)| *unit);
    let formatted = |values: &[String]| values.iter().map(|value| format(unit, value)).collect();
    Member {
        name: known.map_or(difference.member.as_str(), |(_, name, _)| name).into(),
        removed: formatted(&difference.removed),
        added: formatted(&difference.added),
    }
}

/// Formats a number from the API with its unit, such as `256 MiB`. Returns values that are not numbers unchanged.
fn format(unit: Unit, value: &str) -> String {
    let formatted = match unit {
        Unit::Text | Unit::Image => None,
        Unit::Bytes => value.parse().ok().map(text::bytes),
        Unit::Cpus => value.parse::<f64>().ok().map(|nano| text::rate(nano / 1e9)),
        Unit::Nanoseconds => value.parse().ok().map(|value| text::duration(nanoseconds(value))),
    };
    formatted.unwrap_or_else(|| value.into())
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;
    use crate::sample::context;

    #[test]
    fn summary_names_the_most_important_difference() {
        let difference = |member: &str, removed: &[&str], added: &[&str]| {
            let texts = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
            SpecDifference { member: member.into(), removed: texts(removed), added: texts(added) }
        };
        let image = difference("Image", &["a/web:1.4"], &["a/web:1.5"]);
        let memory = difference("Resources.Limits.MemoryBytes", &["268435456"], &["536870912"]);
        #[rustfmt::skip]
        let cases = [
            (vec![],                                                          "no changes"),
            (vec![image.clone()],                                             "image 1.4 → 1.5"),
            (vec![difference("Env", &["A=1"], &["A=2"]), image],              "image 1.4 → 1.5, 1 more"),
            (vec![memory],                                                    "memory limit 256 MiB → 512 MiB"),
            (vec![difference("Env", &["A=1"], &["A=2"])],                     "environment changed"),
            (vec![difference("Env", &[], &["A=2"])],                          "environment added"),
            (vec![difference("Labels.a", &["b"], &[])],                       "Labels.a removed"),
            (vec![difference("Args", &[], &[])],                              "arguments changed"),
            (vec![difference("Args", &["a"], &[&"b".repeat(41)])],            "arguments changed"),
            (vec![difference("ForceUpdate", &["0"], &["1"])],                 "restarted"),
        ];
        for (differences, expected) in cases {
            assert_eq!(summary(&differences), expected);
        }
    }

    #[test]
    fn each_earlier_version_has_a_command() {
        let html = part(&sample::updating(), &context()).to_html();
        assert!(html.contains("13 shop_web") && !html.contains("14 shop_web"), "{html}");
        assert!(html.contains("<del>-  registry.example.com/shop/web:1.4</del>"), "{html}");
        assert!(html.contains("worked"), "{html}");

        let mut data = sample::running();
        data.history.iter_mut().for_each(|version| version.worked = false);
        assert!(!part(&data, &context()).to_html().contains("worked"));
    }
}
