//! Parses `.env` and the files of `env_file`: lines of `KEY=VALUE`, with the quotes and comments that Compose supports.

use anyhow::anyhow;

use super::interpolate::{Interpolation, Variables};

/// Line number and message of an error. The first line has the number 1.
pub type LineError = (usize, anyhow::Error);

/// Adds the variables of a file to `variables`, where they replace earlier values.
///
/// A value can refer to other variables, such as `$HOME`. For these references, `environment` takes precedence over the
/// file. A key without a value gets the value from `environment`, if it is set there.
pub fn parse(text: &str, environment: &Variables, variables: &mut Variables) -> Result<(), LineError> {
    // Variables to which the values in the file can refer. Those in `environment` take precedence over the others.
    let mut known = variables.clone();
    known.extend(environment.clone());
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut at = 0;
    let mut line = 0;
    while at < text.len() {
        let current = text[at..].split('\n').next().unwrap_or_default();
        let line_end = at + current.len();
        at = line_end + 1;
        line += 1;
        let entry = current.trim_start();
        if entry.is_empty() || entry.starts_with('#') {
            continue;
        }
        let entry = entry.strip_prefix("export ").unwrap_or(entry).trim_start();
        let Some((key, value)) = entry.split_once(['=', ':']) else {
            let key = checked_key(entry.trim_end()).map_err(|error| (line, error))?;
            if let Some(value) = environment.get(key) {
                variables.insert(key.to_owned(), value.clone());
            }
            continue;
        };
        let key = checked_key(key.trim_end()).map_err(|error| (line, error))?;
        let value = value.trim_start();
        let first_line = line;
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                // A quoted value can have several lines.
                let quoted = &text[line_end - value.len() + 1..];
                let end = closing_quote(quoted, quote)
                    .ok_or_else(|| (line, anyhow!("the value of `{key}` has no closing `{quote}`")))?;
                line += quoted[..end].matches('\n').count();
                let rest = &quoted[end..];
                at = rest.find('\n').map_or(text.len(), |next| text.len() - rest.len() + next + 1);
                if quote == '"' {
                    unescape(&quoted[..end])
                } else {
                    quoted[..end].replace('$', "$$").replace("\\'", "'")
                }
            }
            _ if value.starts_with('#') => String::new(),
            _ => value.split(" #").next().unwrap_or(value).trim_end().to_owned(),
        };
        let value = Interpolation::new(&known).text(&value).map_err(|error| (first_line, error))?;
        if !environment.contains_key(key) {
            known.insert(key.to_owned(), value.clone());
        }
        variables.insert(key.to_owned(), value);
    }
    Ok(())
}

/// Parses an environment file with `format: raw`, in which quotes and `$` have no special meaning.
pub fn parse_raw(text: &str, environment: &Variables, variables: &mut Variables) {
    for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
        let value = line.split_once('=').map(|(key, value)| (key, value.to_owned()));
        if let Some((key, value)) = value.or_else(|| Some((line, environment.get(line)?.clone()))) {
            variables.insert(key.to_owned(), value);
        }
    }
}

fn checked_key(key: &str) -> anyhow::Result<&str> {
    let is_valid = !key.is_empty() && !key.contains(|c: char| c.is_whitespace() || "\"'$".contains(c));
    if is_valid { Ok(key) } else { Err(anyhow!("invalid variable. Write `KEY=VALUE`")) }
}

fn closing_quote(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    for (at, character) in text.char_indices() {
        if character == quote && !is_escaped {
            return Some(at);
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}

/// Replaces escape sequences. `\$` becomes `$$`, so that the `$` stays after the variables have been replaced.
fn unescape(text: &str) -> String {
    let mut unescaped = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            unescaped.push(character);
            continue;
        }
        match characters.next() {
            Some('n') => unescaped.push('\n'),
            Some('r') => unescaped.push('\r'),
            Some('t') => unescaped.push('\t'),
            Some('$') => unescaped.push_str("$$"),
            Some(other @ ('"' | '\\' | '\'')) => unescaped.push(other),
            Some(other) => unescaped.extend(['\\', other]),
            None => unescaped.push('\\'),
        }
    }
    unescaped
}
