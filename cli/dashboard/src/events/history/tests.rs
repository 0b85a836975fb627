//! Tests of the sentences about events, with events in the format of the API.

use std::time::Duration;

use model::engine_api::event::{Actor, Event};
use model::limits::DASHBOARD_EVENTS_MAX;
use model::time::Timestamp;

use crate::events::{EventFilter, EventHistory, EventKind, page};

const START: Timestamp = Timestamp(1_797_912_000_000_000_000);

/// Creates an event `seconds` after the start. `text` contains the type, the action, the ID and attributes.
fn event(seconds: u64, text: &str) -> Event {
    let mut words = text.split(' ');
    let mut next = || words.next().unwrap_or_default().to_owned();
    let (kind, action, id) = (next(), next(), next());
    let attributes = words.filter_map(|word| {
        let (name, value) = word.split_once('=')?;
        Some((name.into(), value.replace('~', " ")))
    });
    let time = START.plus(Duration::from_secs(seconds));
    Event {
        kind,
        action,
        actor: Actor { id, attributes: attributes.collect() },
        time_nano: i64::try_from(time.0).unwrap(),
        ..Event::default()
    }
}

/// Returns the texts after the events, newest first. Each event is one second later than the one before.
fn texts(events: &[&str]) -> Vec<String> {
    let mut history = EventHistory::default();
    events.iter().zip(0..).for_each(|(text, second)| history.add(&event(second, text)));
    history.lines().map(|line| line.sentence().text()).collect()
}

#[test]
fn events_become_sentences() {
    #[rustfmt::skip]
    let cases: &[(&str, &[&str])] = &[
        ("service create s name=shop_web author=alice",                               &["alice created shop_web"]),
        ("service remove s name=web",                                                 &["web was removed"]),
        ("service update s name=web author=alice image.old=web:1.4 image.new=web:1.5", &["alice updated web: image 1.4 → 1.5"]),
        ("service update s name=web image.old=web:1.4 image.new=web:1.5",             &["web was updated: image 1.4 → 1.5"]),
        ("service update s name=web author=ci image.old=a:1 image.new=a:2 replicas.old=1 replicas.new=2", &["ci updated web: image 1 → 2, replicas 1 → 2"]),
        ("service update s name=worker author=ci replicas.old=3 replicas.new=4",      &["ci scaled worker from 3 to 4"]),
        ("service update s name=worker replicas.old=3 replicas.new=4",                &["worker was scaled from 3 to 4"]),
        ("service update s name=web author=alice",                                    &["alice updated web"]),
        ("service update s name=web author=alice updatestate.new=rollback_started",   &["alice rolled back web"]),
        ("service update s name=web",                                                 &[]),
        ("service update s name=web updatestate.new=updating",                        &[]),
        ("service update s name=web updatestate.new=completed",                       &["Update of web completed"]),
        ("service update s name=web updatestate.new=paused",                          &["Update of web is paused"]),
        ("service update s name=web updatestate.new=rollback_started image.old=a:2 image.new=a:1", &["Update of web failed and is rolled back"]),
        ("secret update p name=key version.old=1 version.new=2 author=bob",           &["bob rotated secret key"]),
        ("secret update p name=key version.old=1 version.new=2",                      &["Secret key was rotated"]),
        ("config create p name=app.toml",                                             &["Config app.toml was created"]),
        ("network create n name=ingress",                                             &[]),
        ("network remove n name=front",                                               &["Network front was removed"]),
        ("node update n name=n1 state.old=ready state.new=down",                      &["n1 is down"]),
        ("node update n name=n1 state.old=unknown state.new=ready",                   &[]),
        ("node update n name=n1 state.old=down state.new=ready",                      &["n1 is ready again"]),
        ("node update n name=n1 availability.old=active availability.new=drain",      &["n1 is being drained"]),
        ("node update n name=n1 role.old=worker role.new=manager",                    &["n1 is now a manager"]),
        ("node update n name=n1 label.disk.new=ssd label.zone.old=a",                 &["n1 was labelled: disk=ssd, zone removed"]),
        ("node update n name=n1 label.disk.old=hdd label.disk.new=ssd author=bob",    &["bob labelled n1: disk=ssd"]),
        ("node update n name=n1",                                                     &[]),
        ("task create t name=web.1.t slot=1 state=assigned",                          &[]),
        ("task update t name=web.1.t slot=1 state.old=starting state.new=running",    &[]),
        ("task update t name=web.1.t slot=1 state.old=running state.new=shutdown",    &[]),
        ("task update t name=web.1.t slot=1 state.new=failed error=task:~non-zero~exit~(78)", &["web.1 failed: exit code 78"]),
        ("task update t name=exporter.n.t slot=0 state.new=failed",                   &["exporter failed"]),
        ("task create t name=web.4.t slot=4 state=pending error=no~suitable~node~(insufficient~memory~on~5~nodes)", &["web.4 is pending: no suitable node"]),
        ("task update t name=web.4.t slot=4 error=no~suitable~node~(insufficient~memory~on~4~nodes)", &[]),
        ("task update t name=backup.1.t slot=1 state.new=complete",                   &["backup.1 completed"]),
        ("task update t slot=1 state.new=failed",                                     &[]),
        ("container start c name=x",                                                  &[]),
    ];
    for (event, expected) in cases {
        assert_eq!(texts(&[event]), *expected, "{event}");
    }
}

#[test]
fn related_events_share_a_line() {
    let moved = |task, node| {
        format!(
            "task update {task} name=web.{task}.{task} slot=1 node={node} hostname=host{node} desired.old=running desired.new=shutdown"
        )
    };
    let (first, second, other) = (moved("t1", "n1"), moved("t2", "n1"), moved("t3", "n2"));
    let down = "node update n1 name=host1 state.old=ready state.new=down";
    let ready = "node update n1 name=host1 state.old=down state.new=ready";
    let failed = |slot: u32, id: &str| {
        format!("task update {id} name=web.{slot}.{id} slot={slot} state.new=failed error=e{id}")
    };
    #[rustfmt::skip]
    let cases: &[(&[&str], &[&str])] = &[
        (&[down, &first],                        &["1 task of hostn1 moved to another node", "host1 is down"]),
        (&[down, &first, &other, &second],       &["2 tasks of hostn1 moved to other nodes", "host1 is down"]),
        // Tasks are also replaced by updates.
        (&[&first],                              &[]),
        (&["node update n1 name=host1 availability.new=drain", &first, "node update n1 name=host1 availability.new=active", &second],
            &["host1 gets tasks again", "1 task of hostn1 moved to another node", "host1 is being drained"]),
        (&["node update n1 name=host1 availability.new=drain", down, ready, &first],
            &["1 task of hostn1 moved to another node", "host1 is ready again, after 1 s", "host1 is down", "host1 is being drained"]),
        (&[&failed(1, "a"), &failed(1, "b")],    &["web.1 failed 2 times: eb"]),
        (&[&failed(1, "a"), down, &failed(2, "b"), &failed(2, "c")], &["3 tasks of web failed: ec", "host1 is down"]),
        (&["node create n1 name=", "node update n1 name=host1 state.old=unknown state.new=ready"], &["host1 joined the cluster"]),
        (&["node create n1 name=", "node update n1 name= state.old=unknown state.new=ready"], &["A new node joined the cluster"]),
        (&["node update n1 name=host1 state.new=disconnected", down, ready],
            &["host1 is ready again, after 2 s", "host1 is down", "host1 was stopped"]),
    ];
    for (events, expected) in cases {
        assert_eq!(texts(events), *expected, "{events:?}");
    }
}

#[test]
fn repeated_events_after_a_reconnection_are_ignored() {
    let mut history = EventHistory::default();
    let events = ["secret create a name=a", "secret create b name=b", "secret remove a name=a"];
    for text in events.iter().chain(&events) {
        history.add(&event(7, text));
    }
    assert_eq!(history.lines().count(), 3);
    assert_eq!(history.last_time(), START.plus(Duration::from_secs(7)));
}

#[test]
fn flood_of_events_stays_small() {
    let mut history = EventHistory::default();
    for index in 0..100_000 {
        let service = index % 1_000;
        let text = format!("task update {index} name=s{service}.1.{index} slot=1 state.new=failed error=x");
        history.add(&event(index / 1_000, &text));
    }
    assert_eq!(history.lines().count(), DASHBOARD_EVENTS_MAX);
}

#[test]
fn page_shows_matching_events() {
    let mut history = EventHistory::default();
    history.add(&event(1, "service create s name=Web author=<b>alice</b>"));
    history.add(&event(2, "node update n name=web-1 state.new=down"));
    history.add(&event(3, "secret create p name=key"));
    #[rustfmt::skip]
    let cases = [ // type, text, IDs of the events
        (None,                     "",      vec![2, 1, 0]),
        (None,                     " WEB ", vec![1, 0]),
        (Some(EventKind::Node),    "",      vec![1]),
        (Some(EventKind::Service), "key",   vec![]),
    ];
    for (kind, text, expected) in cases {
        let html = page(&history, &EventFilter { kind, text: text.into() }).main();
        let shown: Vec<u64> =
            [2, 1, 0].into_iter().filter(|id| html.contains(&format!("id=\"event-{id}\""))).collect();
        assert_eq!(shown, expected, "{kind:?} {text}");
        assert!(!html.contains("<b>"), "{html}");
        assert_eq!(html.contains("No events match"), expected.is_empty());
    }
    let html = page(&history, &EventFilter { kind: None, text: "a&b".into() }).main();
    assert!(html.contains("href=\"events?type=node&#38;filter=a%26b\""), "{html}");
}

#[test]
fn slots_of_removed_tasks_are_known() {
    let mut history = EventHistory::default();
    history.add(&event(0, "task remove a slot=3"));
    history.add(&event(1, "task update b slot=4"));
    assert_eq!(["a", "b"].map(|id| history.slot_of_removed_task(id)), [Some(3), None]);
}
