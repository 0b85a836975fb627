//! Tests of the listeners of a node, which only checks the ports of the services that have changed.

use super::*;

/// Waits until a connection to the port reaches the task.
async fn wait_until_port_leads_to(scene: &MeshFixture, port: u16, task: u128) {
    let reached = async {
        loop {
            scene.asked.lock().unwrap().clear();
            if echoed(&mut client(port).await, b"x").await.is_ok() && scene.asked() == [task] {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reached).await.unwrap();
}

#[tokio::test]
async fn services_can_swap_their_ports_and_take_over_the_port_of_a_removed_service() {
    let mut scene = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let ports = [free_port().await, free_port().await];
    // Each service has one task with the same number.
    let steps: [&[(u128, u16)]; 3] =
        [&[(1, ports[0]), (2, ports[1])], &[(1, ports[1]), (2, ports[0])], &[(1, ports[0])]];
    for services in steps {
        let endpoints = services.iter().map(|(id, _)| endpoint(*id, *id, 1, false)).collect();
        scene.assign(services.iter().map(|(id, port)| service(*id, *port)).collect(), endpoints);
        for (id, port) in services {
            wait_until_port_leads_to(&scene, *port, *id).await;
        }
    }
    let closed = async {
        while TcpStream::connect((HERE, ports[1])).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), closed).await.unwrap();
    scene.mesh.stop().await;
}

#[tokio::test]
async fn adopted_udp_port_is_closed_with_its_service() {
    let mut first = MeshFixture::new(&[PeerBehaviour::Echoes]);
    let port = free_port().await;
    let mut both = service(1, port);
    both.ports.push(PortConfig { protocol: PortProtocol::Udp, ..both.ports[0].clone() });
    first.assign(vec![both], vec![endpoint(1, 1, 1, false)]);
    wait_until_port_leads_to(&first, port, 1).await;
    first.mesh.stop().await;

    let mut second = MeshFixture::on(first.world, &[PeerBehaviour::Echoes]);
    wait_until_port_leads_to(&second, port, 1).await;
    let is_bound = || !traffic::socket_table::bound(PortProtocol::Udp, port).is_empty();
    assert!(is_bound());
    second.assign(Vec::new(), Vec::new());
    let closed = async {
        while is_bound() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), closed).await.unwrap();
    second.mesh.stop().await;
}
