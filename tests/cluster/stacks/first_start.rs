//! What the first start of a stack needs from its node, as with Docker Compose.

use std::path::Path;

use super::machines::{Machines, NODES};

/// The database only becomes healthy after `init` has reached it. An old engine would check it after an hour.
const FILE: &str = r#"
x-common: &common {image: "shell:1", stop_signal: KILL}
services:
  db:
    <<: *common
    command: [sh, -c, "nc -l -p 80 >/tmp/schema; sleep 100000"]
    healthcheck: {test: [CMD, test, -s, /tmp/schema], interval: 1h}
  init:
    <<: *common
    command: [sh, -c, "sleep 10; until echo tables | nc db 80; do sleep 1; done"]
    restart: "no"
"#;

#[tokio::test]
async fn database_is_initialized_by_another_service_and_gets_the_mtu_of_its_node() {
    let machines = Machines::start().await;
    for node in 0..NODES {
        assert_eq!(machines.shell(node, "ip route add default dev eth0 mtu 1400").await, "");
    }
    machines.import(NODES, "shell:1", Path::new("/bin/true"), "", "[]").await;
    machines.swarm("stack deploy --resolve-image never -c - shop", FILE).await.unwrap();
    let shown = machines.swarm("exec shop_db cat /tmp/schema /sys/class/net/eth0/mtu", "").await.unwrap();
    assert_eq!(shown, "tables\n1400\n");
}
