//! The `swarm` command over TCP: with options, with variables, and with contexts.

use super::*;

#[tokio::test]
async fn cli_connects_over_tcp_with_flags_environment_and_contexts() {
    let cluster = TestCluster::with_options(1, options_with_api_port(1, 0)).await.unwrap();
    let folder = run::folder();
    std::fs::create_dir_all(&folder).unwrap();
    let socket = format!("unix://{}", cluster.nodes[0].socket().display());
    let far = format!("tcp://{}", api_addr(&cluster, 0));
    let none: &[(&str, &str)] = &[];

    let made = swarm(
        &folder,
        none,
        &[
            "-H",
            &socket,
            "client-cert",
            "create",
            "--role",
            "operator",
            "--stack",
            "shop",
            "--expires",
            "30d",
            "alice",
        ],
    )
    .await;
    assert_eq!(made.code, Some(0), "{made:?}");
    for (file, mode) in [("ca.pem", 0o600), ("cert.pem", 0o600), ("key.pem", 0o600)] {
        use std::os::unix::fs::PermissionsExt;
        let found = std::fs::metadata(folder.join("alice").join(file)).unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode, "{file}");
    }
    let again =
        swarm(&folder, none, &["-H", &socket, "client-cert", "create", "--role", "viewer", "alice"]).await;
    assert_eq!(again.code, Some(6), "{again:?}");
    assert!(again.stderr.contains("already exists"), "{again:?}");

    let flags = [
        "-H",
        &far,
        "--tlsverify",
        "--tlscacert",
        "alice/ca.pem",
        "--tlscert",
        "alice/cert.pem",
        "--tlskey",
        "alice/key.pem",
    ];
    let listed = swarm(&folder, none, &[&flags[..], &["node", "ls", "-q"]].concat()).await;
    assert_eq!((listed.code, listed.stdout.trim()), (Some(0), cluster.id(0)), "{listed:?}");
    let refused = swarm(&folder, none, &[&flags[..], &["join-token", "--rotate", "worker"]].concat()).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("needs the role admin"), "{refused:?}");

    let papers = folder.join("alice");
    let papers = papers.to_str().unwrap();
    for name in ["SWARM_CERT_PATH", "DOCKER_CERT_PATH"] {
        let listed = swarm(&folder, &[("SWARM_HOST", &far), (name, papers)], &["node", "ls", "-q"]).await;
        assert_eq!(listed.stdout.trim(), cluster.id(0), "{name}: {listed:?}");
    }
    let nothing = swarm(&folder, &[("SWARM_HOST", &far)], &["node", "ls"]).await;
    assert!(nothing.code != Some(0) && nothing.stderr.contains("client-cert create"), "{nothing:?}");

    let docker = format!("host={far},ca=alice/ca.pem,cert=alice/cert.pem,key=alice/key.pem");
    let made = swarm(&folder, none, &["context", "create", "prod", "--docker", &docker]).await;
    assert_eq!(made.code, Some(0), "{made:?}");
    let used = swarm(&folder, none, &["context", "use", "prod"]).await;
    assert_eq!((used.code, used.stdout.as_str()), (Some(0), "prod\n"), "{used:?}");
    let listed = swarm(&folder, none, &["node", "ls", "-q"]).await;
    assert_eq!(listed.stdout.trim(), cluster.id(0), "{listed:?}");
    let shown = swarm(&folder, none, &["context", "ls"]).await;
    assert!(shown.stdout.contains("prod *") && shown.stdout.contains(&far), "{shown:?}");
    let both = swarm(&folder, none, &["-H", &far, "-c", "prod", "node", "ls"]).await;
    assert_eq!(both.code, Some(125), "{both:?}");
    let unknown = swarm(&folder, none, &["-c", "nowhere", "node", "ls"]).await;
    assert!(
        unknown.code != Some(0) && unknown.stderr.contains("context \"nowhere\" not found"),
        "{unknown:?}"
    );

    // `swarm` can use the contexts of the `docker` command, and `docker` can use its contexts to connect to a manager.
    let command = DockerCommand::at(&cluster.nodes[0].socket());
    let in_docker = |arguments: &[&str]| {
        let mut docker = tokio::process::Command::new("docker");
        docker.args(arguments).current_dir(&folder).env("DOCKER_CONFIG", folder.join("docker"));
        for name in ["DOCKER_HOST", "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"] {
            docker.env_remove(name);
        }
        async move {
            let output = docker.stdin(Stdio::null()).output().await.unwrap();
            (
                output.status.code(),
                String::from_utf8_lossy(&output.stdout).into_owned()
                    + &String::from_utf8_lossy(&output.stderr),
            )
        }
    };
    let (code, text) = in_docker(&["context", "create", "theirs", "--docker", &docker]).await;
    assert_eq!(code, Some(0), "{text}");
    let listed = swarm(&folder, none, &["--context", "theirs", "node", "ls", "-q"]).await;
    assert_eq!(listed.stdout.trim(), cluster.id(0), "{listed:?}");
    let (code, text) = in_docker(&["--context", "theirs", "node", "ls", "-q"]).await;
    assert_eq!((code, text.trim()), (Some(0), cluster.id(0)));

    let folder_of = folder.join("alice");
    let papers = |file: &str| folder_of.join(file).display().to_string();
    let (ca, cert, key) = (papers("ca.pem"), papers("cert.pem"), papers("key.pem"));
    let tls = ["--tlsverify", "--tlscacert", &ca, "--tlscert", &cert, "--tlskey", &key, "-H", &far];
    let docker = |arguments: &[&str]| in_docker(&[&tls[..], arguments].concat());
    let (code, text) = docker(&["node", "ls", "--format", "{{.ID}} {{.Status}}"]).await;
    assert!(code == Some(0) && text.contains(&format!("{} Ready", cluster.id(0))), "{text}");
    let (code, text) = docker(&["network", "create", "-d", "overlay", "shop_front"]).await;
    assert_eq!(code, Some(0), "{text}");
    let (code, text) = docker(&["swarm", "join-token", "worker"]).await;
    // The command reads the token from the cluster's details, which contain no tokens for an operator.
    assert!(code.is_some() && !text.contains("SWMTKN"), "{text}");
    let (code, text) = docker(&["ps"]).await;
    assert!(code == Some(1) && text.contains("needs the role admin"), "{text}");
    drop(command);

    let revoked = swarm(&folder, none, &["-H", &socket, "client-cert", "revoke", "alice"]).await;
    assert_eq!(revoked.code, Some(0), "{revoked:?}");
    let shown = swarm(&folder, none, &["-H", &socket, "client-cert", "ls"]).await;
    assert!(shown.stdout.contains("alice") && shown.stdout.contains("revoked"), "{shown:?}");
    let refused = swarm(&folder, none, &["node", "ls"]).await;
    assert!(refused.code == Some(1) && refused.stderr.contains("was revoked"), "{refused:?}");
    let removed = swarm(&folder, none, &["context", "rm", "--force", "prod"]).await;
    assert_eq!(removed.code, Some(0), "{removed:?}");
    std::fs::remove_dir_all(&folder).unwrap();
}
