//! Decides which requests the dashboard accepts. Any program on this machine and any website in the browser can send
//! requests to the port.

use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderName};

/// Where a request comes from, according to the browser. Other programs can send any values, but do not know the token.
#[derive(Clone, Copy, Debug)]
pub struct RequestOrigin<'a> {
    pub host: &'a str,
    /// Address of the page that has sent the request. Browsers always include this address in requests that can change
    /// something.
    pub origin: Option<&'a str>,
    /// Relation between the page that has sent the request and the dashboard: `same-origin`, `same-site`, `cross-site`,
    /// or `none` if the user has entered the address.
    pub site: Option<&'a str>,
    /// `document` if the browser opens the address in a window, and not in a frame or as part of a page.
    pub destination: Option<&'a str>,
    pub is_read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request contains a host name that does not belong to this machine. For example, another website has changed
    /// its DNS entry to the address of this machine (DNS rebinding).
    Host,
    /// Another website has sent the request.
    Origin,
    /// The path does not start with the token.
    Token,
}

impl<'a> RequestOrigin<'a> {
    pub fn of(method: &Method, headers: &'a HeaderMap) -> Self {
        let text = |name: HeaderName| {
            // A header that is not valid text becomes `invalid`, so that it does not count as missing.
            headers.get(name).map(|value| value.to_str().unwrap_or("invalid"))
        };
        Self {
            host: text(header::HOST).unwrap_or_default(),
            origin: text(header::ORIGIN),
            site: text(HeaderName::from_static("sec-fetch-site")),
            destination: text(HeaderName::from_static("sec-fetch-dest")),
            is_read: method == Method::GET,
        }
    }

    /// Checks that no other website has sent the request. Links from other websites to the dashboard are allowed.
    pub fn check(&self) -> Result<(), Refusal> {
        // Ignores the port, because it differs from the port of this program if users forward the port with SSH.
        let name = self.host.rsplit_once(':').map_or(self.host, |(name, _)| name);
        if !["127.0.0.1", "localhost"].contains(&name) {
            return Err(Refusal::Host);
        }
        let is_own_page = match self.origin {
            Some(origin) => origin.strip_prefix("http://") == Some(self.host),
            None => self.is_read,
        };
        // Accepts requests from another website only if the browser opens the dashboard as a page, because users can
        // follow a link to the dashboard, for example in a web terminal.
        let is_own_site = matches!(self.site, None | Some("same-origin" | "none"))
            || (self.is_read && self.destination == Some("document"));
        if is_own_page && is_own_site { Ok(()) } else { Err(Refusal::Origin) }
    }
}

/// Returns the path after the token, without a slash at the start.
pub fn path_after_token<'a>(path: &'a str, token: &str) -> Result<&'a str, Refusal> {
    let (given, rest) = path.strip_prefix('/').and_then(|path| path.split_once('/')).unwrap_or_default();
    if is_equal(given.as_bytes(), token.as_bytes()) { Ok(rest) } else { Err(Refusal::Token) }
}

/// Compares two texts. The duration does not depend on the position of the first difference, so that attackers cannot
/// guess the token byte by byte.
fn is_equal(given: &[u8], expected: &[u8]) -> bool {
    let differences = given.iter().zip(expected).fold(0, |differences, (a, b)| differences | (a ^ b));
    given.len() == expected.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_websites_are_refused() {
        let own = Some("http://127.0.0.1:80");
        let (read, write) = (true, false);
        #[rustfmt::skip]
        let cases = [ // host, origin, relation, destination, read or write, result
            ("127.0.0.1:80", None,                        None,                None,             read,  Ok(())),
            ("127.0.0.1:80", None,                        Some("none"),        Some("document"), read,  Ok(())),
            ("127.0.0.1:80", own,                         Some("same-origin"), Some("empty"),    write, Ok(())),
            ("localhost:99", Some("http://localhost:99"), None,                None,             read,  Ok(())),
            ("localhost",    None,                        None,                None,             read,  Ok(())),
            ("evil.com:80",  None,                        None,                None,             read,  Err(Refusal::Host)),
            ("",             None,                        None,                None,             read,  Err(Refusal::Host)),
            ("127.0.0.1.evil.com", None,                  None,                None,             read,  Err(Refusal::Host)),
            ("127.0.0.1:80", Some("http://evil.com"),     None,                None,             read,  Err(Refusal::Origin)),
            ("127.0.0.1:80", Some("http://127.0.0.1:81"), Some("same-site"),   Some("empty"),    write, Err(Refusal::Origin)),
            ("127.0.0.1:80", Some("null"),                None,                None,             write, Err(Refusal::Origin)),
            ("127.0.0.1:80", None,                        None,                None,             write, Err(Refusal::Origin)),
            // First, a link on another website. Then, the same address as a script, a frame or an image of another
            // website.
            ("127.0.0.1:80", None,                        Some("cross-site"),  Some("document"), read,  Ok(())),
            ("127.0.0.1:80", None,                        Some("cross-site"),  Some("script"),   read,  Err(Refusal::Origin)),
            ("127.0.0.1:80", None,                        Some("cross-site"),  Some("iframe"),   read,  Err(Refusal::Origin)),
            ("127.0.0.1:80", None,                        Some("same-site"),   Some("image"),    read,  Err(Refusal::Origin)),
            ("127.0.0.1:80", own,                         Some("cross-site"),  Some("document"), write, Err(Refusal::Origin)),
        ];
        for (host, origin, site, destination, is_read, expected) in cases {
            let request = RequestOrigin { host, origin, site, destination, is_read };
            assert_eq!(request.check(), expected, "{request:?}");
        }
    }

    #[test]
    fn the_path_must_start_with_the_token() {
        #[rustfmt::skip]
        let cases = [
            ("/5ec3e7/",          Ok("")),
            ("/5ec3e7/live/node", Ok("live/node")),
            ("/",                 Err(Refusal::Token)),
            ("/5ec3e7",           Err(Refusal::Token)),
            ("/5ec3e8/",          Err(Refusal::Token)),
            ("/5ec3e70/",         Err(Refusal::Token)),
            ("/5ec3e/",           Err(Refusal::Token)),
            ("//5ec3e7/",         Err(Refusal::Token)),
        ];
        for (path, expected) in cases {
            assert_eq!(path_after_token(path, "5ec3e7"), expected, "{path}");
        }
    }
}
