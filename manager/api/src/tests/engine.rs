//! Tests of requests that the API forwards to the Docker Engine. The test acts as the engine.

use std::path::PathBuf;
use std::time::Duration;

use crate::EngineSettings;
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::client::{TestApi, read_until};
use super::fake::{FakeCluster, FakeHost};

const PING: &str = "HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nBuilder-Version: 2\r\nDocker-Experimental: true\r\nServer: Docker/x\r\nContent-Length: 2\r\n\r\nOK";

/// Fake Docker Engine: a socket on which the test responds to each request itself.
pub struct FakeEngineSocket {
    _folder: TempDir,
    path: PathBuf,
    listener: UnixListener,
}

/// Connection that the fake engine has accepted, and the header of the request on it.
pub struct EngineRequest {
    pub stream: UnixStream,
    pub head: String,
}

impl FakeEngineSocket {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().expect("create a temporary folder");
        let path = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&path).expect("listen on the socket");
        Self { _folder: folder, path, listener }
    }

    pub fn settings(&self) -> EngineSettings {
        EngineSettings { socket: Some(self.path.clone()) }
    }

    async fn next_request(&self) -> EngineRequest {
        let waiting = tokio::time::timeout(Duration::from_secs(60), self.listener.accept());
        let (mut stream, _) =
            waiting.await.expect("the engine must receive a request in time").expect("accept a connection");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.expect("read the request header"));
        }
        EngineRequest {
            stream,
            head: String::from_utf8(head).expect("the header is UTF-8").to_ascii_lowercase(),
        }
    }

    /// Responds to `_ping` requests and returns the next request with another path.
    pub async fn next_forwarded(&self) -> EngineRequest {
        loop {
            let mut asked = self.next_request().await;
            if !asked.head.starts_with("get /_ping ") {
                return asked;
            }
            asked.respond(PING).await;
        }
    }
}

impl EngineRequest {
    pub async fn respond(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.expect("send the response");
    }

    pub fn request_line(&self) -> &str {
        self.head.lines().next().expect("the header is not empty")
    }
}

fn served(engine: &FakeEngineSocket) -> TestApi {
    TestApi::with_engine(FakeHost::manager(&FakeCluster::new()), engine.settings())
}

pub async fn send(api: &TestApi, text: &str) -> UnixStream {
    let mut stream = api.connect().await;
    stream.write_all(text.as_bytes()).await.expect("send the request");
    stream
}

pub async fn expect_closed(stream: &mut UnixStream) {
    let mut byte = [0];
    let read = tokio::time::timeout(Duration::from_secs(60), stream.read(&mut byte)).await;
    let read = read.expect("the connection must be closed in time");
    assert!(matches!(read, Ok(0) | Err(_)), "{read:?}");
}

#[tokio::test]
async fn api_version_in_path_is_lowered_to_the_engine_version() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    #[rustfmt::skip]
    let cases = [ // request to the API, request to the engine
        ("/v1.50/containers/json?all=1&filters=%7B%7D", "get /v1.41/containers/json?all=1&filters=%7b%7d http/1.1"),
        ("/v1.30/containers/json",                      "get /v1.30/containers/json http/1.1"),
        ("/images/a%2fb/json",                          "get /images/a%2fb/json http/1.1"),
    ];
    for (ours, theirs) in cases {
        let mut client =
            send(&api, &format!("GET {ours} HTTP/1.1\r\nHost: x\r\nX-Registry-Auth: abc\r\n\r\n")).await;
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), theirs);
        assert!(asked.head.contains("x-registry-auth: abc\r\n"), "{}", asked.head);
        asked.respond("HTTP/1.1 409 Conflict\r\nApi-Version: 1.41\r\nServer: Docker/x\r\nX-Own: kept\r\nContent-Length: 3\r\n\r\nabc").await;
        let answer = read_until(&mut client, "abc").await.to_ascii_lowercase();
        assert!(answer.starts_with("http/1.1 409 ") && answer.ends_with("\r\n\r\nabc"), "{answer}");
        assert!(answer.contains("x-own: kept\r\n") && answer.contains("api-version: 1.41\r\n"), "{answer}");
        assert!(answer.contains("server: swarm/") && !answer.contains("docker/x"), "{answer}");
    }
}

#[tokio::test]
async fn engine_cannot_redirect_a_client() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    let mut client = send(&api, "GET /containers/json HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let redirect =
        "HTTP/1.1 307 Temporary Redirect\r\nLocation: /swarm/leave\r\nContent-Length: 3\r\n\r\nabc";
    engine.next_forwarded().await.respond(redirect).await;
    let response = read_until(&mut client, "abc").await;
    assert!(!response.contains("/swarm/leave"), "{response}");
}

#[tokio::test]
async fn ping_reports_the_engine_version() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    engine.next_request().await.respond(PING).await;
    let mut client = send(&api, "HEAD /_ping HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let answer = read_until(&mut client, "\r\n\r\n").await;
    let answer = answer.to_ascii_lowercase();
    for header in
        ["api-version: 1.41", "builder-version: 2", "docker-experimental: true", "swarm: active/manager"]
    {
        assert!(answer.contains(&format!("{header}\r\n")), "{answer}");
    }
}

#[tokio::test]
async fn bodies_are_streamed_in_both_directions() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    let head = "POST /v1.41/build?t=x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\nContent-Type: application/x-tar\r\n\r\n";
    let mut client = send(&api, head).await;
    client.write_all(b"5\r\nfirst\r\n").await.expect("send the first chunk");
    let mut asked = engine.next_forwarded().await;
    assert!(asked.head.contains("transfer-encoding: chunked"), "{}", asked.head);
    assert!(read_until(&mut asked.stream, "first").await.contains("first"));
    // The response starts before the request is complete.
    asked.respond("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nstep 1\r\n").await;
    assert!(read_until(&mut client, "step 1").await.contains("step 1"));
    client.write_all(b"6\r\nsecond\r\n0\r\n\r\n").await.expect("send the last chunk");
    assert!(read_until(&mut asked.stream, "second\r\n0\r\n\r\n").await.contains("second"));
    asked.respond("6\r\nstep 2\r\n0\r\n\r\n").await;
    assert!(read_until(&mut client, "0\r\n\r\n").await.contains("step 2"));
}

#[tokio::test]
async fn upgraded_connection_can_be_closed_in_one_direction() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    let request = "POST /v1.41/containers/x/attach?stream=1 HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n";
    let mut client = send(&api, request).await;
    let mut asked = engine.next_forwarded().await;
    assert!(
        asked.head.contains("connection: upgrade\r\n") && asked.head.contains("upgrade: tcp\r\n"),
        "{}",
        asked.head
    );
    asked.respond("HTTP/1.1 101 UPGRADED\r\nContent-Type: application/vnd.docker.raw-stream\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\nhello").await;
    let answer = read_until(&mut client, "hello").await;
    assert!(
        answer.starts_with("HTTP/1.1 101 ") && answer.contains("application/vnd.docker.raw-stream"),
        "{answer}"
    );
    // The client closes its sending direction and continues to read.
    client.write_all(b"typed").await.expect("send data");
    client.shutdown().await.expect("close the sending direction");
    assert_eq!(read_until(&mut asked.stream, "").await, "typed");
    asked.respond("last words").await;
    drop(asked);
    assert_eq!(read_until(&mut client, "").await, "last words");
}

#[tokio::test]
async fn rejected_upgrade_is_forwarded_to_the_client() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    let request = "POST /session HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n";
    let mut client = send(&api, request).await;
    let mut asked = engine.next_forwarded().await;
    asked.respond("HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno").await;
    assert!(read_until(&mut client, "\r\n\r\nno").await.starts_with("HTTP/1.1 404 "));
}

#[tokio::test]
async fn disconnected_client_cancels_its_engine_request() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    // First case: the client disconnects before the engine responds.
    let client =
        send(&api, "POST /v1.41/containers/x/wait HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n").await;
    let mut asked = engine.next_forwarded().await;
    drop(client);
    expect_closed(&mut asked.stream).await;
    // Second case: the client disconnects during a response in which the engine currently sends nothing.
    let mut client = send(&api, "GET /v1.41/containers/x/logs?follow=1 HTTP/1.1\r\nHost: x\r\n\r\n").await;
    let mut asked = engine.next_forwarded().await;
    asked.respond("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nline\r\n").await;
    read_until(&mut client, "line").await;
    drop(client);
    expect_closed(&mut asked.stream).await;
}

#[tokio::test]
async fn response_is_truncated_if_the_engine_fails() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    for path in ["containers/x/logs", "events"] {
        let mut client = send(&api, &format!("GET /v1.41/{path} HTTP/1.1\r\nHost: x\r\n\r\n")).await;
        let mut asked = engine.next_forwarded().await;
        asked.respond("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nline\n\r\n").await;
        read_until(&mut client, "line").await;
        drop(asked);
        // Without the final chunk, the client can detect that the response is incomplete.
        assert!(!read_until(&mut client, "").await.contains("0\r\n\r\n"), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn swarm_requests_never_reach_the_engine() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    for target in [
        "/swarm/init2",
        "/v1.41/swarm/anything",
        "/%73warm",
        "/nodes/a/b/c",
        "/v1.41/services/x/y/z",
        "/tasks/x/y",
        "//swarm",
        "/x/../swarm",
        "/x%2f..%2fswarm",
        "/secrets/a/b",
        "/configs/a/b",
        "/info/x",
        "/v1.41/%6eodes/x/y",
    ] {
        for method in ["GET", "POST", "DELETE", "PUT"] {
            let answer = api
                .raw(
                    format!("{method} {target} HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n").as_bytes(),
                    "\r\n\r\n",
                )
                .await;
            assert!(answer.starts_with("HTTP/1.1 "), "{method} {target}: {answer}");
        }
    }
    // Every connection that reached the engine is still in its queue. Only version requests are permitted.
    let mut asked = Vec::new();
    while let Ok(next) = tokio::time::timeout(Duration::from_millis(1), engine.next_request()).await {
        asked.push(next.request_line().to_owned());
    }
    assert!(asked.iter().all(|line| line == "get /_ping http/1.1"), "{asked:?}");
}

#[tokio::test]
async fn info_of_the_engine_contains_the_cluster() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    let answering = async {
        let mut asked = engine.next_forwarded().await;
        assert_eq!(asked.request_line(), "get /v1.41/info http/1.1");
        let body = r#"{"ID":"E","Containers":3,"Swarm":{"NodeID":"theirs","LocalNodeState":"active"},"Warnings":["WARNING: x"],"Odd":{"kept":[1]}}"#;
        asked.respond(&format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())).await;
    };
    let (info, ()) = tokio::join!(api.get("/v1.41/info"), answering);
    let info = info.json();
    assert_eq!(
        (&info["ID"], &info["Containers"], &info["Odd"]),
        (&json!("E"), &json!(3), &json!({"kept": [1]}))
    );
    assert_ne!(info["Swarm"]["NodeID"], "theirs");
    assert_eq!(info["Swarm"]["ControlAvailable"], true);
    assert_eq!(info["Warnings"], json!(["WARNING: x"]));
}

#[tokio::test]
async fn unavailable_engine_only_affects_its_own_requests() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let socket = folder.path().join("nobody.sock");
    let engine = EngineSettings { socket: Some(socket.clone()) };
    let api = TestApi::with_engine(FakeHost::manager(&FakeCluster::new()), engine);
    let (status, sentence) = api.get("/v1.41/containers/json").await.error();
    assert_eq!(status, 503);
    let start =
        format!("cannot connect to the Docker Engine of this node at {}: No such file", socket.display());
    assert!(sentence.starts_with(&start), "{sentence}");
    assert_eq!(api.get("/nodes").await.status, 200);
    assert_eq!(api.get("/_ping").await.header("api-version"), "1.50");
    let info = api.get("/info").await.json();
    assert_eq!(info["Swarm"]["LocalNodeState"], "active");
    assert!(
        info["Warnings"][0].as_str().expect("the response contains a warning").contains("nobody.sock"),
        "{info}"
    );
    assert_eq!(api.get("/version").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_engine_does_not_block_the_api() {
    let engine = FakeEngineSocket::new();
    let api = served(&engine);
    for target in ["/_ping", "/version", "/info", "/nodes"] {
        assert_eq!(api.get(target).await.status, 200, "{target}");
    }
    let (status, sentence) = api.get("/containers/json").await.error();
    assert_eq!(
        (status, sentence.as_str()),
        (503, "the Docker Engine of this node did not answer /_ping in time")
    );
}

#[tokio::test]
async fn engine_socket_that_leads_to_the_api_is_rejected() {
    let folder = tempfile::tempdir().expect("create a temporary folder");
    let link = folder.path().join("engine.sock");
    let engine = EngineSettings { socket: Some(link.clone()) };
    let api = TestApi::with_engine(FakeHost::manager(&FakeCluster::new()), engine);
    std::os::unix::fs::symlink(api.socket(), &link).expect("create a symbolic link");
    let (status, sentence) = api.get("/containers/json").await.error();
    assert_eq!(
        (status, sentence.as_str()),
        (503, "the Docker Engine of this node answered /_ping with 508 Loop Detected")
    );
    assert_eq!(api.get("/nodes").await.status, 200);
}
