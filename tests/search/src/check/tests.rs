//! Each check accepts a correct history, and rejects a similar wrong one.

use std::time::Duration;

use super::*;

fn program(number: u64, role: &str, version: &str) -> RunningProgram {
    let variables =
        [("ROLE", role), ("SERVICE", role), ("SLOT", "1"), ("VERSION", version), ("SHARED", "/data")];
    RunningProgram {
        id: format!("{:012x}", 1_000 + number),
        variables: variables.map(|(name, value)| (name.into(), value.into())).into(),
        mounts: [("/data".into(), format!("/volume-{number}").into())].into(),
        ..RunningProgram::default()
    }
}

fn checks() -> GuaranteeChecks {
    let mut checks = GuaranteeChecks::default();
    checks.facts.managers = 1;
    checks.facts.now = Duration::from_secs(1_000);
    checks
}

fn report() -> ClusterReport {
    ClusterReport {
        has_problems: false,
        blames_machines: false,
        services: Vec::new(),
        configs: BTreeSet::new(),
    }
}

/// Returns the violated guarantee, or an empty text.
fn guarantee(result: Result<(), Violation>) -> String {
    result.err().and_then(|violation| Some(violation.rule.split_once(':')?.0.into())).unwrap_or_default()
}

#[test]
fn successor_needs_all_rows_or_a_permit() {
    #[rustfmt::skip]
    let cases: [(&[u64], _, _); 6] = [ // rows of the successor, permit, violated guarantee
        (&[1, 2, 3], None,                       ""),
        (&[1, 3],    None,                       "G2"),
        (&[1, 3],    Some(DataPermit::Older),    ""),
        (&[3],       Some(DataPermit::Older),    "G2"),
        (&[3],       Some(DataPermit::LostNode), "G2"),
        (&[3],       Some(DataPermit::Empty),    ""),
    ];
    for (rows, permit, expected) in cases {
        let GuaranteeChecks { facts, mut data, .. } = checks();
        data.row_written(&facts, &program(1, "db", "1"), 2, [1, 2].into()).unwrap();
        data.permits.extend(permit);
        let result = data.row_written(&facts, &program(2, "db", "1"), 3, rows.iter().copied().collect());
        assert_eq!(guarantee(result), expected, "{rows:?}");
    }
}

#[test]
fn rows_stay_on_a_disk_and_have_one_writer() {
    let GuaranteeChecks { facts, mut data, .. } = checks();
    data.row_written(&facts, &program(1, "db", "1"), 1, [1].into()).unwrap();
    data.row_written(&facts, &program(2, "db", "1"), 2, [1, 2].into()).unwrap();
    assert_eq!(guarantee(data.check_disks(&[[1].into(), [2].into()])), "");
    assert_eq!(guarantee(data.check_disks(&[[1].into()])), "G4");
    assert_eq!(guarantee(data.row_written(&facts, &program(1, "db", "1"), 3, [1, 3].into())), "G3");
}

#[test]
fn final_state_is_compared_with_the_requests() {
    let mut checks = checks();
    checks.facts.programs = vec![program(1, "db", "1"), program(1, "reader", "1")];
    assert_eq!(guarantee(checks.compare(&report(), &[])), "");
    checks.facts.programs[1] = program(2, "reader", "1");
    assert_eq!(guarantee(checks.compare(&report(), &[])), "G5");
    let services = vec![ReportedService { name: "web".into(), replicas: 1, ..Default::default() }];
    assert_eq!(guarantee(checks.compare(&ClusterReport { services, ..report() }, &[])), "G12");
    checks.changes.notes.insert("note".into());
    assert_eq!(guarantee(checks.compare(&report(), &[])), "G1");
}

#[test]
fn rollback_must_reach_a_revision_that_has_worked() {
    for (db, web, expected) in [("1", "1", ""), ("1", "2", "G7"), ("2", "2", "G7")] {
        let mut checks = checks();
        checks.facts.programs = vec![program(1, "db", "1"), program(2, "web", "1")];
        for version in ["1", "2"] {
            checks.rollbacks.deployed(["db", "web"].map(|name| (name.into(), version.into())).into());
            checks.programs_seen();
        }
        checks.rollbacks.rolled_back();
        checks.facts.programs = vec![program(3, "db", db), program(4, "web", web)];
        assert_eq!(guarantee(checks.compare(&report(), &[])), expected, "{db} {web}");
    }
}

#[test]
fn request_may_only_fail_after_a_fault() {
    for (is_disturbed, expected) in [(true, ""), (false, "G6")] {
        let GuaranteeChecks { mut facts, mut requests, .. } = checks();
        (0..20).for_each(|_| requests.ended(&facts, facts.now, Ok(())).unwrap());
        facts.now += Duration::from_secs(1);
        if is_disturbed {
            facts.disturb();
        }
        assert_eq!(
            guarantee(requests.ended(&facts, facts.now, Err(std::io::Error::other("reset")))),
            expected
        );
    }
}

#[test]
fn starts_of_jobs_and_of_tasks_of_operators_are_checked() {
    let mut checks = checks();
    for (second, expected) in [(1_000, ""), (1_021, ""), (1_025, "G11")] {
        checks.facts.now = Duration::from_secs(second);
        assert_eq!(guarantee(checks.program_started(&program(second, "job", "1"))), expected);
    }
    for (is_privileged, expected) in [(false, ""), (true, "G8")] {
        let thief = RunningProgram { is_privileged, ..program(1, "thief", "1") };
        assert_eq!(guarantee(checks.program_started(&thief)), expected);
    }
}
