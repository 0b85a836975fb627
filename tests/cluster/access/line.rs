//! The access line, and the TCP port of the API as a setting of the cluster.

use super::*;

#[tokio::test]
async fn access_line_works_while_any_manager_serves_the_port() {
    let cluster = TestCluster::new(2, 0).await.unwrap();
    let folder = run::folder();
    std::fs::create_dir_all(&folder).unwrap();
    let socket = format!("unix://{}", cluster.nodes[0].socket().display());
    let admin = [("SWARM_HOST", socket.as_str())];
    let prints = async |environment: &[(&str, &str)], arguments: &[&str], text: &str| {
        let probe = async || {
            let output = format!("{:?}", swarm(&folder, environment, arguments).await);
            if output.contains(text) { Ok(()) } else { Err(output) }
        };
        wait_until(text, SOON, probe).await.unwrap();
    };

    let created = swarm(&folder, &admin, &["client-cert", "create", "--role", "viewer", "ci"]).await;
    assert!(created.stderr.contains("update --api-port 2376"), "{created:?}");
    let job = [("SWARM_ACCESS", created.stdout.as_str())];
    prints(&job, &["node", "ls"], "cannot use any manager").await;

    let other_program = std::net::TcpListener::bind(api_addr(&cluster, 0)).unwrap();
    prints(&admin, &["update", "--api-port", "2376"], "updated").await;
    prints(&admin, &["doctor", "--format", "{{.Kind}}"], "api-port-unavailable").await;
    prints(&job, &["node", "ls"], "Leader").await;
    assert!(!folder.join("config").exists());
    drop(other_program);
    prints(&job, &["-H", &format!("tcp://{}", api_addr(&cluster, 0)), "node", "ls"], "Leader").await;

    assert_eq!(swarm(&folder, &job, &["context", "import", "prod"]).await.code, Some(0));
    prints(&[], &["node", "ls"], "Leader").await;
    prints(&admin, &["update", "--api-port", "0"], "updated").await;
    prints(&job, &["node", "ls"], "cannot use any manager").await;
}
