//! Tests services and tasks with a Docker SDK, bollard, on the API's socket.

use std::collections::HashMap;
use std::sync::Arc;

use bollard::Docker;
use bollard::models::{
    ServiceSpec, ServiceSpecMode, ServiceSpecModeReplicated, TaskSpec, TaskSpecContainerSpec,
};
use bollard::query_parameters::{
    InspectServiceOptionsBuilder, ListServicesOptionsBuilder, ListTasksOptionsBuilder, LogsOptionsBuilder,
    UpdateServiceOptionsBuilder,
};
use futures_util::StreamExt;
use model::object::{TaskId, TaskSlot, TaskState};
use model::wire::logs::{LogLine, LogMessage, LogStream};
use system::frame::write_message;

use super::client::TestApi;
use super::fake::{FakeCluster, FakeHost, NOW, id_of};

fn sdk(api: &TestApi) -> Docker {
    let socket = api.socket();
    Docker::connect_with_unix(
        socket.to_str().expect("the path is UTF-8"),
        60,
        &bollard::ClientVersion { major_version: 1, minor_version: 56 },
    )
    .expect("create a client")
}

fn spec(image: &str) -> ServiceSpec {
    ServiceSpec {
        name: Some("web".into()),
        task_template: Some(TaskSpec {
            container_spec: Some(TaskSpecContainerSpec { image: Some(image.into()), ..Default::default() }),
            ..Default::default()
        }),
        mode: Some(ServiceSpecMode {
            replicated: Some(ServiceSpecModeReplicated { replicas: Some(2) }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn named(name: &str, value: &str) -> HashMap<String, Vec<String>> {
    [(name.into(), vec![value.into()])].into()
}

#[tokio::test]
async fn sdk_manages_services_and_tasks() {
    let cluster = FakeCluster::new();
    let api = TestApi::new(FakeHost::manager(&cluster));
    let docker = sdk(&api);
    let made = docker.create_service(spec("nginx:1"), None).await.expect("create the service");
    let id = made.id.expect("the response contains an ID");
    let task = cluster.task("web", 1, TaskSlot::Number(1), Some(1), TaskState::Running);

    let options = ListServicesOptionsBuilder::default().filters(&named("name", "web")).status(true).build();
    let services = docker.list_services(Some(options)).await.expect("list the services");
    assert_eq!(services[0].id.as_deref(), Some(id.as_str()));
    assert_eq!(services[0].service_status.as_ref().and_then(|status| status.running_tasks), Some(1));
    let options = InspectServiceOptionsBuilder::default().insert_defaults(true).build();
    let service = docker.inspect_service("web", Some(options)).await.expect("inspect the service");
    let update = service
        .spec
        .as_ref()
        .and_then(|spec| spec.update_config.clone())
        .expect("the service has default settings");
    assert_eq!((update.parallelism, update.monitor), (Some(1), Some(5_000_000_000)));

    let version = service.version.and_then(|version| version.index).expect("the service has a version");
    let options = UpdateServiceOptionsBuilder::default().version(version as i32).build();
    docker.update_service("web", spec("nginx:2"), options, None).await.expect("update the service");
    let service = docker.inspect_service(&id, None).await.expect("inspect the service");
    let image = service.spec.and_then(|spec| spec.task_template).and_then(|task| task.container_spec);
    assert_eq!(image.and_then(|container| container.image).as_deref(), Some("nginx:2"));

    let options = ListTasksOptionsBuilder::default().filters(&named("service", "web")).build();
    let tasks = docker.list_tasks(Some(options)).await.expect("list the tasks");
    assert_eq!(tasks[0].id, Some(task.id.to_string()));
    assert_eq!(
        tasks[0].status.as_ref().and_then(|status| status.state),
        Some(bollard::models::TaskState::RUNNING)
    );
    let shown = docker.inspect_task(&task.id.to_string()).await.expect("inspect the task");
    assert_eq!(shown.slot, Some(1));

    let options = LogsOptionsBuilder::default().stdout(true).stderr(true).build();
    let nodes = answer_once(cluster.clone());
    let lines =
        docker.service_logs("web", Some(options)).map(|line| line.expect("valid log line").to_string());
    let (lines, ()) = tokio::join!(lines.collect::<Vec<String>>(), nodes);
    assert_eq!(lines.concat(), "hello\n");

    docker.delete_service("web").await.expect("remove the service");
    let missing =
        docker.inspect_service("web", None).await.expect_err("the service must not exist").to_string();
    assert!(missing.contains("service web not found"), "{missing}");
}

/// Responds to one log request in place of a node, with one line of the first task.
async fn answer_once(cluster: Arc<FakeCluster>) {
    let mut call =
        cluster.received_log_calls.lock().await.recv().await.expect("the API requests logs from a node");
    let task = TaskId(id_of(1));
    let line = LogLine { task, at: NOW, stream: LogStream::Stdout, data: b"hello\n".to_vec() };
    for message in [LogMessage::Line(line), LogMessage::Ended { task, error: None }] {
        write_message(&mut call.stream, &message).await.expect("the API reads the response");
    }
}
