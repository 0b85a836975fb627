//! Finds, stops and starts the containers of a project of Docker Compose, in the Docker Engine of this node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::{ApiClient, ClientError, escape};
use crate::command::stack::files::FileFlags;
use crate::exit::{CommandFailure, ExitReason, join_errors};
use crate::output::note;
use crate::parse::filter::{FilterOption, with_filters};
use crate::polling::StatePolling;

const PROJECT_LABEL: &str = "com.docker.compose.project";
pub const SERVICE_LABEL: &str = "com.docker.compose.service";
/// Marks the container of a task. An import ignores such containers, because operators can give them the labels of Compose.
const TASK_LABEL: &str = "com.docker.swarm.task.id";
/// `True` for containers of `docker compose run`. Images that Compose builds do not contain this label.
const ONE_OFF_LABEL: &str = "com.docker.compose.oneoff";
const FOLDER_LABEL: &str = "com.docker.compose.project.working_dir";
const FILES_LABEL: &str = "com.docker.compose.project.config_files";
const ENV_FILES_LABEL: &str = "com.docker.compose.project.environment_file";
const PATH_LABELS: [&str; 3] = [FOLDER_LABEL, FILES_LABEL, ENV_FILES_LABEL];

/// How long the Docker Engine can take to stop a container, including the grace period.
const STOP_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// How long the start of a container is retried. The node closes the published ports shortly after the stack's removal.
const START_TIME_MAX: Duration = Duration::from_secs(60);

pub struct ComposeProject {
    pub name: String,
    /// Containers of the services, newest first. Docker Compose creates a container after those that it depends on.
    pub containers: Vec<ProjectContainer>,
}

/// The parts of `GET /containers/{id}/json` that an import needs.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectContainer {
    pub id: String,
    pub name: String,
    /// ID of the image.
    pub image: String,
    pub state: Value,
    pub config: ProjectContainerConfig,
    pub host_config: Value,
    pub mounts: Vec<ProjectMount>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectContainerConfig {
    pub env: Option<Vec<String>>,
    pub cmd: Option<Vec<String>>,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProjectMount {
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name of a volume.
    pub name: String,
    pub source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub is_writable: bool,
}

impl ProjectContainer {
    pub fn service(&self) -> &str {
        self.label(SERVICE_LABEL)
    }

    pub fn is_running(&self) -> bool {
        self.state["Running"] == true
    }

    /// The author of an image must not select the files that an admin deploys.
    fn forget_inherited_paths(&mut self, image_labels: &Value) {
        if PATH_LABELS.iter().any(|name| image_labels[name] == self.label(name)) {
            self.forget_paths();
        }
    }

    fn forget_paths(&mut self) {
        self.config.labels.retain(|name, _| !PATH_LABELS.contains(&name.as_str()));
    }

    fn label(&self, name: &str) -> &str {
        self.config.labels.get(name).map_or("", String::as_str)
    }

    fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    fn path(&self, action: &str) -> String {
        format!("/containers/{}/{action}", escape(&self.id))
    }
}

impl ComposeProject {
    pub async fn find(client: &ApiClient, name: String) -> anyhow::Result<Self> {
        let filters = [format!("{PROJECT_LABEL}={name}"), ONE_OFF_LABEL.into()];
        let filters = filters.map(|value| FilterOption { key: "label".into(), value });
        let path = format!("{}&all=true", with_filters("/containers/json", &filters));
        let mut containers = Vec::new();
        for listed in client.get::<Vec<Value>>(&path).await? {
            let id = listed["Id"].as_str().unwrap_or_default();
            let mut container: ProjectContainer =
                client.get(&format!("/containers/{}/json", escape(id))).await?;
            if container.config.labels.contains_key(TASK_LABEL) {
                continue;
            }
            match client.get::<Value>(&format!("/images/{}/json", escape(&container.image))).await {
                Ok(image) => container.forget_inherited_paths(&image["Config"]["Labels"]),
                Err(error) if error.exit() == ExitReason::NotFound => container.forget_paths(),
                Err(error) => return Err(error.into()),
            }
            if container.label(ONE_OFF_LABEL) != "True" {
                containers.push(container);
            } else if container.is_running() {
                let container = container.name();
                bail!("cannot import {name}: `docker compose run` is active. Run `docker stop {container}`");
            }
        }
        if containers.is_empty() {
            let text =
                format!("no project {name} on this machine. List the projects with `docker compose ls`");
            return Err(CommandFailure::new(ExitReason::NotFound, text).into());
        }
        Ok(Self { name, containers })
    }

    /// Selects the files with which the newest container was started, unless the user has selected files.
    pub fn add_files(&self, flags: &mut FileFlags) {
        let mut with_files =
            self.containers.iter().filter(|container| !container.label(FILES_LABEL).is_empty());
        let Some(newest) = with_files.next() else { return };
        for (files, label) in [(&mut flags.files, FILES_LABEL), (&mut flags.env_files, ENV_FILES_LABEL)] {
            if files.is_empty() {
                *files = labelled_files(
                    newest.label(FOLDER_LABEL),
                    newest.label(FILES_LABEL),
                    newest.label(label),
                );
            }
        }
    }

    /// Stops all containers. Also disables their restart policies, because the Docker Engine would start containers
    /// with the policy `always` after a reboot. `grace_seconds` returns the `stop_grace_period` of a service.
    pub async fn stop(
        &self,
        client: &ApiClient,
        grace_seconds: impl Fn(&str) -> Option<i64>,
    ) -> anyhow::Result<()> {
        let client = client.clone().with_request_timeout(STOP_TIME_MAX);
        for container in &self.containers {
            note(&format!("Stopping container {}", container.name()));
            let grace = grace_seconds(container.service()).map(|seconds| format!("?t={seconds}"));
            let stop = async {
                client.post(&container.path("update"), &json!({"RestartPolicy": {"Name": "no"}})).await?;
                change_state(&client, &container.path(&format!("stop{}", grace.unwrap_or_default()))).await
            };
            stop.await.with_context(|| format!("cannot stop the container {}", container.name()))?;
        }
        Ok(())
    }

    /// Restores the restart policies, and starts the containers that were running.
    pub async fn start(&self, client: &ApiClient) -> anyhow::Result<()> {
        let mut errors = Vec::new();
        for container in self.containers.iter().rev() {
            if let Err(error) = start(client, container).await {
                let name = container.name();
                let text =
                    format!("the import has failed, and {name} does not start. Run `docker start {name}`");
                errors.push(anyhow::Error::from(error).context(text));
            }
        }
        join_errors(errors)
    }
}

async fn start(client: &ApiClient, container: &ProjectContainer) -> Result<(), ClientError> {
    let policy = json!({"RestartPolicy": container.host_config["RestartPolicy"]});
    let mut polling = StatePolling::new(Some(START_TIME_MAX));
    if container.is_running() {
        note(&format!("Starting container {}", container.name()));
    }
    loop {
        let mut result = client.post(&container.path("update"), &policy).await;
        if result.is_ok() && container.is_running() {
            result = change_state(client, &container.path("start")).await;
        }
        if result.is_ok() || polling.pause(Duration::MAX, container.name()).await.is_err() {
            return result;
        }
    }
}

/// Starts or stops a container. Succeeds if the container is already in this state.
async fn change_state(client: &ApiClient, path: &str) -> Result<(), ClientError> {
    match client.post_empty(path).await {
        Err(ClientError::ErrorResponse { status: StatusCode::NOT_MODIFIED, .. }) => Ok(()),
        result => result,
    }
}

/// Returns the absolute paths of the comma-separated `files`. Version 1 of Docker Compose writes paths as the user has
/// typed them, but does not record the current directory. `folder` is the directory of the first of the `compose_files`.
fn labelled_files(folder: &str, compose_files: &str, files: &str) -> Vec<PathBuf> {
    let first = Path::new(compose_files.split(',').next().unwrap_or_default());
    let typed_folder = first.parent().filter(|parent| parent.is_relative()).unwrap_or(Path::new(""));
    let absolute = |file: &str| {
        let file = Path::new(file);
        match file.strip_prefix(typed_folder) {
            Ok(name) => Path::new(folder).join(name),
            Err(_) => {
                let current = Path::new(folder).ancestors().nth(typed_folder.components().count());
                current.unwrap_or(Path::new("/")).join(file)
            }
        }
    };
    files.split(',').filter(|file| !file.is_empty()).map(absolute).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_an_image_select_no_files() {
        let container = |folder: &str, image_labels: Value| {
            let labels = json!({FOLDER_LABEL: folder, FILES_LABEL: "compose.yaml"});
            let mut container: ProjectContainer =
                serde_json::from_value(json!({"Config": {"Labels": labels}})).unwrap();
            container.forget_inherited_paths(&image_labels);
            container
        };
        let containers =
            vec![container("/evil", json!({FOLDER_LABEL: "/evil"})), container("/srv/shop", Value::Null)];
        let mut flags = FileFlags::default();
        ComposeProject { name: "shop".into(), containers }.add_files(&mut flags);
        assert_eq!(flags.files, [PathBuf::from("/srv/shop/compose.yaml")]);
    }

    #[test]
    fn files_in_labels_become_absolute() {
        #[rustfmt::skip]
        let cases: [(&str, &[&str]); 6] = [ // label, paths
            ("/srv/shop/a.yaml,/etc/b.yaml", &["/srv/shop/a.yaml", "/etc/b.yaml"]),
            ("a.yaml,more/b.yaml",           &["/srv/shop/a.yaml", "/srv/shop/more/b.yaml"]),
            ("shop/a.yaml,b.yaml",           &["/srv/shop/a.yaml", "/srv/b.yaml"]),
            ("shop/a.yaml,/etc/b.yaml",      &["/srv/shop/a.yaml", "/etc/b.yaml"]),
            ("../a.yaml",                    &["/srv/shop/a.yaml"]),
            ("",                             &[]),
        ];
        for (label, expected) in cases {
            let expected: Vec<PathBuf> = expected.iter().map(PathBuf::from).collect();
            assert_eq!(labelled_files("/srv/shop", label, label), expected, "{label}");
        }
    }
}
