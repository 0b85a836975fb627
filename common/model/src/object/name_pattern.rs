//! Patterns for the names of stacks and of shared objects, such as `preview-*`. Pure.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The maximum length of a domain, which is the longest kind of name.
const PATTERN_BYTES_MAX: usize = 255;

/// A name in which one `*` can stand for any text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamePattern(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid pattern '{0:.64}': use a name with at most one *, such as shop or 'preview-*'")]
pub struct InvalidNamePattern(String);

impl NamePattern {
    /// Returns `true` if the pattern stands for `name`. If `name` contains a `*`, the pattern must stand for all of its names.
    pub fn matches(&self, name: &str) -> bool {
        match self.0.split_once('*') {
            Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
            None => self.0 == name,
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for NamePattern {
    type Err = InvalidNamePattern;

    fn from_str(text: &str) -> Result<Self, InvalidNamePattern> {
        let is_valid = (1..=PATTERN_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*-_.:/[]".contains(&byte))
            && text.matches('*').count() <= 1;
        if is_valid { Ok(Self(text.into())) } else { Err(InvalidNamePattern(text.into())) }
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        #[rustfmt::skip]
        let cases = [ // pattern, name, result or `None` for an invalid pattern
            ("shop",      "shop",        Some(true)),
            ("shop",      "shop2",       Some(false)),
            ("shop",      "*",           Some(false)),
            ("preview-*", "preview-a",   Some(true)),
            ("preview-*", "preview",     Some(false)),
            ("*.a.org",   "*.b.a.org",   Some(true)),
            ("*.b.a.org", "*.a.org",     Some(false)),
            ("ab*ba",     "aba",         Some(false)),
            ("*a*",       "a",           None),
            ("a,b",       "a",           None),
            ("",          "",            None),
        ];
        for (pattern, name, expected) in cases {
            let result = pattern.parse::<NamePattern>().ok().map(|pattern| pattern.matches(name));
            assert_eq!(result, expected, "{pattern} {name}");
        }
    }
}
