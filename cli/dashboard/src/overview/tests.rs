//! Tests of the whole overview: its texts, its updates, and names with special characters.

use std::collections::BTreeSet;

use model::engine_api::event::{Actor, Event};
use model::engine_api::overview::{ClusterOverview, NodeOverview, TaskOverview};
use model::object::{NodeAvailability, NodeRole, NodeState, TaskState};

use super::sample::{cluster, node, task};
use super::{nodes, page};
use crate::events::EventHistory;
use crate::page::Page;
use crate::part;
use crate::sample::{NOW, ago, context, text};

fn overview(data: &ClusterOverview) -> Page {
    page(data, &EventHistory::default(), "", &context())
}

#[test]
fn overview_shows_problems_nodes_and_services() {
    let html = overview(&cluster()).main();
    let text = text(&html);
    #[rustfmt::skip]
    let expected = [
        "2 problems 1 rollout 7 of 8 nodes ready · 32 of 33 tasks running · manager2 leads",
        "worker4 node Down, no heartbeat Its 4 tasks moved",
        "worker service in shop 1 of 4 tasks is pending",
        "web service in shop Updating to 1.5: 3 of 12 tasks 9 tasks still to replace, with 1.4.",
        "Abort swarm service rollback shop_web",
        "manager1 manager CPU 31 % Mem 16 % web.1 api.1 node-exporter",
        "manager2 leader",
        "web.2 1.5 api.2",
        "worker4 Down for 40 s 4 tasks moved web.5 worker1 web.12 worker5",
        "No node 1 task Waiting for a suitable node worker.4 12 min",
        "web 12/12 1.4 → 1.5 3/12 5.2 2.2 GiB",
        "backup Finished 3 – – – 0 – 48 d",
        "worker 3/4 1.4 4.5 9.1 GiB – 0 – 48 d",
    ];
    for expected in expected {
        assert!(text.contains(expected), "'{expected}' is missing in {text}");
    }
    assert_eq!(html.matches("count is-warn").count(), 1, "only `worker` misses a task");
}

#[test]
fn headings_depend_on_problems_and_services() {
    let empty =
        ClusterOverview { nodes: vec![node("n1 7 11")], leader: "n1".into(), ..ClusterOverview::default() };
    let with_problem = ClusterOverview { problems: cluster().problems[..1].to_vec(), ..empty.clone() };
    let well = ClusterOverview { problems: Vec::new(), ..cluster() };
    #[rustfmt::skip]
    let cases = [ // data, filter, heading, number of parts
        (&cluster(),    "",    "2 problems",      4),
        (&with_problem, "",    "1 problem",       4),
        (&well,         "",    "All well",        4),
        (&empty,        "",    "No services yet", 2),
        (&empty,        "web", "All well",        4),
    ];
    for (data, filter, heading, parts) in cases {
        let page = page(data, &EventHistory::default(), filter, &context());
        assert_eq!((&*page.title, page.parts().count()), (heading, parts));
        assert!(page.main().contains(heading));
        assert_eq!(page.main().contains("swarm join-token worker"), heading == "No services yet");
    }
}

#[test]
fn change_updates_only_its_elements() {
    type Change = fn(&mut ClusterOverview);
    let shown = overview(&cluster());
    #[rustfmt::skip]
    let cases: [(&str, Change, &[&str]); 7] = [
        ("nothing",      |_| {},                                                       &[]),
        ("load",         |data| data.nodes[0].used_cpus = Some(7.0),                       &["node-n-manager1"]),
        ("node paused",  |data| data.nodes[3].availability = NodeAvailability::Pause,      &["node-n-worker1"]),
        ("task failed",  |data| data.nodes[4].tasks[0].state = TaskState::Failed,          &["node-n-worker2"]),
        ("service",      |data| data.services[4].running_tasks = 5,                        &["service-s-api"]),
        ("rollout",      |data| data.services[7].updated_tasks = 4,                        &["rollout-s-web", "service-s-web"]),
        ("new revision", |data| data.stacks[1].revision = 32,                              &["stack-1"]),
    ];
    for (name, change, expected) in cases {
        let mut data = cluster();
        change(&mut data);
        let updates = part::updates(&shown, &overview(&data));
        assert_eq!(updates.iter().map(|update| &*update.id).collect::<Vec<_>>(), expected, "{name}");
    }
}

#[test]
fn nodes_show_their_most_important_property() {
    type Change = fn(&mut NodeOverview);
    #[rustfmt::skip]
    let cases: [(Change, &str); 10] = [
        (|_| {},                                                                         "n1 CPU 50 % Mem 25 %"),
        (|node| node.role = NodeRole::Manager,                                                    "n1 manager CPU"),
        (|node| { node.role = NodeRole::Manager; node.leader = true },                            "n1 leader CPU"),
        (|node| { node.leader = true; node.availability = NodeAvailability::Pause },              "n1 paused CPU"),
        (|node| { node.running_tasks = 1; node.availability = NodeAvailability::Drain },          "n1 draining CPU"),
        (|node| node.availability = NodeAvailability::Drain,                                      "n1 drained CPU"),
        (|node| node.state = NodeState::Down,                                                     "n1 Down for 3 s"),
        (|node| node.state = NodeState::Disconnected,                                             "n1 Stopped for 3 s"),
        (|node| node.state = NodeState::Unknown,                                                  "n1 Not connected for 3 s"),
        (|node| { node.used_cpus = None; node.used_memory_bytes = None },                         "n1 Ready for 3 s, no load yet"),
    ];
    for (change, expected) in cases {
        let mut node = NodeOverview { since: ago(3), ..node("n1 50 25") };
        change(&mut node);
        let data = ClusterOverview { nodes: vec![node], ..ClusterOverview::default() };
        let text = text(&nodes::part(&data, NOW).to_html());
        assert!(text.contains(expected), "'{expected}' is missing in {text}");
    }
}

#[test]
fn tasks_show_why_they_do_not_run() {
    #[rustfmt::skip]
    let cases = [ // state, error, updated, text
        (TaskState::Running,  "",                                                     false, "web.1"),
        (TaskState::Starting, "",                                                     true,  "web.1 new"),
        (TaskState::Pending,  "no suitable node",                                     false, "web.1 2 min"),
        (TaskState::Failed,   "task: non-zero exit (78)",                             false, "web.1 exit 78"),
        (TaskState::Failed,   "task: non-zero exit (1): dockerexec: unhealthy container", false, "web.1 exit 1"),
        (TaskState::Rejected, "No such image: web:9",                                 false, "web.1"),
    ];
    for (state, error, updated, expected) in cases {
        let task =
            TaskOverview { state, error: error.into(), updated, since: ago(130), ..task("web", "web.1") };
        let node = NodeOverview { tasks: vec![task], ..node("n1 1 1") };
        let data = ClusterOverview { nodes: vec![node], ..ClusterOverview::default() };
        let html = nodes::part(&data, NOW).to_html();
        assert!(text(&html).ends_with(&format!("Mem 1 % {expected}")), "{html}");
        assert!(html.contains(&format!("aria-label=\"{state}\"")), "{html}");
    }
}

#[test]
fn tasks_with_the_same_name_show_their_stack() {
    let tasks =
        ["web web.1", "shop_web web.1", "shop_api api.2", "shop_exporter exporter", "blog_exporter exporter"];
    let tasks = tasks.map(|text| text.split_once(' ').unwrap()).map(|(service, name)| task(service, name));
    let node = NodeOverview { tasks: tasks.into(), ..node("n1 1 1") };
    let data = ClusterOverview { nodes: vec![node], ..ClusterOverview::default() };
    let text = text(&nodes::part(&data, NOW).to_html());
    assert!(text.ends_with("web.1 shop_web.1 api.2 shop_exporter blog_exporter"), "{text}");
}

#[test]
fn large_clusters_have_tiles() {
    let data = |count: usize| {
        let nodes = (0..count).map(|index| NodeOverview {
            zone: if index % 2 == 0 { "a".into() } else { "b".into() },
            running_tasks: 3,
            ..node(&format!("worker-{index:03} 10 20"))
        });
        ClusterOverview { nodes: nodes.collect(), ..ClusterOverview::default() }
    };
    #[rustfmt::skip]
    let cases = [(12, 12, 0, 0), (13, 0, 13, 13), (200, 0, 200, 200), (201, 0, 201, 0)]; // nodes, columns, tiles, tiles with dots
    for (count, columns, tiles, dots) in cases {
        let html = overview(&data(count)).main();
        let found =
            ["<article", "class=\"tile", "viewBox=\"0 0 50 4\""].map(|text| html.matches(text).count());
        assert_eq!(found, [columns, tiles, dots], "{count} nodes");
        assert_eq!(html.matches("class=\"zone\"").count(), if tiles > 0 { 2 } else { 0 });
    }
    let mut next = data(300);
    next.nodes[7].state = NodeState::Down;
    let updates = part::updates(&overview(&data(300)), &overview(&next));
    let ids: Vec<&str> = updates.iter().map(|update| &*update.id).collect();
    assert_eq!(ids, ["problems", "node-n-worker-007"], "the heading counts the nodes that are ready");
}

#[test]
fn page_without_all_services_asks_the_server() {
    let data = ClusterOverview { service_count: 400, ..cluster() };
    #[rustfmt::skip]
    let cases = [(cluster(), "", false), (cluster(), "web", true), (data.clone(), "", true)];
    for (data, filter, expected) in cases {
        let html = page(&data, &EventHistory::default(), filter, &context()).main();
        assert_eq!(html.contains("data-search"), expected, "{} {filter}", data.service_count);
    }
    assert!(text(&overview(&data).main()).contains("391 more services"));
}

#[test]
fn names_can_contain_anything() {
    const NAME: &str = "\"><script>alert('<items/>')</script>\u{1}&amp;-_.";
    for count in [1, 20] {
        let mut data = cluster();
        for node in &mut data.nodes {
            node.hostname = NAME.into();
            node.zone = NAME.into();
            for task in &mut node.tasks {
                task.name = NAME.into();
                task.service = NAME.into();
                task.error = NAME.into();
            }
        }
        for service in &mut data.services {
            service.name = NAME.into();
            service.image = NAME.into();
            service.stack = NAME.into();
        }
        for problem in &mut data.problems {
            problem.object.name = NAME.into();
            problem.summary = NAME.into();
            problem.effect = NAME.into();
            problem.command.line = NAME.into();
        }
        data.nodes.extend((1..count).map(|index| node(&format!("more{index}"))));
        let mut events = EventHistory::default();
        let attributes = [("name", NAME), ("author", NAME)].map(|(name, value)| (name.into(), value.into()));
        let actor = Actor { id: "s".into(), attributes: attributes.into() };
        events.add(&Event { kind: "service".into(), action: "update".into(), actor, ..Event::default() });
        let html = page(&data, &events, "", &context()).main();
        assert!(!html.contains("<script") && !html.contains("<items"), "{html}");
        let ids: Vec<&str> =
            html.split(" id=\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0)).collect();
        let unique: BTreeSet<&&str> = ids.iter().collect();
        assert_eq!(unique.len(), ids.len(), "{ids:?}");
    }
}
