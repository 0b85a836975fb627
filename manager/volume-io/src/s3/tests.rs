//! Tests of the S3 client with servers that fail or are hostile. `tests/cluster/volumes/backups.rs` uses a real server.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use model::backoff::Backoff;
use model::object::backup_name::BackupName;
use model::object::backup_target::S3Location;
use model::object::sensitive::Sensitive;
use model::time::Timestamp;
use rusty_s3::Method;
use tokio::net::TcpListener;

use super::S3Client;
use crate::s3_request::S3Request;

const NAME: &str = "data/20261120T030000Z_db.1_0000000000000001.files.age";

fn location(url: String) -> S3Location {
    let secret_key = Sensitive::new("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into());
    S3Location { url, region: "us-east-1".into(), access_key: "AKIAIOSFODNN7EXAMPLE".into(), secret_key }
}

/// Runs `work` against a server with these responses, the last of which repeats. Returns the result and the requests.
async fn with_server<T>(
    responses: &[(u16, &str)],
    work: impl AsyncFnOnce(S3Client) -> T,
) -> (T, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client =
        S3Client::new(&location(format!("http://{}/bucket/top", listener.local_addr().unwrap())))
            .await
            .unwrap();
    client.server.retry_pauses = Backoff::new(Duration::ZERO, Duration::ZERO);
    let requests = Mutex::new(Vec::new());
    let seen = &requests;
    let respond = |request: Request<Incoming>| async move {
        let query = request.uri().query().unwrap().split('&').filter(|part| !part.starts_with("X-Amz-"));
        let line =
            format!("{} {}?{}", request.method(), request.uri().path(), Vec::from_iter(query).join("&"));
        request.into_body().collect().await.unwrap();
        let mut seen = seen.lock().unwrap();
        let (status, body) = responses[seen.len().min(responses.len() - 1)];
        seen.push(line);
        let body = Full::new(Bytes::from(body.to_owned()));
        Ok::<_, Infallible>(Response::builder().status(status).header("etag", "\"tag\"").body(body).unwrap())
    };
    let serving = async {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)).await;
        }
    };
    let result = tokio::select! {
        result = work(client) => result,
        () = serving => panic!("the server has stopped"),
    };
    (result, requests.into_inner().unwrap())
}

/// The example is from the documentation of S3.
#[test]
fn signature_matches_the_reference() {
    let request = S3Request::new(Method::Get, "/test.txt".into(), Vec::new());
    let location = location("https://examplebucket.s3.amazonaws.com".into());
    let time = Timestamp::from_rfc3339("2013-05-24T00:00:00Z").unwrap();
    let url = request.signed(&location, time, Duration::from_secs(86_400)).unwrap().uri().to_string();
    assert!(url.ends_with("=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"), "{url}");
}

#[test]
fn signature_depends_on_the_body() {
    let url = |body: &'static str| {
        let request = S3Request { body: body.into(), ..S3Request::new(Method::Put, "/a".into(), Vec::new()) };
        request.signed(&location("http://host".into()), Timestamp(1), Duration::ZERO).unwrap().uri().clone()
    };
    assert_ne!(url("one"), url("two"));
}

#[tokio::test]
async fn listings_end_after_a_limited_number_of_requests() {
    let object = |key: &str| format!("<Contents><Key>{key}</Key><Size>7</Size></Contents>");
    let cut = format!(
        "<ListBucketResult><IsTruncated>false</IsTruncated>{}{}",
        object(&format!("top/{NAME}")),
        object("top/../notes")
    );
    let last = format!("{cut}</ListBucketResult>");
    let no_size = last.replace("<Size>7</Size>", "");
    let more =
        "<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken></ListBucketResult>";
    let nested = format!("<ListBucketResult>{}</ListBucketResult>", "<a>".repeat(100_000));
    let signature = format!("<Error><Code>{}</Code></Error>", "a1".repeat(32));
    let (denied, huge) =
        ("<Error><Code>AccessDenied</Code><Message>AKIA</Message></Error>", "x".repeat(10 << 20));
    #[rustfmt::skip]
    let cases = [ // responses, number of requests, end of the error
        (vec![(503, ""), (200, more), (200, &last)], 3,   None),
        (vec![(500, "")],                            4,   Some("returned status 500")),
        (vec![(403, denied)],                        1,   Some("returned status 403 AccessDenied")),
        (vec![(403, &signature)],                    1,   Some("returned status 403")),
        (vec![(200, &cut)],                          1,   Some("invalid list")),
        (vec![(200, &no_size)],                      1,   Some("invalid list")),
        (vec![(200, &nested)],                       1,   Some("invalid list")),
        (vec![(301, "")],                            1,   Some("returned status 301")),
        (vec![(200, "<html>")],                      1,   Some("invalid list")),
        (vec![(200, more)],                          200, Some("for backups")),
        (vec![(200, &huge)],                         4,   Some("the response is too large")),
    ];
    for (responses, count, error) in cases {
        let (result, requests) = with_server(&responses, async |client| client.list("").await).await;
        assert_eq!(requests.len(), count, "{error:?}");
        let result = result.map_err(|error| error.to_string());
        match error {
            None => assert_eq!(result, Ok(vec![(NAME.into(), 7)])),
            Some(end) => assert!(result.as_ref().is_err_and(|error| error.ends_with(end)), "{result:?}"),
        }
    }
}

#[tokio::test]
async fn upload_removes_only_its_own_leftovers_and_notices_a_late_error() {
    let upload = |name: &str, id| format!("<Upload><Key>top/{name}</Key><UploadId>{id}</UploadId></Upload>");
    let abandoned = upload(&NAME.replace("01.files", "02.files"), "foreign") + &upload(NAME, "own");
    let failure = "<Error><Code>InternalError</Code></Error>";
    let responses =
        [(200, &*abandoned), (204, ""), (200, "<UploadId>new</UploadId>"), (200, ""), (200, failure)];
    let (result, requests) = with_server(&responses, async |client| {
        let mut upload = client.upload(&BackupName::parse(NAME).unwrap()).await?;
        upload.write(vec![1]).await?;
        upload.finish().await
    })
    .await;
    assert!(result.unwrap_err().to_string().ends_with("InternalError"));
    let deletions: Vec<_> = requests.into_iter().filter(|line| line.starts_with("DELETE")).collect();
    assert_eq!(deletions, [format!("DELETE /bucket/top/{NAME}?uploadId=own")]);
}

#[tokio::test]
async fn short_response_and_invalid_urls_are_errors() {
    let (result, _) = with_server(&[(206, "abc")], async |client| client.read(NAME, 0, 4).await).await;
    assert_eq!(result.unwrap_err().to_string(), "the S3 server has sent 3 bytes instead of 4");
    for url in [
        "s3://bucket/a",
        "http://host",
        "http://host/a/../b",
        "http://key:secret@host/a",
        "http://host/a?b",
        "/a",
    ] {
        assert!(S3Client::new(&location(url.into())).await.is_err(), "{url}");
    }
}
