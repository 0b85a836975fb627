//! A task keeps the files in a volume of a real plugin, `rclone serve docker`, when its node is lost.

use harness::cluster::SOON;
use harness::commands::{eventually, row};
use harness::{require, run};
use tokio::process::{Child, Command};

use crate::stacks::machines::Machines;

/// Runs in the namespaces of an engine, so that the engine sees the mounts, and the plugin ends with it.
const PLUGIN: &str = r#"mkdir -p /run/docker/plugins; mount -t tmpfs tmpfs /run/docker/plugins
exec rclone serve docker --base-dir "$0/volumes" --cache-dir "$0/cache" --config "$0/settings" --allow-other"#;

#[tokio::test]
#[ignore = "long"]
async fn files_in_a_volume_of_a_plugin_survive_their_node() {
    require::programs(&["rclone", "fusermount3"]);
    let mut machines = Machines::start().await;
    let start = |engine: &harness::engine::TestEngine| {
        let pid = engine.daemons().unwrap()[0].to_string();
        let mut plugin = Command::new("nsenter");
        plugin.args(["--target", &pid, "--mount", "--pid", "sh", "-ec", PLUGIN]).arg(run::folder());
        plugin.kill_on_drop(true).spawn().unwrap()
    };
    let _plugins: Vec<Child> = machines.engines[1..].iter().map(start).collect();
    let mut shell = machines.session(0);
    // The folder takes the place of a server that all nodes reach.
    let remote = run::folder();
    shell.set("remote", remote.to_str().unwrap());
    let create = "docker service create -d --name uploads --no-resolve-image --constraint node.role==worker \
                  --mount type=volume,source=files,target=/files,volume-driver=rclone,volume-opt=remote=$remote $image sleep 1000";
    shell
        .table([
            row(create, 0, "*"),
            eventually("docker exec uploads.1 sh -c 'echo photo >/files/upload'", 0, ""),
            eventually("sh cat $remote/upload", 0, "photo"),
        ])
        .await;
    let first = machines.cluster.wait_for_running("uploads", 1, SOON).await.unwrap().remove(0);
    let lost = machines.cluster.index_of(&first.node).unwrap();
    machines.cluster.nodes[lost].kill();
    machines.engines[lost].kill();
    shell.table([eventually("docker exec uploads.1 cat /files/upload", 0, "photo")]).await;
}
