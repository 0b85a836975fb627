//! Parses YAML into nodes with positions. This is the only module that uses `serde_saphyr`.
//!
//! The parser resolves anchors and merge keys (`<<`). Its limits reject files that expand to an excessive size.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{Location, Spanned, Tagged};

use super::yaml_node::{OnMerge, SourcePosition, YamlMap, YamlNode, YamlValue};

/// Maximum size of a Compose file in bytes.
pub const FILE_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of values in a file, after aliases have been resolved.
const NODES_MAX: usize = 20_000;
const ALIASES_MAX: usize = 2_000;
/// Maximum nesting of lists and mappings.
const DEPTH_MAX: usize = 32;

/// Parses a YAML file, which must contain only one document. An empty file results in an empty mapping.
pub fn parse(file: usize, text: &str) -> Result<YamlNode, (SourcePosition, String)> {
    let start = SourcePosition { file, line: 1, column: 1 };
    if text.len() > FILE_BYTES_MAX {
        return Err((start, format!("the file is larger than {} KiB", FILE_BYTES_MAX / 1024)));
    }
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_documents: 1,
            max_nodes: NODES_MAX,
            max_events: 4 * NODES_MAX,
            max_aliases: ALIASES_MAX,
            max_merge_keys: ALIASES_MAX,
            max_depth: DEPTH_MAX,
            // Disabled, because normal Compose files can also use one anchor in many services. The other limits prevent
            // alias bombs.
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: 4 * NODES_MAX,
            max_replay_stack_depth: DEPTH_MAX,
        },
        legacy_octal_numbers: true,
        strict_booleans: true,
    };
    let parsed: Option<ParsedNode> = serde_saphyr::from_str_with_options(text, options).map_err(|error| {
        let at = error.location().map_or(start, |location| position(file, location));
        (at, describe(&error))
    })?;
    match parsed {
        Some(parsed) => Ok(convert(parsed, file, text)),
        None => Ok(YamlNode::new(start, YamlValue::Map(YamlMap::new()))),
    }
}

/// Returns the message of the parser in the terms of Compose files. The caller displays the position.
fn describe(error: &serde_saphyr::Error) -> String {
    let text = error.without_snippet().to_string();
    let text = text.lines().next().unwrap_or("invalid YAML");
    let text = text.split(" at line ").next().unwrap_or(text);
    match error.budget_breach() {
        Some(BudgetBreach::Documents { .. }) => {
            "the file contains several documents (`---`). Pass each as a separate file with -c".into()
        }
        Some(_) => "the file is nested too deeply, or its aliases expand to too many values".into(),
        None if text.starts_with("recursive references") => "the anchor contains an alias of itself".into(),
        // Removes the parser's advice to set an option of its Rust API.
        None => text.split(", set ").next().unwrap_or(text).to_owned(),
    }
}

fn position(file: usize, location: Location) -> SourcePosition {
    let number = |value: u64| usize::try_from(value).unwrap_or(usize::MAX).max(1);
    SourcePosition { file, line: number(location.line()), column: number(location.column()) }
}

fn convert(parsed: ParsedNode, file: usize, source: &str) -> YamlNode {
    let ParsedNode(Spanned { value: Tagged(value, tag), defined, .. }) = parsed;
    let at = position(file, defined);
    let value = match value {
        ParsedValue::Null => YamlValue::Null,
        ParsedValue::Flag(flag) => YamlValue::Flag(flag),
        ParsedValue::Number(number) => {
            YamlValue::Number(source_text(source, defined).map_or(number, str::to_owned))
        }
        ParsedValue::Text(text) => YamlValue::Text(text),
        ParsedValue::List(items) => {
            YamlValue::List(items.into_iter().map(|item| convert(item, file, source)).collect())
        }
        ParsedValue::Map(entries) => {
            let mut map = YamlMap::new();
            for (key, value) in entries {
                let node = convert(value, file, source);
                map.insert(key.value, YamlNode { key_at: position(file, key.defined), ..node });
            }
            YamlValue::Map(map)
        }
    };
    let on_merge = match tag.as_deref() {
        Some("!reset") => OnMerge::Reset,
        Some("!override") => OnMerge::Replace,
        _ => OnMerge::Combine,
    };
    YamlNode { on_merge, ..YamlNode::new(at, value) }
}

/// Returns a number as it is written in the file, such as `0440`. Returns `None` if the text at `location` contains
/// more than the number. The caller then uses the number as the parser prints it.
fn source_text(source: &str, location: Location) -> Option<&str> {
    let span = location.span();
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let end = start.checked_add(usize::try_from(span.byte_len()?).ok()?)?;
    let text = source.get(start..end)?.trim();
    let is_number = text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));
    (is_number && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c))).then_some(text)
}

struct ParsedNode(Spanned<Tagged<ParsedValue>>);

enum ParsedValue {
    Null,
    Flag(bool),
    Number(String),
    Text(String),
    List(Vec<ParsedNode>),
    Map(Vec<(Spanned<String>, ParsedNode)>),
}

impl<'de> Deserialize<'de> for ParsedNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Spanned::deserialize(deserializer).map(Self)
    }
}

impl<'de> Deserialize<'de> for ParsedValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = ParsedValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E>(self) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Null)
    }

    fn visit_none<E>(self) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<ParsedValue, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E>(self, value: bool) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Flag(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Number(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Number(value.to_string()))
    }

    fn visit_i128<E>(self, value: i128) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Number(value.to_string()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Number(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Number(value.to_string()))
    }

    fn visit_str<E>(self, value: &str) -> Result<ParsedValue, E> {
        Ok(ParsedValue::Text(value.to_owned()))
    }

    fn visit_bytes<E: serde::de::Error>(self, _: &[u8]) -> Result<ParsedValue, E> {
        Err(E::custom("binary values are not supported"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<ParsedValue, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(ParsedValue::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<ParsedValue, A::Error> {
        let mut map = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            map.push(entry);
        }
        Ok(ParsedValue::Map(map))
    }
}
