//! The rules for the host, the path and the headers of requests. Pure.
//!
//! A task must not understand a request differently than this process, or it could serve a path that needs a password.
//! Ambiguous requests are therefore rejected. The length of a body is never forwarded as received: hyper decodes the
//! body, and encodes it again.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::header::{self, AsHeaderName, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use model::policy::http_syntax::is_domain;
use percent_encoding::percent_decode_str;
use zeroize::Zeroizing;

/// Headers that only apply to one connection.
const CONNECTION_HEADERS: [&str; 7] = [
    "connection",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];
/// Headers with which proxies describe a request, in addition to `X-Forwarded-*`.
const PROXY_HEADERS: [&str; 12] = [
    "cf-connecting-ip",
    "client-ip",
    "fastly-client-ip",
    "forwarded",
    "forwarded-for",
    "true-client-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-forwarded",
    "x-original-url",
    "x-real-ip",
    "x-rewrite-url",
];
/// The headers that each request gets. Parsing their names for each request would be slow.
static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

#[derive(Debug, PartialEq, Eq)]
pub struct RequestTarget {
    /// The host as the client has sent it, possibly with a port.
    pub authority: HeaderValue,
    pub domain: String,
    /// The path as the most tolerant server would understand it.
    pub plain_path: String,
}

/// Returns the size of the URL and of the headers, with their separators.
pub fn size(head: &Parts) -> usize {
    let url = head.uri.path_and_query().map_or(0, |path| path.as_str().len());
    url + head
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + ": \r\n".len())
        .sum::<usize>()
}

/// Returns what the request is for, or why it is ambiguous.
pub fn target(head: &Parts) -> Result<RequestTarget, &'static str> {
    if head.method == Method::CONNECT || !head.uri.path().starts_with('/') {
        return Err("the request has no path");
    }
    let encodings: Vec<_> = head.headers.get_all(header::TRANSFER_ENCODING).iter().collect();
    if encodings.len() > 1 || encodings.iter().any(|name| !name.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Err("the transfer encoding is not supported");
    }
    let fields: Vec<&[u8]> = head.headers.get_all(header::HOST).iter().map(HeaderValue::as_bytes).collect();
    let authority = match (head.uri.authority().map(|host| host.as_str().as_bytes()), &fields[..]) {
        (Some(host), &[]) | (None, &[host]) => host,
        (Some(host), &[field]) if host.eq_ignore_ascii_case(field) => host,
        _ => return Err("the request needs exactly one host"),
    };
    let host = String::from_utf8_lossy(authority).to_ascii_lowercase();
    let (domain, port) = host.split_once(':').unwrap_or((&host, ""));
    let domain = domain.strip_suffix('.').unwrap_or(domain);
    if !is_domain(domain) || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("the host is no domain");
    }
    Ok(RequestTarget {
        authority: HeaderValue::from_bytes(authority).map_err(|_| "the host is no domain")?,
        domain: domain.into(),
        plain_path: plain_path(head.uri.path()).ok_or("the path is ambiguous")?,
    })
}

/// Decodes a path, and removes parameters and empty segments. Returns `None` for the segments `.` and `..`.
fn plain_path(path: &str) -> Option<String> {
    // Servers disagree about whether an escaped separator ends a parameter.
    let hides_separator =
        |(_, rest): (&str, &str)| percent_decode_str(rest).any(|byte| b"/\\".contains(&byte));
    if path.split('/').filter_map(|segment| segment.split_once(';')).any(hides_separator) {
        return None;
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut plain = String::new();
    for segment in decoded.split(['/', '\\']) {
        let segment = segment.split(';').next().unwrap_or_default();
        if matches!(segment, "." | "..") || segment.contains('\0') {
            return None;
        }
        if !plain.ends_with('/') {
            plain.push('/');
        }
        plain.push_str(segment);
    }
    Some(plain)
}

/// Returns the path without a prefix, or `None` if the rest is ambiguous.
pub fn strip(path: &str, prefix: &str) -> Option<String> {
    // Strip only whole path segments. Stripping `/api` from `/apiadmin` would reach `/admin` without the protection of
    // the route `/api/admin`.
    let is_segment = |rest: &&str| prefix.ends_with('/') || rest.is_empty() || rest.starts_with('/');
    let rest = format!("/{}", path.strip_prefix(prefix).filter(is_segment)?.trim_start_matches('/'));
    plain_path(&rest).map(|_| rest)
}

/// The sender of a request, behind any trusted proxies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestOrigin {
    pub address: IpAddr,
    pub is_https: bool,
    /// `true` if the connection comes from a trusted proxy.
    pub is_proxied: bool,
}

pub fn origin(
    headers: &HeaderMap,
    peer: IpAddr,
    is_tls: bool,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> RequestOrigin {
    let mut origin = RequestOrigin { address: peer, is_https: is_tls, is_proxied: is_trusted(peer) };
    if origin.is_proxied {
        // Each proxy appends its client, so the entries before the last untrusted address can be forged.
        for entry in items(headers, &FORWARDED_FOR).rev() {
            if !is_trusted(origin.address) {
                break;
            }
            // An unknown client must not get the address of the proxy, which routes may allow.
            let text = String::from_utf8_lossy(entry);
            let address =
                text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
            origin.address = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_canonical();
        }
        origin.is_https =
            items(headers, &FORWARDED_PROTO).next_back().map_or(is_tls, |scheme| scheme == b"https");
    }
    origin
}

/// Returns the items of a header that contains a list.
fn items(headers: &HeaderMap, name: impl AsHeaderName) -> impl DoubleEndedIterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Other upgrades are ignored: after `h2c`, a client could send requests that no route checks.
pub fn is_websocket(headers: &HeaderMap) -> bool {
    items(headers, header::UPGRADE).any(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
}

pub fn remove_connection_headers(headers: &mut HeaderMap) {
    let present = headers.keys().filter(|name| CONNECTION_HEADERS.contains(&name.as_str())).cloned();
    let named = items(headers, header::CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok());
    let removed = Vec::from_iter(present.chain(named));
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    for name in removed {
        headers.remove(name);
    }
}

/// Converts the headers of a client to the headers for a task.
pub fn forward_headers(headers: &mut HeaderMap, target: &RequestTarget, origin: RequestOrigin) {
    remove_connection_headers(headers);
    // Many servers treat `_` and `.` like `-`, and CGI programs use the header `Proxy` for their own requests.
    let is_forged = |name: &&HeaderName| {
        let is_unusual = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let mut plain = Cow::from(name.as_str());
        if plain.contains(is_unusual) {
            plain = plain.replace(is_unusual, "-").into();
        }
        let is_of_proxy = plain.starts_with("x-forwarded-") || PROXY_HEADERS.contains(&&*plain);
        (is_of_proxy && (!origin.is_proxied || plain != name.as_str()))
            || matches!(&*plain, "proxy" | "trailer" | "expect")
    };
    for name in headers.keys().filter(is_forged).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    // HTTP/2 sends each cookie as a separate header.
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Some(Ok(joined)) = (cookies.len() > 1).then(|| HeaderValue::from_bytes(&cookies.join(&b"; "[..])))
    {
        headers.insert(header::COOKIE, joined);
    }
    let address = HeaderValue::try_from(origin.address.to_string()).expect("an address is a valid header");
    headers.insert(&FORWARDED_FOR, address.clone());
    headers.insert(&REAL_IP, address);
    headers
        .insert(&FORWARDED_PROTO, HeaderValue::from_static(if origin.is_https { "https" } else { "http" }));
    headers.entry(&FORWARDED_HOST).or_insert_with(|| target.authority.clone());
    headers.insert(header::HOST, target.authority.clone());
}

/// Replaces a header. An empty value removes it.
pub fn set(headers: &mut HeaderMap, name: &str, value: &str) {
    match (name.parse::<HeaderName>(), value.parse::<HeaderValue>()) {
        (Ok(name), Ok(value)) if !value.is_empty() => drop(headers.insert(name, value)),
        _ => drop(headers.remove(name)),
    }
}

pub fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers
        .get_all(header::COOKIE)
        .into_iter()
        .flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| std::str::from_utf8(cookie).ok())
        .find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns the user and the password of basic authentication.
pub fn credentials(headers: &HeaderMap) -> Option<(String, Zeroizing<Vec<u8>>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded =
        Zeroizing::new(BASE64.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?);
    let (user, rest) = decoded.split_at(decoded.iter().position(|byte| *byte == b':')?);
    Some((String::from_utf8(user.to_vec()).ok()?, Zeroizing::new(rest[1..].to_vec())))
}

/// Reads a URL and the lines of headers, for tests and the fuzz program.
fn parse_head(text: &str) -> Option<Parts> {
    let mut lines = text.lines();
    let start = hyper::Request::builder().uri(lines.next()?);
    let request = lines
        .filter_map(|line| line.split_once(": "))
        .take(100)
        .fold(start, |request, (name, value)| request.header(name, value));
    Some(request.body(()).ok()?.into_parts().0)
}

/// Entry point for the fuzz program.
pub fn fuzz(bytes: &[u8]) {
    let Some(mut head) = parse_head(&String::from_utf8_lossy(bytes)) else { return };
    let Ok(target) = target(&head) else { return };
    assert!(target.plain_path.starts_with('/') && !target.plain_path.contains("/../"));
    let _ = (credentials(&head.headers), cookie(&head.headers, "a"), strip(head.uri.path(), "/a"));
    let peer = IpAddr::from([10, 0, 0, 1]);
    origin(&head.headers, peer, false, |address| address.is_ipv4());
    let direct = origin(&head.headers, peer, false, |_| false);
    forward_headers(&mut head.headers, &target, direct);
    assert!(head.headers.get_all("x-forwarded-for").iter().eq(["10.0.0.1"]));
    assert!(CONNECTION_HEADERS.iter().all(|name| !head.headers.contains_key(*name)));
}

pub fn fuzz_seeds() -> Vec<Vec<u8>> {
    vec![
        "/a/%2e;b//c?d\nHost: a.example:80\nConnection: te, cookie\nX-Forwarded-For: 192.0.2.7, 10.0.0.2".into(),
        "https://a.example/a/b\nAuthorization: Basic YTpi\nCookie: a=b\nCookie: c=d\nTransfer-Encoding: chunked".into(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_requests_are_rejected() {
        #[rustfmt::skip]
        let cases = [ // URL and headers, domain and plain path
            ("/a/b/?c=/../\nHost: A.example.:8080",       Some("a.example/a/b/")),
            ("https://a.example/\nHost: a.example",       Some("a.example/")),
            ("//%61dmin;v=1/x%5Cy%2Fz\nHost: a",          Some("a/admin/x/y/z")),
            ("/;%2Fx/admin\nHost: a",                     None),
            ("/api;%5cx/admin\nHost: a",                  None),
            ("/.well-known/...\nHost: a",                 Some("a/.well-known/...")),
            ("/",                                         None),
            ("*\nHost: a",                                None),
            ("/\nHost: a\nHost: a",                       None),
            ("https://a/\nHost: b",                       None),
            ("/\nHost: a@b",                              None),
            ("/\nHost: a:80/b",                           None),
            ("/\nHost: *.example",                        None),
            ("/a/../b\nHost: a",                          None),
            ("/a/%2e%2E%2fb\nHost: a",                    None),
            ("/a/..;/b\nHost: a",                         None),
            ("/a%00\nHost: a",                            None),
            ("/\nHost: a\nTransfer-Encoding: x, chunked", None),
        ];
        for (text, expected) in cases {
            let found = target(&parse_head(text).unwrap()).map(|found| found.domain + &found.plain_path);
            assert_eq!(found.ok().as_deref(), expected, "{text}");
        }
        assert_eq!((strip("/api//x", "/api").as_deref(), strip("/apiadmin", "/api")), (Some("/x"), None));
        fuzz_seeds().iter().for_each(|seed| fuzz(seed));
    }

    #[test]
    fn no_spelling_of_a_proxy_header_reaches_the_task() {
        let forged =
            ["X.Forwarded.For", "X_Forwarded_Host", "x~real~ip", "True-Client-IP", "CF-Connecting-IP"];
        let lines = forged.map(|name| format!("\n{name}: forged")).concat();
        let mut head = parse_head(&format!("/\nHost: a\nX.Other: kept{lines}")).unwrap();
        let (target, origin) =
            (target(&head).unwrap(), origin(&head.headers, [10, 0, 0, 1].into(), false, |_| false));
        forward_headers(&mut head.headers, &target, origin);
        assert!(head.headers.values().all(|value| value != "forged"), "{:?}", head.headers);
        assert_eq!(head.headers["x.other"], "kept");
    }

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        #[rustfmt::skip]
        let cases = [ // peer, X-Forwarded-For, client, whether X-Forwarded-Proto counts
            ("192.0.2.1", "10.0.0.2",                     "192.0.2.1", false),
            ("10.0.0.1",  "192.0.2.7",                    "192.0.2.7", true),
            ("10.0.0.1",  "10.0.0.3, 192.0.2.7,10.0.0.2", "192.0.2.7", true),
            ("10.0.0.1",  "192.0.2.7, unknown",           "0.0.0.0",   true),
            ("10.0.0.1",  "192.0.2.7:4000",               "192.0.2.7", true),
        ];
        for (peer, chain, client, is_https) in cases {
            let head = parse_head(&format!("/\nX-Forwarded-For: {chain}\nX-Forwarded-Proto: https")).unwrap();
            let found = origin(&head.headers, peer.parse().unwrap(), false, |address| {
                address.to_string().starts_with("10.")
            });
            assert_eq!((found.address.to_string().as_str(), found.is_https), (client, is_https), "{chain}");
        }
    }
}
