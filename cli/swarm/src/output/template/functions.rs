//! Functions of templates: the commonly used functions of Go, and the functions that Docker adds.

use std::cmp::Ordering;
use std::fmt::Write;
use std::rc::Rc;

use model::limits::TEMPLATE_OUTPUT_BYTES_MAX;
use serde_json::Value as Json;

use super::printf;
use super::run::{BoundedOutput, too_large};
use super::value::TemplateValue;

/// Whether a template is applied to data or to the titles of a table. Docker's functions do not change titles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionMode {
    Values,
    Titles,
}

pub enum FunctionError {
    Arguments { wanted: String, got: usize },
    Failed(String),
}

impl From<String> for FunctionError {
    fn from(what: String) -> Self {
        Self::Failed(what)
    }
}

type FunctionResult<'d> = Result<TemplateValue<'d>, FunctionError>;

const DOCKER_FUNCTIONS: [&str; 8] = ["json", "join", "split", "lower", "upper", "title", "pad", "truncate"];
const GO_FUNCTIONS: [&str; 15] = [
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "slice", "print", "printf",
    "println",
];

pub fn is_known(name: &str) -> bool {
    DOCKER_FUNCTIONS.contains(&name) || GO_FUNCTIONS.contains(&name)
}

pub fn call<'d>(set: FunctionMode, name: &str, arguments: &[TemplateValue<'d>]) -> FunctionResult<'d> {
    let (least, most) = match name {
        "not" | "len" | "json" | "lower" | "upper" | "title" => (1, Some(1)),
        "ne" | "lt" | "le" | "gt" | "ge" | "join" | "split" | "truncate" => (2, Some(2)),
        "pad" => (3, Some(3)),
        "eq" | "and" | "or" | "index" | "printf" => (1, None),
        "slice" => (1, Some(4)),
        _ => (0, None),
    };
    let got = arguments.len();
    if got < least || most.is_some_and(|most| got > most) {
        let wanted = if most == Some(least) { least.to_string() } else { format!("at least {least}") };
        return Err(FunctionError::Arguments { wanted, got });
    }
    if set == FunctionMode::Titles && DOCKER_FUNCTIONS.contains(&name) {
        return Ok(arguments[0].clone());
    }
    match name {
        // The result is the last argument. If an earlier argument determines the result, `TemplateRun::call` returns
        // that argument and does not call this function.
        "and" | "or" => Ok(arguments[got - 1].clone()),
        "not" => Ok(TemplateValue::Bool(!arguments[0].is_true())),
        "eq" => equal_to_any(&arguments[0], &arguments[1..]).map(TemplateValue::Bool),
        "ne" => equal(&arguments[0], &arguments[1]).map(|equal| TemplateValue::Bool(!equal)),
        "lt" | "le" | "gt" | "ge" => ordered(name, &arguments[0], &arguments[1]).map(TemplateValue::Bool),
        "len" => match arguments[0].len() {
            Some(length) => Ok(TemplateValue::Int(length as i128)),
            None => Err(format!("len of type {}", arguments[0].kind()).into()),
        },
        "index" => index(&arguments[0], &arguments[1..]),
        "slice" => slice(&arguments[0], &arguments[1..]),
        "print" => print(arguments, false),
        "println" => print(arguments, true),
        "printf" => printf::printf(text(&arguments[0])?, &arguments[1..]),
        "json" => json(&arguments[0]),
        "join" => join(&arguments[0], text(&arguments[1])?),
        "split" => split(text(&arguments[0])?, text(&arguments[1])?),
        "lower" => checked_text(text(&arguments[0])?.to_lowercase()),
        "upper" => checked_text(text(&arguments[0])?.to_uppercase()),
        "title" => checked_text(title(text(&arguments[0])?)),
        "pad" => pad(text(&arguments[0])?, number(&arguments[1])?, number(&arguments[2])?),
        "truncate" => truncate(&arguments[0], number(&arguments[1])?),
        _ => Err(format!("function {name:?} not defined").into()),
    }
}

fn checked_text<'d>(text: String) -> FunctionResult<'d> {
    if text.len() > TEMPLATE_OUTPUT_BYTES_MAX {
        return Err(too_large().into());
    }
    Ok(TemplateValue::owned_text(text))
}

fn text<'a>(value: &'a TemplateValue<'_>) -> Result<&'a str, FunctionError> {
    match value {
        TemplateValue::Text(text) => Ok(text),
        other => Err(format!("wrong type for value; expected string; got {}", other.kind()).into()),
    }
}

fn number(value: &TemplateValue<'_>) -> Result<i128, FunctionError> {
    match value {
        TemplateValue::Int(number) => Ok(*number),
        other => Err(format!("wrong type for value; expected int; got {}", other.kind()).into()),
    }
}

fn equal_to_any(first: &TemplateValue<'_>, others: &[TemplateValue<'_>]) -> Result<bool, FunctionError> {
    if others.is_empty() {
        return Err("missing argument for comparison".to_owned().into());
    }
    for other in others {
        if equal(first, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn equal(left: &TemplateValue<'_>, right: &TemplateValue<'_>) -> Result<bool, FunctionError> {
    match (left, right) {
        (TemplateValue::Missing | TemplateValue::Nil, TemplateValue::Missing | TemplateValue::Nil) => {
            Ok(true)
        }
        // A label that does not exist is equal to a label with an empty value.
        (TemplateValue::Missing, TemplateValue::Text(text))
        | (TemplateValue::Text(text), TemplateValue::Missing) => Ok(text.is_empty()),
        (TemplateValue::Missing | TemplateValue::Nil, _)
        | (_, TemplateValue::Missing | TemplateValue::Nil) => Ok(false),
        (TemplateValue::Bool(left), TemplateValue::Bool(right)) => Ok(left == right),
        (TemplateValue::List(_) | TemplateValue::OwnedList(_) | TemplateValue::Map { .. }, _) => {
            Err(format!("non-comparable type {}", left.kind()).into())
        }
        (_, TemplateValue::List(_) | TemplateValue::OwnedList(_) | TemplateValue::Map { .. }) => {
            Err(format!("non-comparable type {}", right.kind()).into())
        }
        (left, right) => match left.order(right) {
            Some(order) => Ok(order == Ordering::Equal),
            None if left.kind() == right.kind() => Ok(false),
            None => Err("incompatible types for comparison".to_owned().into()),
        },
    }
}

fn ordered(name: &str, left: &TemplateValue<'_>, right: &TemplateValue<'_>) -> Result<bool, FunctionError> {
    let order = match left.order(right) {
        Some(order) => order,
        None if left.kind() == right.kind() => return Err("invalid type for comparison".to_owned().into()),
        None => return Err("incompatible types for comparison".to_owned().into()),
    };
    Ok(match name {
        "lt" => order.is_lt(),
        "le" => order.is_le(),
        "gt" => order.is_gt(),
        _ => order.is_ge(),
    })
}

fn index<'d>(of: &TemplateValue<'d>, indexes: &[TemplateValue<'d>]) -> FunctionResult<'d> {
    let mut value = of.clone();
    for index in indexes {
        value = match (&value, index) {
            // Returns an empty text for a missing key, as Go does for a map of texts such as labels.
            (TemplateValue::Map { map, .. }, TemplateValue::Text(key)) => {
                map.get(&**key).map_or_else(|| TemplateValue::owned_text(""), TemplateValue::of)
            }
            (TemplateValue::Map { .. }, other) => {
                return Err(format!("value has type {}; should be string", other.kind()).into());
            }
            (TemplateValue::List(_) | TemplateValue::OwnedList(_), TemplateValue::Int(at)) => {
                let element = usize::try_from(*at).ok().and_then(|at| value.element(at));
                element.ok_or_else(|| FunctionError::Failed(format!("index out of range: {at}")))?
            }
            (TemplateValue::Text(text), TemplateValue::Int(at)) => {
                let byte = usize::try_from(*at).ok().and_then(|at| text.as_bytes().get(at).copied());
                match byte {
                    Some(byte) => TemplateValue::Int(byte.into()),
                    None => return Err(format!("index out of range: {at}").into()),
                }
            }
            (TemplateValue::Missing | TemplateValue::Nil, _) => {
                return Err("index of untyped nil".to_owned().into());
            }
            (TemplateValue::List(_) | TemplateValue::OwnedList(_) | TemplateValue::Text(_), other) => {
                return Err(format!("cannot index slice/array with type {}", other.kind()).into());
            }
            (other, _) => return Err(format!("can't index item of type {}", other.kind()).into()),
        };
    }
    Ok(value)
}

fn slice<'d>(of: &TemplateValue<'d>, bounds: &[TemplateValue<'d>]) -> FunctionResult<'d> {
    let length = match of {
        TemplateValue::Text(_) | TemplateValue::List(_) | TemplateValue::OwnedList(_) => {
            of.len().unwrap_or(0)
        }
        other => return Err(format!("can't slice item of type {}", other.kind()).into()),
    };
    let mut at = [0, length];
    for (slot, bound) in at.iter_mut().zip(bounds) {
        let bound = number(bound)?;
        let inside = usize::try_from(bound).ok().filter(|bound| *bound <= length);
        *slot = inside.ok_or_else(|| FunctionError::Failed(format!("index out of range: {bound}")))?;
    }
    let [from, to] = at;
    if from > to {
        return Err(format!("invalid slice index: {from} > {to}").into());
    }
    match of {
        TemplateValue::Text(text) => match text.get(from..to) {
            Some(part) => Ok(TemplateValue::owned_text(part)),
            None => Err("slice ends within a character".to_owned().into()),
        },
        TemplateValue::List(list) => Ok(TemplateValue::List(&list[from..to])),
        TemplateValue::OwnedList(list) => Ok(TemplateValue::OwnedList(list[from..to].into())),
        _ => Ok(TemplateValue::Nil),
    }
}

/// Concatenates values as Go does. `print` adds a space between two values if neither is a text, and `println` adds one
/// between all values.
fn print<'d>(arguments: &[TemplateValue<'d>], line: bool) -> FunctionResult<'d> {
    let mut out = BoundedOutput::default();
    let mut write = || {
        for (index, value) in arguments.iter().enumerate() {
            let is_text = |value: &TemplateValue<'_>| matches!(value, TemplateValue::Text(_));
            if index > 0 && (line || !is_text(value) && !is_text(&arguments[index - 1])) {
                out.write_char(' ')?;
            }
            value.write(&mut out)?;
        }
        if line { out.write_char('\n') } else { Ok(()) }
    };
    match write() {
        Ok(()) => Ok(TemplateValue::owned_text(out.text)),
        Err(std::fmt::Error) => Err(too_large().into()),
    }
}

fn json<'d>(value: &TemplateValue<'d>) -> FunctionResult<'d> {
    match value {
        TemplateValue::Map { map, .. } => checked_text(serde_json::to_string(map).unwrap_or_default()),
        TemplateValue::List(list) => checked_text(serde_json::to_string(list).unwrap_or_default()),
        other => checked_text(Json::to_string(&other.to_json())),
    }
}

fn join<'d>(list: &TemplateValue<'d>, separator: &str) -> FunctionResult<'d> {
    let length = match list {
        TemplateValue::List(_) | TemplateValue::OwnedList(_) => list.len().unwrap_or(0),
        TemplateValue::Nil | TemplateValue::Missing => 0,
        other => {
            return Err(format!("wrong type for value; expected []string; got {}", other.kind()).into());
        }
    };
    let mut out = BoundedOutput::default();
    for at in 0..length {
        let element = list.element(at).unwrap_or(TemplateValue::Nil);
        let separator = if at > 0 { separator } else { "" };
        if out.write_str(separator).and_then(|()| out.write_str(text(&element).unwrap_or_default())).is_err()
        {
            return Err(too_large().into());
        }
        text(&element)?;
    }
    checked_text(out.text)
}

fn split<'d>(source: &str, separator: &str) -> FunctionResult<'d> {
    // For an empty separator, Go splits after every character. Rust would add an empty part at both ends.
    let parts: Rc<[TemplateValue<'d>]> = match separator {
        "" => source.chars().map(|letter| TemplateValue::owned_text(letter.to_string())).collect(),
        separator => source.split(separator).map(TemplateValue::owned_text).collect(),
    };
    Ok(TemplateValue::OwnedList(parts))
}

/// Changes the first letter of each word to upper case.
fn title(source: &str) -> String {
    let mut titled = String::with_capacity(source.len());
    let mut in_word = false;
    for letter in source.chars() {
        if in_word {
            titled.push(letter);
        } else {
            titled.extend(letter.to_uppercase());
        }
        in_word = letter.is_alphanumeric() || letter == '_' || letter == '\'';
    }
    titled
}

fn pad<'d>(source: &str, before: i128, after: i128) -> FunctionResult<'d> {
    let width = |count: i128| usize::try_from(count).ok().filter(|count| *count <= TEMPLATE_OUTPUT_BYTES_MAX);
    match (width(before), width(after)) {
        _ if source.is_empty() => checked_text(String::new()),
        (Some(before), Some(after)) => {
            checked_text(format!("{}{source}{}", " ".repeat(before), " ".repeat(after)))
        }
        _ => Err(format!("cannot pad by {before} and {after}").into()),
    }
}

/// Shortens a text to at most `length` bytes, without splitting a character that consists of several bytes.
fn truncate<'d>(value: &TemplateValue<'d>, length: i128) -> FunctionResult<'d> {
    let source = text(value)?;
    let Ok(length) = usize::try_from(length) else {
        return Err(format!("cannot truncate to {length}").into());
    };
    if source.len() <= length {
        return Ok(value.clone());
    }
    let end = (0..=length).rev().find(|end| source.is_char_boundary(*end)).unwrap_or(0);
    Ok(TemplateValue::owned_text(&source[..end]))
}
