//! YAML values with their positions. Every step of the loader reads and returns these types.

use std::collections::BTreeMap;

/// Position of a value in a source file. Lines and columns start at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourcePosition {
    /// Index of the file in `Problems`.
    pub file: usize,
    pub line: usize,
    pub column: usize,
}

/// A mapping. Sorted by key, so that the output does not depend on the order in the files.
pub type YamlMap = BTreeMap<String, YamlNode>;

#[derive(Clone, Debug)]
pub struct YamlNode {
    pub at: SourcePosition,
    /// Position of the key if this is a value of a mapping. Otherwise, the same as `at`.
    pub key_at: SourcePosition,
    pub on_merge: OnMerge,
    pub value: YamlValue,
}

/// Ignores the positions, so that the same value in two files is equal.
impl PartialEq for YamlNode {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum YamlValue {
    Null,
    Flag(bool),
    /// A number as it is written in the file. Converting it to a numeric type would change values such as `0440` and
    /// `1.10`.
    Number(String),
    Text(String),
    List(Vec<YamlNode>),
    Map(YamlMap),
}

/// What happens to the value of the same key in an earlier file when files are merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnMerge {
    Combine,
    /// Tag `!reset`: removes the earlier value.
    Reset,
    /// Tag `!override`: replaces the earlier value.
    Replace,
}

impl YamlNode {
    pub fn new(at: SourcePosition, value: YamlValue) -> Self {
        Self { at, key_at: at, on_merge: OnMerge::Combine, value }
    }

    pub fn text(at: SourcePosition, text: impl Into<String>) -> Self {
        Self::new(at, YamlValue::Text(text.into()))
    }

    pub fn map<const N: usize>(at: SourcePosition, entries: [(&str, Self); N]) -> Self {
        let entries = entries.into_iter().map(|(key, node)| (key.to_owned(), node));
        Self::new(at, YamlValue::Map(entries.collect()))
    }

    /// Returns a string, number or boolean as text, and `None` for other values.
    pub fn as_text(&self) -> Option<&str> {
        match &self.value {
            YamlValue::Flag(true) => Some("true"),
            YamlValue::Flag(false) => Some("false"),
            YamlValue::Number(text) | YamlValue::Text(text) => Some(text),
            YamlValue::Null | YamlValue::List(_) | YamlValue::Map(_) => None,
        }
    }

    pub fn as_map(&self) -> Option<&YamlMap> {
        if let YamlValue::Map(map) = &self.value { Some(map) } else { None }
    }

    pub fn as_map_mut(&mut self) -> Option<&mut YamlMap> {
        if let YamlValue::Map(map) = &mut self.value { Some(map) } else { None }
    }

    /// Returns the elements of a list, and nothing for other values.
    pub fn items(&self) -> &[Self] {
        if let YamlValue::List(items) = &self.value { items } else { &[] }
    }

    pub fn items_mut(&mut self) -> &mut [Self] {
        if let YamlValue::List(items) = &mut self.value { items } else { &mut [] }
    }

    /// Returns the value of `key` if this is a mapping that contains the key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_map()?.get(key)
    }

    pub fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.as_text()
    }

    pub fn is_null(&self) -> bool {
        self.value == YamlValue::Null
    }

    /// Returns the type of the value for error messages, such as `a list`.
    pub fn kind(&self) -> &'static str {
        match self.value {
            YamlValue::Null => "nothing",
            YamlValue::Flag(_) => "a boolean",
            YamlValue::Number(_) => "a number",
            YamlValue::Text(_) => "a string",
            YamlValue::List(_) => "a list",
            YamlValue::Map(_) => "a mapping",
        }
    }

    /// Returns the number of values in this node: the node itself, and all nested values.
    pub fn size(&self) -> usize {
        1 + match &self.value {
            YamlValue::List(items) => items.iter().map(Self::size).sum::<usize>(),
            YamlValue::Map(map) => map.values().map(Self::size).sum(),
            _ => 0,
        }
    }
}
