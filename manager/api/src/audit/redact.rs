//! Removes secrets from error texts before they are recorded. Errors can repeat parts of a request, such as tokens,
//! keys and values. Pure.

use model::foreign_text;

use crate::http::error::{ApiError, ApiErrorKind};

/// Length to which an error message is cut in an audit record.
const AUDIT_ERROR_CHARS_MAX: usize = 512;
/// Prefixes of tokens and keys in error texts. The audit log contains only the prefix, and `…` instead of the rest of
/// the token or key.
const SECRETS: [&str; 3] = ["SWMTKN-", "SWMKEY-", "-----BEGIN"];

/// Returns the message of an error without secrets.
pub fn error(error: &ApiError) -> String {
    match error.kind {
        // The message quotes the part of the request body that could not be parsed, which can be a secret.
        ApiErrorKind::InvalidJson => "invalid JSON".into(),
        _ => text(&error.message),
    }
}

/// Returns a text without secrets.
pub fn text(text: &str) -> String {
    let mut kept = String::new();
    let mut rest = text;
    while let Some((at, prefix)) = first_secret(rest) {
        kept.push_str(&rest[..at + prefix.len()]);
        kept.push('…');
        let after = &rest[at + prefix.len()..];
        let end = if prefix == "-----BEGIN" {
            after.len()
        } else {
            after.find(ends_a_secret).unwrap_or(after.len())
        };
        rest = &after[end..];
    }
    kept.push_str(rest);
    foreign_text::clean(&kept, AUDIT_ERROR_CHARS_MAX)
}

fn first_secret(text: &str) -> Option<(usize, &'static str)> {
    SECRETS.into_iter().filter_map(|prefix| Some((text.find(prefix)?, prefix))).min()
}

fn ends_a_secret(letter: char) -> bool {
    !(letter.is_ascii_alphanumeric() || "-+/=_".contains(letter))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn what_lets_somebody_in_is_left_out() {
        #[rustfmt::skip]
        let cases = [
            ("node x not found", "node x not found"),
            ("token SWMTKN-1-abc-def is wrong", "token SWMTKN-… is wrong"),
            ("'SWMKEY-1-a+b/c=' and SWMTKN-1-x", "'SWMKEY-…' and SWMTKN-…"),
            ("bad key -----BEGIN PRIVATE KEY-----\nabc", "bad key -----BEGIN…"),
            ("two\nlines", "two lines"),
        ];
        for (text, expected) in cases {
            assert_eq!(super::text(text), expected);
        }
        assert_eq!(text(&"x".repeat(10_000)).len(), AUDIT_ERROR_CHARS_MAX);
        let invalid = ApiError::invalid_json("invalid type: string \"hunter2\", expected u64");
        assert_eq!(error(&invalid), "invalid JSON");
    }

    proptest! {
        #[test]
        fn no_token_gets_through(before in ".{0,40}", secret in "[0-9a-z]{25}", after in "\\PC{0,40}") {
            let kept = text(&format!("{before}SWMTKN-1-{secret}{after}"));
            prop_assert!(!kept.contains(&secret));
        }
    }
}
