//! Rule: only the policy module and the CLI read `swarm.*` labels. All other code uses the types of the policy.

use tidy::{identifiers, without_comments_and_strings, without_tests};

use crate::{SourceFile, Violations, is_test, is_within, rust};

const POLICY: &str = "common/model/src/policy/";

const PERMITTED: [&str; 7] = [
    POLICY,
    "cli/",
    // These files write records into objects of the Docker Engine, which are no settings of users.
    "common/model/src/object/container_networks.rs",
    "manager/api/src/cluster_view/",
    "worker/agent/src/runtime/docker/names.rs",
    "worker/agent/src/runtime/docker/volumes.rs",
    // Contains the domain `swarm.invalid`.
    "common/transport/src/domain_tls.rs",
];

/// Reports the name of a label as a string or as a constant. Both may appear in the text of a message.
pub fn only_the_policy_reads_labels(files: &[SourceFile]) -> Violations {
    let of_policy = rust(files).filter(|file| file.path.starts_with(POLICY));
    let constants: Vec<&str> =
        of_policy.flat_map(|file| file.text.lines()).filter_map(label_constant).collect();
    let mut complaints = Vec::new();
    for file in rust(files).filter(|file| !is_test(&file.path) && !is_within(&file.path, &PERMITTED)) {
        let code = without_comments_and_strings(&file.text);
        let mut is_import = false;
        for (number, (code, text)) in without_tests(&code).lines().zip(file.text.lines()).enumerate() {
            is_import |= code.trim_start().starts_with("use ");
            let has_constant = !is_import && identifiers(code).any(|(_, word)| constants.contains(&word));
            if has_constant || has_label_string(text) {
                complaints.push(format!(
                    "{}:{}: reads a label: use a type of {POLICY}",
                    file.path,
                    number + 1
                ));
            }
            is_import &= !code.ends_with(';');
        }
    }
    complaints
}

/// Returns the name of the constant if the line defines the name or the prefix of a label.
fn label_constant(line: &str) -> Option<&str> {
    let (name, value) = line.strip_prefix("pub const ")?.split_once(": &str = ")?;
    value.starts_with("\"swarm.").then_some(name)
}

fn has_label_string(line: &str) -> bool {
    let is_name =
        |text: &str| text.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-{}".contains(letter));
    let mut strings = line.split("\"swarm.").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0));
    // `swarm.sock` is the socket of the daemon.
    strings.any(|rest| is_name(rest) && rest != "sock")
}

#[test]
fn code_that_reads_a_label_is_reported() {
    #[rustfmt::skip]
    let cases = [ // path, code, is reported
        ("worker/agent/src/a.rs", r#"labels.get("swarm.copy")"#,       true),
        ("worker/agent/src/a.rs", "labels.get(COPY_LABEL)",            true),
        ("worker/agent/src/a.rs", "use a::{\n    COPY_LABEL,\n};",     false),
        ("worker/agent/src/a.rs", r#"format!("remove {COPY_LABEL}")"#, false),
        ("cli/swarm/src/a.rs",    "labels.get(COPY_LABEL)",            false),
    ];
    for (path, text, is_reported) in cases {
        let policy = r#"pub const COPY_LABEL: &str = "swarm.copy";"#;
        let files = [(path, text), ("common/model/src/policy/data.rs", policy)];
        let files = files.map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
        assert_eq!(only_the_policy_reads_labels(&files).len(), usize::from(is_reported), "{text}");
    }
}
