//! Reads typed values from the sections of a Compose file.
//!
//! An invalid value is reported with its position, and then treated as missing. The conversion therefore continues, and
//! reports all errors at once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use anyhow::anyhow;

use crate::parse::duration::Nanoseconds;
use crate::parse::{number, size};
use crate::stack::load::NOWHERE;
use crate::stack::problem::Problems;
use crate::stack::yaml_node::{SourcePosition, YamlNode, YamlValue};

/// A value in the Compose file, usually a mapping. If the file does not contain the value, it is treated like an empty
/// mapping.
#[derive(Clone, Copy)]
pub struct StackValue<'a> {
    node: Option<&'a YamlNode>,
    problems: &'a RefCell<Problems>,
}

impl<'a> StackValue<'a> {
    pub fn new(node: Option<&'a YamlNode>, problems: &'a RefCell<Problems>) -> Self {
        Self { node, problems }
    }

    pub fn exists(self) -> bool {
        self.node.is_some()
    }

    /// Returns `true` if both sections have the same content.
    pub fn is_same(self, other: Self) -> bool {
        self.node == other.node
    }

    /// Returns the value as text if it is a single value instead of a mapping or a list.
    pub fn as_text(self) -> Option<&'a str> {
        self.node?.as_text()
    }

    pub fn get(self, key: &str) -> Option<&'a YamlNode> {
        self.node?.get(key)
    }

    pub fn section(self, key: &str) -> Self {
        Self { node: self.get(key), ..self }
    }

    /// Returns the members of this section with their names, in the order of the file.
    pub fn members(self) -> Vec<(&'a str, Self)> {
        let map = self.node.and_then(YamlNode::as_map).into_iter().flatten();
        let mut members: Vec<(&String, &YamlNode)> = map.collect();
        members.sort_by_key(|(_, node)| node.key_at);
        members.into_iter().map(|(name, node)| (name.as_str(), Self { node: Some(node), ..self })).collect()
    }

    /// Returns the elements of the list `key`, or none if the list is missing.
    pub fn items(self, key: &str) -> impl Iterator<Item = Self> {
        let items = self.get(key).map_or(&[][..], YamlNode::items);
        items.iter().map(move |node| Self { node: Some(node), ..self })
    }

    /// Returns the elements of the list `key`. Reports an error if the value is not a list, or if an element has a key
    /// that is not in `known`. The loader does not check these lists.
    pub fn checked_items(self, key: &str, known: &[&str]) -> impl Iterator<Item = Self> {
        if self.get(key).is_some_and(|node| !node.is_null() && !matches!(node.value, YamlValue::List(_))) {
            self.error(key, format!("`{key}` must be a list"));
        }
        for (name, member) in self.items(key).flat_map(Self::members) {
            if !known.contains(&name) && !name.starts_with("x-") {
                member.error("", format!("unknown key `{name}`. Use {}", known.join(", ")));
            }
        }
        self.items(key)
    }

    /// Returns the value of `key` as text, or an empty string if it is missing.
    pub fn text(self, key: &str) -> String {
        self.get(key).and_then(YamlNode::as_text).unwrap_or_default().to_owned()
    }

    pub fn flag(self, key: &str) -> Option<bool> {
        self.get(key)?.as_text().map(|text| text == "true")
    }

    pub fn texts(self, key: &str) -> Vec<String> {
        let items = self.get(key).map_or(&[][..], YamlNode::items);
        items.iter().filter_map(YamlNode::as_text).map(str::to_owned).collect()
    }

    pub fn pairs(self, key: &str) -> BTreeMap<String, String> {
        let pairs = self.get(key).and_then(YamlNode::as_map).into_iter().flatten();
        pairs.map(|(key, value)| (key.clone(), value.as_text().unwrap_or_default().to_owned())).collect()
    }

    /// Returns the value of `key`, converted with `parse`. If `parse` fails, reports the error and returns `None`. An
    /// empty string counts as a missing value, because it often comes from a variable that is not set.
    pub fn parsed<T, E: Display>(self, key: &str, parse: impl Fn(&str) -> Result<T, E>) -> Option<T> {
        let node = self.get(key).filter(|node| node.as_text() != Some(""))?;
        self.value(key, node, &parse)
    }

    /// Returns the elements of the list `key`, each converted with `parse`. Reports and omits invalid elements.
    pub fn parsed_items<T, E: Display>(self, key: &str, parse: impl Fn(&str) -> Result<T, E>) -> Vec<T> {
        let items = self.get(key).map_or(&[][..], YamlNode::items);
        items.iter().filter_map(|item| self.value(key, item, &parse)).collect()
    }

    fn value<T, E: Display>(
        self,
        key: &str,
        node: &YamlNode,
        parse: &impl Fn(&str) -> Result<T, E>,
    ) -> Option<T> {
        let report = |error| self.problems.borrow_mut().error(node.at, format!("invalid `{key}`: {error:#}"));
        parse(node.as_text().unwrap_or_default()).map_err(report).ok()
    }

    /// Returns the value of `key` as text if `T` accepts it, for example `tcp` for a protocol. Reports an error if the
    /// value is invalid. Returns an empty string if it is missing or invalid.
    pub fn word<T: FromStr<Err: Display>>(self, key: &str) -> String {
        self.parsed(key, |word| word.parse::<T>().map(|_| word.to_owned())).unwrap_or_default()
    }

    /// Returns the value of `key` as a whole number in the range of `T`. As in YAML, a number that starts with 0 is
    /// octal.
    pub fn integer<T: TryFrom<i64>>(self, key: &str) -> Option<T> {
        self.parsed(key, |text| {
            let number = text.parse().ok().filter(|_| !text.starts_with('0'));
            let number = number.or_else(|| i64::try_from(number::unsigned(text, 63).ok()?).ok());
            let number = number.and_then(|number| T::try_from(number).ok());
            number.ok_or_else(|| anyhow!("{text} is not a whole number in the valid range"))
        })
    }

    /// Converts the value of `key`, a duration such as `1m30s`, to nanoseconds.
    pub fn duration(self, key: &str) -> Option<i64> {
        self.parsed(key, str::parse::<Nanoseconds>).map(|duration| duration.0)
    }

    /// Converts the value of `key`, a size such as `64m`, to bytes.
    pub fn size(self, key: &str) -> Option<i64> {
        self.parsed(key, size::parse)
    }

    /// Reports an error at the value of `key`, or at the key of this section if the value is missing.
    pub fn error(self, key: &str, text: impl Into<String>) {
        self.problems.borrow_mut().error(self.position(key), text);
    }

    pub fn warning(self, key: &str, text: impl Into<String>) {
        self.problems.borrow_mut().warning(self.position(key), text);
    }

    fn position(self, key: &str) -> SourcePosition {
        let value = self.get(key).map(|node| node.at);
        value.or(self.node.map(|node| node.key_at)).unwrap_or(NOWHERE)
    }
}
