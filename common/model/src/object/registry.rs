//! The cluster's credentials for image registries (`swarm registry login`), and the registry of an image.

use serde::{Deserialize, Serialize};

use super::sensitive::Sensitive;
use crate::time::Timestamp;

/// Registry of images whose name contains no registry.
pub const DOCKER_HUB: &str = "docker.io";

/// Credentials for one registry. All services whose image is in this registry use them, in preference to their own
/// credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub username: String,
    /// User name and password, encoded like the header `X-Registry-Auth`.
    pub auth: Sensitive,
    /// Time of the login. It increases with each login for the same registry, and thereby identifies the credentials.
    pub updated_at: Timestamp,
}

/// Returns the host of the registry from which an image is pulled.
pub fn registry_of(image: &str) -> &str {
    split_registry(image).0
}

/// Returns the name of an image without its tag.
pub fn without_tag(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    }
}

/// Splits the name of an image into the host of its registry and the rest. Tags and digests remain in the rest.
pub fn split_registry(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io", path)) => (DOCKER_HUB, path),
        Some((host, path))
            if host.contains(['.', ':']) || host == "localhost" || host != host.to_lowercase() =>
        {
            (host, path)
        }
        _ => (DOCKER_HUB, name),
    }
}

/// Returns the host of a registry that a user has named, for example by its URL. An empty text means Docker Hub.
/// Returns `None` if the text is not a valid host.
pub fn parse_registry(text: &str) -> Option<&str> {
    let address = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or(text);
    let host = address.split('/').next().unwrap_or_default();
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    match host {
        "" if !text.is_empty() => None,
        "" | "index.docker.io" | "registry-1.docker.io" => Some(DOCKER_HUB),
        host => Some(host).filter(|host| host.bytes().all(is_valid)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_of_an_image() {
        let digest = format!("reg.example.com/a/b@sha256:{}", "a".repeat(64));
        #[rustfmt::skip]
        let cases = [
            ("nginx", "docker.io"), ("nginx:1.27", "docker.io"), ("team/app", "docker.io"),
            ("docker.io/library/nginx", "docker.io"), ("index.docker.io/team/app", "docker.io"),
            ("localhost/x", "localhost"), ("localhost:5000/x", "localhost:5000"), ("[::1]:5000/x", "[::1]:5000"),
            (digest.as_str(), "reg.example.com"), ("Registry/x:1", "Registry"), ("", "docker.io"),
        ];
        for (image, registry) in cases {
            assert_eq!(registry_of(image), registry, "{image}");
        }
    }

    #[test]
    fn registry_that_a_user_names() {
        #[rustfmt::skip]
        let cases = [
            ("", Some("docker.io")), ("docker.io", Some("docker.io")), ("https://index.docker.io/v1/", Some("docker.io")),
            ("registry-1.docker.io", Some("docker.io")), ("localhost:5000", Some("localhost:5000")),
            ("https://reg.example.com/v2/", Some("reg.example.com")), ("reg.example.com/team", Some("reg.example.com")),
            ("https://", None), ("/x", None), ("a b", None), ("user@host", None), ("ä", None),
        ];
        for (text, registry) in cases {
            assert_eq!(parse_registry(text), registry, "{text}");
        }
    }
}
