//! Parses the target of an untrusted request: API version, path and query. Pure.
//!
//! The path is decoded before it is compared with endpoints. Ambiguous paths, such as `/x/../swarm`, are rejected.
//! Otherwise, a request for an endpoint of the cluster could be forwarded to the Docker Engine, which might interpret
//! the path differently.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use hyper::Uri;
use model::engine_api::{API_VERSION_ACCEPTED_MAX, API_VERSION_MIN};
use model::object::Version;
use percent_encoding::percent_decode_str;

use crate::http::error::ApiError;

/// Maximum number of segments in the path of an API request, including requests that are forwarded to the Docker
/// Engine.
const API_PATH_SEGMENTS_MAX: usize = 64;

/// Version of the API, such as `1.41`. The parts are numbers, so that 1.9 is lower than 1.10.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    major: u16,
    minor: u16,
}

impl ApiVersion {
    /// Parses a constant that contains a valid version. Panics if it does not.
    pub(crate) fn from_constant(text: &str) -> Self {
        text.parse().expect("the constant is a valid version")
    }
}

/// Error for a text that is not an API version. It contains no reason, because no caller needs one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidApiVersion;

impl FromStr for ApiVersion {
    type Err = InvalidApiVersion;

    fn from_str(text: &str) -> Result<Self, InvalidApiVersion> {
        let number = |part: &str| {
            let digits = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            if digits { part.parse().map_err(|_| InvalidApiVersion) } else { Err(InvalidApiVersion) }
        };
        let (major, minor) = text.split_once('.').ok_or(InvalidApiVersion)?;
        Ok(Self { major: number(major)?, minor: number(minor)? })
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// Target of a request: API version, path and query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestTarget {
    /// API version at the start of the path, or `None` if the path contains no version.
    pub version: Option<ApiVersion>,
    /// Decoded segments of the path, without the version. There is at least one, and none is empty, `.` or `..`.
    pub segments: Vec<String>,
    pub query: Query,
    /// Path and query without the version, encoded as in the request.
    pub raw: String,
}

impl RequestTarget {
    pub fn parse(uri: &Uri) -> Result<Self, ApiError> {
        let (version, path) = split_version(uri.path())?;
        let decoded = decode(path).ok_or_else(|| ApiError::invalid("invalid UTF-8 in path"))?;
        let inner = decoded.strip_prefix('/').unwrap_or(&decoded);
        let segments: Vec<String> = inner.split('/').map(Into::into).collect();
        let strange = |segment: &String| matches!(segment.as_str(), "" | "." | "..");
        // Reject a path whose version is percent-encoded, such as `/%761.41/nodes`. The Docker Engine would decode the
        // version and remove it, and would then handle another path than the one that is checked here.
        let is_version = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
        let has_hidden_version = version.is_none() && segments[0].strip_prefix('v').is_some_and(is_version);
        if segments.len() > API_PATH_SEGMENTS_MAX || segments.iter().any(strange) || has_hidden_version {
            return Err(ApiError::page_not_found());
        }
        let query = uri.query().unwrap_or_default();
        let raw = if query.is_empty() { path.into() } else { format!("{path}?{query}") };
        Ok(Self { version, segments, query: Query::parse(query)?, raw })
    }
}

/// Splits `/v1.41/nodes` into the version 1.41 and the path `/nodes`. The first segment is a version only if it starts
/// with `v` and a digit.
fn split_version(path: &str) -> Result<(Option<ApiVersion>, &str), ApiError> {
    let Some((text, rest)) = path.strip_prefix("/v").and_then(|rest| {
        let slash = rest.find('/')?;
        Some(rest.split_at(slash))
    }) else {
        return Ok((None, path));
    };
    if !text.starts_with(|first: char| first.is_ascii_digit()) {
        return Ok((None, path));
    }
    // Docker also returns 404 for a malformed version, regardless of the rest of the path.
    let version: ApiVersion = text.parse().map_err(|_| ApiError::page_not_found())?;
    if version < ApiVersion::from_constant(API_VERSION_MIN) {
        return Err(ApiError::invalid(format!(
            "client version {version} is too old. Minimum supported API version is {API_VERSION_MIN}, please upgrade your client to a newer version"
        )));
    }
    if version > ApiVersion::from_constant(API_VERSION_ACCEPTED_MAX) {
        return Err(ApiError::invalid(format!(
            "client version {version} is too new. Maximum supported API version is {API_VERSION_ACCEPTED_MAX}"
        )));
    }
    Ok((Some(version), rest))
}

/// Decoded query parameters as pairs of name and value, in the order of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    pub fn parse(text: &str) -> Result<Self, ApiError> {
        // In a query, `+` stands for a space.
        let decoded = |text: &str| {
            decode(&text.replace('+', " ")).ok_or_else(|| ApiError::invalid("invalid UTF-8 in query"))
        };
        text.split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| {
                let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
                Ok((decoded(name)?, decoded(value)?))
            })
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Returns the first value of a parameter. As in Docker, a missing parameter has an empty value.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns the value of a parameter that is a number, or `None` if it is missing or empty.
    pub fn number(&self, name: &str) -> Result<Option<usize>, ApiError> {
        match self.get(name) {
            "" => Ok(None),
            text => match text.parse() {
                Ok(number) => Ok(Some(number)),
                Err(_) => Err(ApiError::invalid(format!("invalid {name} '{}'", shortened(text)))),
            },
        }
    }

    /// Returns all values of a parameter that can occur several times.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a boolean parameter. As in Docker, every value is true, except for an empty or missing
    /// value, `0`, `no`, `false` and `none`.
    pub fn flag(&self, name: &str) -> bool {
        let value = self.get(name).trim().to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Returns the value of a boolean parameter, or an error if Go's `strconv.ParseBool` would reject it. Docker parses
    /// only a few parameters in this way. An empty or missing value is false.
    pub fn strict_flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.get(name) {
            "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            other => Err(ApiError::invalid(format!(
                "invalid value for {name}: expected true or false, not {:?}",
                shortened(other)
            ))),
        }
    }
}

/// Parses the object version that a client sends with a change: the version that the client has read before. `what`
/// names the kind of object in the error message.
pub fn parse_object_version(what: &str, text: &str) -> Result<Version, ApiError> {
    text.parse()
        .map(Version)
        .map_err(|error| ApiError::invalid(format!("invalid {what} version '{}': {error}", shortened(text))))
}

/// Returns at most the first 128 characters of a client's text, so that an error message can safely repeat it.
pub fn shortened(text: &str) -> String {
    text.chars().take(128).collect()
}

/// Decodes a percent-encoded text. Returns `None` if the result is not valid UTF-8. A `%` without two hexadecimal
/// digits is kept.
fn decode(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parse(target: &str) -> Result<RequestTarget, ApiError> {
        RequestTarget::parse(&target.parse().expect("valid target"))
    }

    #[test]
    fn api_version_is_removed_from_the_path_and_checked() {
        let too_old = "client version 1.10 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version";
        let too_new = "client version 1.57 is too new. Maximum supported API version is 1.56";
        #[rustfmt::skip]
        let cases = [ // target, version and first segment, or the error
            ("/nodes",               Ok((None, "nodes"))),
            ("/v1.24/nodes",         Ok((Some("1.24"), "nodes"))),
            ("/v1.56/nodes?a=b",     Ok((Some("1.56"), "nodes"))),
            ("/volumes/x",           Ok((None, "volumes"))),
            ("/v1.10/nodes",         Err(too_old)),
            ("/v1.9/nodes",          Err("client version 1.9 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version")),
            ("/v1.57/nodes",         Err(too_new)),
            ("/v1.99999/nodes",      Err("page not found")),
            ("/v1/nodes",            Err("page not found")),
            ("/v1.41.0/nodes",       Err("page not found")),
            ("/v1.x/nodes",          Err("page not found")),
        ];
        for (target, expected) in cases {
            let found = parse(target);
            let found = found.as_ref().map_or_else(
                |error| Err(error.message.as_str()),
                |target| Ok((target.version.map(|version| version.to_string()), target.segments[0].as_str())),
            );
            assert_eq!(found, expected.map(|(version, first)| (version.map(Into::into), first)), "{target}");
        }
    }

    #[test]
    fn ambiguous_paths_are_rejected() {
        for target in [
            "/",
            "//swarm",
            "/x/../swarm",
            "/x/%2e%2e/swarm",
            "/x%2F..%2Fswarm",
            "/./swarm",
            "/swarm/",
            "/v1.41//swarm",
        ] {
            assert_eq!(parse(target), Err(ApiError::page_not_found()), "{target}");
        }
        assert_eq!(parse("/%73warm").expect("valid path").segments, ["swarm"]);
        assert_eq!(parse("/nodes/a%2Fb").expect("valid path").segments, ["nodes", "a", "b"]);
        assert!(parse("/nodes/%ff").is_err());
    }

    #[test]
    fn raw_target_keeps_its_encoding() {
        let target = parse("/v1.41/images/a%2Fb/json?t=x%20y&z").expect("valid target");
        assert_eq!(target.raw, "/images/a%2Fb/json?t=x%20y&z");
    }

    #[test]
    fn boolean_parameters_follow_docker() {
        let query = Query::parse("a=1&b=true&c=0&d=None&e&f=x&g=+no+").expect("valid query");
        let flags: Vec<bool> = ["a", "b", "c", "d", "e", "f", "g", "h"].map(|name| query.flag(name)).into();
        assert_eq!(flags, [true, true, false, false, false, true, false, false]);
        assert_eq!(query.strict_flag("b"), Ok(true));
        assert_eq!(query.strict_flag("h"), Ok(false));
        assert!(query.strict_flag("f").is_err());
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "\\PC{0,60}") {
            let _ = Query::parse(&text);
            let _ = split_version(&text);
            let _ = text.parse::<ApiVersion>();
        }

        #[test]
        fn encoded_values_are_decoded(value in "\\PC{0,30}") {
            let encoded: String = value.bytes().map(|byte| format!("%{byte:02X}")).collect();
            let query = Query::parse(&format!("k={encoded}")).expect("valid query");
            prop_assert_eq!(query.get("k"), value);
        }
    }

    #[test]
    fn object_version_must_be_a_number() {
        assert_eq!(parse_object_version("node", "42"), Ok(Version(42)));
        for text in ["", "x", "-1", "1.5", "99999999999999999999"] {
            let message = parse_object_version("node", text).expect_err(text).message;
            assert!(message.starts_with(&format!("invalid node version '{text}': ")), "{message}");
        }
    }
}
