//! Converts the security settings of a service's containers.

use anyhow::anyhow;
use model::engine_api::container::{CredentialSpec, Privileges};

use super::StackContext;
use super::value::StackValue;

pub fn privileges(stack: &StackContext<'_>, service: StackValue<'_>) -> Privileges {
    let credentials = service.section("credential_spec");
    let config = credentials.text("config");
    let credential_spec = credentials.exists().then(|| CredentialSpec {
        // The request contains the name of the config, because the config may not exist before the deployment. Docker's
        // client writes the ID of the config instead.
        config: if config.is_empty() { config } else { stack.full_name("configs", &config) },
        file: credentials.text("file"),
        registry: credentials.text("registry"),
    });
    Privileges { credential_spec, ..Privileges::default() }
}

/// Returns the security options for the Docker Engine. As in `docker run`, the content of a seccomp profile replaces its
/// path.
pub fn options(stack: &StackContext<'_>, service: StackValue<'_>) -> Vec<String> {
    service.parsed_items("security_opt", |option| {
        let (name, value) = option.split_once(['=', ':']).unwrap_or((option, "true"));
        match (name, value) {
            ("seccomp", "unconfined" | "builtin") | ("no-new-privileges" | "label" | "apparmor", _) => {
                Ok(format!("{name}={value}"))
            }
            ("seccomp", path) => {
                let profile = stack.file_content(path)?;
                let profile = String::from_utf8(profile).map_err(|_| anyhow!("{path} is not UTF-8 text"))?;
                Ok(format!("seccomp={profile}"))
            }
            _ => Err(anyhow!("{name} is unknown. Use no-new-privileges, seccomp, apparmor or label")),
        }
    })
}
