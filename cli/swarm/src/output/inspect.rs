//! Output of `inspect`: a JSON array with the daemon's responses, or the result of a template for each object.

use std::str::FromStr;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use serde_json::Value as Json;

use super::json;
use super::listing::parsing_error;
use super::template::Template;
use crate::exit::CommandFailure;

/// Value of `--format` for commands that show single objects, such as `inspect` and `info`.
#[derive(Clone, Debug)]
pub enum InspectFormat {
    /// Compact JSON on one line.
    Json,
    Template(Arc<Template>),
}

impl FromStr for InspectFormat {
    type Err = CommandFailure;

    fn from_str(text: &str) -> Result<Self, CommandFailure> {
        match text {
            "json" => Ok(Self::Json),
            text => Template::parse(text)
                .map(|template| Self::Template(Arc::new(template)))
                .map_err(parsing_error),
        }
    }
}

/// Formats one object, with a line break at the end.
pub fn show(format: &InspectFormat, object: &Json) -> Result<String, CommandFailure> {
    match format {
        InspectFormat::Json => Ok(format!("{object}\n")),
        InspectFormat::Template(template) => {
            let text = template.render(object).map_err(parsing_error)?;
            Ok(format!("{text}\n"))
        }
    }
}

/// Formats all objects as one indented JSON array. Without objects, the result is `[]`.
pub fn array(objects: &[Bytes]) -> anyhow::Result<String> {
    let array = [b"[".as_slice(), &objects.join(b",".as_slice()), b"]"].concat();
    let text = json::indent(&array).context("cannot parse the daemon's response")?;
    Ok(format!("{text}\n"))
}

/// Formats all objects as a JSON array on one line.
pub fn compact_array(objects: &[Bytes]) -> String {
    let objects: Vec<_> = objects.iter().map(|object| String::from_utf8_lossy(object.trim_ascii())).collect();
    format!("[{}]\n", objects.join(","))
}

/// Adds the members of `defaults` that are missing in `object`, and replaces `null` if the default is an object.
/// Docker's JSON omits some members, but templates can refer to all members of Docker's types.
pub fn fill_defaults(object: &mut Json, defaults: &Json) {
    if let (Json::Object(object), Json::Object(defaults)) = (object, defaults) {
        for (key, default) in defaults {
            match object.get_mut(key) {
                Some(Json::Null) if default.is_object() => {
                    object.insert(key.clone(), default.clone());
                }
                Some(value) => fill_defaults(value, default),
                None => {
                    object.insert(key.clone(), default.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn arrays_keep_the_order_of_members() {
        let objects = [Bytes::from_static(br#"{"b":1,"a":2}"#), Bytes::from_static(b"{}")];
        assert_eq!(
            array(&objects).expect("valid"),
            "[\n    {\n        \"b\": 1,\n        \"a\": 2\n    },\n    {}\n]\n"
        );
        assert_eq!(array(&[]).expect("valid"), "[]\n");
    }

    #[test]
    fn omitted_members_get_defaults() {
        let mut object = json!({"a": {"b": 1}, "d": null, "f": null});
        fill_defaults(&mut object, &json!({"a": {"b": 9, "c": ""}, "d": {"e": 1}, "f": 2, "g": null}));
        assert_eq!(object, json!({"a": {"b": 1, "c": ""}, "d": {"e": 1}, "f": null, "g": null}));
    }
}
