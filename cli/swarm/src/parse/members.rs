//! Access to members of JSON documents by path. Commands edit specs as JSON, so that members which this program does
//! not know are preserved.

use serde_json::{Map, Value};

/// Returns the member at `path`, and creates it if necessary. Replaces values on the path that are not objects.
pub fn member<'v>(value: &'v mut Value, path: &[&str]) -> &'v mut Value {
    path.iter().fold(value, |value, key| {
        if !value.is_object() {
            *value = Value::Object(Map::new());
        }
        &mut value[*key]
    })
}

/// Returns the member at `path`, or null if it does not exist.
pub fn member_or_null<'v>(value: &'v Value, path: &[&str]) -> &'v Value {
    path.iter().fold(value, |value, key| value.get(*key).unwrap_or(&Value::Null))
}
