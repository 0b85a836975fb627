//! One manager and two workers, each with its own network and Docker Engine. Tests can therefore use fixed ports.

use std::path::Path;

use anyhow::ensure;
use futures_util::future::join_all;
use harness::cluster::TestCluster;
use harness::commands::{TestShell, run_swarm};
use harness::engine::{TestEngine, TestMachines};
use harness::netns::{self, NetworkHosts};
use harness::run;
use harness::services::IMAGE;

pub const NODES: usize = 3;

/// Installs a shell, and the program `$1` with its libraries as `/bin/server`.
const IMAGE_SCRIPT: &str = r#"
mkdir -p bin etc tmp
cp "$1" bin/server
cp "$(command -v busybox)" bin/busybox
for tool in $(bin/busybox --list); do [ -e "bin/$tool" ] || ln -s busybox "bin/$tool"; done
# A program without libraries can still need the loader.
for library in $({ ldd /bin/sh; ldd "$1"; } | grep -o '/[^ ]*'); do cp --parents "$library" .; done
for user in $2; do echo "$user:x:1000:1000::/:/bin/sh" >>etc/passwd; echo "$user:x:1000:" >>etc/group; done
tar -c -f ../image.tar .
"#;

pub struct Machines {
    pub cluster: TestCluster,
    pub engines: Vec<TestEngine>,
    pub hosts: NetworkHosts,
}

impl Machines {
    pub async fn start() -> Self {
        let TestMachines { nodes, engines, hosts } = TestMachines::start(NODES).await;
        let options = nodes
            .into_iter()
            .zip(1..)
            .map(|(node, number)| node.with_environment("SWARM_NODE_NAME", &format!("node{number}")));
        let cluster = TestCluster::with_slow_failure_detection(1, options.collect()).await.unwrap();
        Self { cluster, engines, hosts }
    }

    /// Creates an image on the first `nodes` nodes. It has the program as `/bin/server`, and these users.
    pub async fn import(&self, nodes: usize, image: &str, program: &Path, users: &str, entrypoint: &str) {
        let folder = run::folder();
        std::fs::create_dir(folder.join("root")).unwrap();
        let mut script = tokio::process::Command::new("sh");
        script.args(["-ec", IMAGE_SCRIPT, "sh"]).arg(program).arg(users).current_dir(folder.join("root"));
        let output = script.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        let (archive, change) = (folder.join("image.tar"), format!("ENTRYPOINT {entrypoint}"));
        let import = ["import", "--change", &change, archive.to_str().unwrap(), image];
        let imports = self.engines[..nodes].iter().map(|engine| engine.docker().run_successfully(&import));
        join_all(imports).await.into_iter().for_each(|imported| drop(imported.unwrap()));
    }

    /// Runs `swarm` with these words on the manager, and returns its standard output.
    pub async fn swarm(&self, line: &str, input: &str) -> anyhow::Result<String> {
        let output = run_swarm(&self.cluster.nodes[0], &Vec::from_iter(line.split(' ')), input).await?;
        ensure!(output.code == Some(0), "swarm {line}: {}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    }

    /// Returns a shell whose `docker` and `swarm` use the daemon of a node.
    pub fn session(&self, node: usize) -> TestShell {
        let socket = self.cluster.nodes[node].socket();
        let mut shell = TestShell::new(self.engines[node].docker().with_socket(&socket), &socket);
        shell.set("image", IMAGE);
        shell.set("host", &format!("unix://{}", socket.display()));
        shell
    }

    /// Runs a script in the network of a node, and returns all of its output.
    pub async fn shell(&self, node: usize, script: &str) -> String {
        let mut command = tokio::process::Command::from(netns::enter(&self.hosts.namespace(node)));
        let output = command.args(["bash", "-c", script]).kill_on_drop(true).output().await.unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }
}
