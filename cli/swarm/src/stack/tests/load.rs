//! Tests of the whole loader. Each test contains the text of its files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use proptest::prelude::*;

use crate::stack::{StackFileError, StackRequest, Variables, load, to_yaml};

/// Files of a test in the directory `/shop`, and the options of the command.
#[derive(Clone, Default)]
struct TestStack {
    files: BTreeMap<PathBuf, String>,
    selected: Vec<PathBuf>,
    profiles: Vec<String>,
    variables: Variables,
    keep_variables: bool,
    strict: bool,
}

fn stack(files: &[(&str, &str)]) -> TestStack {
    let files = files.iter().map(|(name, text)| (Path::new("/shop").join(name), (*text).to_owned()));
    TestStack { files: files.collect(), ..TestStack::default() }
}

/// Returns a file with one service `web`, whose keys are `text`.
fn service(text: &str) -> String {
    let lines: String = text.lines().map(|line| format!("    {line}\n")).collect();
    format!("services:\n  web:\n    image: nginx\n{lines}")
}

impl TestStack {
    fn select(mut self, files: &[&str]) -> Self {
        self.selected = files.iter().map(PathBuf::from).collect();
        self
    }

    fn set(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Returns the printed file, and the warnings.
    fn load(&self) -> Result<(String, Vec<String>), StackFileError> {
        let read = |path: &Path| Ok(self.files.get(path).cloned());
        let request = StackRequest {
            folder: Path::new("/shop"),
            files: &self.selected,
            env_files: &[],
            profiles: &self.profiles,
            environment: &self.variables,
            interpolate: !self.keep_variables,
            strict: self.strict,
            read: &read,
        };
        load(&request).map(|loaded| (to_yaml(&loaded.file, !self.keep_variables), loaded.warnings))
    }

    /// Returns the part of the output below `services.web`, without `image` and indentation.
    fn web(&self) -> String {
        let (text, _) = self.load().unwrap_or_else(|error| panic!("{error}"));
        let lines = text.lines().skip_while(|line| *line != "  web:").skip(1);
        let lines = lines.take_while(|line| line.starts_with("    ")).map(|line| &line[4..]);
        lines.filter(|line| !line.starts_with("image:")).collect::<Vec<_>>().join("\n")
    }

    fn error(&self) -> String {
        match self.load() {
            Ok((text, _)) => panic!("no error, but:\n{text}"),
            Err(error) => error.to_string(),
        }
    }
}

#[test]
fn variables_are_replaced() {
    #[rustfmt::skip]
    let cases = [ // A=a, EMPTY is empty, UNSET is not set
        ("$A-${A}",                     "a-a"),
        ("$$A $${A}",                   "$$A $${A}"), // the output is escaped again
        ("x${UNSET:-d}x",               "xdx"),
        ("${EMPTY:-d}${EMPTY-d}",       "d"),
        ("${UNSET-d}${A:-d}",           "da"),
        ("x${A:+yes}${EMPTY:+no}",      "xyes"),
        ("x${EMPTY+yes}${UNSET+no}",    "xyes"),
        ("${UNSET:-${EMPTY:-${A}}}",    "a"),
        ("${A:?required}",              "a"),
        ("$(seq 1 60) $5 #$%^ $",       "$$(seq 1 60) $$5 #$$%^ $$"),
        ("${UNSET:-$2y$10$.a/B}",       "$$2y$$10$$.a/B"),
        ("${UNSET:-{SHA}x}${A:-{y}z}",  "{SHA}xa"),
        ("${UNSET:-{x}",                "{x"),
    ];
    for (text, expected) in cases {
        let file = service(&format!("labels:\n  l: '{text}'"));
        let web = stack(&[("compose.yaml", &file)]).set("A", "a").set("EMPTY", "").web();
        let value = web.strip_prefix("labels:\n  l: ").expect("the service has a label");
        let value = serde_json::from_str(value).unwrap_or_else(|_| value.to_owned());
        assert_eq!(value, expected, "{text}");
    }
}

#[test]
fn invalid_variables_are_errors() {
    let cases = [
        ("${UNSET:?set it in .env}", "the variable `UNSET` is required: set it in .env"),
        ("${UNSET?}", "the variable `UNSET` is required: not set"),
        ("${A", "`${` has no closing `}`"),
        ("${A!}", "invalid variable `${A!}`. Write `${A:-default}` for a default"),
    ];
    for (text, expected) in cases {
        let error = stack(&[("compose.yaml", &service(&format!("user: '{text}'")))]).error();
        assert!(error.starts_with(&format!("compose.yaml:4:11: {expected}")), "{text}: {error}");
    }
}

#[test]
fn short_forms_are_expanded() {
    let cases = [
        (
            "ports: ['127.0.0.1:8080:80/udp']",
            "ports:\n  - host_ip: \"127.0.0.1\"\n    mode: ingress\n    protocol: udp\n    published: 8080\n    target: 80",
        ),
        ("ports: [80]", "ports:\n  - mode: ingress\n    protocol: tcp\n    target: 80"),
        (
            "ports: ['8000-8001:80-81']",
            "ports:\n  - mode: ingress\n    protocol: tcp\n    published: 8000\n    target: 80\n  \
             - mode: ingress\n    protocol: tcp\n    published: 8001\n    target: 81",
        ),
        (
            "ports: ['8000-8001:80']",
            "ports:\n  - mode: ingress\n    protocol: tcp\n    published: 8000\n    target: 80\n  \
             - mode: ingress\n    protocol: tcp\n    published: 8001\n    target: 80",
        ),
        (
            "ports: [{target: 80, published: '8000-8001'}]",
            "ports:\n  - published: 8000\n    target: 80\n  - published: 8001\n    target: 80",
        ),
        (
            "volumes: ['/srv:/data:ro']",
            "volumes:\n  - read_only: true\n    source: /srv\n    target: /data\n    type: bind",
        ),
        (
            "volumes: ['/a:/a:z', '/b:/b:Z']",
            "volumes:\n  - bind:\n      selinux: z\n    source: /a\n    target: /a\n    type: bind\n  \
             - bind:\n      selinux: Z\n    source: /b\n    target: /b\n    type: bind",
        ),
        ("volumes: [/cache]", "volumes:\n  - target: /cache\n    type: volume"),
        ("environment: [A=b=c, D]", "environment:\n  A: b=c\n  D:"),
        ("environment: {A: 1.10, B: true, C: }", "environment:\n  A: \"1.10\"\n  B: \"true\"\n  C:"),
        ("extra_hosts: {db: 10.0.0.1}", "extra_hosts:\n  - db:10.0.0.1"),
        ("dns: 1.1.1.1", "dns:\n  - \"1.1.1.1\""),
        ("read_only: 'yes'", "read_only: true"),
        ("deploy: {replicas: '3'}", "deploy:\n  replicas: 3"),
        ("ulimits: {nofile: {soft: '1', hard: 2}}", "ulimits:\n  nofile:\n    hard: 2\n    soft: 1"),
    ];
    for (text, expected) in cases {
        assert_eq!(stack(&[("compose.yaml", &service(text))]).web(), expected, "{text}");
    }
    let file = service("secrets: [{source: key, mode: 0440}]") + "secrets: {key: {external: {name: k}}}\n";
    let loaded = stack(&[("compose.yaml", &file)]);
    assert_eq!(loaded.web(), "secrets:\n  - mode: 0440\n    source: key");
    assert!(loaded.load().unwrap().0.contains("secrets:\n  key:\n    external: true\n    name: k\n"));
}

#[test]
fn files_are_merged_by_the_rules_of_compose() {
    #[rustfmt::skip]
    let cases = [ // first file, second file, result
        ("user: a",                    "user: b",                      "user: b"),
        ("command: [a, b]",            "command: [c]",                 "command:\n  - c"),
        ("dns: [a, b]",                "dns: [b, c]",                  "dns:\n  - a\n  - b\n  - c"),
        ("environment: [A=1, B=1]",    "environment: {B: 2}",          "environment:\n  A: \"1\"\n  B: \"2\""),
        ("volumes: ['/a:/x']",         "volumes: ['/b:/x:ro']",
         "volumes:\n  - read_only: true\n    source: /b\n    target: /x\n    type: bind"),
        ("logging: {driver: a, options: {x: x}}", "logging: {driver: b}", "logging:\n  driver: b"),
        ("logging: {driver: a, options: {x: x}}", "logging: {options: {x: z}}",
         "logging:\n  driver: a\n  options:\n    x: z"),
        ("dns: [a, b]",                "dns: !override [c]",           "dns:\n  - c"),
        ("dns: [a, b]",                "dns: !reset []",               ""),
        ("environment: {A: 1, B: 2}",  "environment: {A: !reset null}", "environment:\n  B: \"2\""),
        ("deploy: {replicas: 2, mode: replicated}", "deploy: {replicas: 3}",
         "deploy:\n  mode: replicated\n  replicas: 3"),
    ];
    for (first, second, expected) in cases {
        let (first_file, second_file) = (service(first), service(second));
        let files = [("a.yaml", first_file.as_str()), ("b.yaml", second_file.as_str())];
        assert_eq!(stack(&files).select(&["a.yaml", "b.yaml"]).web(), expected, "{first} + {second}");
    }
}

#[test]
fn anchors_and_merge_keys_are_resolved() {
    let file = "x-base: &base {image: nginx, user: a}\nservices: {web: {<<: *base, user: b}}\n";
    let stack = stack(&[("compose.yaml", file)]);
    assert_eq!(stack.web(), "user: b");
    assert!(stack.load().unwrap().0.contains("x-base:\n"));
}

#[test]
fn services_extend_other_services() {
    let base = "services: {base: {image: nginx, environment: {A: 1, B: 1}, env_file: [v.env]}}";
    let file = "services: {web: {extends: {file: sub/base.yaml, service: base}, environment: {B: 2}}}";
    let stack = stack(&[("compose.yaml", file), ("sub/base.yaml", base), ("sub/v.env", "C=3")]);
    assert_eq!(stack.web(), "environment:\n  A: \"1\"\n  B: \"2\"\n  C: \"3\"");
}

#[test]
fn included_files_have_their_own_variables_and_paths() {
    let file = "include: [sub/compose.yaml]\nservices: {db: {image: 'db:$TAG'}}\n";
    let included = service("user: $USER_ID\nhostname: $TAG\nvolumes: ['./data:/data']");
    let stack = stack(&[
        ("compose.yaml", file),
        (".env", "TAG=1"),
        ("sub/compose.yaml", &included),
        ("sub/.env", "TAG=2\nUSER_ID=7"),
    ]);
    let expected = "hostname: \"1\"\nuser: \"7\"\nvolumes:\n  - source: /shop/sub/data\n    target: /data\n    type: bind";
    assert_eq!(stack.web(), expected);
}

#[test]
fn the_main_file_changes_included_services() {
    let file = "include: [other.yaml]\nservices: {web: {user: b, environment: {B: 2}, dns: !reset []}}";
    let other = service("user: a\nenvironment: {A: 1}\ndns: [1.1.1.1]");
    let web = stack(&[("compose.yaml", file), ("other.yaml", &other)]).web();
    assert_eq!(web, "environment:\n  A: \"1\"\n  B: \"2\"\nuser: b");
}

#[test]
fn included_files_must_not_contradict_each_other() {
    let (file, first, second) = ("include: [a.yaml, b.yaml]", service("user: a"), service("user: b"));
    let error = stack(&[("compose.yaml", file), ("a.yaml", &first), ("b.yaml", &second)]).error();
    assert!(error.starts_with("compose.yaml:1:19: `services.web` is also defined in another"), "{error}");
}

#[test]
fn unknown_mount_options_cause_a_warning() {
    let stack = stack(&[("compose.yaml", &service("volumes: ['/srv:/data:roz']"))]);
    assert_eq!(stack.web(), "volumes:\n  - source: /srv\n    target: /data\n    type: bind");
    let warnings = stack.load().unwrap().1.join("\n");
    assert!(warnings.starts_with("compose.yaml:4:15: the unknown mount option `roz` has no"), "{warnings}");
}

#[test]
fn profiles_select_services() {
    let file = service("") + "  debug: {image: busybox, profiles: [debug]}\n";
    #[rustfmt::skip]
    let cases = [ // --profile, COMPOSE_PROFILES, whether the service is included
        (None,          "",        false),
        (Some("debug"), "",        true),
        (Some("other"), "",        false),
        (None,          "x,debug", true),
        (Some("*"),     "",        true),
    ];
    for (profile, variable, expected) in cases {
        let mut stack = stack(&[("compose.yaml", &file)]).set("COMPOSE_PROFILES", variable);
        stack.profiles = profile.map(str::to_owned).into_iter().collect();
        assert_eq!(stack.load().unwrap().0.contains("debug:"), expected, "{profile:?} {variable}");
    }
}

#[test]
fn files_and_names_are_found() {
    let plain = service("");
    let named = format!("name: other\n{plain}");
    #[rustfmt::skip]
    let cases: [(&[(&str, &str)], &str); 5] = [ // files, name of the stack
        (&[("compose.yaml", &plain)],                                  "shop"),
        (&[("compose.yml", &plain), ("docker-compose.yml", &named)],   "shop"),
        (&[("docker-compose.yaml", &named)],                           "other"),
        (&[("compose.yaml", &plain), ("compose.override.yml", &named)], "other"),
        (&[("compose.yaml", &named), (".env", "COMPOSE_PROJECT_NAME=x")], "x"),
    ];
    for (files, name) in cases {
        let (text, _) = stack(files).load().unwrap();
        assert!(text.starts_with(&format!("name: {name}\n")), "{files:?}: {text}");
    }
    assert_eq!(stack(&[]).error(), "no Compose file in /shop. Create compose.yaml, or pass a file with -c");
}

#[test]
fn env_files_are_parsed_like_in_compose() {
    let text = "\
# comment
export A=1 # comment
B=\"x\\ty ${A}\"  # comment
C='$A'
D=\"two
lines\"
E=a#b
F=
G: yaml
H=x#$%^
HOST
UNSET
";
    let variables = stack(&[("compose.yaml", &service("env_file: v.env")), ("v.env", text)]).set("HOST", "h");
    let expected = "environment:\n  A: \"1\"\n  B: \"x\\ty 1\"\n  C: $$A\n  D: \"two\\nlines\"\n  E: \"a#b\"\n  F: \"\"\n  G: yaml\n  H: \"x#$$%^\"\n  HOST: h";
    assert_eq!(variables.web(), expected);

    let raw = service(
        "env_file: [{path: v.env, format: raw}, {path: none.env, required: false}]\nenvironment: {B: 2}",
    );
    let raw = stack(&[("compose.yaml", &raw), ("v.env", "A='1' # x\nB=1")]);
    assert_eq!(raw.web(), "environment:\n  A: \"'1' # x\"\n  B: \"2\"");

    let broken = stack(&[("compose.yaml", &service("env_file: v.env")), ("v.env", "A=1\nB='2")]);
    // The line is not quoted, because it can contain a secret.
    assert_eq!(broken.error(), "v.env:2:1: the value of `B` has no closing `'`");
}

#[test]
fn many_services_share_an_env_file() {
    let stack = |variables: usize| {
        let services: String =
            (0..201).map(|i| format!("  s{i}: {{image: nginx, env_file: v.env}}\n")).collect();
        let text: String = (0..variables).map(|i| format!("A{i}=1\n")).collect();
        stack(&[("compose.yaml", &format!("services:\n{services}")), ("v.env", &text)])
    };
    let (text, _) = stack(1).load().unwrap();
    assert_eq!(text.matches("A0: \"1\"").count(), 201);
    assert!(stack(10_000).error().contains("environment files expand to too many values"));
}

#[test]
fn errors_show_the_line_and_the_alternative() {
    let file = service("prots: [80]");
    let expected = "\
compose.yaml:4:5: unknown key `prots`. Did you mean `ports`?
  4 |     prots: [80]
    |     ^";
    assert_eq!(stack(&[("compose.yaml", &file)]).error(), expected);

    #[rustfmt::skip]
    let cases = [ // keys of the service, start of the message
        ("command: {a: b}",           "4:14: `command` must be a string, but is a mapping"),
        ("ports: ['80:x']",           "4:13: invalid port `x`"),
        ("ports: ['1-2:80-82']",      "4:13: the ranges of `1-2:80-82` must have the same length"),
        ("volumes: ['a:b']",          "4:15: the target of the mount `a:b` must be an absolute path"),
        ("volumes: ['/a:b']",         "4:15: the target of the mount `/a:b` must be an absolute path"),
        ("deploy: {replicas: many}",  "4:24: `replicas` must be a number, but is a string"),
        ("ipc: none",                 "4:10: `ipc: none` is not supported: "),
        ("pid: service:db",           "4:5: the service `web` uses `db`, which is not defined in `services`"),
        ("network_mode: container:a", "4:19: `network_mode: container:a` is not supported"),
        ("networks: [back]",          "4:16: the service `web` uses `back`, which is not defined in `networks`"),
        ("depends_on: [web]",         "4:5: services wait for each other: web -> web"),
        ("env_file: none.env",        "4:15: /shop/none.env does not exist"),
        ("user: a\nuser: b",          "5:5: duplicate mapping key: user"),
        ("user: *a",                  "4:11: alias references unknown anchor"),
        ("extends: other",            "4:14: the service `other` does not exist in /shop/compose.yaml"),
    ];
    for (keys, expected) in cases {
        let error = stack(&[("compose.yaml", &service(keys))]).error();
        assert!(error.starts_with(&format!("compose.yaml:{expected}")), "{keys}: {error}");
    }
}

#[test]
fn strict_turns_warnings_into_errors() {
    let file = service("cpu_shares: 1\nuse_api_socket: false\nuser: $UNSET");
    let mut stack = stack(&[("compose.yaml", &file)]);
    let (_, warnings) = stack.load().unwrap();
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].starts_with("compose.yaml:4:5: `cpu_shares` has no effect: "), "{warnings:?}");
    assert!(warnings[1].starts_with("compose.yaml:6:11: the variable `UNSET` is not set"), "{warnings:?}");
    stack.strict = true;
    assert_eq!(stack.error(), warnings.join("\n"));
}

#[test]
fn data_labels_of_unused_and_external_volumes_cause_warnings() {
    let text = "services: {db: {image: x, volumes: ['used:/a', 'other:/b']}}
volumes:
  used: {labels: {swarm.copy: 5m}}
  unused: {labels: [swarm.backup=@daily, team=shop]}
  other: {external: true, labels: {swarm.copy: 5m}}
";
    let (_, warnings) = stack(&[("compose.yaml", text)]).load().unwrap();
    let [unused, external] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(unused.contains("swarm.backup has no effect, because no service mounts the volume `unused`"));
    assert!(external.contains("swarm.copy has no effect, because the volume `other` is external"));
}

#[test]
fn cycles_and_bombs_are_rejected() {
    let aliases = |previous: &str| vec![format!("*{previous}"); 9].join(", ");
    let mut bomb = "x-a: &a [x, x, x, x, x, x, x, x, x]\n".to_owned();
    for (previous, name) in [("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "f")] {
        bomb.push_str(&format!("x-{name}: &{name} [{}]\n", aliases(previous)));
    }
    let deep = format!("x-a: {}{}", "[".repeat(200), "]".repeat(200));
    let many: String = (0..2_000).map(|i| format!("  s{i}: {{extends: web}}\n")).collect();
    let chain: String = (0..40).map(|i| format!("  s{i}: {{extends: s{}}}\n", i + 1)).collect();
    let large = (0..2_000).map(|i| format!("L{i}")).collect::<Vec<_>>().join(", ");
    #[rustfmt::skip]
    let cases = [
        (bomb,                                                    "expand to too many values"),
        (deep,                                                    "nested"),
        ("x-a: &a [*a]".to_owned(),                               "alias of itself"),
        ("include: [compose.yaml]".to_owned(),                    "includes itself"),
        ("services: {a: {extends: b}, b: {extends: a}}".to_owned(), "extends itself"),
        (format!("services:\n{chain}  s40: {{image: a}}"),         "more than 32 services extend each other"),
        (service(&format!("labels: [{large}]")) + &many,          "expand to too many values"),
        ("a".repeat(2 * 1024 * 1024),                             "larger than 1024 KiB"),
    ];
    for (text, expected) in cases {
        let error = stack(&[("compose.yaml", &text)]).error();
        assert!(error.contains(expected), "{}: {error}", &text[..text.len().min(80)]);
    }
}

#[test]
fn variables_can_be_kept() {
    let mut stack =
        stack(&[("compose.yaml", &service("user: ${ID:-1}\nenvironment: [HOME]"))]).set("HOME", "h");
    stack.keep_variables = true;
    assert_eq!(stack.web(), "environment:\n  HOME:\nuser: \"${ID:-1}\"");
}

/// Parts of Compose files, so that random files reach all steps of the loader.
#[rustfmt::skip]
const FRAGMENTS: [&str; 52] = [
    "services:", "web:", "db:", "image: nginx", "ports:", "- 80:80", "- 1-70000:1", "volumes:", "- a:/b:ro", "data:",
    "environment:", "- A=1", "A: 1", "extends:", "extends: web", "service: db", "file: compose.yaml", "include:",
    "- compose.yaml", "- b.yaml", "path: b.yaml", "env_file: .env", "networks: [a]", "networks:", "depends_on: [web]",
    "<<: *a", "x-a: &a", "*a", "&a", "!reset", "!override", "!reset null", "${A:-${B}}", "$A", "${", "$$", "~", "null",
    "0440", "1e999", "[", "]", "{", "}", ":", "'", "\"", "é\u{feff}", "\t", "---", "external: {name: x}", "deploy: {replicas: 1}",
];

proptest! {
    #[test]
    fn no_input_panics(
        lines in proptest::collection::vec((0_usize..5, 0_usize..FRAGMENTS.len(), ".{0,3}"), 0..24),
        variables in ".{0,40}",
        other in "[a-z:\\-\\[\\]{} \n$*&!'\"]{0,60}",
    ) {
        let text: String = lines
            .iter()
            .map(|(indent, fragment, noise)| format!("{:width$}{}{noise}\n", "", FRAGMENTS[*fragment], width = 2 * indent))
            .collect();
        let clean = text.lines().map(|line| line.trim_end().to_owned() + "\n").collect::<String>();
        for text in [text, clean] {
            let files = [("compose.yaml", text.as_str()), ("b.yaml", other.as_str()), (".env", variables.as_str())];
            let stack = stack(&files).set("A", "$B");
            // The output has the same meaning as the file.
            if let Ok((printed, _)) = stack.load() {
                let again = self::stack(&[("compose.yaml", &printed)]).load();
                prop_assert_eq!(again.map(|(text, _)| text).map_err(|error| error.to_string()), Ok(printed));
            }
        }
    }
}
