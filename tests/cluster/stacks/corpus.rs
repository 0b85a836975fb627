//! Deploys the Compose files of well-known projects in `tests/compose-corpus` on three machines, with replacement images.
//!
//! `SWARM_CORPUS` selects other projects: `all`, or names such as `gitea,n8n`. Not here: the replacement (`stand_in`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use harness::sample::is_full;
use harness::services::{TestTask, summary};
use harness::wait::wait_until;
use serde_json::Value;

use super::machines::{Machines, NODES};
use super::stand_in::{
    EXTERNAL_VALUE, IMAGE, OWN_PORT, StandInProject, StandInService, entries, items, text,
};
use super::unsupported;

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../compose-corpus");
const DEFAULT_PROJECTS: &str = "nginx-golang-postgres,elk-example,linkding";
const FULL_PROJECTS: &str = "airflow,atsea,dockge,ghost,gitea,guacamole,immich,jitsi,kong,mastodon,n8n,\
    nextcloud-proxy,prometheus-stack,react-express-mongodb,supabase,temporal,voting-app";

const STACKS_AT_ONCE_MAX: usize = 3;
/// Number of other services to which each task connects.
const PEERS_MAX: usize = 3;
const LATER: Duration = Duration::from_secs(180);

#[tokio::test]
async fn compose_files_of_known_projects_work_on_three_machines() {
    let machines = Machines::start().await;
    let mut waiting = Vec::new();
    for (name, files) in selected_projects() {
        waiting.push(StandInProject::new(&machines, &name, &files).await.unwrap());
    }
    let services = waiting.iter().flat_map(|project| &project.services);
    let users = services.flat_map(|service| text(&service.settings["user"]).split(':'));
    let users = Vec::from_iter(users.filter(|user| user.starts_with(char::is_alphabetic))).join(" ");
    machines.import(NODES, IMAGE, Path::new(env!("CARGO_BIN_EXE_mesh-peer")), &users, "[]").await;
    for project in &mut waiting {
        unsupported::leave_out(&machines, project).await;
    }

    let file = "services: {web: {image: web, networks: [none-yet]}}\nnetworks: {none-yet: {external: true}}";
    let error = machines.swarm("stack deploy -c - refused", file).await.unwrap_err().to_string();
    assert!(error.contains(":2:12: the external network none-yet does not exist"), "{error}");

    let mut failed = Vec::new();
    while !waiting.is_empty() {
        let (mut claimed, mut count) = (BTreeSet::new(), 0);
        let fits = |project: &mut StandInProject| {
            let fits = count < STACKS_AT_ONCE_MAX && claimed.is_disjoint(&project.claims());
            if fits {
                count += 1;
                claimed.extend(project.claims());
            }
            fits
        };
        let batch: Vec<_> = waiting.extract_if(.., fits).collect();
        let check = async |project| {
            let stack = StackCheck { machines: &machines, project };
            // A stack that has failed must also release its ports.
            let result = stack.deploy().await.and(stack.remove().await);
            match &result {
                Ok(()) => println!("{}: works", project.name),
                Err(error) => println!("{}: fails: {error:#}", project.name),
            }
            result.is_err().then(|| project.name.clone())
        };
        failed.extend(join_all(batch.iter().map(check)).await.into_iter().flatten());
    }
    assert!(failed.is_empty(), "{failed:?}\n{}", machines.cluster.describe().await);
}

/// Returns the names and Compose files of the selected projects. `all` omits those that the README lists as not checked.
fn selected_projects() -> BTreeMap<String, Vec<PathBuf>> {
    let readme = std::fs::read_to_string(format!("{CORPUS}/README.md")).unwrap();
    let mut projects = BTreeMap::new();
    for row in readme.lines().filter(|line| line.starts_with("| `projects/")) {
        let files: Vec<&str> = row.split(" | ").next().unwrap().split('`').skip(1).step_by(2).collect();
        let name = files[0].split(['/', '.']).nth(1).unwrap().to_owned();
        projects.insert(name, files.iter().map(|file| Path::new(CORPUS).join(file)).collect());
    }
    let usual =
        if is_full() { format!("{DEFAULT_PROJECTS},{FULL_PROJECTS}") } else { DEFAULT_PROJECTS.into() };
    let names = std::env::var("SWARM_CORPUS").unwrap_or(usual);
    if names == "all" {
        projects.retain(|name, _| !readme.contains(&format!("\n| {name} | not checked |")));
        return projects;
    }
    names.split(',').map(|name| projects.remove_entry(name).expect("the corpus has the project")).collect()
}

struct StackCheck<'a> {
    machines: &'a Machines,
    project: &'a StandInProject,
}

impl StackCheck<'_> {
    async fn deploy(&self) -> anyhow::Result<()> {
        let StandInProject { name, options, services, .. } = self.project;
        self.prepare_cluster().await?;
        let deploy = format!("stack deploy --resolve-image never --grant viewer {options} {name}");
        self.machines.swarm(&format!("{deploy} --detach"), "").await?;
        let mut tasks = Vec::new();
        for service in services {
            tasks.push(self.wait_for_tasks(service).await?);
        }
        let running = || services.iter().zip(&tasks).filter(|(service, _)| !service.is_job);
        for (service, tasks) in running() {
            for task in tasks {
                self.run_in(task, &service.script())
                    .await
                    .with_context(|| format!("files of {}", service.key))?;
            }
            self.check_ports(service, tasks).await?;
        }
        for (service, tasks) in running() {
            for task in tasks {
                self.check_other_services(service, task).await?;
            }
        }
        let output = self.machines.swarm(&deploy, "").await?;
        ensure!(output.contains("is up to date"), "the second deployment has changes: {output}");
        let ids = |tasks: &[TestTask]| BTreeSet::from_iter(tasks.iter().map(|task| task.id.clone()));
        for (service, before) in services.iter().zip(&tasks) {
            ensure!(
                ids(&self.wait_for_tasks(service).await?) == ids(before),
                "{} has new tasks",
                service.key
            );
        }
        Ok(())
    }

    /// Creates what the file expects of a cluster: external objects, and labels of nodes.
    async fn prepare_cluster(&self) -> anyhow::Result<()> {
        for kind in ["network", "secret", "config"] {
            let objects = entries(&self.project.file[format!("{kind}s")]);
            for (key, object) in objects.filter(|(_, object)| object["external"] == "true") {
                let name = object["name"].as_str().unwrap_or(key);
                let source = if kind == "network" { "--driver=overlay" } else { "-" };
                if self.machines.swarm(&format!("{kind} inspect {name}"), "").await.is_err() {
                    self.machines.swarm(&format!("{kind} create {name} {source}"), EXTERNAL_VALUE).await?;
                }
            }
        }
        let placements = self.project.services.iter().map(|service| &service.settings["deploy"]["placement"]);
        for constraint in placements.flat_map(|placement| items(&placement["constraints"])) {
            if let Some(label) = text(constraint).strip_prefix("node.labels.") {
                let (label, node) = (label.replace(' ', "").replace("==", "="), self.machines.cluster.id(1));
                self.machines.swarm(&format!("node update --label-add {label} {node}"), "").await?;
            }
        }
        Ok(())
    }

    /// Waits until all tasks of a service are ready, or until its job has completed.
    async fn wait_for_tasks(&self, service: &StandInService) -> anyhow::Result<Vec<TestTask>> {
        let client = self.machines.cluster.client(0);
        let check = async || {
            let mut tasks = client.tasks(&service.name).await.map_err(|error| format!("{error:#}"))?;
            let seen = summary(&tasks);
            tasks.retain(
                |task| if service.is_job { task.state == "complete" } else { task.desired == "running" },
            );
            let is_ready = service.is_job || tasks.iter().all(|task| task.runs() && task.ready);
            let count_min = if service.is_everywhere { NODES } else { 1 };
            if is_ready && tasks.len() >= count_min { Ok(tasks) } else { Err(seen) }
        };
        wait_until(&format!("{} runs", service.key), LATER, check).await
    }

    /// Checks that each published port responds on each node, to a client on another machine if the port permits it.
    async fn check_ports(&self, service: &StandInService, tasks: &[TestTask]) -> anyhow::Result<()> {
        let Machines { cluster, hosts, .. } = self.machines;
        let assigned = cluster.client(0).service(&service.name).await?;
        for port in items(&service.settings["ports"]) {
            let protocol = port["protocol"].as_str().unwrap_or("tcp");
            let has_target = |own: &&Value| own["TargetPort"].as_u64() == text(&port["target"]).parse().ok();
            let chosen =
                items(&assigned["Endpoint"]["Ports"]).find(has_target).map(|own| &own["PublishedPort"]);
            let published = port["published"].as_str().map(str::to_owned).or(chosen.map(Value::to_string));
            let published = published.context("the port is not published")?;
            let has_task = |node: &usize| tasks.iter().any(|task| task.node == cluster.id(*node));
            for node in (0..NODES).filter(|node| port["mode"] != "host" || has_task(node)) {
                let (client, address) = match text(&port["host_ip"]) {
                    "127.0.0.1" => (node, "127.0.0.1".to_owned()),
                    _ => ((node + 1) % NODES, hosts.addr(node).ip().to_string()),
                };
                let script = match protocol {
                    "tcp" => format!("curl -sS --noproxy '*' -m 10 {address}:{published}"),
                    _ => format!("exec 3<>/dev/udp/{address}/{published}; echo >&3; timeout 2 head -n 1 <&3"),
                };
                let responds = async || {
                    let response = self.machines.shell(client, &script).await;
                    if response.contains(&service.name) { Ok(()) } else { Err(response) }
                };
                wait_until(&format!("{address}:{published}/{protocol} responds"), LATER, responds).await?;
            }
        }
        Ok(())
    }

    /// Checks that a task sees the files that other services have written, and reaches services by their names and
    /// at their fixed addresses.
    async fn check_other_services(&self, service: &StandInService, task: &TestTask) -> anyhow::Result<()> {
        let (all, mut script) = (&self.project.services, String::from("true"));
        for own in &service.data {
            let shared = all.iter().flat_map(|other| &other.data).filter(|other| other.source == own.source);
            let written = shared.filter_map(|other| other.written.as_ref());
            script.extend(written.map(|file| format!("; ls {}/{file} >/dev/null", own.target)));
        }
        self.run_in(task, &script).await.with_context(|| format!("shared data of {}", service.key))?;
        let next =
            all.iter().cycle().skip_while(|other| other.key != service.key).skip(1).take(all.len() - 1);
        let peers = next.filter(|other| !other.is_job && other.shares_network(service)).take(PEERS_MAX);
        let request =
            |host: &str, peer: &StandInService| format!("wget -qO- {host}:{OWN_PORT} | grep {};", peer.name);
        let mut script = String::from_iter(peers.map(|peer| request(&peer.key, peer)));
        for peer in all.iter().filter(|other| !other.is_job) {
            let shared =
                peer.fixed_addresses().filter(|(key, _)| service.settings["networks"].get(key).is_some());
            script.extend(shared.map(|(_, address)| request(address, peer)));
        }
        let reaches = async || self.run_in(task, &script).await.map_err(|error| format!("{error:#}"));
        wait_until(&format!("{} reaches other services", service.key), LATER, reaches).await
    }

    async fn run_in(&self, task: &TestTask, script: &str) -> anyhow::Result<()> {
        if ["", "true"].contains(&script) {
            return Ok(());
        }
        let node = self.machines.cluster.index_of(&task.node).context("the task has no node")?;
        let exec = ["exec", "--user", "0", &task.container, "sh", "-ec", script];
        self.machines.engines[node].docker().run_successfully(&exec).await.map(drop)
    }

    /// Removes the stack, and checks that its data remains, but no object, container or project file.
    async fn remove(&self) -> anyhow::Result<()> {
        let Machines { cluster, engines, .. } = self.machines;
        let name = &self.project.name;
        self.machines.swarm(&format!("stack rm {name}"), "").await?;
        let filter = format!("--filter=label=com.docker.stack.namespace={name}");
        let remains = async || {
            let mut found = String::new();
            for engine in engines {
                found +=
                    &engine.docker().run_successfully(&["ps", "-a", "--format={{.Names}}", &filter]).await?;
            }
            let folders = cluster.nodes.iter().flat_map(|node| files(&node.state_folder().join("projects")));
            found.extend(folders.filter(|folder| folder.starts_with(&format!("{name}_"))));
            ensure!(found.is_empty(), "{found}");
            for kind in ["service", "network", "secret", "config"] {
                found += &self.machines.swarm(&format!("{kind} ls --quiet {filter}"), "").await?;
            }
            ensure!(found.is_empty(), "{found}");
            anyhow::Ok(())
        };
        let is_removed = async || remains().await.map_err(|error| format!("{error:#}"));
        wait_until("only data remains", LATER, is_removed).await?;
        let mut kept = BTreeSet::new();
        for engine in engines {
            let list = ["volume", "ls", "--format={{.Mountpoint}}", &filter];
            let folders = engine.docker().run_successfully(&list).await?;
            kept.extend(folders.lines().flat_map(|folder| files(Path::new(folder))));
        }
        let data = self.project.services.iter().flat_map(|service| &service.data).filter(|data| data.is_kept);
        let lost = Vec::from_iter(
            data.filter_map(|data| data.written.as_ref()).filter(|file| !kept.contains(*file)),
        );
        ensure!(lost.is_empty(), "no volume contains {lost:?}");
        Ok(())
    }
}

fn files(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
