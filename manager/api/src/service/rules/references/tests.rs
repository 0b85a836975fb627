//! Tests of the secrets and configs in a task spec: which version each reference gets, and which references are
//! rejected.

use model::object::PayloadId;
use model::object::payload::{PayloadSpec, PayloadVersion};
use model::object::sensitive::SensitiveBytes;
use model::time::Timestamp;
use store::{ClusterStore, ObjectWrite, Proposal, ProposedChange};

use super::*;

fn reference(id: u128, name: &str, target: &str, version: u64, refresh: Option<&str>) -> FileReference {
    FileReference {
        id: PayloadId(id).to_string(),
        name: name.into(),
        target: Some(target.into()),
        version,
        refresh: refresh.map(Into::into),
        ..FileReference::default()
    }
}

fn task(secrets: Vec<FileReference>) -> TaskSpec {
    let mut task = TaskSpec::default();
    task.container.secrets = secrets;
    task
}

/// Returns tables with the secret `key` (ID 1, versions 2 to 4) and the config `conf` (ID 2, version 1).
fn tables() -> Tables {
    let store = ClusterStore::new();
    let data = || SensitiveBytes::new(vec![1]);
    let made = |id, kind, name: &str| {
        let spec = PayloadSpec { name: name.into(), ..PayloadSpec::default() };
        Payload::new(PayloadId(id), kind, spec, data(), Timestamp(1))
    };
    let mut key = made(1, PayloadKind::Secret, "key");
    key.versions =
        (2..=4).map(|number| PayloadVersion { number, created_at: Timestamp(1), data: data() }).collect();
    let changes = [key, made(2, PayloadKind::Config, "conf")];
    let changes =
        changes.into_iter().map(|payload| ProposedChange::Payload(ObjectWrite::create(payload))).collect();
    store.apply(1, Proposal { id: 1, at: Timestamp(1), changes }).expect("the proposal is valid");
    store.snapshot()
}

#[test]
fn reference_without_version_keeps_its_current_version() {
    let hup = Some("SIGHUP");
    let asked = |version, refresh| reference(1, "key", "a", version, refresh);
    #[rustfmt::skip]
    let cases = [ // requested reference, references in the current spec, expected version and refresh signal
        (asked(0, None),       vec![],                                     (4, None)),
        (asked(3, None),       vec![],                                     (3, None)),
        (asked(0, hup),        vec![],                                     (4, hup)),
        (asked(0, None),       vec![reference(1, "key", "a", 2, None)],    (2, None)),
        (asked(0, None),       vec![reference(1, "key", "a", 2, hup)],     (2, hup)),
        (asked(0, Some("1")),  vec![reference(1, "key", "a", 2, hup)],     (2, Some("1"))),
        (asked(4, None),       vec![reference(1, "key", "a", 2, hup)],     (4, None)),
        (asked(0, None),       vec![reference(1, "key", "b", 3, None)],    (3, None)),
        (asked(0, None),       vec![reference(1, "key", "b", 3, hup), reference(1, "key", "a", 2, None)], (2, None)),
        (asked(0, None),       vec![reference(1, "key", "a", 1, None)],    (4, None)),
        (asked(0, None),       vec![reference(9, "old", "a", 2, hup)],     (4, None)),
    ];
    let tables = tables();
    for (asked, before, (version, refresh)) in cases {
        let mut resolved = task(vec![asked.clone()]);
        resolve(&tables, &mut resolved, Some(&task(before.clone()))).expect("the secret exists");
        let found = &resolved.container.secrets[0];
        assert_eq!(
            (found.version, found.refresh.as_deref()),
            (version, refresh),
            "{asked:?} over {before:?}"
        );
    }
}

#[test]
fn missing_secrets_and_versions_are_named_in_the_error() {
    #[rustfmt::skip]
    let cases = [
        (vec![reference(1, "key", "a", 9, None)],   "secret key has no version 9; available: 2, 3, 4"),
        (vec![reference(1, "other", "a", 0, None)], "secret not found: other"),
        (vec![reference(2, "conf", "a", 0, None)],  "secret not found: conf"),
        (vec![reference(8, "kex", "a", 0, None)],   "secret not found: kex (did you mean key?)"),
        (vec![reference(8, "x", "a", 0, None), reference(1, "key", "b", 0, None), reference(9, "y", "c", 0, None)], "secrets not found: x, y"),
    ];
    let tables = tables();
    for (secrets, sentence) in cases {
        let mut asked = task(secrets);
        let error = resolve(&tables, &mut asked, None).unwrap_err();
        assert_eq!(error, ApiError::invalid(sentence));
        assert!(check_earlier_spec(&tables, &asked).is_err(), "{sentence}");
    }
}

#[test]
fn invalid_refresh_signals_are_rejected() {
    for (word, good) in
        [("", true), ("SIGHUP", true), ("usr1", true), ("9", true), ("0", false), ("SIGWISH", false)]
    {
        let asked = task(vec![reference(1, "key", "a", 0, Some(word))]);
        assert_eq!(check(&asked).is_ok(), good, "{word}");
    }
}

#[test]
fn variables_need_a_secret_and_a_valid_name() {
    #[rustfmt::skip]
    let cases = [ // target, refresh, whether it is valid
        ("env:DB_PASSWORD",   None,     true),
        ("env:DB_PASSWORD",   Some(""), false),
        ("env:",              None,     false),
        ("env:A=b",           None,     false),
        ("env:SWARM_TASK_ID", None,     false),
    ];
    for (target, refresh, is_valid) in cases {
        assert_eq!(check(&task(vec![reference(1, "key", target, 0, refresh)])).is_ok(), is_valid, "{target}");
    }
    assert!(check_variable(PayloadKind::Config, &reference(2, "conf", "env:A", 0, None)).is_err());
}

#[test]
fn variable_does_not_inherit_the_refresh_of_a_file() {
    let before = task(vec![reference(1, "key", "key", 4, Some("HUP"))]);
    let mut next = task(vec![reference(1, "key", "env:KEY", 0, None)]);
    resolve(&tables(), &mut next, Some(&before)).unwrap();
    assert_eq!(next.container.secrets[0].refresh, None);
}
