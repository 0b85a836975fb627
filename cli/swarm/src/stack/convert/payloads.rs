//! Converts secrets and configs, and the references of services to them.

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use model::engine_api::container::{ConfigReference, Driver, FileTarget, RuntimeTarget, SecretReference};
use model::engine_api::payload::PayloadSpec;
use model::object::sensitive::{Sensitive, SensitiveBytes};

use super::StackContext;
use super::value::StackValue;

/// Returns the secrets or configs that the stack creates. `kind` is `secrets` or `configs`.
pub fn payloads(stack: &StackContext<'_>, kind: &str) -> Vec<PayloadSpec> {
    let own = stack.file.section(kind).members().into_iter();
    let own = own.filter(|(_, payload)| payload.flag("external") != Some(true));
    own.map(|(key, payload)| {
        let name = stack.full_name(kind, key);
        stack.check_name(kind, &name, payload);
        let driver = Driver { name: payload.text("driver"), options: payload.pairs("driver_opts") };
        let templating = Driver { name: payload.text("template_driver"), ..Driver::default() };
        let if_named = |driver: Driver| Some(driver).filter(|driver| !driver.name.is_empty());
        PayloadSpec {
            name,
            labels: stack.labels(payload),
            data: data(stack, payload),
            driver: if_named(driver),
            templating: if_named(templating),
        }
    })
    .collect()
}

/// Returns the value of a secret or config in base64, or `None` if a driver provides the value. Reports an error unless
/// the Compose file specifies exactly one source of the value.
fn data(stack: &StackContext<'_>, payload: StackValue<'_>) -> Option<Sensitive> {
    const SOURCES: [&str; 4] = ["file", "environment", "content", "driver"];
    let sources: Vec<&str> = SOURCES.into_iter().filter(|source| payload.get(source).is_some()).collect();
    let [source] = sources[..] else {
        let text = match sources[..] {
            [] => "there is no value. Set `file` or `environment`, or `external: true` if the cluster has it",
            _ => "there are several values. Keep only one of `file`, `environment`, `content` and `driver`",
        };
        payload.error("", text);
        return None;
    };
    let value = payload.parsed(source, |text| match source {
        "file" => stack.file_content(text),
        "environment" => {
            let value = stack.variables.get(text).cloned().map(String::into_bytes);
            value.with_context(|| format!("the variable {text} is not set"))
        }
        _ => Ok(text.as_bytes().to_vec()),
    });
    // With a driver, the request contains no value: the driver provides it when a task needs it.
    let value = SensitiveBytes::new(value.filter(|_| source != "driver")?);
    Some(Sensitive::new(STANDARD.encode(value.reveal())))
}

/// Returns the secrets of a service. They are sorted by name, so that another order in the file does not replace tasks.
pub fn secret_references(stack: &StackContext<'_>, service: StackValue<'_>) -> Vec<SecretReference> {
    let reference = |grant: StackValue<'_>| SecretReference {
        file: Some(target(grant)),
        secret_name: stack.full_name("secrets", &grant.text("source")),
        ..SecretReference::default()
    };
    let mut references: Vec<SecretReference> = service.items("secrets").map(reference).collect();
    references.sort_by(|left, right| left.secret_name.cmp(&right.secret_name));
    references
}

/// Returns the configs of a service, including the config of its credential spec, which is not a file.
pub fn config_references(stack: &StackContext<'_>, service: StackValue<'_>) -> Vec<ConfigReference> {
    let reference = |grant: StackValue<'_>| ConfigReference {
        file: Some(target(grant)),
        config_name: stack.full_name("configs", &grant.text("source")),
        ..ConfigReference::default()
    };
    let mut references: Vec<ConfigReference> = service.items("configs").map(reference).collect();
    let credentials = service.section("credential_spec");
    let config = credentials.text("config");
    if !config.is_empty() {
        if stack.file.section("configs").get(&config).is_none() {
            credentials.error("config", format!("the config `{config}` is not defined in `configs`"));
        }
        references.push(ConfigReference {
            config_name: stack.full_name("configs", &config),
            runtime: Some(RuntimeTarget {}),
            ..ConfigReference::default()
        });
    }
    references.sort_by(|left, right| left.config_name.cmp(&right.config_name));
    references
}

fn target(grant: StackValue<'_>) -> FileTarget {
    let or = |key: &str, default: &str| match grant.text(key) {
        text if text.is_empty() => default.to_owned(),
        text => text,
    };
    FileTarget {
        name: or("target", &grant.text("source")),
        uid: or("uid", "0"),
        gid: or("gid", "0"),
        mode: grant.integer("mode").unwrap_or(0o444),
    }
}
