//! Value of `--filter key=value`. Filters with the same key are combined with OR, except labels, which must all match.
//! Filters with different keys are combined with AND. The daemon checks the keys.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use crate::client::escape;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterOption {
    pub key: String,
    pub value: String,
}

impl FromStr for FilterOption {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((key, value)) if !key.trim().is_empty() => {
                Ok(Self { key: key.trim().to_lowercase(), value: value.trim().into() })
            }
            _ => Err("bad format of filter (expected name=value)"),
        }
    }
}

/// Appends filters to a path as `?filters=…`, in Docker's format `{"key":{"value":true}}`. Without filters, returns the
/// path unchanged.
pub fn with_filters(path: &str, filters: &[FilterOption]) -> String {
    if filters.is_empty() {
        return path.into();
    }
    let mut by_key: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for filter in filters {
        by_key.entry(&filter.key).or_default().insert(&filter.value);
    }
    let json = serde_json::Value::Object(
        by_key
            .into_iter()
            .map(|(key, values)| {
                let values = values.into_iter().map(|value| (value.to_owned(), true.into())).collect();
                (key.to_owned(), serde_json::Value::Object(values))
            })
            .collect(),
    );
    format!("{path}?filters={}", escape(&json.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_become_a_query() {
        let filters: Vec<FilterOption> = ["role=worker", "Label=a=b", "role=manager", "role=worker"]
            .iter()
            .map(|text| text.parse().expect("a filter"))
            .collect();
        assert_eq!(
            with_filters("/nodes", &filters),
            format!(
                "/nodes?filters={}",
                escape(r#"{"label":{"a=b":true},"role":{"manager":true,"worker":true}}"#)
            )
        );
        assert_eq!(with_filters("/nodes", &[]), "/nodes");
        for bad in ["", "role", "=x", " =x"] {
            assert!(bad.parse::<FilterOption>().is_err(), "{bad}");
        }
    }
}
