//! A stack with bind mounts on nodes with separate engines: project files, data folders, changes by tasks, and
//! host paths.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::PathBuf;
use std::time::Duration;

use harness::cluster::{TestCluster, options};
use harness::commands::run_swarm;
use harness::engine::{TestEngine, start_engines};
use harness::run;
use harness::services::IMAGE;
use harness::wait::wait_until;
use serde_json::Value;

/// Deadline for operations of a Docker Engine on a busy machine.
const LATER: Duration = Duration::from_secs(180);

const COMPOSE: &str = r#"
name: shop
x-task: &task {image: "swarm-test-shell:1", command: [sleep, "100000"], stop_signal: KILL, network_mode: none}
services:
  web:
    <<: *task
    volumes: ["./conf:/conf:ro", "./index.html:/index.html:ro"]
    deploy: {mode: global, update_config: {parallelism: 0}}
  db:
    <<: *task
    image: with-volume:1
    volumes: ["./missing:/missing", "./rows:/rows"]
    deploy: {placement: {constraints: [node.role==manager]}}
  wiki:
    <<: *task
    volumes: ["./pages:/pages"]
"#;

struct ProjectCluster {
    cluster: TestCluster,
    engines: Vec<TestEngine>,
    folder: PathBuf,
}

#[tokio::test]
async fn project_files_travel_with_the_stack_and_only_data_remains() {
    let test = ProjectCluster::start().await;
    let shown = test.swarm("stack deploy --detach FILE", true).await;
    for choice in ["./conf, ./index.html, ./pages: project files", "./missing: data", "./rows: data"] {
        assert!(shown.contains(choice), "{shown}");
    }
    let script = "cat /index.html /conf/link; stat -c ' %a %u:%g' /conf/site; readlink /conf/link";
    let site = |version: &str| format!("hello {version} 640 1000:1001\nsite");
    test.wait_for_output("web", 2, script, &site("one")).await;
    test.wait_for_output("db", 1, "cat /rows/first; echo kept >/missing/file", "seed").await;

    // Neither new times nor new content of a data folder cause a change.
    test.write("conf/site", "one");
    assert!(!test.swarm("stack diff FILE", true).await.contains("are ignored"));
    test.write("rows/first", "ignored");
    let shown = test.swarm("stack deploy FILE", true).await;
    assert!(
        shown.contains("Stack shop is up to date") && shown.contains("files in ./rows are ignored"),
        "{shown}"
    );

    test.write("conf/site", "two");
    let shown = test.swarm("stack diff FILE", true).await;
    assert!(
        shown.contains("./conf/site changed") && shown.contains("shop_web (replaces its tasks)"),
        "{shown}"
    );
    assert!(!shown.contains("service shop_db") && !shown.contains("service shop_wiki"), "{shown}");
    test.swarm("stack deploy --detach FILE", true).await;
    test.wait_for_output("web", 2, script, &site("two")).await;
    test.swarm("stack rollback --detach shop", true).await;
    assert!(test.swarm("stack diff FILE", true).await.contains("./conf/site changed"));
    test.wait_for_output("web", 2, script, &site("one")).await;

    // A task changes a project file, and is replaced at once.
    test.wait_for_output("wiki", 1, "echo edited >/pages/home; cat /pages/home", "edited").await;
    let before = test.containers("wiki").await;
    test.swarm("service update --detach --force shop_wiki", true).await;
    let is_replaced = async || (test.containers("wiki").await != before).then_some(()).ok_or(String::new());
    wait_until("the task has stopped", LATER, is_replaced).await.unwrap();
    test.wait_for_output("wiki", 1, "cat /pages/home", "edited").await;
    let changed = test.changed_folder().await;
    test.write("pages/home", "new");
    let shown = test.swarm("stack deploy --detach FILE", false).await;
    assert!(
        shown.contains("/pages/home") && shown.contains(&format!("swarm volume release {changed}")),
        "{shown}"
    );
    test.swarm(&format!("volume release {changed}"), true).await;
    test.swarm("stack deploy --detach FILE", true).await;
    test.wait_for_output("wiki", 1, "cat /pages/home", "new").await;
    test.wait_for_output("db", 1, "cat /rows/first /missing/file", "seedkept").await;

    test.swarm("stack rm shop", true).await;
    test.wait_for_folders(&[&changed]).await;
    let remove = ["volume", "rm", changed.as_str()];
    let is_removed = async || match run_swarm(&test.cluster.nodes[0], &remove, "").await {
        Ok(output) if output.code == Some(0) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait_until("the managers know that no task uses the folder", LATER, is_removed).await.unwrap();
    test.wait_for_folders(&[]).await;
    assert_eq!(test.swarm("config ls --quiet", true).await, "");
    let volumes = test.engines[0].docker().run_successfully(&["volume", "ls", "--quiet"]).await.unwrap();
    let volumes: Vec<_> = volumes.lines().filter_map(|name| name.split('-').next()).collect();
    assert_eq!(volumes, ["shop_missing", "shop_rows"]);
}

#[tokio::test]
#[ignore = "long"]
async fn host_paths_select_the_nodes_and_are_only_created_if_no_node_has_them() {
    let mut test = ProjectCluster::start().await;
    // The nodes share their file system, but each daemon only sees its own threads in `/proc/self`.
    let (outside, worker) = (run::folder(), test.cluster.nodes[1].id().unwrap());
    let (only_worker, missing) = (format!("/proc/self/task/{worker}"), outside.join("new/folder"));
    let (start, _) = COMPOSE.split_once("services:").unwrap();
    let services = format!(
        "services:
  placed: {{<<: *task, volumes: ['{only_worker}:/x'], deploy: {{replicas: 0}}}}
  creates: {{<<: *task, volumes: ['{}:/x']}}",
        missing.display()
    );
    test.write("compose.yaml", &format!("{start}{services}"));
    let shown = test.swarm("stack deploy --detach FILE", true).await;
    assert!(shown.contains(&format!("shop_placed only runs where {only_worker} exists")), "{shown}");
    let service = test.cluster.client(0).service("shop_placed").await.unwrap();
    let constraint = format!("node.id in (with-host-paths, {})", test.cluster.id(1));
    assert_eq!(service["Spec"]["TaskTemplate"]["Placement"]["Constraints"], Value::from(vec![constraint]));
    test.wait_for_output("creates", 1, "touch /x/file", "").await;
    assert!(missing.join("file").exists());
    assert!(test.swarm("stack diff FILE", true).await.contains("Stack shop is up to date"));

    test.cluster.nodes[1].kill();
    assert!(test.swarm("stack diff FILE", true).await.contains("Stack shop is up to date"));
    test.write(
        "compose.yaml",
        &format!("{start}services: {{other: {{<<: *task, volumes: ['/srv/swarm-none:/x']}}}}"),
    );
    let shown = test.swarm("stack diff FILE", false).await;
    assert!(shown.contains("cannot create /srv/swarm-none, because it may exist on a node"), "{shown}");
}

impl ProjectCluster {
    async fn start() -> Self {
        let mut nodes = options(1, 1);
        let engines = start_engines(&mut nodes).await;
        let docker = engines[0].docker();
        docker.run_successfully(&["create", "--name", "base", IMAGE, "true"]).await.unwrap();
        docker
            .run_successfully(&["commit", "--change", "VOLUME /rows", "base", "with-volume:1"])
            .await
            .unwrap();
        let cluster = TestCluster::with_slow_failure_detection(1, nodes).await.unwrap();
        let test = Self { cluster, engines, folder: run::folder() };
        let files =
            [("index.html", "hello "), ("conf/site", "one"), ("rows/first", "seed"), ("pages/home", "")];
        files.into_iter().chain([("compose.yaml", COMPOSE)]).for_each(|(name, text)| test.write(name, text));
        let site = test.folder.join("conf/site");
        chown(&site, Some(1000), Some(1001)).unwrap();
        fs::set_permissions(&site, Permissions::from_mode(0o640)).unwrap();
        symlink("site", test.folder.join("conf/link")).unwrap();
        test
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
    }

    /// Runs `swarm` with these words, checks whether it succeeds, and returns all of its output.
    async fn swarm(&self, line: &str, succeeds: bool) -> String {
        let line =
            line.replace("FILE", &format!("--resolve-image never -c {}/compose.yaml", self.folder.display()));
        let output =
            run_swarm(&self.cluster.nodes[0], &line.split(' ').collect::<Vec<_>>(), "").await.unwrap();
        println!("$ swarm {line}\n{}{}", output.stderr, output.stdout);
        assert_eq!(output.code == Some(0), succeeds, "{line}: {output:?}\n{}", self.cluster.describe().await);
        output.stderr + &output.stdout
    }

    /// Returns the running containers of a service, each with the index of its node.
    async fn containers(&self, service: &str) -> Vec<(usize, String)> {
        let mut found = Vec::new();
        for (index, engine) in self.engines.iter().enumerate() {
            let filter = format!("name=shop_{service}");
            let listed =
                engine.docker().run_successfully(&["ps", "--quiet", "--filter", &filter]).await.unwrap();
            found.extend(listed.lines().map(|id| (index, id.to_owned())));
        }
        found
    }

    /// Waits until a service has `count` containers, in each of which the script prints `expected`.
    async fn wait_for_output(&self, service: &str, count: usize, script: &str, expected: &str) {
        let check = async || {
            let mut outputs = Vec::new();
            for (node, id) in self.containers(service).await {
                let output =
                    self.engines[node].docker().run_successfully(&["exec", &id, "sh", "-c", script]).await;
                outputs.push(output.map_err(|error| format!("{error:#}"))?.trim().to_owned());
            }
            (outputs == vec![expected; count]).then_some(()).ok_or(format!("{outputs:?}"))
        };
        if let Err(error) = wait_until(&format!("{service} prints {expected:?}"), LATER, check).await {
            panic!("{error:#}\n{}", self.swarm("stack ps --no-trunc shop", true).await);
        }
    }

    /// Waits until the cluster has recorded a changed project folder, and returns its name.
    async fn changed_folder(&self) -> String {
        let find = async || {
            let response =
                self.cluster.client(0).get("/swarm/x/volumes").await.map_err(|error| error.to_string())?;
            let copies: Vec<Value> = response.json().map_err(|error| error.to_string())?;
            let name =
                copies.iter().find(|copy| copy["Kind"] == "project").and_then(|copy| copy["Name"].as_str());
            name.map(str::to_owned).ok_or(format!("{copies:?}"))
        };
        wait_until("the record of the changes", LATER, find).await.unwrap()
    }

    /// Waits until the nodes have exactly these project folders.
    async fn wait_for_folders(&self, expected: &[&str]) {
        let check = async || {
            let folders =
                self.cluster.nodes.iter().flat_map(|node| fs::read_dir(node.state_folder().join("projects")));
            let names = folders.flatten().flatten().map(|entry| entry.file_name().into_string().unwrap());
            let names: Vec<String> = names.filter(|name| name != "tasks").collect();
            (names == expected).then_some(()).ok_or(format!("{names:?}"))
        };
        wait_until("the project folders", LATER, check).await.unwrap();
    }
}
