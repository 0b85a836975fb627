//! Removes the settings from a project of the corpus that the test machine cannot apply, such as `privileged`.
//!
//! The engine decides: a setting is only removed if `docker run` fails with it, without a cluster.

use harness::run;
use serde_json::Value;

use super::machines::Machines;
use super::stand_in::{IMAGE, StandInProject, entries, items, text};

/// Adds an override file without these settings to the project, and prints them.
pub async fn leave_out(machines: &Machines, project: &mut StandInProject) {
    let mut overrides = String::new();
    for service in &project.services {
        let mut resets = Vec::new();
        for (key, options) in engine_options(&service.settings) {
            let mut arguments = vec!["run", "--rm", "--pull=never", "--network=none"];
            arguments.extend(options.iter().map(String::as_str).chain([IMAGE, "true"]));
            if let Err(error) = machines.engines[0].docker().run_successfully(&arguments).await {
                println!("{}: leaves out `{key}` of {}: {error:#}", project.name, service.key);
                resets.push(format!("    {key}: !reset null\n"));
            }
        }
        if !resets.is_empty() {
            overrides += &format!("  {}:\n{}", service.key, resets.concat());
        }
    }
    if !overrides.is_empty() {
        let path = run::folder().join("unsupported.yaml");
        std::fs::write(&path, format!("services:\n{overrides}")).unwrap();
        project.options += &format!(" -c {}", path.display());
    }
}

/// Returns the keys of a service that depend on the machine, each with its options of `docker run`.
fn engine_options(settings: &Value) -> impl Iterator<Item = (&'static str, Vec<String>)> {
    let ulimit = |(name, limit): (&String, &Value)| match limit.as_str() {
        Some(both) => format!("--ulimit={name}={both}"),
        None => format!("--ulimit={name}={}:{}", text(&limit["soft"]), text(&limit["hard"])),
    };
    let device = |device: &Value| format!("--device={}", device.as_str().unwrap_or(text(&device["source"])));
    let single = |key: &'static str| {
        (key, Vec::from_iter(settings[key].as_str().map(|value| format!("--{key}={value}"))))
    };
    let lists = [
        ("ulimits", entries(&settings["ulimits"]).map(ulimit).collect()),
        ("devices", items(&settings["devices"]).map(device).collect()),
    ];
    let all = ["privileged", "runtime", "platform"].map(single).into_iter().chain(lists);
    all.filter(|(_, options)| !options.is_empty())
}
