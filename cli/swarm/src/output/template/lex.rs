//! Lexer for templates: splits the source into tokens.

use super::{OutputTemplateError, parse_error};

#[derive(Clone, Debug, PartialEq)]
pub enum TokenKind {
    /// Text outside of `{{` and `}}`.
    Text(String),
    Open,
    Close,
    /// Field such as `.Name`.
    Field(String),
    Dot,
    /// Variable such as `$name`, or `$` alone.
    Variable(String),
    /// Name of a function, or a keyword.
    Word(String),
    String(String),
    Int(i128),
    Float(f64),
    Pipe,
    ParenOpen,
    ParenClose,
    Declare,
    Assign,
    Comma,
    End,
}

#[derive(Clone, Debug)]
pub struct OutputTemplateToken {
    pub kind: TokenKind,
    pub at: usize,
    pub end: usize,
    /// `true` if there is white space before the token. White space separates arguments, so that `.A.B` and `.A .B`
    /// differ.
    pub space_before: bool,
}

pub fn tokens(source: &str) -> Result<Vec<OutputTemplateToken>, OutputTemplateError> {
    let mut lexer = Lexer { source, at: 0, tokens: Vec::new(), trim_next: false };
    while lexer.text()? {
        lexer.action()?;
    }
    let end = source.len();
    lexer.tokens.push(OutputTemplateToken { kind: TokenKind::End, at: end, end, space_before: false });
    Ok(lexer.tokens)
}

struct Lexer<'s> {
    source: &'s str,
    at: usize,
    tokens: Vec<OutputTemplateToken>,
    /// `true` if the previous action ended with ` -}}`, which removes the white space at the start of the next text.
    trim_next: bool,
}

const SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

impl<'s> Lexer<'s> {
    fn rest(&self) -> &'s str {
        &self.source[self.at..]
    }

    fn fail<T>(&self, at: usize, what: impl std::fmt::Display) -> Result<T, OutputTemplateError> {
        Err(parse_error(self.source, at, what))
    }

    /// Reads the text before the next `{{` and skips comments. Returns `false` at the end of the source.
    fn text(&mut self) -> Result<bool, OutputTemplateError> {
        loop {
            let rest = self.rest();
            let (mut text, opens) = match rest.find("{{") {
                Some(length) => (&rest[..length], true),
                None => (rest, false),
            };
            let start = self.at;
            self.at += text.len();
            if std::mem::take(&mut self.trim_next) {
                text = text.trim_start_matches(SPACE);
            }
            let open_at = self.at;
            if opens {
                self.at += 2;
                let after_dash = self.rest().strip_prefix('-').filter(|after| after.starts_with(SPACE));
                if let Some(after) = after_dash {
                    text = text.trim_end_matches(SPACE);
                    self.at = self.source.len() - after.trim_start_matches(SPACE).len();
                }
            }
            if !text.is_empty() {
                self.push(TokenKind::Text(text.into()), start, open_at, false);
            }
            if !opens {
                return Ok(false);
            }
            if !self.rest().starts_with("/*") {
                self.push(TokenKind::Open, open_at, self.at, false);
                return Ok(true);
            }
            self.comment(open_at)?;
        }
    }

    fn comment(&mut self, open_at: usize) -> Result<(), OutputTemplateError> {
        let Some(length) = self.rest().find("*/") else { return self.fail(open_at, "unclosed comment") };
        self.at += length + 2;
        if !self.close() {
            return self.fail(open_at, "comment ends before closing delimiter");
        }
        Ok(())
    }

    /// Skips `}}` or ` -}}`. Returns `false` if the source continues with something else.
    fn close(&mut self) -> bool {
        if self.rest().starts_with("}}") {
            self.at += 2;
            return true;
        }
        let after_space = self.rest().trim_start_matches(SPACE);
        if after_space.len() < self.rest().len() && after_space.starts_with("-}}") {
            self.at = self.source.len() - after_space.len() + 3;
            self.trim_next = true;
            return true;
        }
        false
    }

    /// Reads the tokens of one action, including its `}}`.
    fn action(&mut self) -> Result<(), OutputTemplateError> {
        let open_at = self.at;
        loop {
            let before_space = self.at;
            if self.close() {
                self.push(TokenKind::Close, before_space, self.at, true);
                return Ok(());
            }
            let rest = self.rest();
            let trimmed = rest.trim_start_matches(SPACE);
            let space_before = trimmed.len() < rest.len();
            self.at = self.source.len() - trimmed.len();
            if trimmed.starts_with("}}") {
                continue;
            }
            let Some(first) = trimmed.chars().next() else { return self.fail(open_at, "unclosed action") };
            let start = self.at;
            let kind = self.token(first, trimmed)?;
            self.push(kind, start, self.at, space_before);
        }
    }

    fn token(&mut self, first: char, rest: &str) -> Result<TokenKind, OutputTemplateError> {
        let second = rest[first.len_utf8()..].chars().next();
        let kind = match first {
            '|' => TokenKind::Pipe,
            '(' => TokenKind::ParenOpen,
            ')' => TokenKind::ParenClose,
            ',' => TokenKind::Comma,
            '=' => TokenKind::Assign,
            ':' if second == Some('=') => {
                self.at += 2;
                return Ok(TokenKind::Declare);
            }
            ':' => return self.fail(self.at, "expected :="),
            '"' => return self.string(rest),
            '`' => return self.raw_string(rest),
            '\'' => return self.character(rest),
            '$' => return Ok(TokenKind::Variable(format!("${}", self.word(1)))),
            '.' if second.is_some_and(|c| c.is_ascii_digit()) => return self.number(rest),
            '.' if second.is_some_and(is_word) => return Ok(TokenKind::Field(self.word(1))),
            '.' => TokenKind::Dot,
            '0'..='9' => return self.number(rest),
            '+' | '-' if second.is_some_and(|c| c.is_ascii_digit() || c == '.') => return self.number(rest),
            c if is_word(c) => return Ok(TokenKind::Word(self.word(0))),
            c => return self.fail(self.at, format!("unrecognized character in action: {}", unicode(c))),
        };
        self.at += first.len_utf8();
        Ok(kind)
    }

    /// Skips `skip` bytes, and then reads and returns a word of letters, digits and underscores.
    fn word(&mut self, skip: usize) -> String {
        self.at += skip;
        let rest = self.rest();
        let word = &rest[..rest.find(|c| !is_word(c)).unwrap_or(rest.len())];
        self.at += word.len();
        word.into()
    }

    fn raw_string(&mut self, rest: &str) -> Result<TokenKind, OutputTemplateError> {
        match rest[1..].find('`') {
            Some(length) => {
                self.at += length + 2;
                Ok(TokenKind::String(rest[1..=length].into()))
            }
            None => self.fail(self.at, "unterminated raw quoted string"),
        }
    }

    fn string(&mut self, rest: &str) -> Result<TokenKind, OutputTemplateError> {
        match quoted(rest, '"') {
            Ok((text, length)) => {
                self.at += length;
                Ok(TokenKind::String(text))
            }
            Err(what) => self.fail(self.at, what),
        }
    }

    fn character(&mut self, rest: &str) -> Result<TokenKind, OutputTemplateError> {
        match quoted(rest, '\'') {
            Ok((text, length)) if text.chars().count() == 1 => {
                self.at += length;
                Ok(TokenKind::Int(text.chars().next().map_or(0, |c| i128::from(u32::from(c)))))
            }
            Ok(_) => self.fail(self.at, "malformed character constant"),
            Err(_) => self.fail(self.at, "unterminated character constant"),
        }
    }

    fn number(&mut self, rest: &str) -> Result<TokenKind, OutputTemplateError> {
        let sign_length = usize::from(rest.starts_with(['+', '-']));
        let mut length = sign_length;
        let hexadecimal = rest[sign_length..].to_ascii_lowercase().starts_with("0x");
        for c in rest[sign_length..].chars() {
            let exponent_sign = matches!(c, '+' | '-')
                && !hexadecimal
                && rest[..length].ends_with(['e', 'E'])
                && length > sign_length;
            if !(c.is_ascii_alphanumeric() || c == '_' || c == '.' || exponent_sign) {
                break;
            }
            length += c.len_utf8();
        }
        let text = &rest[..length];
        match number_value(text) {
            Some(kind) => {
                self.at += length;
                Ok(kind)
            }
            None => self.fail(self.at, format!("bad number syntax: {text:?}")),
        }
    }

    fn push(&mut self, kind: TokenKind, at: usize, end: usize, space_before: bool) {
        self.tokens.push(OutputTemplateToken { kind, at, end, space_before });
    }
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn unicode(c: char) -> String {
    format!("U+{:04X} '{c}'", u32::from(c))
}

fn number_value(text: &str) -> Option<TokenKind> {
    let digits = text.replace('_', "");
    let (negative, unsigned) = match digits.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, digits.strip_prefix('+').unwrap_or(&digits)),
    };
    let lower = unsigned.to_ascii_lowercase();
    let radix = |prefix: &str, radix| {
        lower
            .strip_prefix(prefix)
            .map(|digits| u64::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')))
    };
    let whole = match radix("0x", 16).or_else(|| radix("0b", 2)).or_else(|| radix("0o", 8)) {
        Some(value) => Some(value?),
        None if lower.len() > 1 && lower.starts_with('0') && lower.bytes().all(|b| b.is_ascii_digit()) => {
            Some(u64::from_str_radix(&lower, 8).ok()?)
        }
        None if lower.bytes().all(|b| b.is_ascii_digit()) => Some(lower.parse().ok()?),
        None => None,
    };
    if let Some(whole) = whole {
        let whole = i128::from(whole);
        return Some(TokenKind::Int(if negative { -whole } else { whole }));
    }
    // Rust also accepts `inf` and `nan`, but they start with a letter and are never passed to this function.
    let float: f64 = lower.parse().ok().filter(|float: &f64| float.is_finite())?;
    Some(TokenKind::Float(if negative { -float } else { float }))
}

/// Parses a quoted string with Go's escape sequences. Returns the string and the number of bytes that it takes in
/// `source`.
fn quoted(source: &str, quote: char) -> Result<(String, usize), &'static str> {
    const OPEN: &str = "unterminated quoted string";
    const BAD: &str = "invalid syntax in quoted string";
    let mut text = String::new();
    let mut letters = source.char_indices().skip(1);
    while let Some((at, c)) = letters.next() {
        match c {
            '\n' => return Err(OPEN),
            '\\' => {
                let (_, escape) = letters.next().ok_or(OPEN)?;
                let digits = match escape {
                    'a' => Err('\x07'),
                    'b' => Err('\x08'),
                    'f' => Err('\x0c'),
                    'n' => Err('\n'),
                    'r' => Err('\r'),
                    't' => Err('\t'),
                    'v' => Err('\x0b'),
                    '\\' | '\'' | '"' => Err(escape),
                    'x' => Ok((2, 16, 0)),
                    'u' => Ok((4, 16, 0)),
                    'U' => Ok((8, 16, 0)),
                    '0'..='7' => Ok((2, 8, escape.to_digit(8).unwrap_or(0))),
                    _ => return Err(BAD),
                };
                match digits {
                    Err(c) => text.push(c),
                    Ok((count, radix, first)) => {
                        let mut code = first;
                        for _ in 0..count {
                            let digit = letters.next().and_then(|(_, c)| c.to_digit(radix)).ok_or(BAD)?;
                            code = code
                                .checked_mul(radix)
                                .and_then(|code| code.checked_add(digit))
                                .ok_or(BAD)?;
                        }
                        text.push(char::from_u32(code).ok_or(BAD)?);
                    }
                }
            }
            c if c == quote => return Ok((text, at + quote.len_utf8())),
            c => text.push(c),
        }
    }
    Err(OPEN)
}
