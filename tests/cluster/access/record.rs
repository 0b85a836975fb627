//! The audit log: it records who did what, from where and with which outcome, and contains no secrets.

use model::engine_api::access::AuditOutcome;
use model::object::AccessRole;

use super::*;

#[tokio::test]
async fn audit_log_records_who_did_what_but_no_secrets() {
    let mut cluster = TestCluster::with_options(2, options_with_api_port(2, 0)).await.unwrap();
    let addr = api_addr(&cluster, 1);
    let alice = ClientCredentials::issue(&cluster, "alice", "operator", DAY).await;
    let tokens = cluster.client(0).swarm().await.unwrap().join_tokens.unwrap();
    wait_until("the manager accepts the certificate", SOON, async || {
        let answer = alice.get(addr, "/nodes").await?;
        if answer.is_ok() { Ok(()) } else { Err(answer.message()) }
    })
    .await
    .unwrap();

    let spec = TestRuntime::Fake.service("shop_web", 0).env(&[&format!("PASSWORD={SECRET}")]).0.to_string();
    let made = alice.send_request(addr, Method::POST, "/services/create", &spec).await.unwrap();
    assert_eq!(made.status, 201, "{}", made.message());
    let id = made.json::<Value>().unwrap()["ID"].as_str().unwrap().to_owned();
    assert!(made.headers.contains_key("Swarm-Request-Id"));
    let bad = format!("{{\"Name\": \"x\", \"Labels\": \"{SECRET}\"}}");
    assert_eq!(alice.send_request(addr, Method::POST, "/services/create", &bad).await.unwrap().status, 400);
    let rotate = format!("/swarm/update?version=1&rotateWorkerToken=true&other={SECRET}");
    assert_eq!(alice.send_request(addr, Method::POST, &rotate, "{}").await.unwrap().status, 403);
    let join = json!({"JoinToken": tokens.manager, "RemoteAddrs": ["127.0.0.1:1"]}).to_string();
    cluster.client(0).send(Method::POST, "/swarm/join", join.into()).await.unwrap();
    let again = json!({"JoinToken": [tokens.worker]}).to_string();
    cluster.client(0).send(Method::POST, "/swarm/join", again.into()).await.unwrap();
    assert_eq!(cluster.client(0).delete("/services/shop_web").await.unwrap().status, 200);
    assert_eq!(cluster.client(0).delete("/services/shop_web").await.unwrap().status, 404);

    // Each manager returns the audit records of both managers.
    for index in 0..2 {
        let all = audit(&cluster, index, "").await;
        assert_eq!(all.missing, Vec::<String>::new());
        let find = |what: &str, wanted: &dyn Fn(&AuditRecord) -> bool| {
            let found = all.records.iter().find(|one| wanted(one));
            found.unwrap_or_else(|| panic!("{what} is not in {:#?}", all.records)).clone()
        };
        let created = find("the creation", &|one| one.action == "service create" && one.status == 201);
        assert_eq!((created.who.kind.as_str(), created.who.name.as_str()), ("client", "alice"));
        assert_eq!(
            (created.who.role, created.who.serial.as_str()),
            (Some(AccessRole::Operator), alice.serial.as_str())
        );
        assert_eq!((created.object.kind.as_str(), created.object.id.as_str()), ("service", id.as_str()));
        assert_eq!((created.object.name.as_str(), created.outcome), ("shop_web", AuditOutcome::Done));
        assert_eq!((created.node.as_str(), created.path.as_str()), (cluster.id(1), "/services/create"));
        assert!(created.from.starts_with("127.") && created.duration > 0.0 && !created.id.is_empty());
        let failed = find("the failure", &|one| one.action == "service create" && one.status == 400);
        assert_eq!((failed.outcome, failed.error.as_str()), (AuditOutcome::Failed, "invalid JSON"));
        let refused = find("the refusal", &|one| one.action == "swarm update");
        assert_eq!((refused.outcome, refused.status), (AuditOutcome::Refused, 403));
        assert_eq!(refused.flags, ["rotateWorkerToken=true", "version=1"]);
        let removed = find("the removal", &|one| one.action == "service remove" && one.status == 200);
        assert_eq!(
            (removed.who.kind.as_str(), removed.who.uid),
            ("user", Some(nix::unistd::getuid().as_raw()))
        );
        assert!(removed.who.pid.is_some_and(|pid| pid > 0) && removed.from.starts_with("unix:///"));
        assert_eq!((removed.object.id.as_str(), removed.object.name.as_str()), (id.as_str(), "shop_web"));
        find("the missing service", &|one| one.action == "service remove" && one.status == 404);
        let joined = find("the join of the second manager", &|one| {
            one.action == "node join" && one.outcome == AuditOutcome::Done
        });
        assert_eq!(joined.object.id, cluster.id(1));
        let certificate = find("the certificate", &|one| one.action == "client-cert create");
        assert_eq!(
            (certificate.object.id.as_str(), certificate.object.name.as_str()),
            (alice.serial.as_str(), "alice")
        );
        let times: Vec<_> =
            all.records.iter().map(|one| model::time::Timestamp::from_rfc3339(&one.time)).collect();
        assert!(times.is_sorted() && times.iter().all(Option::is_some));
    }
    let narrow = audit(&cluster, 0, "user=alice&outcome=done").await.records;
    assert!(narrow.iter().any(|one| one.action == "service create"));
    assert!(narrow.iter().all(|one| one.who.name == "alice" && one.outcome == AuditOutcome::Done));
    assert_eq!(audit(&cluster, 0, "limit=1").await.records.len(), 1);
    assert!(audit(&cluster, 0, "local=1").await.records.iter().all(|one| one.node != cluster.id(1)));

    // After a manager has stopped, its last request is in the audit log on disk. The files contain no passwords, tokens
    // or private keys.
    cluster.client(0).delete("/services/last-words").await.unwrap();
    cluster.nodes[0].stop().await.unwrap();
    let mut text = String::new();
    let mut files: Vec<PathBuf> = Vec::new();
    for node in &cluster.nodes {
        for entry in std::fs::read_dir(node.state_folder().join("audit")).unwrap() {
            files.push(entry.unwrap().path());
        }
    }
    for file in &files {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{}", file.display());
        text.push_str(&std::fs::read_to_string(file).unwrap());
    }
    assert!(text.contains("last-words"));
    let parts = |token: &str| token.rsplit('-').next().unwrap_or_default().to_owned();
    for secret in [
        SECRET,
        &tokens.manager,
        &tokens.worker,
        &parts(&tokens.manager),
        &parts(&tokens.worker),
        "PRIVATE KEY",
    ] {
        assert!(!text.contains(secret), "the audit log contains {secret}");
    }

    // If a line of the audit log is truncated, the response reports this and contains all other records.
    let file = cluster.nodes[0].state_folder().join("audit/audit.jsonl");
    let length = file.metadata().unwrap().len();
    std::fs::OpenOptions::new().write(true).open(&file).unwrap().set_len(length - 20).unwrap();
    cluster.nodes[0].launch().await.unwrap();
    let after = audit(&cluster, 0, "local=1").await;
    assert!(
        after.missing.len() == 1 && after.missing[0].contains("is cut or damaged"),
        "{:?}",
        after.missing
    );
    assert!(after.records.iter().any(|one| one.action == "service remove"));
}
