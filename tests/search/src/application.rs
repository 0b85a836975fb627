//! The Compose file that the users edit, with the services `db`, `web`, `reader`, `sidecar`, `vpn` and `job`.
//!
//! Environment variables tell a program how to behave, and tell the checks what the user has requested for it:
//!
//! - `ROLE`, `SERVICE`, `SLOT`: what the program is. A renamed service keeps its role. `VERSION` counts its edits.
//! - `QUALITY`: `good`, `slow` (listens late), `errors` (status 500), `uneven` (status 500 in slot 1),
//!   `deaf` (never listens), `crash` or `missing` (no image).
//! - `DATA`: the kind of the data in `/data`. `COPY`: it has a standby copy. `SHARED`: a path that another service shares.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::{Value, json};

pub const STACK: &str = "shop";
pub const DOMAIN: &str = "shop.test";
pub const JOB_PERIOD: Duration = Duration::from_secs(20);
const PUBLISHED_PORT: u16 = 8080;

/// The versions of services, by their full names.
pub type ServiceVersions = BTreeMap<String, String>;

#[derive(Default)]
pub struct Application {
    /// By role.
    services: BTreeMap<String, ServiceOptions>,
}

#[derive(Default)]
struct ServiceOptions {
    version: u32,
    options: BTreeMap<String, String>,
}

impl Application {
    /// Adds a service or creates a new version of it. An option without a value, such as `copy=`, is removed.
    pub fn edit(&mut self, role: &str, options: &[&str]) -> anyhow::Result<()> {
        let service = self.services.entry(role.into()).or_default();
        service.version += 1;
        for option in options {
            let (name, value) = option.split_once('=').with_context(|| format!("{option} has no value"))?;
            service.options.insert(name.into(), value.into());
        }
        service.options.retain(|_, value| !value.is_empty());
        Ok(())
    }

    pub fn full_name(&self, role: &str) -> String {
        format!("{STACK}_{}", self.name(role))
    }

    pub fn versions(&self) -> ServiceVersions {
        self.services
            .iter()
            .map(|(role, service)| (self.full_name(role), service.version.to_string()))
            .collect()
    }

    /// Returns the port at which clients reach `web`.
    pub fn port(&self) -> Option<u16> {
        self.option("web", "expose").map(|way| if way == "port" { PUBLISHED_PORT } else { 80 })
    }

    /// Returns `true` if a setting lets Swarm stop working tasks without a command.
    pub fn stops_tasks_by_itself(&self) -> bool {
        let mut options = self.services.values().flat_map(|service| service.options.keys());
        options.any(|name| ["swarm.scale", "swarm.priority", "swarm.rollout.hold"].contains(&name.as_str()))
    }

    /// Each service starts with the settings in `base`.
    pub fn compose_file(&self, base: &Value) -> anyhow::Result<Value> {
        let mut file = json!({
            "name": STACK,
            "volumes": { "data": {}, "dumps": {}, "slots": { "name": "shop_slot-{{.Task.Slot}}" } },
            "secrets": { "key": { "file": "key.txt" } },
        });
        for (role, ServiceOptions { version, options }) in &self.services {
            let mut service = base.clone();
            service["image"] = "app".into();
            service["environment"] = json!({
                "ROLE": role, "SERVICE": self.full_name(role), "SLOT": "{{.Task.Slot}}",
                "VERSION": version.to_string(), "QUALITY": "good",
            });
            if role == "job" {
                set_label(&mut service, "schedule", &format!("@every {}s", JOB_PERIOD.as_secs()));
            }
            for (name, value) in options {
                self.apply(&mut service, name, value)?;
            }
            self.share(role, &mut service)?;
            file["services"][self.name(role)] = service;
        }
        Ok(file)
    }

    fn apply(&self, service: &mut Value, name: &str, value: &str) -> anyhow::Result<()> {
        match (name, value) {
            ("name" | "share", _) => {}
            ("quality", "missing") => service["image"] = "missing".into(),
            ("quality", _) => service["environment"]["QUALITY"] = value.into(),
            ("replicas", _) => service["deploy"]["replicas"] = value.parse::<u64>()?.into(),
            ("order" | "failure_action", _) => service["deploy"]["update_config"][name] = value.into(),
            ("after", _) if self.services.contains_key(value) => {
                service["depends_on"] = json!([self.name(value)])
            }
            ("after", _) => {}
            // A percentage of a machine.
            ("cpus", _) => {
                let cpus = std::thread::available_parallelism()?.get() as f64 * value.parse::<f64>()? / 100.0;
                service["deploy"]["resources"]["reservations"]["cpus"] = format!("{cpus:.2}").into();
            }
            ("with", _) => service["network_mode"] = format!("service:{}", self.name(value)).into(),
            ("restart", _) => service["restart"] = value.into(),
            ("secret", _) => service["secrets"] = json!([value]),
            ("expose", "port") => service["ports"] = json!([format!("{PUBLISHED_PORT}:80")]),
            ("expose", "route") => {
                set_label(service, "http.host", DOMAIN);
                set_label(service, "http.tls", "off");
            }
            ("data", _) => {
                service["environment"]["DATA"] = value.into();
                match value {
                    "anonymous" => service["image"] = "app-with-volume".into(),
                    _ => mount(service, &format!("{}:/data", data_source(value)?)),
                }
            }
            ("copy", _) => {
                service["environment"]["COPY"] = value.into();
                set_label(service, name, value);
            }
            _ => set_label(
                service,
                name.strip_prefix("swarm.").with_context(|| format!("unknown option {name}"))?,
                value,
            ),
        }
        Ok(())
    }

    /// Adds the mounts with which `reader` sees files of `db`.
    fn share(&self, role: &str, service: &mut Value) -> anyhow::Result<()> {
        let Some(way) = self.option("reader", "share") else { return Ok(()) };
        #[rustfmt::skip]
        let (volume, path) = match (role, way) {
            ("db",     "volume") => ("dumps:/out",         "/out"),
            ("reader", "volume") => ("dumps:/in:ro",       "/in"),
            ("db",     "folder") => ("./files:/out",       "/out"),
            ("reader", "folder") => ("./files:/in:ro",     "/in"),
            ("db",     "nested") => ("./files/media:/out", "/out"),
            ("reader", "nested") => ("./files:/in",        "/in/media"),
            ("db" | "reader", _) => bail!("unknown option share={way}"),
            _ => return Ok(()),
        };
        mount(service, volume);
        service["environment"]["SHARED"] = path.into();
        Ok(())
    }

    fn name<'a>(&'a self, role: &'a str) -> &'a str {
        self.option(role, "name").unwrap_or(role)
    }

    fn option(&self, role: &str, name: &str) -> Option<&str> {
        self.services.get(role)?.options.get(name).map(String::as_str)
    }
}

fn data_source(kind: &str) -> anyhow::Result<&'static str> {
    match kind {
        "volume" => Ok("data"),
        "slots" => Ok("slots"),
        "folder" => Ok("./data"),
        _ => bail!("unknown option data={kind}"),
    }
}

fn set_label(service: &mut Value, name: &str, value: &str) {
    service["deploy"]["labels"][format!("swarm.{name}")] = value.into();
}

fn mount(service: &mut Value, volume: &str) {
    match service["volumes"].as_array_mut() {
        Some(volumes) => volumes.push(volume.into()),
        None => service["volumes"] = json!([volume]),
    }
}
