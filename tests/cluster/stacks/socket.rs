//! Tasks of a stack that mount `/var/run/docker.sock` use the cluster, on managers and on workers.

use harness::commands::{eventually, row, start_session};
use harness::run;
use harness::services::{IMAGE, TEST_LABEL};

#[tokio::test]
async fn tasks_use_the_cluster_with_their_granted_role() {
    let (_cluster, mut shell) = start_session().await;
    let service = |role: &str| {
        format!(
            "  {role}:
    image: {IMAGE}
    command: sleep 1000
    environment: [PASSWORD=hunter2]
    stop_signal: KILL
    labels: {{{TEST_LABEL}: '{}'}}
    pre_start: [{{command: 'test -S /docker.sock'}}]
    volumes: ['/var/run/docker.sock:/docker.sock']
    deploy: {{placement: {{constraints: [node.role == {role}]}}, update_config: {{monitor: 100ms}}}}
",
            run::label()
        )
    };
    let file = run::folder().join("socket.yaml");
    std::fs::write(&file, format!("services:\n{}{}", service("manager"), service("worker"))).unwrap();
    shell.set("deploy", &format!("stack deploy --resolve-image never -c {} tools", file.display()));
    shell.table([row("swarm $deploy", 125, "*--grant*")]).await;
    for grant in ["viewer", "admin"] {
        if grant == "admin" {
            for worker in shell.run("swarm node ls -q -f role=worker").await.unwrap().stdout.lines() {
                shell.set("worker", worker);
                shell.table([row("swarm node update --label-add swarm.access=admin $worker", 0, "*")]).await;
            }
        }
        let deployed = shell.run(&format!("swarm $deploy --grant {grant}")).await.unwrap();
        assert_eq!(deployed.code, Some(0), "{deployed:?}");
        for service in ["manager", "worker"] {
            // The test uses the socket that the container sees.
            let pid =
                shell.run(&format!("docker inspect -f {{{{.State.Pid}}}} tools_{service}.1")).await.unwrap();
            let mut task = shell.clone();
            task.set(
                "docker",
                &format!(
                    "env -u DOCKER_CONTEXT docker -H unix:///proc/{}/root/docker.sock",
                    pid.stdout.trim()
                ),
            );
            task.table([
                eventually(
                    "sh $docker service ls --format '{{.Name}}'",
                    0,
                    "tools_manager\n*tools_worker-pre-start-1",
                ),
                eventually("sh $docker network ls --format '{{.Name}}'", 0, "*tools_default*"),
                eventually("sh $docker ps --format '{{.Names}}'", 0, "*tools_worker.1.*"),
            ])
            .await;
            let socket = format!("/proc/{}/root/docker.sock", pid.stdout.trim());
            let closed =
                std::fs::set_permissions(socket, std::os::unix::fs::PermissionsExt::from_mode(0o600));
            assert!(closed.is_err(), "a task can change a file of its node");
            task.table(match grant {
                "viewer" => [
                    row(
                        "sh $docker service rm tools_worker",
                        1,
                        "*the role of this task is viewer*--grant operator*",
                    ),
                    row(
                        r"sh $docker container inspect tools_worker.1 | grep -o 'PASSWORD=[^,]*' | tr '*' x",
                        0,
                        "PASSWORD=xxx\"",
                    ),
                ],
                _ => [
                    row("sh $docker exec tools_manager.1 echo works", 0, "works"),
                    row(
                        "sh $docker restart tools_worker.1",
                        1,
                        "*docker service update --force tools_worker*",
                    ),
                ],
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_task_on_a_worker_loses_its_socket_when_it_begins_to_stop() {
    let (_cluster, mut shell) = start_session().await;
    shell.set("label", &format!("{TEST_LABEL}={}", run::label()));
    shell.set("image", IMAGE);
    let create = "swarm service create -q --name slow --container-label $label --constraint node.role==worker \
                  --stop-grace-period 15s --update-monitor 100ms --no-resolve-image \
                  --mount type=bind,source=/run/swarm-api/viewer,target=/docker.sock $image sleep 1000";
    shell.table([row(create, 0, "*")]).await;
    let pid = shell.run("docker inspect -f {{.State.Pid}} slow.1").await.unwrap().stdout;
    let socket = format!("/proc/{}/root/docker.sock", pid.trim());
    let mut open = tokio::net::UnixStream::connect(&socket).await.unwrap();
    shell.table([row("swarm service rm slow", 0, "*")]).await;
    assert_eq!(tokio::io::AsyncReadExt::read(&mut open, &mut [0]).await.unwrap(), 0);
    let refused = tokio::net::UnixStream::connect(&socket).await.unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused, "the container still runs");
}
