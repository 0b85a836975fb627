//! Prepares a project of the corpus, so that it runs without its real images: creates the files that it mounts, and
//! writes an override file that replaces the programs with a small server.
//!
//! Ports, networks, volumes, secrets, users, dependencies and all other settings stay as they are, with two exceptions.
//! Paths outside of the project move to a temporary folder. Services with project files and without data run on all nodes.
//!
//! Not here: settings that the test machine cannot apply (`unsupported`).

use std::collections::BTreeSet;
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use harness::run;
use serde_json::{Value, json};

use super::machines::Machines;

pub const IMAGE: &str = "stand-in:1";
/// Port on which each service responds to other services.
pub const OWN_PORT: u16 = 7999;
/// Value of all external secrets and configs.
pub const EXTERNAL_VALUE: &str = "external";

/// Mounted folders with these names in their path do not exist at the first deployment. All others contain a file.
const DATA_FOLDERS: &str =
    "archive data drive inbox logs photos pictures recordings search shared state tables uploads";

pub struct StandInProject {
    pub name: String,
    /// Options of `swarm stack` that select the files.
    pub options: String,
    /// Output of `swarm stack config` for the original files.
    pub file: Value,
    pub services: Vec<StandInService>,
}

#[derive(Default)]
pub struct StandInService {
    pub key: String,
    /// Name in the cluster.
    pub name: String,
    pub settings: Value,
    pub is_job: bool,
    pub is_everywhere: bool,
    /// Commands that fail if a mounted file has the wrong content.
    pub file_checks: Vec<String>,
    pub data: Vec<DataMount>,
}

/// A volume or folder that a service can share with other services.
pub struct DataMount {
    pub source: String,
    pub target: String,
    /// Name of the file that the service creates there. `None` for a read-only mount.
    pub written: Option<String>,
    /// Whether the file must be in a volume of the stack after `stack rm`.
    pub is_kept: bool,
}

impl StandInProject {
    /// Copies the project with these Compose files to a temporary folder, and completes it.
    pub async fn new(machines: &Machines, name: &str, files: &[PathBuf]) -> anyhow::Result<Self> {
        let root = run::folder();
        let (folder, original) = (root.join(name), files[0].parent().unwrap());
        let copied = if original.ends_with(name) { original.join(".") } else { files[0].clone() };
        std::fs::create_dir(&folder)?;
        let copy = std::process::Command::new("cp").arg("-r").args([&copied, &folder]).status()?;
        anyhow::ensure!(copy.success(), "cannot copy {}", copied.display());
        let option = |file: &PathBuf| format!("-c {}", folder.join(file.file_name().unwrap()).display());
        let options = Vec::from_iter(files.iter().map(option)).join(" ");
        let file = parse_config(&machines.swarm(&format!("stack config {options}"), "").await?);

        let (mut services, mut overrides) = (Vec::new(), String::from("services:\n"));
        for (key, settings) in entries(&file["services"]) {
            let mut service = StandInService {
                key: key.clone(),
                name: format!("{name}_{}", key.replace('.', "-")),
                settings: settings.clone(),
                is_job: is_awaited(&file, key, "service_completed_successfully"),
                ..StandInService::default()
            };
            let moved = service.prepare_mounts(&file, &folder, &root.join("host"));
            service.check_payloads(&file);
            overrides += &format!("  {key}:\n    build: !reset null\n    volumes: {}\n", json!(moved));
            for (key, value) in entries(&service.replacements(&file)) {
                overrides += &format!("    {key}: {value}\n");
            }
            services.push(service);
        }
        let path = root.join("stand-in.yaml");
        std::fs::write(&path, overrides)?;
        Ok(Self { name: name.into(), options: format!("{options} -c {}", path.display()), file, services })
    }

    /// Returns the published ports, subnets and names that no other stack can use at the same time.
    pub fn claims(&self) -> BTreeSet<String> {
        let ports = self.services.iter().flat_map(|service| items(&service.settings["ports"]));
        let networks = entries(&self.file["networks"]).filter(|(_, network)| !network["ipam"].is_null());
        let ports = ports.filter_map(|port| port["published"].as_str());
        let objects = ["networks", "volumes", "secrets", "configs"].map(|kind| entries(&self.file[kind]));
        let names = objects.into_iter().flatten().filter_map(|(key, object)| {
            object["name"].as_str().or((object["external"] == "true").then_some(key.as_str()))
        });
        ports.chain(networks.map(|_| "subnet")).chain(names).map(str::to_owned).collect()
    }
}

impl StandInService {
    /// Creates the mounted files and records their checks. Returns the mounts whose source has moved to `host`.
    fn prepare_mounts(&mut self, file: &Value, project: &Path, host: &Path) -> Vec<Value> {
        let mut moved = Vec::new();
        for (index, mount) in items(&self.settings["volumes"]).enumerate() {
            let (source, target) = (text(&mount["source"]), text(&mount["target"]));
            let written = (mount["read_only"] != "true").then(|| format!("written-{}-{index}", self.key));
            let data = |is_kept| DataMount { source: source.into(), target: target.into(), written, is_kept };
            if mount["type"] != "bind" {
                let volume = &file["volumes"][source];
                let is_kept = volume["external"] != "true" && volume["driver_opts"].is_null();
                self.data.extend((mount["type"] == "volume" && !source.is_empty()).then(|| data(is_kept)));
                continue;
            }
            if source.ends_with("/docker.sock") {
                self.file_checks.push(format!("test -S {target}"));
                continue;
            }
            let (path, is_data) = match Path::new(source).strip_prefix(project) {
                Ok(relative) => (
                    PathBuf::from(source),
                    DATA_FOLDERS.split(' ').any(|name| relative.iter().any(|own| own == name)),
                ),
                Err(_) => {
                    let path = host.join(format!("path{}", source.replace(['/', '.'], "-")));
                    let mut mount = mount.clone();
                    mount["source"] = json!(path);
                    let is_data = mount["read_only"] != "true";
                    moved.push(mount);
                    (path, is_data)
                }
            };
            let (path, target) = match path.extension() {
                Some(_) => (path, target.to_owned()),
                None if is_data => {
                    self.data.push(data(path.starts_with(project)));
                    continue;
                }
                None => (path.join("known"), format!("{target}/known")),
            };
            self.is_everywhere |= path.starts_with(project);
            if !path.exists() {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(&path, path.to_str().unwrap()).unwrap();
            }
            self.file_checks.push(compare(&target, &std::fs::read(path).unwrap()));
        }
        let deploy = &self.settings["deploy"];
        let is_placed = ["mode", "replicas", "placement"].iter().any(|key| !deploy[key].is_null());
        let is_placed = is_placed || self.fixed_addresses().next().is_some();
        self.is_everywhere &= self.data.is_empty() && !self.is_job && !is_placed;
        moved
    }

    fn check_payloads(&mut self, file: &Value) {
        for (kind, folder) in [("secrets", "/run/secrets"), ("configs", "/")] {
            for grant in items(&self.settings[kind]) {
                let source = text(&grant["source"]);
                let target = Path::new(folder).join(grant["target"].as_str().unwrap_or(source));
                let (payload, target) = (&file[kind][source], target.to_str().unwrap());
                self.file_checks.push(match (payload["file"].as_str(), payload["content"].as_str()) {
                    (Some(path), _) => compare(target, &std::fs::read(path).unwrap()),
                    (_, Some(content)) => compare(target, content.replace("$$", "$").as_bytes()),
                    _ if payload["external"] == "true" => compare(target, EXTERNAL_VALUE.as_bytes()),
                    _ => format!("test -s {target}"), // the value of a variable
                });
            }
        }
    }

    /// Returns the commands that check the mounted files, and that create a file in each place for data.
    pub fn script(&self) -> String {
        let write = |data: &DataMount| Some(format!("touch {}/{}", data.target, data.written.as_ref()?));
        let commands = self.file_checks.iter().cloned().chain(self.data.iter().filter_map(write));
        commands.fold("true".into(), |script, command| format!("{script}; {command}"))
    }

    /// Returns the settings that replace the program. Each server responds with the name of its service.
    fn replacements(&self, file: &Value) -> Value {
        let mut ports =
            BTreeSet::from_iter(items(&self.settings["ports"]).map(|port| text(&port["target"]).into()));
        ports.extend((self.settings["network_mode"] != "host").then(|| OWN_PORT.to_string()));
        let servers =
            ports.iter().map(|port: &String| format!("VERSION={} server serve {port} & ", self.name));
        let script = if self.is_job { self.script() } else { String::from_iter(servers) + "sleep 100000" };
        let mut settings =
            json!({"image": IMAGE, "entrypoint": ["sh", "-ec", script], "stop_signal": "KILL"});
        let check = &self.settings["healthcheck"];
        if !check["test"].is_null() || is_awaited(file, &self.key, "service_healthy") {
            settings["healthcheck"] = json!({"test": ["CMD", "true"], "interval": "2s", "timeout": "1m"});
        }
        if self.is_everywhere {
            settings["deploy"] = json!({"mode": "global"});
        }
        settings
    }

    /// Returns the fixed addresses of the service, each with the key of its network.
    pub fn fixed_addresses(&self) -> impl Iterator<Item = (&String, &str)> {
        entries(&self.settings["networks"])
            .filter_map(|(key, own)| Some((key, own["ipv4_address"].as_str()?)))
    }

    /// Returns `true` if both services are on the same network of the cluster.
    pub fn shares_network(&self, other: &Self) -> bool {
        let networks = |service: &Self| match &service.settings["networks"] {
            _ if !service.settings["network_mode"].is_null() => BTreeSet::new(),
            Value::Null => BTreeSet::from(["default".to_owned()]),
            networks => entries(networks).map(|(key, _)| key.clone()).collect(),
        };
        !networks(self).is_disjoint(&networks(other))
    }
}

fn is_awaited(file: &Value, key: &str, condition: &str) -> bool {
    entries(&file["services"]).any(|(_, service)| service["depends_on"][key]["condition"] == condition)
}

fn compare(path: &str, content: &[u8]) -> String {
    format!("echo {} | base64 -d | cmp - {path}", STANDARD.encode(content))
}

pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Parses the small part of YAML that `swarm stack config` writes. Numbers and booleans become strings.
fn parse_config(config: &str) -> Value {
    let lines = config.lines().flat_map(|line| {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim_start());
        match line.strip_prefix("- ") {
            Some(item) => vec![(indent, "-"), (indent + 2, item)],
            None => vec![(indent, line)],
        }
    });
    parse_block(&mut lines.peekable(), 0)
}

fn parse_block<'a>(lines: &mut Peekable<impl Iterator<Item = (usize, &'a str)>>, indent_min: usize) -> Value {
    let scalar = |text: &str| match text.starts_with(['"', '[', '{']) {
        true => serde_json::from_str(text).unwrap(),
        false => json!(text),
    };
    let mut block = Value::Null;
    while let Some((indent, line)) = lines.next_if(|(indent, _)| *indent >= indent_min) {
        let is_quoted = serde_json::from_str::<String>(line).is_ok();
        if line == "-" {
            let item = parse_block(lines, indent + 1);
            block = items(&block).cloned().chain([item]).collect();
        } else if let Some(key) = line.strip_suffix(':') {
            block[key.trim_matches('"')] = parse_block(lines, indent + 1);
        } else if let Some((key, value)) = line.split_once(": ").filter(|_| !is_quoted) {
            block[key.trim_matches('"')] = scalar(value);
        } else {
            return scalar(line);
        }
    }
    block
}
