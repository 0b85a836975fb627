//! Values in a template: references to parts of the data, and results of functions.

use std::cmp::Ordering;
use std::fmt::{self, Write};
use std::rc::Rc;

use serde_json::{Map, Value as Json};

/// Why a template cannot read a field of a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldLookupError {
    #[error("map has no entry for key {0:?}")]
    NoEntry(String),
    #[error("nil pointer evaluating interface {{}}.{0}")]
    Nil(String),
    #[error("can't evaluate field {name} in type {kind}")]
    NoFields { name: String, kind: &'static str },
}

#[derive(Clone, Debug)]
pub enum TemplateValue<'d> {
    /// Value of a field such as `.Labels.tier` if the map has no such key. Only maps whose keys users choose, such as
    /// labels, permit this. In all other maps, a missing key is an error.
    Missing,
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(TemplateText<'d>),
    List(&'d [Json]),
    OwnedList(Rc<[TemplateValue<'d>]>),
    Map {
        map: &'d Map<String, Json>,
        /// `true` if users choose the keys of the map, for example for labels. A missing key is then not an error.
        open: bool,
    },
}

/// Text from the data or from a function. Cheap to clone in both cases.
#[derive(Clone, Debug)]
pub enum TemplateText<'d> {
    Borrowed(&'d str),
    Owned(Rc<str>),
}

impl std::ops::Deref for TemplateText<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Owned(text) => text,
        }
    }
}

/// Names of fields that contain maps with keys chosen by users.
const OPEN_FIELDS: [&str; 4] = ["Labels", "Options", "DriverOpts", "Sysctls"];

impl<'d> TemplateValue<'d> {
    pub fn of(json: &'d Json) -> Self {
        match json {
            Json::Null => Self::Nil,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match (number.as_i64(), number.as_u64(), number.as_f64()) {
                (Some(value), _, _) => Self::Int(value.into()),
                (None, Some(value), _) => Self::Int(value.into()),
                (None, None, value) => Self::Float(value.unwrap_or(f64::NAN)),
            },
            Json::String(text) => Self::Text(TemplateText::Borrowed(text)),
            Json::Array(list) => Self::List(list),
            Json::Object(map) => Self::Map { map, open: false },
        }
    }

    pub fn owned_text(text: impl Into<Rc<str>>) -> Self {
        Self::Text(TemplateText::Owned(text.into()))
    }

    /// Returns the field `name` of this value, or an error if the value has no such field.
    pub fn field(&self, name: &str) -> Result<Self, FieldLookupError> {
        match self {
            Self::Map { map, open } => match map.get(name) {
                Some(Json::Object(map)) => Ok(Self::Map { map, open: OPEN_FIELDS.contains(&name) }),
                Some(value) => Ok(Self::of(value)),
                None if *open => Ok(Self::Missing),
                None => Err(FieldLookupError::NoEntry(name.into())),
            },
            Self::Nil | Self::Missing => Err(FieldLookupError::Nil(name.into())),
            other => Err(FieldLookupError::NoFields { name: name.into(), kind: other.kind() }),
        }
    }

    /// Returns the name of the value's type in Go, for error messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::List(_) => "[]interface {}",
            Self::OwnedList(_) => "[]string",
            Self::Map { .. } => "map[string]interface {}",
        }
    }

    pub fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::List(list) => !list.is_empty(),
            Self::OwnedList(list) => !list.is_empty(),
            Self::Map { map, .. } => !map.is_empty(),
        }
    }

    pub fn len(&self) -> Option<usize> {
        match self {
            Self::Text(text) => Some(text.len()),
            Self::List(list) => Some(list.len()),
            Self::OwnedList(list) => Some(list.len()),
            Self::Map { map, .. } => Some(map.len()),
            Self::Missing | Self::Nil | Self::Bool(_) | Self::Int(_) | Self::Float(_) => None,
        }
    }

    /// Returns an element of a list, or `None` if there is no such element or the value is not a list.
    pub fn element(&self, index: usize) -> Option<Self> {
        match self {
            Self::List(list) => list.get(index).map(Self::of),
            Self::OwnedList(list) => list.get(index).cloned(),
            _ => None,
        }
    }

    /// Compares two numbers or two texts. Returns `None` for all other combinations of types.
    pub fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => Some(a.cmp(b)),
            (Self::Int(a), Self::Float(b)) => (*a as f64).partial_cmp(b),
            (Self::Float(a), Self::Int(b)) => a.partial_cmp(&(*b as f64)),
            (Self::Float(a), Self::Float(b)) => a.partial_cmp(b),
            (Self::Text(a), Self::Text(b)) => Some((**a).cmp(&**b)),
            _ => None,
        }
    }

    /// Writes the value as Go's `%v` does. A missing value is written as `<no value>`.
    pub fn write(&self, out: &mut dyn Write) -> fmt::Result {
        match self {
            Self::Missing => out.write_str("<no value>"),
            Self::Nil => out.write_str("<nil>"),
            Self::Bool(value) => write!(out, "{value}"),
            Self::Int(value) => write!(out, "{value}"),
            Self::Float(value) => out.write_str(&float(*value)),
            Self::Text(text) => out.write_str(text),
            Self::List(list) => write_list(out, list.iter().map(Self::of)),
            Self::OwnedList(list) => write_list(out, list.iter().cloned()),
            Self::Map { map, .. } => {
                out.write_str("map[")?;
                for (index, (key, value)) in sorted(map).into_iter().enumerate() {
                    if index > 0 {
                        out.write_char(' ')?;
                    }
                    write!(out, "{key}:")?;
                    Self::of(value).write(out)?;
                }
                out.write_char(']')
            }
        }
    }

    /// Converts the value to JSON, for the template function `json`.
    pub fn to_json(&self) -> Json {
        match self {
            Self::Missing | Self::Nil => Json::Null,
            Self::Bool(value) => Json::Bool(*value),
            Self::Int(value) => {
                let signed = i64::try_from(*value).map(Json::from);
                signed.or_else(|_| u64::try_from(*value).map(Json::from)).unwrap_or(Json::Null)
            }
            Self::Float(value) => Json::from(*value),
            Self::Text(text) => Json::String(text.to_string()),
            Self::List(list) => Json::Array(list.to_vec()),
            Self::OwnedList(list) => Json::Array(list.iter().map(Self::to_json).collect()),
            Self::Map { map, .. } => Json::Object((*map).clone()),
        }
    }
}

/// Returns the entries of a map in the order of their keys, regardless of the order in the JSON document.
pub fn sorted(map: &Map<String, Json>) -> Vec<(&String, &Json)> {
    let mut entries: Vec<_> = map.iter().collect();
    entries.sort_by_key(|(key, _)| *key);
    entries
}

fn write_list<'d>(out: &mut dyn Write, values: impl Iterator<Item = TemplateValue<'d>>) -> fmt::Result {
    out.write_char('[')?;
    for (index, value) in values.enumerate() {
        if index > 0 {
            out.write_char(' ')?;
        }
        value.write(out)?;
    }
    out.write_char(']')
}

/// Formats a number as Go's `%v` does: `1.5`, or with an exponent if the number is very large or small (`1e+06`,
/// `1e-07`).
pub fn float(value: f64) -> String {
    let size = value.abs();
    if value == 0.0 || !value.is_finite() || (1e-4..1e6).contains(&size) {
        return value.to_string();
    }
    exponential(&format!("{value:e}"))
}

/// Converts Rust's exponential format to Go's: `1.5e6` becomes `1.5e+06`.
pub fn exponential(text: &str) -> String {
    let (digits, exponent) = text.split_once('e').unwrap_or((text, "0"));
    match exponent.strip_prefix('-') {
        Some(exponent) => format!("{digits}e-{exponent:0>2}"),
        None => format!("{digits}e+{exponent:0>2}"),
    }
}
