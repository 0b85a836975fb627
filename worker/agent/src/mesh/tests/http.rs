//! Tests of routes by domain, with real sockets and simulated tasks on other nodes.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use model::object::http::DomainChallenge;
use model::object::sensitive::Sensitive;
use model::wire::http::{HttpDomain, HttpRoute, HttpTable, RequestRate};

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

/// Simulates a task. `/echo` streams the body back, `/silent` never responds, and `/socket` accepts an upgrade.
/// `/events` sends one event and never ends. All other paths return the task and the head of the request.
pub(super) async fn play_server(stream: tokio::io::DuplexStream, task: TaskId, is_h2c: bool) {
    let service = service_fn(move |mut request: Request<Incoming>| async move {
        let mut response = Response::builder();
        match request.uri().path() {
            "/echo" => return Ok::<_, Infallible>(Response::new(Either::Left(request.into_body()))),
            "/events" => {
                let first = stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from("data: first\n\n")))]);
                let events = StreamBody::new(first.chain(stream::pending()));
                let response = response.header("content-type", "text/event-stream");
                return Ok(response.body(Either::Right(BodyExt::boxed(events))).unwrap());
            }
            "/silent" => std::future::pending().await,
            "/socket" => {
                let upgrade = hyper::upgrade::on(&mut request);
                BackgroundTasks::new().spawn(async move {
                    let (mut recv, mut send) = tokio::io::split(TokioIo::new(upgrade.await.ok()?));
                    tokio::io::copy(&mut recv, &mut send).await.ok()
                });
                response =
                    response.status(101).header("connection", "upgrade").header("upgrade", "websocket");
            }
            _ => {}
        }
        let page = format!("task {} {} {:?}", task.0, request.uri(), request.headers());
        Ok(response.body(Either::Right(Full::new(Bytes::from(page)).boxed())).unwrap())
    });
    let stream = TokioIo::new(stream);
    let _ = match is_h2c {
        true => {
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(stream, service)
                .await
        }
        false => {
            hyper::server::conn::http1::Builder::new().serve_connection(stream, service).with_upgrades().await
        }
    };
}

fn route(host: &str, path: &str) -> HttpRoute {
    HttpRoute {
        host: host.into(),
        path: path.into(),
        service: ServiceId(1),
        port: 80,
        ..HttpRoute::default()
    }
}

/// Starts a node with these routes to a service with one task on each simulated node. Returns the port for HTTP.
async fn start(nodes: &[PeerBehaviour], routes: Vec<HttpRoute>) -> (MeshFixture, u16) {
    let (mut scene, port) = (MeshFixture::new(nodes), free_port().await);
    let mut table = HttpTable { http_port: Some(port), ..HttpTable::default() };
    for route in routes {
        Arc::make_mut(table.domains.entry(route.host.as_str().into()).or_default()).routes.push(route);
    }
    scene.world.agent.set_routes(table);
    let endpoints = (1..=nodes.len() as u128).map(|number| endpoint(number, 1, number, false));
    scene.assign(vec![RoutedService { ports: Vec::new(), ..service(1, 0) }], endpoints.collect());
    (scene, port)
}

/// Sends bytes, and returns everything until the connection ends.
async fn exchange(mut stream: TcpStream, request: &str) -> String {
    let mut response = Vec::new();
    // A rejected request can reset the connection.
    let _ = stream.write_all(request.as_bytes()).await;
    let _ =
        tokio::time::timeout(DEADLINE, stream.read_to_end(&mut response)).await.expect("the connection ends");
    String::from_utf8_lossy(&response).into_owned()
}

/// Sends a request, which starts with the method and the path. `rest` contains further headers and the body.
async fn ask(port: u16, start: &str, host: &str, rest: &str) -> String {
    let end = if rest.contains("\r\n\r\n") { "" } else { "\r\n" };
    let request = format!("{start} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{rest}{end}");
    exchange(client(port).await, &request).await
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(tokio::time::timeout(DEADLINE, stream.read_u8()).await.unwrap().unwrap().into());
    }
    text
}

#[tokio::test]
async fn only_a_few_requests_of_a_client_wait_for_a_challenge() {
    let (scene, port) = start(&[PeerBehaviour::ServesHttp], Vec::new()).await;
    let table = |challenge| HttpTable {
        http_port: Some(port),
        domains: imbl::OrdMap::unit(
            "a".into(),
            Arc::new(HttpDomain { is_managed: true, challenge, ..HttpDomain::default() }),
        ),
        ..HttpTable::default()
    };
    scene.world.agent.set_routes(table(None));
    let mut requests: FuturesUnordered<_> =
        (0..5).map(|_| ask(port, "GET /.well-known/acme-challenge/token", "a", "")).collect();
    let first = requests.next().await.unwrap();
    assert!(first.starts_with("HTTP/1.1 404"), "{first}");

    let challenge = DomainChallenge { token: "token".into(), key_authorization: "proof".into() };
    scene.world.agent.set_routes(table(Some(challenge)));
    let others: Vec<_> = requests.collect().await;
    assert!(others.iter().all(|response| response.ends_with("proof")), "{others:?}");
}

#[tokio::test]
async fn routes_apply_their_rules() {
    let hash = bcrypt::hash_with_salt("secret", 4, [1; 16]).unwrap().to_string();
    let apr1 = "$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0".to_owned();
    let header = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
    let routes = vec![
        HttpRoute { users: vec![("alice".into(), Sensitive::new(hash))], ..route("a", "/admin") },
        HttpRoute { users: vec![("alice".into(), Sensitive::new(apr1))], ..route("apr1", "") },
        HttpRoute {
            stripped: vec!["/api".into()],
            request_headers: header("x-in", "1"),
            response_headers: header("x-out", "2"),
            ..route("a", "/api")
        },
        HttpRoute { is_closed: true, ..route("a", "/closed") },
        route("a", ""),
        HttpRoute { redirects: true, ..route("*.secure", "") },
        HttpRoute { allowed: vec!["10.0.0.0/8".parse().unwrap()], ..route("office", "") },
        HttpRoute {
            rate: Some(RequestRate { requests: 1, period: Duration::from_secs(3600), burst: 1 }),
            ..route("rare", "")
        },
        HttpRoute { body_bytes_max: Some(3), ..route("small", "") },
        HttpRoute { response_wait: Some(Duration::from_millis(10)), ..route("hasty", "") },
    ];
    let (scene, port) = start(&[PeerBehaviour::ServesHttp], routes).await;
    let forged = "X-Forwarded-For: 10.0.0.1\r\nX_Forwarded_Proto: forged\r\nForwarded: forged\r\nConnection: x-hop\r\nX-Hop: forged\r\n";
    #[rustfmt::skip]
    let cases = [ // request, host, further headers, status, part of the response
        ("GET /x?y",      "A:1",      forged, 200, "\"x-forwarded-for\": \"127.0.0.1\""),
        ("GET /",         "b",        "",     404, "no route"),
        ("GET http://a",  "a",        "",     200, "task 1 / "),
        ("GET http://a?y", "a",       "",     200, "task 1 /?y "),
        ("GET /api/x?y",  "a",        "",     200, "task 1 /x?y"),
        ("GET /api",      "a",        "",     200, "\"x-in\": \"1\""),
        ("GET /api",      "a",        "",     200, "x-out: 2"),
        ("GET /apiary",   "a",        "",     200, "task 1 /apiary"),
        ("GET /closed/x", "a",        "",     503, "closed"),
        ("GET /admin",    "a",        "",     401, "www-authenticate: Basic"),
        ("GET /admin",    "a",        "Authorization: Basic YWxpY2U6c2VjcmV0\r\n", 200, "task 1 /admin"),
        ("GET /admin",    "a",        "Authorization: Basic YWxpY2U6d3Jvbmc=\r\n", 401, ""), // alice:wrong
        ("GET /admin",    "a",        "Authorization: Basic Ym9iOnNlY3JldA==\r\n", 401, ""), // bob:secret
        ("GET /",         "apr1",     "Authorization: Basic YWxpY2U6c2VjcmV0\r\n", 200, "task 1 /"),
        ("GET /",         "apr1",     "Authorization: Basic YWxpY2U6d3Jvbmc=\r\n", 401, ""),
        ("GET /%61dmin",  "a",        "",     400, "ambiguous"),
        ("GET //admin",   "a",        "",     400, "ambiguous"),
        ("GET /x?y",      "b.secure", "",     308, "location: https://b.secure/x?y"),
        ("GET /",         "office",   forged, 403, ""),
        ("GET /",         "rare",     "",     200, ""),
        ("GET /",         "rare",     "",     429, "retry-after"),
        ("PUT /echo",     "small",    "Content-Length: 3\r\n\r\nabc", 200, "abc"),
        ("PUT /silent",   "small",    "Content-Length: 4\r\n\r\nabcd", 413, ""),
        ("PUT /silent",   "small",    "Transfer-Encoding: chunked\r\n\r\n4\r\nabcd\r\n0\r\n\r\n", 413, ""),
        ("GET /echo",     "a",        "Transfer-Encoding: chunked\r\n\r\n4\r\nabcd\r\n0\r\n\r\n", 200, "abcd"),
        ("GET /silent",   "hasty",    "",     504, ""),
    ];
    for (start, host, rest, status, part) in cases {
        let response = ask(port, start, host, rest).await;
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(part);
        assert!(
            is_expected && !response.contains("forged") && !response.contains("YWxp"),
            "{start} {host}: {response}"
        );
    }
    scene.mesh.stop().await;
}

#[tokio::test]
async fn only_safe_requests_are_repeated_and_cookies_select_their_task() {
    let nodes = [
        PeerBehaviour::Refuses,
        PeerBehaviour::Refuses,
        PeerBehaviour::ServesHttp,
        PeerBehaviour::ServesHttp,
    ];
    let (scene, port) = start(&nodes, vec![HttpRoute { is_sticky: true, ..route("a", "") }]).await;
    let first = ask(port, "POST /", "a", "").await;
    let (cookie, is_third) =
        (first.split_once("set-cookie: ").unwrap().1.split_once(';').unwrap().0, first.contains("task 3"));
    for _ in 0..10 {
        let response = ask(port, "POST /", "a", &format!("Cookie: a=b; {cookie}\r\n")).await;
        assert!(
            response.contains(if is_third { "task 3" } else { "task 4" }) && !response.contains("set-cookie"),
            "{response}"
        );
    }
    scene.mesh.stop().await;

    // These nodes accept connections, and reset them without a response.
    let (scene, port) = start(&[PeerBehaviour::Breaks(0); 2], vec![route("a", "")]).await;
    assert!(ask(port, "POST /", "a", "").await.starts_with("HTTP/1.1 502"));
    assert_eq!(scene.asked().len(), 1, "a request that can have an effect is sent once");
    assert!(ask(port, "GET /", "a", "").await.starts_with("HTTP/1.1 502"));
    let asked = scene.asked();
    assert!(asked.len() == 4 && asked[1] != asked[2], "{asked:?}");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn streams_events_and_websockets_are_not_buffered() {
    let (scene, port) = start(&[PeerBehaviour::ServesHttp], vec![route("a", "")]).await;
    let mut events = client(port).await;
    events.write_all(b"POST /echo HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n").await.unwrap();
    for event in ["first", "again"] {
        events.write_all(format!("5\r\n{event}\r\n").as_bytes()).await.unwrap();
        read_until(&mut events, event).await;
    }
    let mut events = client(port).await;
    events.write_all(b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    assert!(read_until(&mut events, "data: first\n\n").await.contains("text/event-stream"));
    let mut socket = client(port).await;
    socket
        .write_all(b"GET /socket HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        .await
        .unwrap();
    assert!(read_until(&mut socket, "\r\n\r\n").await.starts_with("HTTP/1.1 101"));
    socket.write_all(b"frame").await.unwrap();
    read_until(&mut socket, "frame").await;
    let other = ask(port, "GET /socket", "a", "Upgrade: h2c\r\n").await;
    assert!(other.starts_with("HTTP/1.1 502"), "no other protocol is tunnelled: {other}");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn grpc_keeps_its_trailers() {
    let (scene, port) =
        start(&[PeerBehaviour::ServesH2c], vec![HttpRoute { is_h2c: true, ..route("a", "") }]).await;
    let stream = TokioIo::new(client(port).await);
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    BackgroundTasks::new().spawn(connection);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    let frames =
        [Frame::data(Bytes::from("message")), Frame::trailers(trailers.clone())].map(Ok::<_, Infallible>);
    let request = Request::post("http://a/echo").body(StreamBody::new(stream::iter(frames))).unwrap();
    let response = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    assert_eq!(response.trailers(), Some(&trailers));
    assert_eq!(response.to_bytes(), "message");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn smuggled_requests_and_huge_headers_reach_no_task() {
    let (scene, port) = start(&[PeerBehaviour::ServesHttp], vec![route("a", "")]).await;
    let hidden = "0\r\n\r\nGET /hidden HTTP/1.1\r\nHost: a\r\n\r\n";
    let send = async |headers: &str| {
        exchange(client(port).await, &format!("POST / HTTP/1.1\r\nHost: a\r\n{headers}\r\n\r\n{hidden}"))
            .await
    };
    for headers in [
        "Content-Length: 5\r\nContent-Length: 6",
        "Content-Length: +5",
        "Transfer-Encoding : chunked",
        "Transfer-Encoding: chunked, identity",
        "X: y\r\n Transfer-Encoding: chunked",
    ] {
        let response = send(headers).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{headers}: {response}");
    }
    for headers in [200_000, 66_000]
        .map(|bytes| format!("X: {}", "x".repeat(bytes)))
        .into_iter()
        .chain([["X: y"; 200].join("\r\n")])
    {
        let response = send(&headers).await;
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 431"), "{response}");
    }
    assert_eq!(scene.asked(), []);
    // With two kinds of lengths, the chunks count, and the rest of the connection is dropped.
    let response = send(&format!("Content-Length: {}\r\nTransfer-Encoding: chunked", hidden.len())).await;
    assert!(response.matches("task 1").count() == 1 && !response.contains("hidden"), "{response}");
    scene.mesh.stop().await;
}

#[tokio::test]
async fn slow_client_cannot_keep_others_out_and_is_disconnected() {
    let (scene, port) = start(&[PeerBehaviour::ServesHttp], vec![route("a", "")]).await;
    let mut slow = Vec::new();
    for _ in 0..2 * SOCKETS_MAX {
        let mut stream = client(port).await;
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nHost: a\r\nX: ").await; // the limit closes some connections
        slow.push(stream);
    }
    let other = tokio::net::TcpSocket::new_v4().unwrap();
    other.bind(([127, 0, 0, 2], 0).into()).unwrap();
    let other = other.connect((HERE, port).into()).await.unwrap();
    let response = exchange(other, "GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
    assert!(response.contains("task 1"), "{response}");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(31)).await;
    tokio::time::resume();
    for stream in slow {
        assert!(!exchange(stream, "").await.contains("task"));
    }
    scene.mesh.stop().await;
}

#[tokio::test]
async fn idle_clients_of_routes_do_not_block_a_published_port() {
    let (mut scene, port) = start(&[PeerBehaviour::Echoes], vec![route("a", "")]).await;
    let published = free_port().await;
    let services = vec![RoutedService { ports: Vec::new(), ..service(1, 0) }, service(2, published)];
    scene.assign(services, vec![endpoint(1, 1, 1, false), endpoint(2, 2, 1, false)]);
    let mut idle = vec![client(port).await];
    for address in 2..=2 * SOCKETS_MAX as u8 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, address], 0).into()).unwrap();
        idle.push(socket.connect((HERE, port).into()).await.unwrap());
    }
    let rejected = exchange(idle.pop().unwrap(), "GET / HTTP/1.1\r\nHost: b\r\n\r\n").await;
    assert_eq!(rejected, "", "the clients of routes have used all of their sockets");
    assert_eq!(echoed(&mut client(published).await, b"hello").await.unwrap(), b"hello");
    scene.mesh.stop().await;
}
