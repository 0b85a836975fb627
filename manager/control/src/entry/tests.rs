//! Tests of the selection and of the faults.

use model::object::NodeState::{Disconnected, Down};
use model::policy::access::ENTRY_TARGET_LABEL;

use super::*;
use crate::problems::testing::{NOW, TestView, ago};

/// Returns three nodes with the leader 1. Each of the `facts` is a word with the number of a node.
fn cluster(facts: &str) -> TestView {
    let address = [10, 0, 0, 100].into();
    let mut view = TestView::new(3, 0);
    view.cluster(|cluster| cluster.entry.addresses = vec![address]);
    let all = "standby:1 standby:2 standby:3".split(' ').chain(facts.split_whitespace());
    for (word, id) in all.map(|fact| fact.split_once(':').unwrap()) {
        let id = id.parse().unwrap();
        view.cluster(|cluster| match word {
            "holder" => cluster.entry.holder = Some(NodeId(id)),
            "target" | "program" => cluster.entry.program = Some("/entry".into()),
            _ => {}
        });
        view.node(id, |node| {
            let (description, status) = (node.description.as_mut().unwrap(), &mut node.status);
            let port = |port| NodeProblem {
                kind: NodeProblemKind::Port(PortProtocol::Tcp, port),
                text: "used".into(),
            };
            match word {
                "standby" => _ = description.entry.insert(address, EntryAddressState::Standby),
                "held" => _ = description.entry.insert(address, EntryAddressState::Held),
                "in-use" => _ = description.entry.insert(address, EntryAddressState::InUse),
                "no-subnet" => _ = description.entry.insert(address, EntryAddressState::NoSubnet),
                "unchecked" => description.entry.clear(),
                "port-80" => description.problems.push(port(80)),
                "port-22" => description.problems.push(port(22)),
                "down" => status.state = Down,
                "stopped" => (status.state, status.since) = (Disconnected, ago(2)),
                "forwards" => status.reason = NodeStateReason::NoDaemon,
                "for-long" => status.since = ago(10),
                "target" => node.spec.labels = [(ENTRY_TARGET_LABEL.into(), format!("t{id}"))].into(),
                "holder" | "program" => {}
                availability => node.spec.availability = availability.parse().unwrap(),
            }
        });
    }
    view
}

#[test]
fn entry_only_moves_to_a_better_node() {
    #[rustfmt::skip]
    let cases = [ // facts, holder, arguments of the program
        ("",                                            2, ""),
        ("holder:1",                                    1, ""),
        ("holder:3 pause:3 port-22:3 unchecked:3",      3, ""),
        ("holder:3 in-use:3",                           3, ""),
        ("holder:2 down:2",                             3, ""),
        ("holder:2 drain:2 port-80:3",                  1, ""),
        ("holder:2 drain:2 no-subnet:1 unchecked:3",    2, ""),
        ("holder:2 down:2 drain:1 drain:3",             3, ""),
        ("holder:2 stopped:2",                          3, ""),
        ("holder:2 stopped:2 forwards:2",               2, ""),
        ("holder:2 stopped:2 forwards:2 for-long:2",    3, ""),
        ("holder:2 down:2 stopped:3 forwards:3",        1, ""),
        ("holder:3 target:1 target:2 target:3",         3, "t3 t1 t2"),
        ("holder:3 target:1 target:2 port-80:2",        1, "t1"),
        ("holder:3 target:1 target:2 target:3 drain:3", 2, "t2 t1"),
        ("holder:3 target:3 down:3",                    2, ""),
    ];
    for (facts, holder, targets) in cases {
        let decision = decide(&cluster(facts).tables, Some(NodeId(1)), NOW);
        assert_eq!(
            (decision.holder, &*decision.targets.join(" ")),
            (Some(NodeId(holder)), targets),
            "{facts}"
        );
    }
    let waiting = decide(&cluster("holder:2 stopped:2 forwards:2").tables, None, NOW);
    assert_eq!(waiting.wake_at, Some(ago(2).plus(STOPPED_NODE_WAIT)));
}

#[test]
fn unfinished_and_faulty_entries_are_recognized() {
    #[rustfmt::skip]
    let cases = [ // facts, whether the entry is settled, end of the fault
        ("holder:2 held:2",                              true,  ""),
        ("holder:2",                                     false, ""),
        ("holder:2 held:2 drain:2",                      false, ""),
        ("holder:2 held:2 target:2",                     false, ""),
        ("holder:2 in-use:2",                            false, "another machine uses it"),
        ("holder:2 no-subnet:1 no-subnet:2 no-subnet:3", true,  "it is in no subnet of the node"),
        ("holder:2 held:2 program:2",                    true,  "has the label swarm.entry.target"),
        ("holder:2 held:2 port-80:3",                    true,  "Node n3 cannot be the entry: used"),
    ];
    for (facts, settled, fault) in cases {
        let tables = cluster(facts).tables;
        let found: String = faults::find(&tables).into_iter().map(|(text, _)| text).collect();
        assert_eq!(is_settled(&tables, NOW), settled, "{facts}");
        assert!(found.ends_with(fault) && found.is_empty() == fault.is_empty(), "{facts}: {found}");
    }
}
