//! The query parameter `filters` of lists: parses it, and compares objects with it. Pure.
//!
//! An object matches if it matches every key. It matches a key if it matches one of the key's values. Labels and
//! selectors are an exception: all of them must match.

use std::collections::{BTreeMap, BTreeSet};

use model::selector::{SELECTOR_FILTER, Selector};
use serde::Deserialize;

use crate::http::error::ApiError;
use crate::http::request::shortened;

/// Filters of a list request: the values of each key. All keys are valid for the requested list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    values: BTreeMap<String, BTreeSet<String>>,
    selectors: Vec<Selector>,
}

/// Values of one filter key. The Docker CLI sends them as an object (`{"v":true}`), other clients as a list (`["v"]`).
#[derive(Deserialize)]
#[serde(untagged)]
enum FilterValues {
    List(Vec<String>),
    Set(BTreeMap<String, bool>),
}

impl Filters {
    /// Parses the query parameter `filters`. `text` is empty if the request has no such parameter.
    pub fn parse(text: &str, known_keys: &[&str]) -> Result<Self, ApiError> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let read: BTreeMap<String, FilterValues> = serde_json::from_str(text).map_err(|error| {
            ApiError::invalid(format!(
                "invalid filters: expected {{\"key\":[\"value\"]}} or {{\"key\":{{\"value\":true}}}}: {error}"
            ))
        })?;
        let mut filters = BTreeMap::new();
        for (key, values) in read {
            if !known_keys.contains(&key.as_str()) {
                return Err(ApiError::invalid(format!("invalid filter '{}'", shortened(&key))));
            }
            let values: BTreeSet<String> = match values {
                FilterValues::List(values) => values.into_iter().collect(),
                // As in Docker, `{"v":false}` has the same meaning as `{"v":true}`.
                FilterValues::Set(values) => values.into_keys().collect(),
            };
            filters.insert(key, values);
        }
        let selectors = filters.remove(SELECTOR_FILTER).unwrap_or_default();
        let selectors: Result<_, _> = selectors.iter().map(|text| text.parse::<Selector>()).collect();
        Ok(Self {
            values: filters,
            selectors: selectors.map_err(|error| ApiError::invalid(error.to_string()))?,
        })
    }

    /// Returns `true` if `labels` matches all selectors.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.selectors.iter().all(|selector| selector.matches(labels))
    }

    /// Returns the filters as JSON without the selectors, which a Docker Engine rejects. Returns `None` without selectors.
    pub fn without_selectors(&self) -> Option<String> {
        (!self.selectors.is_empty()).then(|| serde_json::json!(self.values).to_string())
    }

    pub fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        self.values.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Returns `true` if `text` starts with one of the key's values, or if there is no filter with this key. Converts
    /// `text` to a string only if necessary.
    pub fn prefix(&self, key: &str, text: &(impl ToString + ?Sized)) -> bool {
        let mut values = self.values(key).peekable();
        values.peek().is_none() || {
            let text = text.to_string();
            values.any(|value| text.starts_with(value))
        }
    }

    /// Returns `true` if `matches` accepts one of the key's values, or if there is no filter with this key.
    pub fn any(&self, key: &str, matches: impl FnMut(&str) -> bool) -> bool {
        let mut values = self.values(key).peekable();
        values.peek().is_none() || values.any(matches)
    }

    /// Returns `true` if `labels` contains every label that the key lists as `name` or `name=value`. Without a value,
    /// or with an empty one, only the name is compared.
    pub fn labels(&self, key: &str, labels: &BTreeMap<String, String>) -> bool {
        self.values(key).all(|wanted| {
            let (name, value) = wanted.split_once('=').unwrap_or((wanted, ""));
            labels.get(name).is_some_and(|found| value.is_empty() || found == value)
        })
    }

    /// Returns an error if the filter `key` has a value that is not in `allowed`.
    pub fn check_words(&self, key: &str, allowed: &[&str]) -> Result<(), ApiError> {
        match self.values(key).find(|value| !allowed.contains(value)) {
            Some(value) => Err(ApiError::invalid(format!("Invalid {key} filter: '{}'", shortened(value)))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const KEYS: [&str; 4] = ["id", "label", "role", "selector"];

    fn filters(text: &str) -> Filters {
        Filters::parse(text, &KEYS).expect("valid filters")
    }

    #[test]
    fn object_and_list_syntax_are_equivalent() {
        assert_eq!(filters(r#"{"id":["a","b"]}"#), filters(r#"{"id":{"a":true,"b":true}}"#));
        assert_eq!(filters(""), filters("{}"));
    }

    #[test]
    fn invalid_filters_are_rejected() {
        let message = |text| Filters::parse(text, &KEYS).expect_err(text).message;
        assert_eq!(message(r#"{"x":["a"]}"#), "invalid filter 'x'");
        for text in ["[", "[]", "1", r#"{"id":1}"#, r#"{"id":[1]}"#, r#"{"id":{"a":"b"}}"#] {
            assert!(message(text).starts_with("invalid filters: "), "{text}");
        }
        assert_eq!(message(r#"{"selector":[""]}"#), "the selector is empty");
        let role = filters(r#"{"role":["boss"]}"#).check_words("role", &["worker", "manager"]);
        assert_eq!(role.unwrap_err().message, "Invalid role filter: 'boss'");
    }

    #[test]
    fn ids_match_by_prefix_and_all_labels_must_match() {
        let labels = BTreeMap::from([("a".into(), "1".into()), ("b".into(), String::new())]);
        #[rustfmt::skip]
        let cases = [ // filters, and whether they match an object with the ID `xyz` and these labels
            ("",                             true),
            (r#"{"id":["xy"]}"#,             true),
            (r#"{"id":["q","x"]}"#,          true),
            (r#"{"id":["xyzz"]}"#,           false),
            (r#"{"label":["a"]}"#,           true),
            (r#"{"label":["a=1","b"]}"#,     true),
            (r#"{"label":["a=1","c"]}"#,     false),
            (r#"{"label":["a=2"]}"#,         false),
            (r#"{"label":["a="]}"#,          true),
            (r#"{"id":["x"],"label":["c"]}"#, false),
        ];
        for (text, expected) in cases {
            let filters = filters(text);
            assert_eq!(filters.prefix("id", "xyz") && filters.labels("label", &labels), expected, "{text}");
        }
    }

    #[test]
    fn selectors_are_not_sent_to_engines() {
        assert_eq!(
            filters(r#"{"id":["x"],"selector":["a"]}"#).without_selectors().unwrap(),
            r#"{"id":["x"]}"#
        );
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,60}") {
            let _ = Filters::parse(&text, &KEYS);
        }
    }
}
