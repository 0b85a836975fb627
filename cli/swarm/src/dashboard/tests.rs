//! Sends real HTTP requests to the server. There is no daemon, so pages have no data.

use std::time::Duration;

use dashboard::cluster_options::ClusterOptions;
use model::limits::DASHBOARD_UNTRUSTED_CONNECTIONS_MAX;
use model::object::AccessRole;
use system::paths::DaemonSocket;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::DashboardServer;
use crate::client::ApiClient;

const TIME_MAX: Duration = Duration::from_secs(60);

/// Runs a test while the server is running. `test` gets `HOST:PORT` and the path with the token.
async fn with_server(test: impl AsyncFnOnce(&str, &str)) {
    let client = ApiClient::new(DaemonSocket::from_socket("/nonexistent/swarm.sock"));
    let options = ClusterOptions::default();
    let server = DashboardServer::start(client, "test".into(), options, AccessRole::Admin, 0).await;
    let server = server.expect("a free port");
    let address = server.address();
    let (host, path) = address["http://".len()..].split_once('/').expect("an address with a path");
    let test = async {
        test(host, &format!("/{path}")).await;
        let opening = server.opening_address();
        assert!(!opening.contains(path), "other users can see this address");
        let (_, code) = opening["http://".len()..].split_once('/').expect("an address with a path");
        let response = send(host, &format!("GET /{code} HTTP/1.1\r\nHost: {host}\r\n")).await;
        assert!(response.contains(&format!("location: /{path}\r\n")), "{response}");
    };
    tokio::select! {
        result = tokio::time::timeout(TIME_MAX, test) => result.expect("the server responds in time"),
        () = server.run() => unreachable!("the server runs until it is dropped"),
    }
    tokio::time::timeout(TIME_MAX, server.stop()).await.expect("the server stops");
}

/// Sends the start of a request, and returns the complete response.
async fn send(host: &str, head: &str) -> String {
    let mut stream = TcpStream::connect(host).await.expect("connect");
    stream.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes()).await.expect("send a request");
    let mut response = Vec::new();
    // The server can close the connection before it has read the whole request.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn only_requests_of_the_page_are_accepted() {
    with_server(async |host, path| {
        let own = format!("Host: {host}\r\n");
        let from_page = format!("{own}Origin: http://{host}\r\n");
        let from_website = format!("{own}Origin: http://evil.com\r\n");
        let large = format!("{own}X: {}\r\n", "x".repeat(100_000));
        #[rustfmt::skip]
        let cases = [ // method, path after the token, headers, status
            ("GET",  "style.css",          &own,                        "200"),
            ("GET",  "",                   &own,                        "502"), // there is no daemon
            ("GET",  "nothing",            &own,                        "404"),
            ("GET",  "shell?task=web.1",   &own,                        "200"),
            ("POST", "shell?session=none", &from_page,                  "400"),
            ("POST", "shell?session=none", &own,                        "404"),
            ("GET",  "live/",              &from_website,               "404"),
            ("GET",  "style.css",          &"Host: evil.com\r\n".into(), "404"),
            ("GET",  "style.css",          &large,                      "431"),
        ];
        for (method, file, headers, status) in cases {
            let response = send(host, &format!("{method} {path}{file} HTTP/1.1\r\n{headers}")).await;
            let start = &response[..response.len().min(200)];
            assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{method} {file}: {start}");
            let is_protected =
                response.contains("frame-ancestors 'none'") && response.contains("same-origin");
            assert!(is_protected || status == "431", "{method} {file}: {start}");
        }
        for file in ["/", "/style.css", "/script.js", "/live/", "/open/", "/open/0123", "/0123/style.css"] {
            let response = send(host, &format!("GET {file} HTTP/1.1\r\n{own}")).await;
            assert!(response.starts_with("HTTP/1.1 404 ") && response.len() < 1000, "{file}: {response}");
        }
    })
    .await;
}

#[tokio::test]
async fn unused_connections_do_not_lock_out_the_browser() {
    with_server(async |host, path| {
        let request = format!("GET {path}style.css HTTP/1.1\r\nHost: {host}\r\n\r\n");
        let mut browser = TcpStream::connect(host).await.expect("connect");
        let mut start = [0; 15];
        browser.write_all(request.as_bytes()).await.expect("send a request");
        browser.read_exact(&mut start).await.expect("a response");
        let mut unused = Vec::new();
        for _ in 0..2 * DASHBOARD_UNTRUSTED_CONNECTIONS_MAX {
            let mut stream = TcpStream::connect(host).await.expect("connect");
            stream.write_all(b"GET / HTTP/1.1\r\n").await.expect("send an incomplete request");
            unused.push(stream);
        }
        let closed = unused[0].read(&mut start).await;
        assert!(matches!(closed, Ok(0) | Err(_)), "the oldest unused connection is closed: {closed:?}");
        assert!(send(host, &request[..request.len() - 2]).await.starts_with("HTTP/1.1 200 OK"));
        // The first connection has sent the token, so it is still open.
        browser.write_all(request.as_bytes()).await.expect("send another request");
        let mut rest = vec![0; 2 * dashboard::STYLE.len()];
        browser.read_exact(&mut rest).await.expect("the rest of the first response, and the second one");
    })
    .await;
}
