//! Makes texts of other users and nodes safe for a terminal. Control characters could move the cursor, hide text or add
//! false lines.
//!
//! Only for output that people read. JSON, templates and logs contain the original text.

use std::fmt::Write;

use model::foreign_text::is_misleading;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Parses a JSON document, and replaces control characters in its texts with escape sequences such as `\n`.
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    let mut value = serde_json::from_slice(json)?;
    escape_all(&mut value);
    // Decode from bytes, because `serde_json::from_value` would add a second decoder for each type to the binary.
    serde_json::from_slice(&serde_json::to_vec(&value)?)
}

/// Replaces control characters in all texts of a JSON value, including the names of members.
pub fn escape_all(value: &mut Value) {
    match value {
        Value::String(text) => *text = escape(text, |_| false),
        Value::Array(values) => values.iter_mut().for_each(escape_all),
        Value::Object(members) => {
            let escaped = std::mem::take(members).into_iter().map(|(name, mut value)| {
                escape_all(&mut value);
                (escape(&name, |_| false), value)
            });
            *members = escaped.collect();
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Replaces control characters in a text with several lines. Keeps line breaks and tabs.
pub fn lines(text: &str) -> String {
    escape(text, |letter| matches!(letter, '\n' | '\t'))
}

fn escape(text: &str, is_kept: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_misleading(letter) && !is_kept(letter) {
            // Writing to a `String` cannot fail.
            let _ = write!(escaped, "{}", letter.escape_default());
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_become_escape_sequences() {
        #[rustfmt::skip]
        let cases = [ // text, in one line, in several lines
            ("web",                "web",                        "web"),
            ("é\\n",               "é\\n",                       "é\\n"),
            ("a\n b\tc\r",         "a\\n b\\tc\\r",              "a\n b\tc\\r"),
            ("\u{1b}[2J\u{9b}1A",  "\\u{1b}[2J\\u{9b}1A",        "\\u{1b}[2J\\u{9b}1A"),
            ("\u{202e}txt",        "\\u{202e}txt",               "\\u{202e}txt"),
        ];
        for (text, in_one_line, in_several) in cases {
            let body = json!({ text: [text, 1] }).to_string();
            assert_eq!(parse::<Value>(body.as_bytes()).unwrap(), json!({ in_one_line: [in_one_line, 1] }));
            assert_eq!(lines(text), in_several);
        }
    }
}
