//! Tests of secret drivers, with providers on real Unix sockets.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Response, server};
use hyper_util::rt::TokioIo;
use model::object::PayloadId;
use system::shutdown::BackgroundTasks;
use tokio::net::UnixListener;

use super::*;

/// Timeout that is long enough for a busy machine.
const SOON: Duration = Duration::from_secs(60);

#[test]
fn provider_responses_are_parsed() {
    let ok = StatusCode::OK;
    let no_value =
        "its provider sent an invalid value: secret data must be larger than 0 and less than 512000 bytes";
    let odd = "its provider sent no valid response to SecretProvider.GetSecret (HTTP 200 OK)";
    let large = format!(r#"{{"Value":"{}"}}"#, "YWJj".repeat(512_000 / 3 + 1));
    #[rustfmt::skip]
    let cases = [ // status, body, expected value or error
        (ok, r#"{"Value":"aHVudGVyMg=="}"#,                    Ok("hunter2")),
        (ok, r#"{"Value":"aHVudGVyMg==","DoNotReuse":true}"#,  Ok("hunter2")),
        (ok, r#"{"Value":"aHVudGVyMg==","Err":""}"#,           Ok("hunter2")),
        (ok, r#"{"Err":"permission denied"}"#,                 Err("permission denied")),
        (ok, r#"{"Value":"aHVudGVyMg==","Err":"expired"}"#,    Err("expired")),
        (StatusCode::FORBIDDEN, r#"{"Err":"sealed"}"#,         Err("sealed")),
        (StatusCode::NOT_FOUND, r#"{"Value":"aHVudGVyMg=="}"#, Err("its provider sent no valid response to SecretProvider.GetSecret (HTTP 404 Not Found)")),
        (ok, r#"{}"#,                                          Err(no_value)),
        (ok, r#"{"Value":""}"#,                                Err(no_value)),
        (ok, r#"{"Value":null}"#,                              Err(no_value)),
        (ok, large.as_str(),                                         Err(no_value)),
        (ok, r#"{"Value":"hunter2!"}"#,                        Err("its provider sent an invalid value: invalid data of a secret: illegal base64 data at input byte 7")),
        (ok, r#"{"Value":["hunter2"]}"#,                       Err(odd)),
        (ok, r#"["hunter2"]"#,                                 Err(odd)),
        (ok, "hunter2",                                        Err(odd)),
        (ok, "",                                               Err(odd)),
    ];
    for (status, body, expected) in cases {
        let found = value(status, body.as_bytes());
        let found = found.map(|value| String::from_utf8(value.reveal().to_vec()).unwrap());
        let found = found.map_err(|error| error.to_string());
        assert_eq!(found, expected.map(String::from).map_err(String::from), "{status} {:.60}", body);
    }
}

/// Starts a provider that answers every request with `answer`, until the returned tasks are stopped.
fn provide(
    socket: &Path,
    answer: impl Fn(&SecretRequest) -> String + Clone + Send + Sync + 'static,
) -> BackgroundTasks {
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).unwrap();
    let tasks = BackgroundTasks::new();
    let serving = tasks.clone();
    tasks.spawn_until_stopped(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = answer.clone();
            let serve = service_fn(move |request: Request<Incoming>| {
                let answer = answer.clone();
                async move {
                    assert_eq!((request.method(), request.uri().path()), (&Method::POST, GET_SECRET));
                    assert_eq!(request.headers()[header::CONTENT_TYPE], PLUGIN_MEDIA_TYPE);
                    let body = request.into_body().collect().await?.to_bytes();
                    let body = answer(&serde_json::from_slice(&body).unwrap());
                    Ok::<_, hyper::Error>(Response::new(Full::new(bytes::Bytes::from(body))))
                }
            });
            serving.spawn_until_stopped(async move {
                let _ =
                    server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), serve).await;
            });
        }
    });
    tasks
}

fn key(number: u128) -> PayloadKey {
    (PayloadId(number), 1)
}

fn query(driver: &str, task: &str) -> ProviderQuery {
    let request =
        SecretRequest { secret_name: "key".into(), task_id: task.into(), ..SecretRequest::default() };
    ProviderQuery { driver: driver.into(), request }
}

#[tokio::test]
async fn values_are_requested_once_and_drivers_do_not_block_each_other() {
    let folder = tempfile::tempdir().unwrap();
    let socket = |name: &str| folder.path().join(format!("{name}.sock"));
    // This provider accepts connections, but never answers.
    let _silent = UnixListener::bind(socket("silent")).unwrap();
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let vault = provide(&socket("vault"), move |request| {
        counted.fetch_add(1, Ordering::Relaxed);
        format!(r#"{{"Value":"{}"}}"#, if request.task_id == "t1" { "b25l" } else { "dHdv" })
    });
    let broken = provide(&socket("broken"), |_| "x".repeat(SECRET_DRIVER_ANSWER_BYTES_MAX + 1));
    let verbose = provide(&socket("verbose"), |_| format!(r#"{{"Err":"a\nb\u001b{}"}}"#, "ä".repeat(9_999)));
    let drivers = SecretDrivers::new(folder.path().into());
    let (sender, queries) = watch::channel(PendingProviderQueries::new());
    let (answers, mut answered) = mpsc::channel::<SecretDriverResult>(1);
    let script = async {
        let mut wanted: PendingProviderQueries = (10..10 + 2 * SECRET_DRIVER_REQUESTS_MAX as u128)
            .map(|number| ((0, key(number)), query("silent", "t0")))
            .collect();
        wanted.insert((0, key(1)), query("vault", "t1"));
        wanted.insert((0, key(2)), query("vault", "t2"));
        wanted.insert((0, key(3)), query("late", "t3"));
        wanted.insert((0, key(4)), query("broken", "t4"));
        wanted.insert((0, key(5)), query("verbose", "t5"));
        sender.send_replace(wanted.clone());
        let mut received: BTreeMap<PayloadKey, Result<String, String>> = BTreeMap::new();
        while !(1..=5).all(|number| received.contains_key(&key(number))) {
            let (key, answer) = answered.recv().await.expect("the value is requested");
            received.insert(
                key,
                answer
                    .map_err(|error| withheld_reason(&error))
                    .map(|value| String::from_utf8(value.reveal().to_vec()).unwrap()),
            );
        }
        assert_eq!((&received[&key(1)], &received[&key(2)]), (&Ok("one".into()), &Ok("two".into())));
        let unavailable = received[&key(3)].as_ref().unwrap_err();
        let start = format!("secret key: driver late: no provider listens at {}: ", socket("late").display());
        assert!(unavailable.starts_with(&start), "{unavailable}");
        let large = received[&key(4)].as_ref().unwrap_err();
        assert_eq!(large, "secret key: driver broken: its provider's response is larger than 1048576 bytes");
        let long = received[&key(5)].as_ref().unwrap_err();
        assert!(long.starts_with("secret key: driver verbose: a bä"), "{long}");
        assert_eq!(long.chars().count(), WITHHELD_REASON_CHARS_MAX);

        // If the same queries are sent again, their values are not requested again.
        wanted.retain(|(_, other), _| ![key(4), key(5)].contains(other));
        sender.send_replace(wanted.clone());
        let late = provide(&socket("late"), |_| r#"{"Value":"bGF0ZQ=="}"#.into());
        while received[&key(3)].is_err() {
            let (key, answer) = answered.recv().await.expect("the value is requested again");
            received.insert(
                key,
                answer
                    .map_err(|error| withheld_reason(&error))
                    .map(|value| String::from_utf8(value.reveal().to_vec()).unwrap()),
            );
        }
        assert_eq!((&received[&key(3)], count.load(Ordering::Relaxed)), (&Ok("late".into()), 2));
        // After the node has started again, its queries have a new number, and their values are requested again.
        sender.send_replace([((1, key(1)), query("vault", "t1"))].into());
        while answered.recv().await.expect("the value is requested again").0 != key(1) {}
        assert_eq!(count.load(Ordering::Relaxed), 3);
        late.stop().await;
    };
    tokio::select! {
        done = tokio::time::timeout(SOON, script) => done.expect("the test timed out"),
        never = drivers.answer(queries, answers) => match never {},
    }
    vault.stop().await;
    broken.stop().await;
    verbose.stop().await;
}

#[tokio::test(start_paused = true)]
async fn silent_provider_times_out() {
    let folder = tempfile::tempdir().unwrap();
    let _silent = UnixListener::bind(folder.path().join("silent.sock")).unwrap();
    let drivers = SecretDrivers::new(folder.path().into());
    let request = SecretRequest::default();
    let asked = drivers.request_value("silent", &request);
    let error = tokio::time::timeout(SOON, asked).await.expect("the test timed out").unwrap_err();
    assert_eq!(error.to_string(), "its provider did not respond within 5 s");
    let elsewhere = drivers.request_value("../../silent", &SecretRequest::default()).await.unwrap_err();
    assert_eq!(
        elsewhere.to_string(),
        "its provider did not respond within 5 s",
        "the name must not lead out of the folder"
    );
}
