//! Replaces variables in values: `$NAME`, `${NAME}`, and `${NAME:-default}` with the operators `:-`, `-`, `:?`, `?`,
//! `:+` and `+`. Defaults can contain variables. `$$` is a literal `$`, and so is a `$` that starts no variable, as in
//! `$(date)`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, bail};

use super::problem::Problems;
use super::yaml_node::{YamlNode, YamlValue};

pub type Variables = BTreeMap<String, String>;

/// Maximum nesting of variables in defaults, such as `${A:-${B}}`.
const DEPTH_MAX: usize = 32;
/// Maximum total size of the values after their variables have been replaced. With YAML aliases, a small file could
/// otherwise contain a long variable many times.
const REPLACED_BYTES_MAX: usize = 16 * 1024 * 1024;

pub struct Interpolation<'a> {
    pub variables: &'a Variables,
    pub replaced_bytes: usize,
    /// Variables that are not set and have no default.
    pub unset: BTreeSet<String>,
}

impl<'a> Interpolation<'a> {
    pub fn new(variables: &'a Variables) -> Self {
        Self { variables, replaced_bytes: 0, unset: BTreeSet::new() }
    }

    /// Replaces the variables in all values, but not in keys.
    pub fn node(&mut self, node: &mut YamlNode, problems: &mut Problems) {
        match &mut node.value {
            YamlValue::Text(text) if text.contains('$') => match self.text(text) {
                Ok(replaced) => *text = replaced,
                Err(error) => problems.error(node.at, format!("{error:#}")),
            },
            YamlValue::List(items) => items.iter_mut().for_each(|item| self.node(item, problems)),
            YamlValue::Map(map) => map.values_mut().for_each(|value| self.node(value, problems)),
            YamlValue::Null | YamlValue::Flag(_) | YamlValue::Number(_) | YamlValue::Text(_) => {}
        }
        for name in std::mem::take(&mut self.unset) {
            let text =
                format!("the variable `{name}` is not set. Set it in `.env`, or write `${{{name}:-}}`");
            problems.warning(node.at, text);
        }
    }

    pub fn text(&mut self, text: &str) -> anyhow::Result<String> {
        let replaced = self.expand(text, 0)?;
        self.replaced_bytes = self.replaced_bytes.saturating_add(replaced.len());
        if self.replaced_bytes > REPLACED_BYTES_MAX {
            bail!("the variables expand to too much text");
        }
        Ok(replaced)
    }

    fn expand(&mut self, text: &str, depth: usize) -> anyhow::Result<String> {
        if depth > DEPTH_MAX {
            bail!("variables are nested deeper than {DEPTH_MAX} levels");
        }
        let mut replaced = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(start) = rest.find('$') {
            replaced.push_str(&rest[..start]);
            rest = &rest[start + 1..];
            if let Some(after) = rest.strip_prefix('$') {
                replaced.push('$');
                rest = after;
            } else if let Some(after) = rest.strip_prefix('{') {
                let end =
                    closing_brace(after).context("`${` has no closing `}`. Write `$$` for a literal `$`")?;
                let value = self.braced(&after[..end], depth)?;
                replaced.push_str(&value);
                rest = &after[end + 1..];
            } else {
                let (name, after) = split_name(rest);
                if name.is_empty() {
                    replaced.push('$');
                } else {
                    replaced.push_str(&self.value_or_empty(name));
                }
                rest = after;
            }
            if replaced.len() > REPLACED_BYTES_MAX {
                bail!("the variables expand to too much text");
            }
        }
        replaced.push_str(rest);
        Ok(replaced)
    }

    /// Returns the value for the text between `${` and `}`, such as `NAME:-default`.
    fn braced(&mut self, text: &str, depth: usize) -> anyhow::Result<String> {
        let (name, operation) = split_name(text);
        if name.is_empty() {
            bail!("invalid variable `${{{text}}}`. Write `$$` for a literal `$`");
        }
        let variables = self.variables;
        let value = variables.get(name);
        let (value, operation) = match operation.strip_prefix(':') {
            Some(operation) => (value.filter(|value| !value.is_empty()), operation),
            None => (value, operation),
        };
        let mut characters = operation.chars();
        match (characters.next(), value) {
            (None, _) if text == name => Ok(self.value_or_empty(name)),
            (Some('-' | '?'), Some(value)) => Ok(value.clone()),
            (Some('-'), None) | (Some('+'), Some(_)) => self.expand(characters.as_str(), depth + 1),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => {
                let reason = self.expand(characters.as_str(), depth + 1)?;
                let reason = if reason.is_empty() { "not set" } else { &reason };
                Err(anyhow!("the variable `{name}` is required: {reason}"))
            }
            _ => Err(anyhow!("invalid variable `${{{text}}}`. Write `${{{name}:-default}}` for a default")),
        }
    }

    fn value_or_empty(&mut self, name: &str) -> String {
        let value = self.variables.get(name);
        if value.is_none() {
            self.unset.insert(name.to_owned());
        }
        value.cloned().unwrap_or_default()
    }
}

fn split_name(text: &str) -> (&str, &str) {
    let is_valid =
        |(at, c): (usize, char)| c == '_' || c.is_ascii_alphabetic() || at > 0 && c.is_ascii_digit();
    let end = text.char_indices().find(|character| !is_valid(*character)).map_or(text.len(), |(at, _)| at);
    text.split_at(end)
}

/// Returns the position of the `}` that ends a variable. `text` starts after the `${` of this variable. A default can
/// contain braces, such as the hash `{SHA}…`. If they are not balanced, the last `}` ends the variable, as in Compose.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (at, character) in text.char_indices() {
        match character {
            '{' => open += 1,
            '}' if open == 0 => return Some(at),
            '}' => open -= 1,
            _ => {}
        }
    }
    text.rfind('}')
}
