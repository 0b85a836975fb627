//! Cleans texts that a node, a task, a client or a server has chosen, before they are stored, logged or displayed. Pure.

/// Returns the start of the text as one line. It can neither control a terminal nor imitate further lines of a report.
pub fn clean(text: &str, chars_max: usize) -> String {
    let kept = text.chars().filter_map(|letter| match letter {
        '\n' | '\t' => Some(' '),
        _ if is_misleading(letter) => None,
        _ => Some(letter),
    });
    kept.take(chars_max).collect()
}

/// Returns `true` for control characters, and for characters that reverse the order of the following text.
pub fn is_misleading(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_one_short_line_without_commands() {
        #[rustfmt::skip]
        let cases = [
            ("disk full",        "disk ful"),
            ("a\r\nb\tc",        "a b c"),
            ("no\u{1b}[2J",      "no[2J"),
            ("a\u{202e}b\u{85}", "ab"),
            ("ääääääääää",       "ääääääää"),
        ];
        for (text, expected) in cases {
            assert_eq!(clean(text, 8), expected, "{text:?}");
        }
    }
}
