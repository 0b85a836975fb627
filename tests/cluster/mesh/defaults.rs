//! With default settings, a service with one replica loses no request.

use std::time::Duration;

use harness::commands::{row, start_session};

use super::{get, published_address};

const PORT: u16 = 28_141;

#[tokio::test]
async fn one_replica_loses_no_request_during_updates_and_a_drain() {
    let (cluster, mut shell) = start_session().await;
    // Connections wait for a task for 10 seconds, so a shorter start would hide a wrong order.
    let create = "swarm $create -q --name web -p $port:80 -e DELAY=0 --constraint node.role==worker $image \
                  sh -c 'sleep $(printenv DELAY); exec httpd -f -h /etc'";
    shell.set("port", &PORT.to_string());
    shell.table([row(create, 0, "*")]).await;
    let changes = async {
        shell
            .table([
                row(
                    "swarm service update -q --env-add DELAY=12 web",
                    0,
                    "*start first, because*publishes a port*",
                ),
                row(
                    "swarm service update -q --no-resolve-image --image 127.0.0.1:1/missing web",
                    1,
                    "*missing*",
                ),
                row("swarm service rollback -q web", 0, "*"),
            ])
            .await;
        let node =
            shell.run("swarm service ps -f desired-state=running --format {{.Node}} web").await.unwrap();
        shell.set("node", node.stdout.trim());
        shell.table([row("swarm node update --availability drain --wait $node", 0, "*")]).await;
    };
    let requests = async {
        loop {
            get(published_address(&cluster, 0, PORT), "/hostname").await.expect("no request fails");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = changes => {}
        () = requests => {}
    }
}
