//! Loads the user's credentials for an image registry, from Docker's configuration file or from a credential helper.
//!
//! The credentials are kept in memory only as long as the request needs them, and never appear in error messages.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::command::edit::text;
use crate::parse::image;
use crate::parse::members::member_or_null;
use std::time::Duration;

/// Maximum time that a Docker credential helper can take to return registry credentials.
const CREDENTIAL_HELPER_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum size of the user's file with registry credentials, and of the output of a credential helper.
const CREDENTIALS_BYTES_MAX: usize = 4 << 20;

/// Name of Docker Hub in Docker's configuration file.
const DOCKER_REGISTRY: &str = "https://index.docker.io/v1/";

/// Returns the value of the header `X-Registry-Auth` for an image. If there are no credentials, the value is an encoded
/// empty JSON object.
pub async fn for_image(image: &str) -> anyhow::Result<String> {
    let registry = match image::parse(image).map(|image| image.registry().to_owned()).as_deref() {
        None | Some("docker.io") => DOCKER_REGISTRY.to_owned(),
        Some(host) => host.to_owned(),
    };
    let file = match config_file() {
        Some(path) => read(&path)?,
        None => Value::Null,
    };
    let found = match helper_of(&file, &registry)? {
        Some(helper) => ask_helper(&helper, &registry).await?,
        None => from_file(&file, &registry),
    };
    Ok(URL_SAFE.encode(found.unwrap_or_else(|| json!({})).to_string()))
}

/// Returns the path of Docker's configuration file, or `None` if the file does not exist.
fn config_file() -> Option<PathBuf> {
    let folder = match std::env::var_os("DOCKER_CONFIG").filter(|folder| !folder.is_empty()) {
        Some(folder) => PathBuf::from(folder),
        None => PathBuf::from(std::env::var_os("HOME")?).join(".docker"),
    };
    Some(folder.join("config.json")).filter(|path| path.exists())
}

fn read(path: &std::path::Path) -> anyhow::Result<Value> {
    let context = || format!("cannot read registry credentials in {}", path.display());
    let size = std::fs::metadata(path).with_context(context)?.len();
    if size > CREDENTIALS_BYTES_MAX as u64 {
        anyhow::bail!("{}: larger than {CREDENTIALS_BYTES_MAX} bytes", context());
    }
    let bytes = std::fs::read(path).with_context(context)?;
    serde_json::from_slice(&bytes).with_context(context)
}

/// Returns the program that stores the credentials of a registry, or `None` if they are in the configuration file.
fn helper_of(file: &Value, registry: &str) -> anyhow::Result<Option<String>> {
    let own = text(file, &["credHelpers", registry]);
    let name = if own.is_empty() { text(file, &["credsStore"]) } else { own };
    // The program to run is `docker-credential-` followed by this name. Names with slashes are rejected, because they
    // could select any program.
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        anyhow::bail!(
            "invalid credential helper {name:?} for the registry {registry}. Correct Docker's config.json"
        );
    }
    Ok(Some(name).filter(|name| !name.is_empty()).map(|name| format!("docker-credential-{name}")))
}

/// Returns the credentials of a registry that are stored in Docker's configuration file.
fn from_file(file: &Value, registry: &str) -> Option<Value> {
    let host = |name: &str| {
        let name = name.strip_prefix("https://").or_else(|| name.strip_prefix("http://")).unwrap_or(name);
        name.split('/').next().unwrap_or_default().to_owned()
    };
    let entries = member_or_null(file, &["auths"]).as_object()?;
    let exact = entries.get_key_value(registry);
    let (name, entry) = exact.or_else(|| entries.iter().find(|(name, _)| host(name) == host(registry)))?;
    let mut auth = json!({"serveraddress": name});
    let decoded =
        STANDARD.decode(text(entry, &["auth"])).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    if let Some((user, password)) = decoded.as_deref().and_then(|pair| pair.split_once(':')) {
        auth["username"] = user.into();
        auth["password"] = password.trim_end_matches('\0').into();
    }
    for key in ["username", "password", "identitytoken", "registrytoken"] {
        if !text(entry, &[key]).is_empty() {
            auth[key] = text(entry, &[key]).into();
        }
    }
    Some(auth)
}

/// Requests the credentials of a registry from a credential helper. Returns `None` if the helper has none.
async fn ask_helper(helper: &str, registry: &str) -> anyhow::Result<Option<Value>> {
    let failed = || format!("{helper} failed for the registry {registry}");
    let exchange = async {
        let mut command = Command::new(helper);
        command
            .arg("get")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true);
        let mut child = command.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // Ignores write errors: a helper that exits without reading its input reports the problem with its exit
            // status.
            let _ = stdin.write_all(registry.as_bytes()).await;
        }
        let mut answer = Vec::new();
        if let Some(stdout) = child.stdout.take() {
            stdout.take(CREDENTIALS_BYTES_MAX as u64).read_to_end(&mut answer).await?;
        }
        Ok::<_, std::io::Error>((child.wait().await?, answer))
    };
    let (status, answer) = match tokio::time::timeout(CREDENTIAL_HELPER_TIME_MAX, exchange).await {
        Ok(outcome) => outcome.with_context(failed)?,
        Err(_) => anyhow::bail!("{}: no response within {CREDENTIAL_HELPER_TIME_MAX:?}", failed()),
    };
    if !status.success() {
        let error = String::from_utf8_lossy(&answer);
        if error.contains("credentials not found") {
            return Ok(None);
        }
        anyhow::bail!("{}: {status}", failed());
    }
    // The error message must not contain the response, because it can include the password.
    let answer: Value = serde_json::from_slice(&answer)
        .map_err(|_| anyhow::anyhow!("{}: the response is not JSON", failed()))?;
    let secret = text(&answer, &["Secret"]);
    Ok(Some(match text(&answer, &["Username"]) {
        "<token>" => json!({"serveraddress": registry, "identitytoken": secret}),
        user => json!({"serveraddress": registry, "username": user, "password": secret}),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_a_registry() {
        let file = json!({
            "auths": {
                "https://index.docker.io/v1/": {"auth": STANDARD.encode("me:pass:word")},
                "https://r.example:5000/v2/": {"identitytoken": "t"},
                "broken": {"auth": "%"},
            },
            "credHelpers": {"ecr.example": "ecr-login", "evil.example": "../../bin/sh"},
        });
        let docker = json!({"serveraddress": DOCKER_REGISTRY, "username": "me", "password": "pass:word"});
        let token = json!({"serveraddress": "https://r.example:5000/v2/", "identitytoken": "t"});
        #[rustfmt::skip]
        let cases = [
            (DOCKER_REGISTRY, Some(docker)), ("r.example:5000", Some(token)), ("other", None),
            ("broken", Some(json!({"serveraddress": "broken"}))),
        ];
        for (registry, expected) in cases {
            assert_eq!(from_file(&file, registry), expected, "{registry}");
        }
        assert_eq!(from_file(&Value::Null, "x"), None);
        let helper =
            |file: &Value, registry: &str| helper_of(file, registry).map_err(|error| error.to_string());
        assert_eq!(helper(&file, "ecr.example"), Ok(Some("docker-credential-ecr-login".into())));
        assert_eq!(helper(&file, "other"), Ok(None));
        assert_eq!(helper(&json!({"credsStore": "pass"}), "x"), Ok(Some("docker-credential-pass".into())));
        let invalid = helper(&file, "evil.example").expect_err("the name contains slashes");
        assert!(
            invalid.starts_with("invalid credential helper \"../../bin/sh\" for the registry evil.example")
        );
    }
}
