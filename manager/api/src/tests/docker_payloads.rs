//! Tests of the real `docker` client's secret and config commands on the API's socket, and of the same calls of an SDK.

use std::process::Stdio;
use std::sync::Arc;

use bollard::Docker;
use bollard::models::{ConfigSpec, SecretSpec};
use bollard::query_parameters::{UpdateConfigOptionsBuilder, UpdateSecretOptionsBuilder};
use tokio::io::AsyncWriteExt;

use super::client::TestApi;
use super::docker::{docker_command, docker_stdout, run_docker};
use super::fake::{FakeCluster, FakeHost};

fn served() -> (TestApi, Arc<FakeCluster>) {
    let cluster = FakeCluster::new();
    (TestApi::new(FakeHost::manager(&cluster)), cluster)
}

/// Splits the output of `docker` into the words of each line.
fn rows(table: &str) -> Vec<Vec<&str>> {
    table.lines().map(|line| line.split_whitespace().collect()).collect()
}

#[tokio::test]
#[ignore = "needs Docker"]
async fn docker_secret_and_config_commands() {
    for kind in ["secret", "config"] {
        let (api, cluster) = served();
        let file = api.socket().with_file_name("value");
        std::fs::write(&file, "hunter2").expect("write the file");
        let file = file.to_str().expect("the path is UTF-8");
        let create = [kind, "create", "--label", "a=1", "--template-driver", "golang", "key", file];
        let id = docker_stdout(&api, &create).await.trim().to_string();
        let mut from_stdin = docker_command(&api);
        from_stdin.args([kind, "create", "other", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = from_stdin.spawn().expect("start docker");
        let mut stdin = child.stdin.take().expect("standard input is piped");
        stdin.write_all(b"hunter3").await.expect("docker reads its input");
        drop(stdin);
        assert!(child.wait_with_output().await.expect("wait for docker").status.success());
        let other = cluster.payload("other");
        assert_eq!(other.newest().data.reveal(), b"hunter3");

        let ls = docker_stdout(&api, &[kind, "ls"]).await;
        let age = ["ago"; 2];
        let shown: Vec<(&str, &str, bool)> =
            rows(&ls).iter().skip(1).map(|row| (row[0], row[1], row.contains(&age[0]))).collect();
        assert_eq!(
            shown,
            [(id.as_str(), "key", true), (other.id.to_string().as_str(), "other", true)],
            "{ls}"
        );
        let header: &[&str] = match kind {
            "secret" => &["ID", "NAME", "DRIVER", "CREATED", "UPDATED"],
            _ => &["ID", "NAME", "CREATED", "UPDATED"],
        };
        assert_eq!(rows(&ls)[0], header);
        assert_eq!(
            docker_stdout(&api, &[kind, "ls", "-q", "--filter", "name=oth"]).await.trim(),
            other.id.to_string()
        );
        let format = "{{.Name}} {{.Labels}}";
        assert_eq!(
            docker_stdout(&api, &[kind, "ls", "--filter", "label=a", "--format", format]).await,
            "key a=1\n"
        );

        let json = docker_stdout(&api, &[kind, "inspect", "key"]).await;
        let template =
            docker_stdout(&api, &[kind, "inspect", "-f", "{{.Spec.Templating.Name}}", &id[..10]]).await;
        assert_eq!(template, "golang\n");
        let pretty = docker_stdout(&api, &[kind, "inspect", "--pretty", "key"]).await;
        let lines = rows(&pretty);
        for line in [vec!["ID:", &id], vec!["Name:", "key"], vec!["-", "a=1"]] {
            assert!(lines.contains(&line), "{line:?}: {pretty}");
        }
        // In the JSON output, the data is encoded as `aHVudGVyMg==`. Only configs contain it.
        assert_eq!(json.contains("aHVudGVy"), kind == "config", "{json}");
        assert_eq!(pretty.contains("hunter2"), kind == "config", "{pretty}");

        let again = run_docker(&api, &[kind, "create", "key", file]).await;
        assert!(again.err.contains(&format!("{kind} key already exists")), "{}", again.err);
        let bound = if kind == "secret" { 512_000 } else { 1_024_000 };
        let large = api.socket().with_file_name("large");
        std::fs::write(&large, vec![b'x'; bound]).expect("write the file");
        let refused =
            run_docker(&api, &[kind, "create", "large", large.to_str().expect("the path is UTF-8")]).await;
        let sentence = format!("{kind} data must be larger than 0 and less than {bound} bytes");
        assert!(!refused.ok && refused.err.contains(&sentence), "{}", refused.err);
        let bad = run_docker(&api, &[kind, "create", "b d", file]).await;
        assert!(bad.err.contains("invalid name, only 64 [a-zA-Z0-9-_.] characters allowed"), "{}", bad.err);
        let missing = run_docker(&api, &[kind, "inspect", "nobody"]).await;
        assert!(missing.err.contains("nobody"), "{}", missing.err);

        let flag = format!("--{kind}");
        let used = [
            "service",
            "create",
            "-d",
            "-q",
            "--name",
            "web",
            &flag,
            "source=key,target=t,mode=0400",
            "nginx",
        ];
        docker_stdout(&api, &used).await;
        let service = cluster.service("web");
        let references: Vec<_> = service.spec().task.container.references().collect();
        let reference = references[0].1;
        assert_eq!((reference.id.as_str(), reference.target.as_deref()), (id.as_str(), Some("t")));
        assert_eq!((reference.mode, reference.version), (0o400, 1));
        let unknown =
            run_docker(&api, &["service", "create", "-d", "--name", "x", &flag, "nobody", "nginx"]).await;
        assert!(unknown.err.contains(&format!("{kind} not found: nobody")), "{}", unknown.err);
        let refused = run_docker(&api, &[kind, "rm", "key"]).await;
        let sentence = format!("{kind} 'key' is in use by the following service: web");
        assert!(!refused.ok && refused.err.contains(&sentence), "{}", refused.err);
        let (add, rm) = (format!("--{kind}-add"), format!("--{kind}-rm"));
        docker_stdout(&api, &["service", "update", "-d", &rm, "key", &add, "other", "web"]).await;
        let container = cluster.service("web").spec().task.container.clone();
        let named: Vec<&str> = container.references().map(|(_, reference)| reference.name.as_str()).collect();
        assert_eq!(named, ["other"]);
        assert_eq!(docker_stdout(&api, &[kind, "rm", "key"]).await, "key\n");
        let gone = run_docker(&api, &[kind, "rm", "key"]).await;
        assert!(gone.err.contains(&format!("{kind} key not found")), "{}", gone.err);
    }
}

#[tokio::test]
async fn sdk_manages_secrets_and_configs() {
    let (api, cluster) = served();
    let socket = api.socket();
    let docker = Docker::connect_with_unix(
        socket.to_str().expect("the path is UTF-8"),
        60,
        &bollard::ClientVersion { major_version: 1, minor_version: 56 },
    )
    .expect("create a client");
    let labels = |value: &str| Some([("a".to_string(), value.to_string())].into());
    let spec = |value: &str| SecretSpec {
        name: Some("key".into()),
        labels: labels(value),
        data: Some("aHVudGVyMg==".into()),
        ..Default::default()
    };
    let id = docker.create_secret(spec("1")).await.expect("create the secret").id;
    assert_eq!(cluster.payload("key").newest().data.reveal(), b"hunter2");
    let shown = docker.inspect_secret("key").await.expect("inspect the secret");
    assert_eq!((shown.id.as_ref(), shown.spec.and_then(|spec| spec.data)), (Some(&id), None));
    let version = shown.version.and_then(|version| version.index).expect("the secret has a version");
    let options = UpdateSecretOptionsBuilder::default().version(version as i64).build();
    docker.update_secret(&id, spec("2"), options).await.expect("update the secret");
    let listed = docker
        .list_secrets(None::<bollard::query_parameters::ListSecretsOptions>)
        .await
        .expect("list the secrets");
    assert_eq!(listed[0].spec.as_ref().and_then(|spec| spec.labels.clone()), labels("2"));
    docker.delete_secret("key").await.expect("remove the secret");
    let missing = docker.inspect_secret("key").await.expect_err("the secret must not exist").to_string();
    assert!(missing.contains("secret key not found"), "{missing}");

    let spec = |value: &str| ConfigSpec {
        name: Some("conf".into()),
        labels: labels(value),
        data: Some("aHVudGVyMg==".into()),
        ..Default::default()
    };
    let id = docker.create_config(spec("1")).await.expect("create the config").id;
    let shown = docker.inspect_config(&id).await.expect("inspect the config");
    assert_eq!(shown.spec.and_then(|spec| spec.data).as_deref(), Some("aHVudGVyMg=="));
    let version = shown.version.and_then(|version| version.index).expect("the config has a version");
    let options = UpdateConfigOptionsBuilder::default().version(version as i64).build();
    docker.update_config("conf", spec("2"), options).await.expect("update the config");
    let listed = docker
        .list_configs(None::<bollard::query_parameters::ListConfigsOptions>)
        .await
        .expect("list the configs");
    assert_eq!(listed[0].spec.as_ref().and_then(|spec| spec.labels.clone()), labels("2"));
    docker.delete_config(&id).await.expect("remove the config");
}
