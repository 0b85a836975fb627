//! Model of a Docker Engine: its containers, images and volumes. Volumes are real folders.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use model::random::{Random, SeededRandom};
use model::time::Timestamp;
use serde_json::{Value, json};
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;

use super::kernel::SimulatedKernel;
use super::process::wall_time;
use crate::program::{RunningProgram, items, text};

/// The status and the message of an error response.
pub struct EngineRefusal(pub u16, pub String);

#[derive(Clone)]
pub struct SharedEngine(Arc<Mutex<ModelEngine>>);

pub struct ModelEngine {
    pub folder: PathBuf,
    pub kernel: Arc<SimulatedKernel>,
    /// Oldest first.
    pub containers: Vec<ModelContainer>,
    /// The descriptions of the volumes, by name.
    pub volumes: BTreeMap<String, Value>,
    pub images: BTreeSet<String>,
    pub events: broadcast::Sender<Value>,
    /// The events since the start of the engine.
    pub history: Vec<Value>,
    /// Cancelled while the engine is dead.
    pub api: CancellationToken,
    node: usize,
    created: u16,
    random: SeededRandom,
}

pub struct ModelContainer {
    /// The output of `docker inspect`.
    pub description: Value,
    pub program: RunningProgram,
    pub address: Ipv4Addr,
    /// The file that a database has opened.
    pub rows: Option<File>,
    pub stop_signal: CancellationToken,
    pub ended: CancellationToken,
}

impl SharedEngine {
    pub fn new(engine: ModelEngine) -> Self {
        Self(Arc::new(Mutex::new(engine)))
    }

    pub fn lock(&self) -> MutexGuard<'_, ModelEngine> {
        self.0.lock().expect("no holder panics")
    }
}

impl ModelContainer {
    pub fn status(&self) -> &str {
        text(&self.description["State"]["Status"])
    }

    pub fn has_process(&self) -> bool {
        matches!(self.status(), "running" | "paused")
    }

    pub fn mounts(&self, volume: &str) -> bool {
        items(&self.description["Mounts"]).any(|mount| mount["Name"] == volume)
    }

    fn is_called(&self, name: &str) -> bool {
        self.program.id == name || text(&self.description["Name"])[1..] == *name
    }
}

impl ModelEngine {
    pub fn new(node: usize, folder: PathBuf, kernel: Arc<SimulatedKernel>) -> Self {
        Self {
            folder,
            kernel,
            containers: Vec::new(),
            volumes: BTreeMap::new(),
            images: BTreeSet::new(),
            events: broadcast::Sender::new(1_000),
            history: Vec::new(),
            api: CancellationToken::new(),
            node,
            created: 0,
            random: SeededRandom::new(node as u64, "engine"),
        }
    }

    pub fn programs(&self) -> Vec<RunningProgram> {
        let running = self.containers.iter().filter(|container| container.has_process());
        running.map(|container| container.program.clone()).collect()
    }

    pub fn find(&self, name: &str) -> Result<&ModelContainer, EngineRefusal> {
        self.containers
            .iter()
            .find(|container| container.is_called(name))
            .ok_or_else(|| missing("container", name))
    }

    pub fn image(&self, reference: &str) -> Result<Value, EngineRefusal> {
        let name = self.image_name(reference)?;
        let volumes = if name == "app-with-volume" { json!({ "/data": {} }) } else { json!({}) };
        Ok(json!({
            "Id": image_id(name),
            "RepoDigests": [format!("{name}@sha256:{:064}", 0)],
            "Config": { "Volumes": volumes },
        }))
    }

    pub fn list_images(&self) -> Value {
        let summary = |name: &String| {
            json!({
                "Id": image_id(name), "ParentId": "", "RepoTags": [], "RepoDigests": [format!("{name}@sha256:{:064}", 0)],
                "Created": 0, "Size": 0, "SharedSize": 0, "Labels": {}, "Containers": 0,
            })
        };
        self.images.iter().map(summary).collect()
    }

    pub fn remove_image(&mut self, reference: &str) -> Result<Value, EngineRefusal> {
        let name = self.image_name(reference)?.clone();
        if self.containers.iter().any(|container| container.description["Image"] == image_id(&name)) {
            return Err(EngineRefusal(409, format!("a container uses the image {name}")));
        }
        self.images.remove(&name);
        Ok(json!([]))
    }

    fn image_name(&self, reference: &str) -> Result<&String, EngineRefusal> {
        let mut images = self.images.iter();
        let found = images.find(|name| *name == repository(reference) || image_id(name) == reference);
        found.ok_or_else(|| missing("image", reference))
    }

    pub fn create(&mut self, name: &str, config: Value) -> Result<Value, EngineRefusal> {
        if self.find(name).is_ok() {
            return Err(EngineRefusal(409, format!("the container name {name} is already in use")));
        }
        let image = self.image(text(&config["Image"]))?;
        let mut wanted: Vec<Value> = items(&config["HostConfig"]["Mounts"]).cloned().collect();
        for (path, _) in image["Config"]["Volumes"].as_object().into_iter().flatten() {
            if wanted.iter().all(|mount| mount["Target"] != *path) {
                wanted.push(json!({ "Type": "volume", "Target": path }));
            }
        }
        let mounts = wanted.iter().map(|mount| self.mount(mount)).collect::<Result<Vec<_>, _>>()?;
        self.created += 1;
        let [high, low] = self.created.to_be_bytes();
        let address = Ipv4Addr::new(127, self.node as u8 + 1, high, low);
        let id = self.new_id();
        let description = json!({
            "Id": id, "Name": format!("/{name}"), "Image": image["Id"], "Mounts": mounts,
            "HostConfig": config["HostConfig"], "Config": { "Image": config["Image"], "Env": config["Env"], "Labels": config["Labels"] },
            "NetworkSettings": { "Networks": { "bridge": { "IPAddress": address } } },
        });
        self.containers.push(ModelContainer {
            program: RunningProgram::new(self.node, &description),
            description,
            address,
            rows: None,
            stop_signal: CancellationToken::new(),
            ended: CancellationToken::new(),
        });
        self.change(&id, "create", "created")?;
        Ok(json!({ "Id": id, "Warnings": [] }))
    }

    /// Sets the status of a container, and sends the event `action`.
    pub fn change(
        &mut self,
        name: &str,
        action: &str,
        status: &str,
    ) -> Result<&mut ModelContainer, EngineRefusal> {
        let container = self.containers.iter_mut().find(|container| container.is_called(name));
        let container = container.ok_or_else(|| missing("container", name))?;
        container.description["State"]["Status"] = status.into();
        let actor =
            json!({ "ID": container.program.id, "Attributes": container.description["Config"]["Labels"] });
        let event = json!({ "Type": "container", "Action": action, "Actor": actor });
        self.history.push(event.clone());
        let _ = self.events.send(event); // nobody may listen
        Ok(container)
    }

    /// Ends the program of a container, if it runs.
    pub fn exit(&mut self, id: &str, code: u8) {
        if self.find(id).is_ok_and(ModelContainer::has_process)
            && let Ok(container) = self.change(id, "die", "exited")
        {
            container.description["State"]["ExitCode"] = code.into();
            container.description["State"]["FinishedAt"] =
                Timestamp::default().plus(wall_time()).to_rfc3339().into();
            container.rows = None;
            container.ended.cancel();
            let id = container.program.id.clone();
            self.kernel.hide_process(&id);
        }
    }

    pub fn kill(&mut self, id: &str) {
        self.exit(id, 137);
    }

    /// Closes the API, and stops the containers. Their programs exit with 0.
    pub fn shut_down(&mut self) {
        self.api.cancel();
        self.programs().iter().for_each(|program| self.exit(&program.id, 0));
    }

    pub fn kill_all(&mut self) {
        self.programs().iter().for_each(|program| self.kill(&program.id));
    }

    /// With `with_volumes`, also removes the volumes that were mounted without a name.
    pub fn remove(&mut self, id: &str, with_volumes: bool) -> Result<(), EngineRefusal> {
        self.kill(id);
        let removed = self.change(id, "destroy", "removing")?.description.clone();
        self.containers.retain(|container| !container.is_called(id));
        let is_named =
            |name: &Value| items(&removed["HostConfig"]["Mounts"]).any(|mount| mount["Source"] == *name);
        for mount in items(&removed["Mounts"]).filter(|mount| with_volumes && !is_named(&mount["Name"])) {
            let _ = self.remove_volume(text(&mount["Name"])); // another container can use it
        }
        Ok(())
    }

    /// Returns the existing volume if there is one.
    pub fn create_volume(&mut self, name: &str, labels: &Value) -> Value {
        let folder = self.folder.join("volumes").join(name).join("_data");
        let volume = self.volumes.entry(name.into()).or_insert_with(|| {
            fs::create_dir_all(&folder).expect("create a volume");
            json!({ "Name": name, "Driver": "local", "Mountpoint": folder, "Labels": labels, "Options": {}, "Scope": "local" })
        });
        volume.clone()
    }

    pub fn remove_volume(&mut self, name: &str) -> Result<(), EngineRefusal> {
        if self.containers.iter().any(|container| container.mounts(name)) {
            return Err(EngineRefusal(409, format!("remove {name}: volume is in use")));
        }
        self.volumes.remove(name).ok_or_else(|| missing("volume", name))?;
        fs::remove_dir_all(self.folder.join("volumes").join(name))
            .map_err(|error| EngineRefusal(500, error.to_string()))
    }

    /// Like `docker system prune --all --volumes`.
    pub fn prune(&mut self) {
        let idle = self.containers.iter().filter(|container| !container.has_process());
        for id in Vec::from_iter(idle.map(|container| container.program.id.clone())) {
            let _ = self.remove(&id, false); // the container exists
        }
        for name in Vec::from_iter(self.volumes.keys().cloned()) {
            let _ = self.remove_volume(&name); // refused if a container uses it
        }
        if self.containers.is_empty() {
            self.images.clear();
        }
    }

    fn mount(&mut self, wanted: &Value) -> Result<Value, EngineRefusal> {
        let source = text(&wanted["Source"]);
        let is_writable = wanted["ReadOnly"] != true;
        if wanted["Type"] == "bind" {
            if !Path::new(source).exists() {
                return Err(EngineRefusal(400, format!("bind source path does not exist: {source}")));
            }
            return Ok(
                json!({ "Type": "bind", "Source": source, "Destination": wanted["Target"], "RW": is_writable }),
            );
        }
        let name = if source.is_empty() { self.new_id() } else { source.into() };
        let volume = self.create_volume(&name, &wanted["VolumeOptions"]["Labels"]);
        Ok(
            json!({ "Type": "volume", "Name": name, "Source": volume["Mountpoint"], "Destination": wanted["Target"], "RW": is_writable }),
        )
    }

    fn new_id(&mut self) -> String {
        (0..4).map(|_| format!("{:016x}", self.random.next_u64())).collect()
    }
}

pub fn repository(reference: &str) -> &str {
    reference.split([':', '@']).next().unwrap_or_default()
}

pub fn missing(kind: &str, name: &str) -> EngineRefusal {
    EngineRefusal(404, format!("No such {kind}: {name}"))
}

fn image_id(name: &str) -> String {
    format!("sha256:{:064x}", SeededRandom::new(0, name).next_u64())
}
