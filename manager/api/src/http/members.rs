//! Finds members in JSON documents as the Docker Engine does: the case of their names does not matter. Pure.

use serde_json::Value;

pub(crate) fn member_at<'a>(body: &'a Value, path: &[&str]) -> Option<&'a Value> {
    path.iter().try_fold(body, |value, name| {
        let mut members = value.as_object()?.iter();
        members.find(|(spelled, _)| spelled.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    })
}

pub(crate) fn member_mut<'a>(body: &'a mut Value, path: &[&str]) -> Option<&'a mut Value> {
    path.iter().try_fold(body, |value, name| {
        let mut members = value.as_object_mut()?.iter_mut();
        members.find(|(spelled, _)| spelled.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    })
}
