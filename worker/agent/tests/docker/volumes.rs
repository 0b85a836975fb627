//! Anonymous volumes of containers that replace each other.

use agent::runtime::docker::{LeftoverScope, remove_leftovers};
use agent::runtime::{Predecessor, RunError, TaskSetup};
use model::object::container::{ContainerSpec, Mount};

use crate::support::{DockerTestNode, IMAGE, shell};

#[tokio::test]
async fn a_container_gets_the_anonymous_volumes_of_its_predecessor() {
    let node = DockerTestNode::new();
    let image = format!("swarm-tests-volume:{}", node.id);
    let base = node.docker(&["create", IMAGE]);
    node.docker(&["commit", "-c", "VOLUME /declared", &base, &image]);
    node.docker(&["rm", &base]);
    let mounts = vec![Mount { target: "/anonymous".into(), ..Mount::default() }];
    let container = ContainerSpec { image: image.clone(), mounts, ..shell("exec sleep 1000") };
    let first = node.task(container.clone());
    let replacement =
        |predecessor| TaskSetup { service: first.service, predecessor, ..node.task(container.clone()) };
    node.run(&first).await;
    node.inside(&first, "echo 1 >/declared/file; echo 2 >/anonymous/file").await;

    let parallel = replacement(Predecessor::MayRun);
    node.run(&parallel).await;
    assert_eq!(node.inside(&parallel, "ls /declared /anonymous | grep -c file || true").await, "0");
    node.docker(&["rm", "-f", "-v", &parallel.name]);

    let next = replacement(Predecessor::EndsBefore);
    node.prepare(&next).await.unwrap();
    let early = node.runtime.start(&next).await;
    assert!(matches!(&early, Err(RunError::Temporary(error)) if error.contains(&first.name)), "{early:?}");
    node.docker(&["kill", &first.name]);
    node.runtime.start(&next).await.unwrap();
    node.runtime.remove(first.task).await.unwrap();
    assert_eq!(node.inside(&next, "cat /declared/file /anonymous/file").await, "1\n2");

    let names = node.docker(&["inspect", "-f", "{{range .Mounts}}{{.Name}} {{end}}", &next.name]);
    assert_eq!(names.split_whitespace().count(), 2);
    node.runtime.remove(next.task).await.unwrap();
    let left = node.docker(&["volume", "ls", "-q"]);
    assert!(names.split_whitespace().all(|name| left.contains(name)), "the data outlives its last container");
    names.split_whitespace().for_each(|name| drop(node.docker(&["volume", "rm", name])));

    let job = replacement(Predecessor::Unrelated);
    node.run(&job).await;
    let names = node.docker(&["inspect", "-f", "{{range .Mounts}}{{.Name}} {{end}}", &job.name]);
    node.runtime.remove(job.task).await.unwrap();
    let left = node.docker(&["volume", "ls", "-q"]);
    assert!(names.split_whitespace().all(|name| !left.contains(name)), "the volumes of a job are removed");
    node.docker(&["rmi", &image]);
}

#[tokio::test]
async fn a_broken_node_that_leaves_keeps_anonymous_volumes_with_data() {
    let node = DockerTestNode::new();
    let mounts = vec![Mount { target: "/anonymous".into(), ..Mount::default() }];
    let container = ContainerSpec { mounts, ..shell("exec sleep 1000") };
    let database = TaskSetup { predecessor: Predecessor::EndsBefore, ..node.task(container.clone()) };
    let job = TaskSetup { predecessor: Predecessor::Unrelated, ..node.task(container) };
    node.run(&database).await;
    node.run(&job).await;
    let volume_of =
        |task: &TaskSetup| node.docker(&["inspect", "-f", "{{(index .Mounts 0).Name}}", &task.name]);
    let (data, scratch) = (volume_of(&database), volume_of(&job));

    remove_leftovers(node.engine(), node.id, LeftoverScope::Tasks).await.unwrap();
    let left = node.docker(&["volume", "ls", "-q"]);
    assert!(left.contains(&data), "the data of a service outlives its node");
    assert!(!left.contains(&scratch), "the volume of a job is removed");
    node.docker(&["volume", "rm", &data]);
}
