//! Hides the values of environment variables and the output of health checks from viewers. Pure.
//!
//! Services often pass passwords in environment variables, and a viewer must not learn any secret. Every response that
//! contains a service spec goes through this module. Commands, labels and driver options stay visible.

use model::engine_api::problem::Problem;
use model::engine_api::service::Service;
use model::engine_api::task::TaskSpec;
use model::object::AccessRole;

use crate::http::error::ApiError;

/// Text that replaces the value of each environment variable for viewers.
const HIDDEN: &str = "***";

/// Hides the values of environment variables in the current and the previous spec of a service if `role` is viewer.
pub fn service(role: AccessRole, service: &mut Service) {
    task_spec(role, &mut service.spec.task_template);
    if let Some(previous) = &mut service.previous_spec {
        task_spec(role, &mut previous.task_template);
    }
}

/// Hides the values of environment variables in a task spec if `role` is viewer.
pub fn task_spec(role: AccessRole, spec: &mut TaskSpec) {
    let variables = spec.container_spec.iter_mut().flat_map(|container| &mut container.env);
    variables.for_each(|entry| *entry = variable(role, entry));
}

/// Returns an entry such as `NAME=value` unchanged, or as `NAME=***` if `role` is viewer.
pub fn variable(role: AccessRole, entry: &str) -> String {
    match entry.split_once('=') {
        Some((name, _)) if role < AccessRole::Operator => format!("{name}={HIDDEN}"),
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
    if role < AccessRole::Operator { String::new() } else { output.into() }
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
