//! Templates in secrets and configs, which the node expands for each task. In addition to the placeholders of other
//! templates, they support `secret "target"`, `config "target"` and `env "NAME"`.
//!
//! A template can only refer to secrets, configs and environment variables of its own task. The data of another secret
//! or config is inserted as it is, even if it is a template itself. Error messages never contain parts of a secret.

use anyhow::anyhow;
use zeroize::Zeroizing;

use super::PayloadKind;
use super::sensitive::SensitiveBytes;
use super::template::{ExpandError, PayloadLookup, TemplateScope, TemplateValues, expand};

/// Maximum size of a templated secret or config after its template has been expanded.
const PAYLOAD_FILLED_BYTES_MAX: usize = 2 << 20;

/// Values that the template of a secret or config can refer to.
pub struct PayloadTemplateValues<'a> {
    pub values: TemplateValues<'a>,
    /// Environment variables of the task in the form `NAME=value`. Their own templates have already been expanded.
    pub env: &'a [String],
    /// Secrets and configs of the task: kind, target and data. The target is the file name or path from the
    /// spec. Templates refer to it: `{{secret "password"}}`.
    pub files: &'a [(PayloadKind, &'a str, &'a SensitiveBytes)],
}

/// Expands the template of a secret or config for one task. The error describes the problem. For a secret, the error
/// contains no part of the template.
pub fn expand_payload(
    kind: PayloadKind,
    template: &SensitiveBytes,
    known: &PayloadTemplateValues<'_>,
) -> anyhow::Result<SensitiveBytes> {
    let text =
        std::str::from_utf8(template.reveal()).map_err(|_| anyhow!("the template is not UTF-8 text"))?;
    let lookup = |function: &str, name: &str| known.look_up(function, name);
    let lookup: &PayloadLookup<'_> = &lookup;
    // The buffer is allocated with its full capacity. If it had to grow, a copy of the secret would stay in memory.
    let mut filled = Zeroizing::new(String::with_capacity(PAYLOAD_FILLED_BYTES_MAX));
    let scope = TemplateScope::new(&known.values, Some(lookup), PAYLOAD_FILLED_BYTES_MAX);
    expand(text, &scope, PAYLOAD_FILLED_BYTES_MAX, &mut filled).map_err(|reason| match kind {
        PayloadKind::Secret => anyhow!(reason.without_content.to_string()),
        PayloadKind::Config => anyhow!(reason.with_content),
    })?;
    Ok(SensitiveBytes::new(filled.as_bytes().to_vec()))
}

impl PayloadTemplateValues<'_> {
    fn look_up(&self, function: &str, name: &str) -> Result<String, ExpandError> {
        let kind = match function {
            "env" => return self.variable(name),
            "secret" => PayloadKind::Secret,
            _ => PayloadKind::Config,
        };
        let found = self.files.iter().find(|(other, target, _)| *other == kind && *target == name);
        let (_, _, data) = found.ok_or_else(|| {
            let general = "the template refers to a secret or config that the task does not have";
            ExpandError::new(general, format!("{kind} target {name} not found"))
        })?;
        let text = std::str::from_utf8(data.reveal()).map_err(|_| {
            ExpandError::new(
                "the template refers to a secret or config that is not UTF-8 text",
                format!("{kind} target {name} is not UTF-8 text"),
            )
        })?;
        Ok(text.into())
    }

    fn variable(&self, name: &str) -> Result<String, ExpandError> {
        let entry = |entry: &String| Some(entry.strip_prefix(name)?.strip_prefix('=')?.to_string());
        self.env.iter().rev().find_map(entry).ok_or_else(|| {
            let general = "the template refers to an environment variable that the task does not have";
            ExpandError::new(general, format!("environment variable {name} not found"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::node::Platform;
    use crate::object::{NodeId, ServiceId, TaskId, TaskSlot};

    fn filled(kind: PayloadKind, template: &[u8]) -> Result<String, String> {
        let platform = Platform { architecture: "x86_64".into(), os: "linux".into() };
        let values = TemplateValues {
            service: ServiceId(7),
            service_name: "web",
            service_labels: None,
            node: NodeId(3),
            node_hostname: "n1",
            platform: &platform,
            task: TaskId(5),
            task_name: "web.2.five",
            slot: TaskSlot::Number(2),
        };
        let bytes = |text: &[u8]| SensitiveBytes::new(text.to_vec());
        let (password, config, raw) = (bytes(b"hunter2"), bytes(b"on"), bytes(b"\xff"));
        let files = [
            (PayloadKind::Secret, "password", &password),
            (PayloadKind::Config, "flag", &config),
            (PayloadKind::Secret, "raw", &raw),
        ];
        let known = PayloadTemplateValues { values, env: &["A=1".into(), "A=2".into()], files: &files };
        let filled = expand_payload(kind, &bytes(template), &known).map_err(|error| format!("{error:#}"))?;
        Ok(String::from_utf8(filled.reveal().to_vec()).unwrap())
    }

    #[test]
    fn payload_template_uses_files_and_environment_of_its_task() {
        let template =
            br#"{{.Service.Name}}@{{.Node.Hostname}} {{secret "password"}} {{config "flag"}} {{env "A"}}"#;
        assert_eq!(filled(PayloadKind::Config, template).unwrap(), "web@n1 hunter2 on 2");
        let joined = br#"{{join ":" (env "A") (secret "password")}}"#;
        assert_eq!(filled(PayloadKind::Secret, joined).unwrap(), "2:hunter2");
        assert_eq!(filled(PayloadKind::Secret, b"plain").unwrap(), "plain");
    }

    #[test]
    fn errors_of_secret_templates_contain_no_secrets() {
        #[rustfmt::skip]
        let cases: [(&[u8], &str, &str); 6] = [ // template, expected error for a config, expected error for a secret
            (br#"{{secret "none"}}"#,  "secret target none not found", "does not have"),
            (br#"{{config "password"}}"#, "config target password not found", "does not have"),
            (br#"{{env "HOME"}}"#,     "environment variable HOME not found", "an environment variable"),
            (br#"{{secret "raw"}}"#,   "is not UTF-8 text", "is not UTF-8 text"),
            (b"{{hunter2}}",           "function \"hunter2\" not defined", "a function that is not defined"),
            (b"\xff{{",                "not UTF-8 text", "not UTF-8 text"),
        ];
        for (template, config, secret) in cases {
            let error = filled(PayloadKind::Config, template).unwrap_err();
            assert!(error.contains(config), "{error}");
            let error = filled(PayloadKind::Secret, template).unwrap_err();
            let is_shown =
                ["hunter2", "none", "password", "HOME", "raw"].iter().any(|word| error.contains(word));
            assert!(error.contains(secret) && !is_shown, "{error}");
        }
        let large = "{{secret \"password\"}}".repeat(PAYLOAD_FILLED_BYTES_MAX / 7 + 1);
        assert!(filled(PayloadKind::Secret, large.as_bytes()).unwrap_err().contains("too many bytes"));
    }
}
