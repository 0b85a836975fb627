//! Forwards one HTTP request over a connection to a Docker Engine, and the response back to the client.
//!
//! The connection leads to the engine of this node (`proxy`) or to another node (`remote`). Bodies are streamed in both
//! directions, without buffering. An upgraded connection (`docker run -it`, `docker exec`, or the session of a build)
//! becomes a tunnel, in which either side can finish first.

use std::io;

use http_body_util::BodyExt;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use model::engine_api::live_container::{END_MARK, END_MARK_HEADER};
use model::error_chain::Report;
use model::limits::PROCESS_CLIENT_CHECK_PERIOD;
use system::http_client;
use system::shutdown::BackgroundTasks;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tracing::debug;

use crate::http::body::{BoxError, HttpBody};
use crate::http::connection::ApiClientConnection;
use crate::http::error::ApiError;

/// Header that marks forwarded requests. If this API's own socket is configured as the socket of the Docker Engine, the
/// header reveals the loop.
const FORWARDED_HEADER: HeaderName = HeaderName::from_static("swarm-handed-on");

const COPY_BUFFER_BYTES: usize = 16 << 10;

/// Returns `true` if this node or another node has already forwarded the request. If such a request arrives on this
/// node's own socket, the socket is also configured as the socket of the Docker Engine, and the request is in a loop.
pub(crate) fn was_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED_HEADER)
}

/// Sets the headers that every request to an engine needs.
pub(super) fn mark(headers: &mut HeaderMap) {
    headers.insert(header::HOST, HeaderValue::from_static("docker"));
    headers.insert(FORWARDED_HEADER, HeaderValue::from_static("1"));
}

/// Starts HTTP on a new connection to this node's Docker Engine or to another node, and returns the sender for
/// requests. A background task transfers the data.
pub(crate) async fn start_http<S>(stream: S, tasks: &BackgroundTasks) -> hyper::Result<SendRequest<HttpBody>>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (sender, connection) = http_client::start(stream).await?;
    tasks.spawn_until_stopped(async move {
        if let Err(error) = connection.await {
            debug!(error = %Report(&error), "connection to a Docker Engine failed");
        }
    });
    Ok(sender)
}

/// Replaces the path and the query of a client's request by those that the engine receives.
pub(crate) fn with_uri(mut request: Request<HttpBody>, uri: &str) -> Result<Request<HttpBody>, ApiError> {
    *request.uri_mut() =
        uri.parse().map_err(|error| ApiError::invalid(format!("cannot forward the path: {error}")))?;
    Ok(request)
}

/// Sends a client's request on a connection from `start_http`, and returns the response. Neither body is buffered.
pub(crate) async fn exchange(
    mut sender: SendRequest<HttpBody>,
    request: Request<HttpBody>,
    connection: ApiClientConnection,
    tasks: &BackgroundTasks,
) -> hyper::Result<Response<HttpBody>> {
    let wants_mark = request.headers().contains_key(END_MARK_HEADER);
    let (request, client) = to_engine(request);
    let mut response = sender.send_request(request).await?;
    let upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if upgraded && let Some(client) = client {
        let engine = hyper::upgrade::on(&mut response);
        let end = promise_end_mark(wants_mark, response.headers_mut());
        let engine = async move {
            let (output, input) = tokio::io::split(TokioIo::new(engine.await?));
            Ok(tokio::io::join(output.chain(end), input))
        };
        tasks.spawn_until_stopped(tunnel(client, engine, connection));
    }
    remove_hop_by_hop(response.headers_mut(), upgraded);
    // Clients follow a redirect with their own rights, so a compromised node could send any request in their name.
    response.headers_mut().remove(header::LOCATION);
    Ok(response.map(|body| body.map_err(Into::into).boxed()))
}

/// Returns the bytes that this node must send after the complete output. Only the node nearest to the command adds the mark,
/// so that it covers all connections up to the client.
pub(crate) fn promise_end_mark(is_requested: bool, response: &mut HeaderMap) -> &'static [u8] {
    let is_nearest =
        is_requested && response.insert(END_MARK_HEADER, HeaderValue::from_static("1")).is_none();
    if is_nearest { &END_MARK } else { &[] }
}

/// Converts a client's request to the request that the engine receives. If the client requests a protocol upgrade, also
/// returns the client's side of the upgraded connection.
fn to_engine(mut request: Request<HttpBody>) -> (Request<HttpBody>, Option<OnUpgrade>) {
    let upgrade =
        requests_upgrade(request.method(), request.headers()).then(|| hyper::upgrade::on(&mut request));
    request.extensions_mut().clear();
    remove_hop_by_hop(request.headers_mut(), upgrade.is_some());
    // This server itself sends `100 Continue` to the client, so the engine must not send it again.
    request.headers_mut().remove(header::EXPECT);
    mark(request.headers_mut());
    (request, upgrade)
}

/// Returns `true` if the client requests a protocol upgrade, such as to a raw stream for `docker exec -it`.
pub(crate) fn requests_upgrade(method: &Method, headers: &HeaderMap) -> bool {
    let named = |value: &HeaderValue| {
        let words = value.to_str().unwrap_or_default().split(',');
        words.into_iter().any(|word| word.trim().eq_ignore_ascii_case("upgrade"))
    };
    method != Method::CONNECT
        && headers.contains_key(header::UPGRADE)
        && headers.get_all(header::CONNECTION).iter().any(named)
}

/// Removes headers that apply to a single connection. The client and the engine have different connections.
fn remove_hop_by_hop(headers: &mut HeaderMap, keep_upgrade: bool) {
    const ALWAYS: [HeaderName; 5] = [
        HeaderName::from_static("keep-alive"),
        HeaderName::from_static("proxy-connection"),
        header::TE,
        header::TRAILER,
        header::TRANSFER_ENCODING,
    ];
    for name in ALWAYS {
        headers.remove(name);
    }
    if !keep_upgrade {
        headers.remove(header::CONNECTION);
        headers.remove(header::UPGRADE);
    }
}

/// Copies the input of a command or task until its end. If the receiver reads no more input, discards the rest: closing
/// the connection while the client still sends would reset it, and the client would lose the end of the output.
async fn copy_input(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<u64> {
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut sent = 0;
    let mut is_open = true;
    loop {
        let length = client.read(&mut buffer).await?;
        if length == 0 {
            let _ = server.shutdown().await; // fails if the server has closed the connection
            return Ok(sent);
        }
        is_open = is_open && server.write_all(&buffer[..length]).await.is_ok();
        sent += length as u64;
    }
}

/// Copies output to a client until the output ends. Returns an error if the client disconnects first.
///
/// A client closes its sending side at the end of its input, but still reads the output. After that, only a write can
/// detect that the client has disconnected. While there is no output, an empty write does this, except over TLS.
pub(crate) async fn copy_output(
    output: &mut (impl AsyncRead + Unpin),
    client: &mut (impl AsyncWrite + Unpin),
) -> io::Result<u64> {
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut sent = 0;
    loop {
        let length = tokio::select! {
            length = output.read(&mut buffer) => length?,
            () = tokio::time::sleep(PROCESS_CLIENT_CHECK_PERIOD) => {
                let _zero = client.write(&[]).await?;
                continue;
            }
        };
        if length == 0 {
            return Ok(sent);
        }
        client.write_all(&buffer[..length]).await?;
        client.flush().await?;
        sent += length as u64;
    }
}

/// Copies bytes between the client and the server, which is a Docker Engine or a task. If one side has finished sending,
/// the other direction stays open.
pub(crate) async fn tunnel<S: AsyncRead + AsyncWrite>(
    client: OnUpgrade,
    server: impl Future<Output = hyper::Result<S>>,
    connection: ApiClientConnection,
) {
    let carried = async {
        let (client, server) = tokio::try_join!(client, server)?;
        let (from_client, mut to_client) = tokio::io::split(TokioIo::new(client));
        let (mut from_server, to_server) = tokio::io::split(server);
        let output = async {
            let received = copy_output(&mut from_server, &mut to_client).await?;
            to_client.shutdown().await?;
            Ok(received)
        };
        tokio::try_join!(copy_input(from_client, to_server), output).map_err(BoxError::from)
    };
    let cut = connection.cut.clone();
    let carried = tokio::select! {
        carried = carried => carried,
        () = cut.cancelled() => return debug!("tunnel aborted"),
    };
    match carried {
        Ok((sent, received)) => debug!(sent, received, "tunnel closed"),
        Err(error) => debug!(error = %Report(&*error), "tunnel failed"),
    }
    drop(connection); // releases the permit of the client connection
}
