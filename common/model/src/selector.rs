//! Selectors, such as `team=shop,tier in (web,api),!canary`, which select objects by their labels. Pure.
//!
//! The syntax and the meaning are those of Kubernetes, except that an empty selector is invalid. An unset variable in a
//! script would otherwise select all objects.
//!
//! Not here: the constraints of services, which have Docker's syntax (`object::placement`).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::foreign_text;

/// The key of selectors in the parameter `filters` of the API.
pub const SELECTOR_FILTER: &str = "selector";
/// Longer selectors are rejected.
const SELECTOR_BYTES_MAX: usize = 4096;
/// Longer conditions are truncated in error messages.
const QUOTED_CHARS_MAX: usize = 100;

/// One or more conditions, which must all be met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    text: String,
    conditions: Vec<LabelCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseSelectorError {
    #[error("the selector is empty")]
    Empty,
    #[error("the selector is longer than {SELECTOR_BYTES_MAX} bytes")]
    TooLong,
    #[error(
        "invalid condition '{condition}' in the selector: use KEY, !KEY, KEY=VALUE, KEY!=VALUE, KEY in (A,B) or KEY notin (A,B)"
    )]
    Invalid { condition: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LabelCondition {
    key: String,
    /// The label values that match the condition. `None` matches any value.
    values: Option<Vec<String>>,
    /// A negated condition is also met by an object without the label.
    is_negated: bool,
}

impl Selector {
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.conditions.iter().all(|LabelCondition { key, values, is_negated }| {
            let is_listed = |value| values.as_ref().is_none_or(|values| values.contains(value));
            labels.get(key).is_some_and(is_listed) != *is_negated
        })
    }
}

impl FromStr for Selector {
    type Err = ParseSelectorError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.trim().is_empty() {
            return Err(ParseSelectorError::Empty);
        }
        if text.len() > SELECTOR_BYTES_MAX {
            return Err(ParseSelectorError::TooLong);
        }
        let mut is_in_list = false;
        let parts = text.split(|letter| {
            is_in_list = letter == '(' || (is_in_list && letter != ')');
            letter == ',' && !is_in_list
        });
        let conditions = parts.map(|part| condition(part.trim()).ok_or_else(|| invalid(part)));
        Ok(Self { text: text.into(), conditions: conditions.collect::<Result<_, _>>()? })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

fn condition(text: &str) -> Option<LabelCondition> {
    if let Some((head, list)) = text.split_once('(') {
        let (key, operator) = head.trim_end().rsplit_once(char::is_whitespace)?;
        let values = list.strip_suffix(')')?.split(',').map(word).collect::<Option<_>>()?;
        let is_negated = match operator {
            "in" => false,
            "notin" => true,
            _ => return None,
        };
        return Some(LabelCondition { key: word(key)?, values: Some(values), is_negated });
    }
    for (operator, is_negated) in [("!=", true), ("==", false), ("=", false)] {
        if let Some((key, value)) = text.split_once(operator) {
            // With an unset variable, `team!=$TEAM` would select almost all objects.
            let value = if value.is_empty() && !is_negated { String::new() } else { word(value)? };
            return Some(LabelCondition { key: word(key)?, values: Some(vec![value]), is_negated });
        }
    }
    let negated = text.strip_prefix('!');
    Some(LabelCondition { key: word(negated.unwrap_or(text))?, values: None, is_negated: negated.is_some() })
}

fn word(text: &str) -> Option<String> {
    let text = text.trim();
    let is_reserved = |letter: char| letter.is_whitespace() || "!=(),<>'\"".contains(letter);
    (!text.is_empty() && !text.contains(is_reserved)).then(|| text.into())
}

fn invalid(condition: &str) -> ParseSelectorError {
    ParseSelectorError::Invalid { condition: foreign_text::clean(condition, QUOTED_CHARS_MAX) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn all_conditions_must_be_met() {
        let labels = [("team", "shop"), ("tier", "web"), ("a.b/c", "")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        #[rustfmt::skip]
        let cases = [ // a selector that matches, and one that does not
            ("team",                                "canary"),
            ("!canary",                             "!a.b/c"),
            ("team=shop",                           "team=Shop"),
            (" team == shop ",                      "team==sho"),
            ("a.b/c=",                              "team="),
            ("team!=blog,zone!=a",                  "team!=shop"),
            ("tier in(api, web)",                   "zone in (web)"),
            ("tier notin (db),zone notin (a)",      "tier notin (db,web)"),
            ("team=shop,tier in (web,api),!canary", "team=shop,tier in (web,api),canary"),
        ];
        for (matching, other) in cases {
            assert!(matching.parse::<Selector>().unwrap().matches(&labels), "{matching}");
            assert!(!other.parse::<Selector>().unwrap().matches(&labels), "{other}");
        }
    }

    #[test]
    fn incomplete_selectors_are_rejected() {
        #[rustfmt::skip]
        let cases = [
            "", " ", ",", "a,", "!", "!!a", "=b", "a!=", "!a=b", "a=b=c", "a b", "a>1", "a!='b'", "in (a)", "a in b",
            "a notin ()", "a in (b,)", "a in (b", "a in (b))", "a in (b) c", "a of (b)", &"a".repeat(5000),
        ];
        for text in cases {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn only_negations_select_objects_without_labels(text in "([aä!=(), ]| in | notin ){0,8}") {
            let matches = text.parse::<Selector>().is_ok_and(|selector| selector.matches(&BTreeMap::new()));
            prop_assert!(!matches || text.contains('!') || text.contains("notin"));
        }
    }
}
