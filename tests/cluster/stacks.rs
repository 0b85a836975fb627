//! Example applications as Compose files: each is deployed, reached on every node, scaled, updated under load, rolled
//! back and removed.
//!
//! `atomic`: deployments during which the leader is killed, and unchanged stacks. `socket`: tasks that use the API.
//! `import`: projects of Docker Compose. `project`: bind mounts. `large_files`: project files outside of the Raft log.
//! `addresses`: fixed addresses. `first_start`: init containers, first health checks and the MTU.
//! `anonymous`: a named volume replaces an anonymous one.
//!
//! Not here: which Compose files load (`cli/swarm/src/stack`), and what a deployment changes (`manager/api/src/stack`).

mod addresses;
mod anonymous;
mod atomic;
mod corpus;
mod first_start;
mod groups;
mod import;
mod large_files;
pub mod machines;
mod project;
mod push;
mod socket;
mod stand_in;
mod traefik;
mod unsupported;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::cluster::{SOON, TestCluster, options};
use harness::commands::{eventually, row, start_session};
use harness::docker::ProgramOutput;
use harness::mesh_load::MeshLoad;
use harness::services::{TEST_LABEL, TestRuntime};
use harness::{binary, run};

use super::mesh::{PEER, get, published_address, published_addresses};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stacks");
/// Time limit for a command that waits until the services have converged, on a busy machine.
const COMMAND_DEADLINE: Duration = Duration::from_secs(240);

/// An application of the folder `stacks/`, and what its web server responds.
struct ExampleApplication {
    file: &'static str,
    /// Service that publishes the ports.
    web: &'static str,
    services: &'static [&'static str],
    ports: &'static [u16],
    /// Text of the start page, followed by the version.
    page: &'static str,
    /// A page for which the web server needs the other service, and its content.
    uses_other_service: Option<(&'static str, &'static str)>,
    volume: Option<&'static str>,
    replicas: u64,
}

/// A deployed application. Dropping it removes its volumes, which the cluster never does.
struct StackTest<'a> {
    cluster: &'a TestCluster,
    app: &'a ExampleApplication,
    stack: String,
    folder: PathBuf,
}

impl StackTest<'_> {
    /// Runs `swarm stack` with these arguments, in which `STACK` and `FILES` are replaced.
    async fn stack(&self, version: &str, arguments: &str) -> ProgramOutput {
        let file = format!("{FOLDER}/{}", self.app.file);
        let labels = self.folder.join("labels.yaml");
        let arguments = arguments
            .replace("STACK", &self.stack)
            .replace("FILES", &format!("-c {file} -c {}", labels.display()));
        let mut command = tokio::process::Command::new(binary::swarm());
        let host = format!("unix://{}", self.cluster.nodes[0].socket().display());
        command.args(["--host", &host, "stack"]).args(arguments.split_whitespace());
        let output = command.env("VERSION", version).kill_on_drop(true).output();
        let output = tokio::time::timeout(COMMAND_DEADLINE, output).await.expect("the command ends").unwrap();
        ProgramOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into(),
            stderr: String::from_utf8_lossy(&output.stderr).into(),
        }
    }

    async fn stack_ok(&self, version: &str, arguments: &str) -> String {
        let output = self.stack(version, arguments).await;
        assert_eq!(output.code, Some(0), "stack {arguments}:\n{}{}", output.stdout, output.stderr);
        output.stdout + &output.stderr
    }

    /// Waits until each port on each node leads to this version.
    async fn expect_version(&self, version: &str) {
        let expected = format!("{} {version}", self.app.page);
        for port in self.app.ports {
            for node in 0..self.cluster.nodes.len() {
                let address = published_address(self.cluster, node, *port);
                let look = async || match get(address, "/").await {
                    Ok(page) if page.trim() == expected => Ok(()),
                    other => Err(format!("{other:?}")),
                };
                self.cluster.wait_until(&format!("{address}: {expected}"), SOON, look).await.unwrap();
            }
        }
    }
}

impl Drop for StackTest<'_> {
    fn drop(&mut self) {
        if let Some(volume) = self.app.volume {
            let name = format!("{}_{volume}", self.stack);
            // The engine removes a container shortly after its task has ended.
            let script = "for i in $(seq 50); do docker volume rm -f $0 && exit; sleep 0.2; done";
            let _ = Command::new("sh").args(["-c", script, &name]).output();
        }
    }
}

async fn check_application(app: ExampleApplication) {
    TestRuntime::Docker.prepare();
    let cluster = TestCluster::with_options(1, options(1, 2)).await.unwrap();
    let folder = run::folder();
    // All tests share this machine's engine, so each container needs the label by which it is cleaned up.
    let label = |service: &&str| format!("  {service}: {{labels: {{{TEST_LABEL}: \"{}\"}}}}\n", run::label());
    let labels = format!("services:\n{}", app.services.iter().map(label).collect::<String>());
    std::fs::write(folder.join("labels.yaml"), labels).unwrap();
    let name = Path::new(app.file).file_stem().and_then(|name| name.to_str()).expect("a file name");
    let stack = format!("{name}{}", run::label());
    let test = StackTest { cluster: &cluster, app: &app, stack, folder };

    test.stack_ok("1", "deploy FILES STACK").await;
    test.expect_version("1").await;
    if let Some((path, expected)) = app.uses_other_service {
        let page = get(published_address(&cluster, 1, app.ports[0]), path).await.unwrap();
        assert!(page.contains(expected), "{path}: {page:?}");
    }
    let again = test.stack_ok("1", "deploy FILES STACK").await;
    assert!(again.contains("up to date"), "{again}");

    let web = format!("{}_{}", test.stack, app.web);
    cluster.client(0).scale(&web, app.replicas + 1).await.unwrap();
    cluster.wait_for_ready(&web, app.replicas as usize + 1, SOON).await.unwrap();

    let addresses: Vec<_> = app.ports.iter().flat_map(|port| published_addresses(&cluster, *port)).collect();
    let load = MeshLoad::start(Command::new(PEER), (4, 0), &addresses);
    test.stack_ok("2", "deploy FILES STACK").await;
    test.expect_version("2").await;
    load.finish().await.unwrap().expect_no_failure();

    test.stack_ok("", "rollback STACK").await;
    test.expect_version("1").await;

    let removed = test.stack_ok("", "rm STACK").await;
    assert!(removed.contains(&web), "{removed}");
    cluster
        .wait_until("the services are removed", SOON, async || {
            let output = test.stack("", "services STACK").await;
            if output.stderr.contains("Nothing found") { Ok(()) } else { Err(format!("{output:?}")) }
        })
        .await
        .unwrap();
    if let Some(volume) = app.volume {
        let name = format!("{}_{volume}", test.stack);
        let found = Command::new("docker").args(["volume", "inspect", &name]).output().unwrap();
        assert!(found.status.success(), "the volume {name} must remain");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn pet_store_is_deployed_updated_and_restored() {
    let app = ExampleApplication {
        file: "petstore.yaml",
        web: "web",
        services: &["web", "database"],
        ports: &[5000],
        page: "pet store",
        uses_other_service: Some(("/cgi-bin/pets", "cat dog")),
        volume: Some("pets"),
        replicas: 5,
    };
    check_application(app).await;
}

#[tokio::test]
#[ignore = "long"]
async fn scaled_web_with_a_port_range_is_deployed_updated_and_restored() {
    let app = ExampleApplication {
        file: "scaled.yaml",
        web: "web",
        services: &["web", "redis"],
        ports: &[5000, 5001, 5002],
        page: "visitors",
        uses_other_service: Some(("/cgi-bin/count", "1")),
        volume: Some("logvolume01"),
        replicas: 3,
    };
    check_application(app).await;
}

#[tokio::test]
async fn web_that_waits_for_a_healthy_database_is_deployed_updated_and_restored() {
    let app = ExampleApplication {
        file: "healthy.yaml",
        web: "web",
        services: &["web", "database"],
        ports: &[8080],
        page: "orders",
        uses_other_service: Some(("/orders", "1 2 3")),
        volume: Some("orders"),
        replicas: 1,
    };
    check_application(app).await;
}

#[tokio::test]
#[ignore = "long"]
async fn application_server_is_deployed_updated_and_restored() {
    let app = ExampleApplication {
        file: "tomcat.yaml",
        web: "tomcat",
        services: &["tomcat"],
        ports: &[8080],
        page: "tomcat",
        uses_other_service: None,
        volume: None,
        replicas: 3,
    };
    check_application(app).await;
}

#[tokio::test]
async fn docker_commands_show_and_change_the_same_stacks() {
    let (_cluster, mut shell) = start_session().await;
    let label = format!("{{labels: {{{TEST_LABEL}: \"{}\"}}}}", run::label());
    let labels = run::folder().join("labels.yaml");
    // Docker requires the same version in all files.
    let text = format!("version: '3.6'\nservices:\n  web: {label}\n  database: {label}\n");
    std::fs::write(&labels, text).unwrap();
    let stack = format!("docker{}", run::label());
    shell.set("files", &format!("-c {FOLDER}/petstore.yaml -c {}", labels.display()));
    shell.set("stack", &stack);
    shell
        .table([
            row("docker stack deploy --detach=true --resolve-image never $files $stack", 0, "*Creating network $stack_backend\nCreating service $stack_*\nCreating service $stack_*"),
            row("swarm stack ls", 0, "NAME SERVICES REVISION AUTHOR COMMIT\n$stack 2"),
            eventually("swarm stack services --format '{{.Name}} {{.Replicas}}' $stack", 0, "$stack_database 1/1\n$stack_web 5/5"),
            row("swarm stack deploy --resolve-image never $files $stack", 0, "*"),
            row("docker stack ls --format '{{.Name}} {{.Services}}'", 0, "$stack 2"),
            row("docker stack services --format '{{.Name}} {{.Replicas}}' $stack", 0, "$stack_database 1/1\n$stack_web 5/5"),
            row("docker stack ps --filter desired-state=running --format '{{.Name}}' $stack", 0, "*$stack_web.5*"),
            row("docker stack rm $stack", 0, "Removing service $stack_database\nRemoving service $stack_web\nRemoving network $stack_backend"),
            row("swarm stack rm $stack", 0, "Removing the history of stack $stack"),
            eventually("sh docker volume rm $stack_pets", 0, "*"),
        ])
        .await;
}
