//! Writes the differences between two versions of a typed spec into the JSON document from which the spec was read.
//!
//! Everything that did not change keeps its original JSON, including members that the types do not have.

use serde_json::{Map, Value};

/// Writes the differences between `before` and `after` into `document`. `before` is the result of reading `document`
/// into the typed spec, so it lacks the members that this program does not know.
pub fn write_changes(document: &mut Value, before: &Value, after: Value) {
    match (before, after) {
        (before, after) if *before == after => {}
        (Value::Object(before), Value::Object(after)) => write_members(document, before, after),
        (Value::Array(before), Value::Array(after)) => write_elements(document, before, after),
        (_, after) => *document = after,
    }
}

fn write_members(document: &mut Value, before: &Map<String, Value>, after: Map<String, Value>) {
    if !document.is_object() {
        *document = Value::Object(Map::new());
    }
    let Value::Object(members) = document else { return };
    for (key, old) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
        // The typed spec omits a boolean that is `false`. A boolean that was `true` and is now missing was therefore
        // set to `false`, which is written explicitly. `Init` is an exception: if it is missing, the engine uses its
        // default.
        if *old == Value::Bool(true) && key != "Init" {
            members.insert(key.clone(), false.into());
        } else {
            members.remove(key);
        }
    }
    for (key, new) in after {
        match before.get(&key) {
            // The typed spec reads a missing `Parallelism` as 0, which means that all tasks are updated at once. If
            // another setting of the same update configuration changes, this 0 is written to the document explicitly.
            Some(old) if *old == new && key == "Parallelism" => {
                members.entry(key).or_insert(new);
            }
            Some(old) if *old == new => {}
            Some(old) => write_changes(members.entry(key).or_insert(Value::Null), old, new),
            None => {
                members.insert(key, new);
            }
        }
    }
}

/// Replaces the elements of a list. Elements that were already in the list keep their original JSON.
fn write_elements(document: &mut Value, before: &[Value], after: Vec<Value>) {
    let originals = match document.take() {
        Value::Array(originals) => originals,
        _ => Vec::new(),
    };
    let mut known: Vec<(&Value, Value)> = before.iter().zip(originals).collect();
    let elements = after.into_iter().map(|new| match known.iter().position(|(old, _)| **old == new) {
        Some(at) => known.remove(at).1,
        None => new,
    });
    *document = elements.collect();
}

#[cfg(test)]
mod tests {
    use model::engine_api::container::Mount;
    use serde_json::json;

    use crate::service_spec::{container, edit, setting_error};

    #[test]
    fn members_of_a_newer_daemon_are_preserved() {
        let mut document = json!({
            "Name": "web", "New": {"a": 1}, "UpdateConfig": null,
            "TaskTemplate": {"New": 2, "ContainerSpec": {"New": [3], "Image": "a", "TTY": true, "Mounts": [
                {"Target": "/a", "New": 4}, {"Target": "/b", "New": 5}, {"Target": "/c", "New": 6},
            ]}},
        });
        let change = edit(&mut document, |spec| {
            spec.labels.insert("a".into(), "1".into());
            let container = container(spec);
            container.image = "b".into();
            container.tty = Some(false);
            container.mounts.remove(0);
            container.mounts.insert(1, Mount { target: "/d".into(), ..Mount::default() });
            Ok(())
        });
        change.expect("valid spec");
        let expected = json!({
            "Name": "web", "New": {"a": 1}, "UpdateConfig": null, "Labels": {"a": "1"},
            "TaskTemplate": {"New": 2, "ContainerSpec": {"New": [3], "Image": "b", "TTY": false, "Mounts": [
                {"Target": "/b", "New": 5}, {"Target": "/d"}, {"Target": "/c", "New": 6},
            ]}},
        });
        assert_eq!(document, expected);
    }

    #[test]
    fn a_failed_change_or_an_unreadable_spec_changes_nothing() {
        let before = json!({"Name": "web"});
        let mut document = before.clone();
        let failed = edit(&mut document, |spec| {
            spec.name.clear();
            Err(setting_error("not possible"))
        });
        assert_eq!((failed.unwrap_err().to_string().as_str(), &document), ("not possible", &before));
        let mut unreadable = json!({"Name": 1});
        let failed = edit(&mut unreadable, |_| Ok(())).unwrap_err();
        assert_eq!(
            (failed.to_string().as_str(), unreadable),
            ("cannot read the spec of the service", json!({"Name": 1}))
        );
    }
}
