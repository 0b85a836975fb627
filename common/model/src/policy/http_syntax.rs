//! The syntax of domains, paths, headers and other values in the labels of routes, including those for Traefik.

use std::net::IpAddr;
use std::time::Duration;

use http::header::{HeaderName, HeaderValue};

use crate::object::Cidr;

/// Maximum number of domains, addresses, headers or users in one label.
pub const LIST_ITEMS_MAX: usize = 100;
/// Headers that describe a connection or the length of a message, and that labels therefore cannot set.
const RESERVED_HEADERS: [&str; 7] =
    ["connection", "content-length", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"];
/// Highest accepted cost of a bcrypt hash. A check with this cost takes about a quarter of a second.
const BCRYPT_COST_MAX: u8 = 12;

fn list<'a, T>(items: impl Iterator<Item = &'a str>, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    let items = items.map(str::trim).filter(|item| !item.is_empty()).take(LIST_ITEMS_MAX + 1);
    items.map(parse).collect::<Option<Vec<T>>>().filter(|items| (1..=LIST_ITEMS_MAX).contains(&items.len()))
}

pub fn parse_hosts(value: &str) -> Option<Vec<String>> {
    list(value.split(','), |host| is_host_pattern(host).then(|| host.into()))
}

/// Returns `true` for a domain, and for `*.` with a domain, which matches one further name.
pub fn is_host_pattern(text: &str) -> bool {
    is_domain(text.strip_prefix("*.").unwrap_or(text))
}

pub fn is_domain(text: &str) -> bool {
    let is_letter = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    text.len() <= 253
        && text.split('.').all(|name| (1..=63).contains(&name.len()) && name.bytes().all(is_letter))
}

/// Returns the pattern with a wildcard that matches a domain.
pub fn wildcard_of(domain: &str) -> Option<String> {
    domain.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

/// Returns `true` for a path that needs no escaping and has only one spelling.
pub fn is_route_path(path: &str) -> bool {
    path.starts_with('/')
        && path.len() <= 1024
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.~@:+=".contains(&byte))
        && !path.contains("//")
        && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Returns the names in `secret:NAME,NAME`.
pub fn parse_secrets(value: &str) -> Option<Vec<String>> {
    list(value.strip_prefix("secret:")?.split(','), |name| Some(name.into())).filter(|names| names.len() <= 3)
}

pub fn parse_ranges(value: &str) -> Option<Vec<Cidr>> {
    list(value.split(','), |range| match range.parse::<IpAddr>() {
        Ok(address) => Cidr::around(address, if address.is_ipv4() { 32 } else { 128 }),
        Err(_) => range.parse().ok(),
    })
}

pub fn parse_size(value: &str) -> Option<u64> {
    crate::size::parse(value).ok().map(i64::unsigned_abs)
}

pub fn parse_duration(value: &str) -> Option<Duration> {
    crate::time::parse_duration(value).filter(|time| !time.is_zero() && time.as_secs() <= 24 * 3600)
}

/// Parses `Name: value`, separated by `|` or line breaks.
pub fn parse_headers(value: &str) -> Option<Vec<(String, String)>> {
    list(value.split(['|', '\n']), |line| {
        line.split_once(':').and_then(|(name, value)| parse_header(name, value))
    })
}

pub fn parse_header(name: &str, value: &str) -> Option<(String, String)> {
    let name = name.parse::<HeaderName>().ok()?;
    let value = value.trim();
    let is_valid = !RESERVED_HEADERS.contains(&name.as_str()) && value.parse::<HeaderValue>().is_ok();
    is_valid.then(|| (name.to_string(), value.into()))
}

/// Parses the lines of `htpasswd`, and returns the users with their hashes, which are bcrypt or Apache's MD5.
pub fn parse_users(value: &str) -> Option<Vec<(String, String)>> {
    let is_encoded = |text: &str, bytes: usize| {
        text.len() == bytes && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
    };
    list(value.split([',', '\n']).filter(|line| !line.starts_with('#')), |line| {
        let (user, hash) = line.split_once(':')?;
        let is_valid = match hash.split('$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", cost, rest] => {
                cost.len() == 2 && (4..=BCRYPT_COST_MAX).contains(&cost.parse().ok()?) && is_encoded(rest, 53)
            }
            ["", "apr1", salt, rest] => salt.len() <= 8 && is_encoded(rest, 22),
            _ => false,
        };
        is_valid.then(|| (user.into(), hash.into()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::check::check_labels;
    use crate::policy::http::HTTP_PREFIX;
    use crate::policy::table::LabelledObject;

    #[test]
    fn values_are_checked() {
        #[rustfmt::skip]
        let cases: [(&str, &[&str], &[&str]); 10] = [ // label, valid values, invalid values
            ("host.8080",        &["a.example, *.b.example", "localhost"],     &["", "A.example", "a..example", "a.example:80", "a.*.example", "*"]),
            ("path",             &["/", "/api/v1/"],                           &["api", "/a//b", "/a/../b", "/a%2f", "/a b"]),
            ("port",             &["8080"],                                    &["0", "http"]),
            ("port.80",          &[],                                          &["8080"]),
            ("tls",              &["auto", "off", "secret:a", "secret:a,b"],   &["true", "secret:"]),
            ("allow",            &["10.0.0.0/8, ::1"],                         &["", "10.0.0.1/8", "office"]),
            ("max-body",         &["0", "10M", "1.5GiB"],                      &["m", "-1", "99999999999999g"]),
            ("timeout",          &["90s"],                                     &["0s", "90", "2days"]),
            ("response-headers", &["A: b | Server:", "A: b\nC: d\n"],          &["A", "A b: c", "Content-Length: 1", "A: b\rC: d"]),
            ("hots",             &[],                                          &["a.example"]),
        ];
        for (label, valid, invalid) in cases {
            for value in valid.iter().chain(invalid) {
                let result = check_labels(
                    LabelledObject::Service,
                    &[(format!("{HTTP_PREFIX}{label}"), value.to_string())].into(),
                );
                assert_eq!(result.is_ok(), valid.contains(value), "{label}={value}: {result:?}");
            }
        }
        assert_eq!(parse_size("10m"), Some(10 << 20));
    }

    #[test]
    fn only_salted_and_affordable_hashes_are_accepted() {
        let line = |kind: &str| format!("# users\nalice:{kind}{}\n\n", "a".repeat(53));
        assert_eq!(parse_users(&line("$2y$05$")).unwrap()[0].0, "alice");
        let apr1 = |salt: &str| parse_users(&format!("alice:$apr1${salt}${}", "a".repeat(22))).is_some();
        assert_eq!(["saltsalt", "saltsalts", "a$b"].map(apr1), [true, false, false]);
        for kind in ["{SHA}", "$2y$31$", "$2y$5$", "$apr1$05$", ""] {
            assert_eq!(parse_users(&line(kind)), None, "{kind}");
        }
    }
}
