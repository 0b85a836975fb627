//! Hides the values of variables, the options of volumes and log drivers, and the output of health checks from viewers. Pure.
//!
//! Services often pass passwords in environment variables, and a viewer must not learn any secret. Every response that
//! contains a service spec goes through this module. Commands and labels stay visible.

use model::engine_api::problem::Problem;
use model::engine_api::service::Service;
use model::engine_api::task::TaskSpec;
use model::object::AccessRole;
use serde_json::Value;

use crate::http::error::ApiError;

/// Text that replaces the value of each environment variable and option for viewers.
const HIDDEN: &str = "***";
const MOUNT_OPTIONS: &str = "/VolumeOptions/DriverConfig/Options";

fn sees_values(role: AccessRole) -> bool {
    role >= AccessRole::Operator
}

/// Hides the values of variables and options in the current and the previous spec of a service if `role` is viewer.
pub fn service(role: AccessRole, service: &mut Service) {
    task_spec(role, &mut service.spec.task_template);
    if let Some(previous) = &mut service.previous_spec {
        task_spec(role, &mut previous.task_template);
    }
}

/// Hides the values of variables and options in a task spec if `role` is viewer.
pub fn task_spec(role: AccessRole, spec: &mut TaskSpec) {
    let variables = spec.container_spec.iter_mut().flat_map(|container| &mut container.env);
    variables.for_each(|entry| *entry = variable(role, entry));
    let mounts = spec.container_spec.iter_mut().flat_map(|container| &mut container.mounts);
    let volume_drivers = mounts.filter_map(|mount| mount.volume_options.as_mut()?.driver_config.as_mut());
    let drivers = volume_drivers.chain(&mut spec.log_driver);
    drivers.flat_map(|driver| driver.options.values_mut()).for_each(|value| *value = option(role, value));
}

/// Hides variables, options and the output of health checks in the engine's description of a container if `role` is viewer.
pub fn container(role: AccessRole, container: &mut Value) {
    if sees_values(role) {
        return;
    }
    for entry in container.pointer_mut("/Config/Env").and_then(Value::as_array_mut).into_iter().flatten() {
        *entry = variable(role, entry.as_str().unwrap_or_default()).into();
    }
    for mount in
        container.pointer_mut("/HostConfig/Mounts").and_then(Value::as_array_mut).into_iter().flatten()
    {
        hide_values(mount, MOUNT_OPTIONS);
    }
    hide_values(container, "/HostConfig/LogConfig/Config");
    container.pointer_mut("/State/Health/Log").map(Value::take);
}

/// Hides the options in the engine's list of volumes.
pub fn volumes(list: &mut Value) {
    for volume in list.get_mut("Volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        hide_values(volume, "/Options");
    }
}

/// Returns a mount in JSON, with hidden options if `role` is viewer.
pub fn mount(role: AccessRole, text: &str) -> String {
    if sees_values(role) {
        return text.into();
    }
    let mut mount: Value = serde_json::from_str(text).unwrap_or_default();
    hide_values(&mut mount, MOUNT_OPTIONS);
    mount.to_string()
}

fn hide_values(document: &mut Value, pointer: &str) {
    let options = document.pointer_mut(pointer).and_then(Value::as_object_mut);
    options.into_iter().flatten().for_each(|(_, value)| *value = HIDDEN.into());
}

/// Returns the value of a driver's option, or `***` if `role` is viewer. It can be the password of a file server.
pub fn option(role: AccessRole, value: &str) -> String {
    if sees_values(role) { value.into() } else { HIDDEN.into() }
}

/// Returns an entry such as `NAME=value` unchanged, or as `NAME=***` if `role` is viewer.
pub fn variable(role: AccessRole, entry: &str) -> String {
    match entry.split_once('=') {
        Some((name, _)) if !sees_values(role) => format!("{name}={HIDDEN}"),
        // An entry without a value, such as `NAME`, contains no secret: it only removes a variable that the image
        // defines.
        Some(_) | None => entry.into(),
    }
}

/// Hides the output of a health check in a problem if `role` is viewer.
pub fn problem(role: AccessRole, problem: &mut Problem) {
    problem.output = output(role, &problem.output);
}

/// Returns the output of a health check, or an empty text if `role` is viewer. A program can print any secret.
pub fn output(role: AccessRole, output: &str) -> String {
    if sees_values(role) { output.into() } else { String::new() }
}

/// Rejects a service update that contains `***` instead of the value of an environment variable. The client has copied
/// it from a spec with hidden values, and would overwrite the real value.
pub fn check_update(current: &[String], next: &[String]) -> Result<(), ApiError> {
    let value = |entries: &[String], name: &str| {
        let values = entries.iter().filter_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
        values.map(str::to_owned).next_back()
    };
    let hidden = next.iter().filter_map(|entry| entry.strip_suffix(HIDDEN)?.strip_suffix('='));
    for name in hidden {
        if value(current, name).is_some_and(|value| value != HIDDEN) {
            return Err(ApiError::invalid(format!(
                "cannot set environment variable {name} to {HIDDEN}: this is what viewers see instead of its value. Read the service again with the role operator or admin, and repeat the update"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use AccessRole::{Admin, Operator, Viewer};

    #[test]
    fn only_viewers_see_names_without_values() {
        #[rustfmt::skip]
        let cases = [ // role, entry, expected
            (Viewer,   "PASSWORD=hunter2", "PASSWORD=***"),
            (Viewer,   "PASSWORD=a=b",     "PASSWORD=***"),
            (Viewer,   "PASSWORD=",        "PASSWORD=***"),
            (Viewer,   "PATH",             "PATH"),
            (Operator, "PASSWORD=hunter2", "PASSWORD=hunter2"),
            (Admin,    "PASSWORD=hunter2", "PASSWORD=hunter2"),
        ];
        for (role, entry, expected) in cases {
            assert_eq!(variable(role, entry), expected, "{role} {entry}");
        }
    }

    #[test]
    fn viewers_see_no_secret_of_a_container() {
        let described = serde_json::json!({
            "Config": {"Env": ["PASSWORD=hunter2"]},
            "State": {"Health": {"Status": "healthy", "Log": [{"Output": "hunter2"}]}},
            "HostConfig": {
                "LogConfig": {"Config": {"splunk-token": "hunter2"}},
                "Mounts": [{"VolumeOptions": {"DriverConfig": {"Options": {"o": "password=hunter2"}}}}],
            },
        });
        for (role, count) in [(Viewer, 0), (Operator, 4)] {
            let mut shown = described.clone();
            container(role, &mut shown);
            assert_eq!(shown.to_string().matches("hunter2").count(), count, "{role}");
            assert_eq!(shown["State"]["Health"]["Status"], "healthy");
        }
    }

    #[test]
    fn viewers_see_no_option_of_a_volume() {
        let mut list =
            serde_json::json!({"Volumes": [{"Options": {"o": "password=hunter2"}}, {"Options": null}]});
        volumes(&mut list);
        assert_eq!(list, serde_json::json!({"Volumes": [{"Options": {"o": "***"}}, {"Options": null}]}));
    }

    #[test]
    fn an_update_cannot_write_hidden_values_back() {
        let env = |entries: &[&str]| entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>();
        #[rustfmt::skip]
        let cases = [ // current, next, rejected variable
            (env(&["A=1", "B=2"]), env(&["A=1", "B=***"]), Some("B")),
            (env(&["A=1"]),        env(&["A=2"]),          None),
            (env(&["A=1"]),        env(&[]),               None),
            (env(&["A=***"]),      env(&["A=***"]),        None), // the real value is ***
            (env(&[]),             env(&["A=***"]),        None),
            (env(&["AB=1"]),       env(&["A=***"]),        None),
            (env(&["A"]),          env(&["A=***", "***"]), None),
        ];
        for (current, next, rejected) in cases {
            let error = check_update(&current, &next).err().map(|error| error.message);
            let named = rejected.map(|name| format!("environment variable {name} "));
            let same = match (&error, &named) {
                (Some(error), Some(named)) => error.contains(named),
                (error, named) => error.is_none() && named.is_none(),
            };
            assert!(same, "{current:?} {next:?}: {error:?}");
        }
    }
}
