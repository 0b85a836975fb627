//! Tests of the page with sample data.

use model::engine_api::load::Load;
use model::engine_api::overview::ServiceOverview;
use model::engine_api::problem::{Problem, ServiceState};

use super::*;
use crate::sample::{NOW, context};

fn service(name: &str, running_tasks: u64, desired_tasks: u64) -> ServiceOverview {
    ServiceOverview {
        id: name.into(),
        name: format!("shop_{name}"),
        stack: "shop".into(),
        mode: "replicated".into(),
        image: format!("registry.example.com/shop/{name}:1.4"),
        state: if running_tasks < desired_tasks { ServiceState::Starting } else { ServiceState::Works },
        running_tasks,
        desired_tasks,
        load: Some(Load { cpus: Some(1.5), memory_bytes: Some(2 << 30), ..Load::default() }),
        ..ServiceOverview::default()
    }
}

fn revision(number: u64, changes: &[&str]) -> StackRevision {
    StackRevision {
        number,
        created_at: Timestamp(NOW.0 - (10 - number) * 7_200_000_000_000).to_rfc3339(),
        current: number == 3,
        author: "alice".into(),
        services: 2,
        changes: changes.iter().map(|change| (*change).to_owned()).collect(),
        restored: None,
        ..StackRevision::default()
    }
}

fn data() -> StackPageData {
    StackPageData {
        name: "shop".into(),
        overview: ClusterOverview {
            services: vec![service("api", 5, 5), service("web", 11, 12)],
            ..ClusterOverview::default()
        },
        revisions: vec![
            revision(
                3,
                &[
                    "service shop_web: Image shop/web:1.3 -> shop/web:1.4",
                    "service shop_web: Replicas 10 -> 12",
                    "network shop_old removed",
                ],
            ),
            revision(2, &["service shop_api created"]),
            revision(1, &[]),
        ],
    }
}

#[test]
fn page_shows_services_and_revision() {
    let html = page(&data(), &PageContext { role: AccessRole::Viewer, ..context() }).main();
    assert!(html.contains("16 of 17 tasks running · revision 3, 14 h ago"), "{html}");
    assert!(html.contains("1 service changes"), "{html}");
    assert!(html.contains("service?name=shop%5Fweb"), "{html}");
    assert!(html.contains("swarm stack diff"), "{html}");
}

#[test]
fn service_is_shown_with_its_own_problem() {
    let mut data = data();
    for (id, summary) in [("other", "Down"), ("web", "1 task is pending")] {
        let mut problem = Problem { summary: summary.into(), ..Problem::default() };
        problem.object.id = id.into();
        data.overview.problems.push(problem);
    }
    let html = page(&data, &context()).main();
    assert!(
        html.contains("Starting: 1 task is pending") && html.contains("1 service has problems"),
        "{html}"
    );
}

#[test]
fn name_that_could_change_a_command_is_not_part_of_commands() {
    let data = StackPageData { name: "x;reboot".into(), ..data() };
    let html = page(&data, &context()).main();
    assert!(!html.contains("swarm stack"), "{html}");
}

#[test]
fn rollback_needs_an_earlier_revision_and_a_role() {
    #[rustfmt::skip]
    let cases = [ // role, number of revisions, is there a button
        (AccessRole::Operator, 3, true),
        (AccessRole::Operator, 1, false),
        (AccessRole::Operator, 0, false),
        (AccessRole::Viewer,   3, false),
    ];
    for (role, revisions, expected) in cases {
        let mut data = data();
        data.revisions.truncate(revisions);
        let action = rollback(&data, &PageContext { role, ..context() });
        assert_eq!(action.is_some(), expected, "{role:?}, {revisions} revisions");
        if let Some(action) = action {
            assert!(action::arguments(&action.line).is_some(), "the dashboard runs {}", action.line);
            assert!(
                action.effect.starts_with("Restores revision 2, 16 h ago. Reverts: service"),
                "{action:?}"
            );
        }
    }
}
