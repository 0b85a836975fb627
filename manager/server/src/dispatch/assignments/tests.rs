//! Rules of assignments: after applying every update, a node has exactly the assignments in the tables, and its digest
//! matches.

use anyhow::anyhow;
use model::limits::ASSIGNMENT_PAYLOAD_BYTES_MAX;
use model::object::cluster::Authority;
use model::object::container::{DriverConfig, FileReference};
use model::object::payload::{PayloadSpec, PayloadVersion};
use model::object::registry::RegistryLogin;
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::{
    Attachment, Cluster, ClusterId, Payload, PayloadId, PayloadKind, Service, ServiceSpec, TaskSlot,
};
use model::time::Timestamp;
use model::wire::assignment::digest;
use proptest::prelude::*;
use store::AppliedChange;

use super::super::affected::for_each_affected_node;
use super::*;

const NODE: NodeId = NodeId(7);

/// A simulated node that applies every update.
#[derive(Default)]
struct SimulatedAssignmentNode {
    tasks: BTreeMap<TaskId, AssignedTask>,
    specs: BTreeMap<SentSpecKey, AssignedSpec>,
    payloads: BTreeMap<PayloadKey, AssignedPayload>,
    withheld: BTreeMap<PayloadKey, String>,
    sequence: u64,
}

impl SimulatedAssignmentNode {
    fn apply(&mut self, updates: Vec<AssignmentUpdate>) {
        for update in updates {
            if update.applies_to == 0 {
                *self = Self::default();
            }
            assert_eq!(update.applies_to, self.sequence, "no gap");
            self.sequence = update.results_in;
            self.specs.extend(update.specs.into_iter().map(|spec| ((spec.service, spec.number), spec)));
            self.tasks.extend(update.tasks.into_iter().map(|task| (task.id, task)));
            update.removed.iter().for_each(|task| drop(self.tasks.remove(task)));
            update.payloads_removed.iter().for_each(|key| drop(self.payloads.remove(key)));
            let payloads = update.payloads.into_iter();
            self.payloads.extend(payloads.map(|payload| ((payload.id, payload.version), payload)));
            let used: BTreeSet<SentSpecKey> =
                self.tasks.values().map(|task| (task.service, task.spec)).collect();
            assert!(used.iter().all(|key| self.specs.contains_key(key)), "each task is sent with its spec");
            self.specs.retain(|key, _| used.contains(key));
            self.withheld = update.withheld;
            if !update.more {
                assert_eq!(update.digest, digest(self.tasks.values(), self.payloads.keys().copied()));
            }
        }
    }
}

fn reference(id: u128, version: u64, refresh: Option<&str>) -> FileReference {
    FileReference {
        id: PayloadId(id).to_string(),
        target: Some("file".into()),
        version,
        refresh: refresh.map(String::from),
        ..FileReference::default()
    }
}

fn put_payload(tables: &mut Tables, id: u128, versions: u64, bytes: usize) {
    let spec = PayloadSpec { name: format!("p{id}"), ..PayloadSpec::default() };
    let data = || SensitiveBytes::new(vec![7; bytes]);
    let mut payload = Payload::new(PayloadId(id), PayloadKind::Secret, spec, data(), Timestamp(1));
    payload.versions.extend((2..=versions).map(|number| PayloadVersion {
        number,
        created_at: Timestamp(number),
        data: data(),
    }));
    tables.set(payload.id, Some(Arc::new(payload)));
}

/// Creates a secret with a value that only a secret provider has.
fn put_driven(tables: &mut Tables, id: u128) {
    let driver = DriverConfig { name: "vault".into(), ..DriverConfig::default() };
    let spec = PayloadSpec { name: format!("p{id}"), driver: Some(driver), ..PayloadSpec::default() };
    let none = SensitiveBytes::new(Vec::new());
    let payload = Payload::new(PayloadId(id), PayloadKind::Secret, spec, none, Timestamp(1));
    tables.set(payload.id, Some(Arc::new(payload)));
}

/// Returns tables with up to three services. Service 1 uses version 1 of payload 1. Service 2 uses the newest version
/// of payload 1. Service 3 uses payload 2, and a payload that does not exist.
fn tables(services: u128) -> Tables {
    let mut tables = Tables::default();
    put_payload(&mut tables, 1, 2, 10);
    put_payload(&mut tables, 2, 1, 10);
    for id in 1..=services {
        let mut spec = ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() };
        let task = &mut spec.task;
        match id {
            1 => task.container.secrets = vec![reference(1, 1, None)],
            2 => task.container.configs = vec![reference(1, 1, Some("SIGHUP"))],
            _ => task.container.secrets = vec![reference(2, 1, None), reference(9, 1, None)],
        }
        let mut service = Service::new(ServiceId(id), spec.clone(), Default::default());
        service.replace_spec(Arc::new(spec), Default::default());
        tables.set(ServiceId(id), Some(Arc::new(service)));
    }
    tables
}

fn put(tables: &mut Tables, id: u128, change: impl FnOnce(&mut Task)) {
    let service = ServiceId(id % 3 + 1);
    let mut task = Task::new(TaskId(id), service, TaskSlot::Number(1), 1, TaskState::Running);
    task.node = Some(NODE);
    task.status.state = TaskState::Assigned;
    change(&mut task);
    tables.set(task.id, Some(Arc::new(task)));
}

#[test]
fn assigned_tasks_are_sent_until_they_are_orphaned() {
    #[rustfmt::skip]
    let cases: [(TaskState, bool); 6] = [ // observed state, is sent
        (TaskState::Pending,  false),
        (TaskState::Assigned, true),
        (TaskState::Running,  true),
        (TaskState::Failed,   true),
        (TaskState::Shutdown, true),
        (TaskState::Orphaned, false),
    ];
    for (state, sent) in cases {
        let mut tables = tables(3);
        put(&mut tables, 1, |task| task.status.state = state);
        let updates = SentAssignments::default().update(&tables, NODE);
        assert_eq!(updates[0].tasks.len() == 1, sent, "{state}");
        assert_eq!(updates[0].specs.len() == 1, sent, "{state}");
    }
}

#[test]
fn reported_states_cause_no_update() {
    let mut tables = tables(3);
    let mut sent = SentAssignments::default();
    assert_eq!(sent.update(&tables, NODE).len(), 1, "the first update is sent even if it is empty");
    assert!(sent.update(&tables, NODE).is_empty());
    put(&mut tables, 1, |_| {});
    assert_eq!(sent.update(&tables, NODE)[0].tasks.len(), 1);
    put(&mut tables, 1, |task| task.status.state = TaskState::Running);
    assert!(sent.update(&tables, NODE).is_empty(), "reported states are not sent back to the node");
    put(&mut tables, 1, |task| task.desired = TaskState::Shutdown);
    let updates = sent.update(&tables, NODE);
    assert_eq!((updates[0].tasks.len(), updates[0].specs.len()), (1, 0), "the node already has the spec");
    tables.set::<Task>(TaskId(1), None);
    assert_eq!(sent.update(&tables, NODE)[0].removed, [TaskId(1)]);
}

#[test]
fn many_tasks_come_in_parts() {
    let mut tables = tables(3);
    let count = ASSIGNMENT_TASKS_MAX * 2 + 1;
    (0..count as u128).for_each(|id| put(&mut tables, id, |_| {}));
    let updates = SentAssignments::default().update(&tables, NODE);
    let more: Vec<bool> = updates.iter().map(|update| update.more).collect();
    assert_eq!(more, [true, true, false]);
    let specs: usize = updates.iter().map(|update| update.specs.len()).sum();
    assert_eq!(specs, 3, "each spec is sent once");
    let mut listener = SimulatedAssignmentNode::default();
    listener.apply(updates);
    assert_eq!(listener.tasks.len(), count);
}

/// Payload versions, as pairs of payload ID and version number.
type Versions = Vec<(u128, u64)>;

/// Returns the payload versions that `updates` add, and those that they remove.
fn payloads(updates: &[AssignmentUpdate]) -> (Versions, Versions) {
    let added = updates.iter().flat_map(|update| &update.payloads).map(|one| (one.id.0, one.version));
    let removed =
        updates.iter().flat_map(|update| &update.payloads_removed).map(|(id, version)| (id.0, *version));
    (added.collect(), removed.collect())
}

#[test]
fn secret_is_sent_with_its_first_task_and_removed_with_the_last() {
    let mut tables = tables(3);
    let mut sent = SentAssignments::default();
    // Tasks 3 and 6 belong to service 1, which uses version 1 of payload 1.
    put(&mut tables, 3, |task| task.node = Some(NodeId(8)));
    put(&mut tables, 6, |task| task.status.state = TaskState::Pending);
    assert_eq!(
        payloads(&sent.update(&tables, NODE)),
        (vec![], vec![]),
        "values for other nodes are not sent"
    );
    put(&mut tables, 3, |_| {});
    put(&mut tables, 6, |_| {});
    assert_eq!(payloads(&sent.update(&tables, NODE)), (vec![(1, 1)], vec![]), "the value is sent once");
    put(&mut tables, 3, |task| task.desired = TaskState::Shutdown);
    assert_eq!(payloads(&sent.update(&tables, NODE)), (vec![], vec![]), "another task still uses the value");
    put(&mut tables, 6, |task| task.status.state = TaskState::Failed);
    assert_eq!(
        payloads(&sent.update(&tables, NODE)),
        (vec![], vec![(1, 1)]),
        "no running task uses the value"
    );
}

#[test]
fn a_reference_that_refreshes_has_the_newest_version_and_others_have_theirs() {
    let mut tables = tables(3);
    let mut sent = SentAssignments::default();
    put(&mut tables, 3, |_| {});
    put(&mut tables, 4, |_| {});
    assert_eq!(payloads(&sent.update(&tables, NODE)).0, [(1, 1), (1, 2)]);
    put_payload(&mut tables, 1, 3, 10);
    assert_eq!(payloads(&sent.update(&tables, NODE)), (vec![(1, 3)], vec![(1, 2)]));
    assert_eq!(payloads::users(&tables, PayloadId(1)), [NODE].into());
    assert!(payloads::users(&tables, PayloadId(2)).is_empty());
}

#[test]
fn large_values_come_in_parts_and_before_their_tasks() {
    let mut tables = tables(3);
    put_payload(&mut tables, 1, 2, ASSIGNMENT_PAYLOAD_BYTES_MAX);
    put_payload(&mut tables, 2, 1, ASSIGNMENT_PAYLOAD_BYTES_MAX);
    (0..3).for_each(|id| put(&mut tables, id, |_| {}));
    let updates = SentAssignments::default().update(&tables, NODE);
    let shape: Vec<_> =
        updates.iter().map(|update| (update.payloads.len(), update.tasks.len(), update.more)).collect();
    assert_eq!(shape, [(1, 0, true), (1, 0, true), (1, 3, false)]);
    let mut listener = SimulatedAssignmentNode::default();
    listener.apply(updates);
    assert_eq!(listener.payloads.len(), 3);
}

/// Returns the key under which the node stores the value of payload 1 for one of its tasks.
fn own(task: u128) -> PayloadKey {
    (PayloadId(1).for_task(TaskId(task)), 1)
}

/// Returns the keys of the pending provider queries, with the number of resyncs.
fn pending_queries(sent: &SentAssignments, tables: &Tables) -> Vec<(u64, PayloadKey)> {
    sent.provider_queries(tables, NODE).into_keys().collect()
}

#[test]
fn provider_is_queried_per_task_and_its_value_is_sent_later() {
    let mut tables = tables(3);
    put_driven(&mut tables, 1);
    let (mut sent, mut listener) = (SentAssignments::default(), SimulatedAssignmentNode::default());
    let value = |text: &str| SensitiveBytes::new(text.into());
    put(&mut tables, 3, |_| {});
    put(&mut tables, 6, |_| {});
    put(&mut tables, 9, |task| task.node = Some(NodeId(8)));
    put(&mut tables, 12, |task| task.status.state = TaskState::Pending);
    listener.apply(sent.update(&tables, NODE));
    assert_eq!((listener.tasks.len(), listener.payloads.len()), (2, 0), "tasks are sent before their values");
    let queries = sent.provider_queries(&tables, NODE);
    assert_eq!(queries.keys().copied().collect::<BTreeSet<_>>(), [(0, own(3)), (0, own(6))].into());
    let query = &queries[&(0, own(3))];
    assert_eq!((query.driver.as_str(), query.request.secret_name.as_str()), ("vault", "p1"));
    assert_eq!(query.request.task_id, TaskId(3).to_string());

    sent.provider_responded(own(3), Err(anyhow!("away")));
    sent.provider_responded(own(6), Ok(value("six")));
    assert_eq!(pending_queries(&sent, &tables), [(0, own(3))]);
    listener.apply(sent.update(&tables, NODE));
    assert_eq!(listener.payloads.keys().copied().collect::<Vec<_>>(), [own(6)]);
    assert_eq!(listener.withheld, [(own(3), "away".to_string())].into());
    assert!(!format!("{sent:?}").contains("six"));
    sent.provider_responded(own(3), Err(anyhow!("away")));
    assert!(sent.update(&tables, NODE).is_empty(), "a repeated error is not sent again");
    sent.provider_responded(own(3), Err(anyhow!("late")));
    listener.apply(sent.update(&tables, NODE));
    assert_eq!(listener.withheld[&own(3)], "late");
    sent.provider_responded(own(3), Ok(value("three")));
    listener.apply(sent.update(&tables, NODE));
    let data = |task| listener.payloads[&own(task)].data.reveal();
    assert_eq!((data(3), data(6), listener.withheld.len()), (&b"three"[..], &b"six"[..], 0));
    assert!(
        pending_queries(&sent, &tables).is_empty() && sent.provided.is_empty(),
        "a value is dropped after it was sent"
    );

    // After a resync, the node needs all values again, except those of running tasks.
    put(&mut tables, 3, |task| task.status.state = TaskState::Running);
    assert!(sent.update(&tables, NODE).is_empty(), "a running task keeps its value");
    listener.apply(sent.resync(&tables, NODE));
    assert_eq!((pending_queries(&sent, &tables), listener.payloads.len()), (vec![(1, own(6))], 0));
    sent.provider_responded(own(6), Ok(value("six")));
    listener.apply(sent.update(&tables, NODE));
    put(&mut tables, 6, |task| task.status.state = TaskState::Failed);
    assert_eq!(sent.update(&tables, NODE)[0].payloads_removed, [own(6)]);
}

#[test]
fn late_provider_responses_are_dropped() {
    let mut tables = tables(3);
    put_driven(&mut tables, 1);
    let mut sent = SentAssignments::default();
    put(&mut tables, 3, |_| {});
    sent.update(&tables, NODE);
    put(&mut tables, 3, |task| task.desired = TaskState::Shutdown);
    sent.provider_responded(own(3), Ok(SensitiveBytes::new(vec![7])));
    let updates = sent.update(&tables, NODE);
    assert!(updates.iter().all(|update| update.payloads.is_empty()) && sent.provided.is_empty());
    sent.provider_responded(own(3), Err(anyhow!("away")));
    assert!(sent.update(&tables, NODE).is_empty() && sent.provider_errors.is_empty());
}

#[test]
fn a_task_that_reads_its_files_again_has_the_value_while_it_runs() {
    let mut tables = tables(3);
    put_driven(&mut tables, 1);
    let mut sent = SentAssignments::default();
    // Task 1 belongs to service 2, which refreshes its config.
    put(&mut tables, 1, |task| task.status.state = TaskState::Running);
    sent.update(&tables, NODE);
    assert_eq!(pending_queries(&sent, &tables), [(0, own(1))]);
}

#[test]
fn checking_one_plain_task_sends_only_this_task() {
    let mut tables = tables(3);
    let spec = ServiceSpec { name: "plain".into(), ..ServiceSpec::default() };
    tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, Timestamp(1)))));
    let (mut sent, mut listener) = (SentAssignments::default(), SimulatedAssignmentNode::default());
    listener.apply(sent.update(&tables, NODE));
    // Tasks 3 and 6 both belong to service 1, but each check covers only task 3.
    let mut look = |tables: &Tables, listener: &mut SimulatedAssignmentNode| {
        assert!(tables.tasks.get(TaskId(3)).is_none_or(|task| is_plain(tables, task)));
        let mut look = DirtyAssignments::default();
        look.mark(AffectedPart::PlainTask(TaskId(3)));
        listener.apply(sent.update_of(tables, NODE, &look));
        listener.tasks.values().map(|task| (task.id.0, task.desired)).collect::<Vec<_>>()
    };
    put(&mut tables, 3, |_| {});
    put(&mut tables, 6, |_| {});
    assert_eq!(look(&tables, &mut listener), [(3, TaskState::Running)]);
    put(&mut tables, 3, |task| task.desired = TaskState::Shutdown);
    assert_eq!(look(&tables, &mut listener), [(3, TaskState::Shutdown)]);
    put(&mut tables, 3, |task| task.node = Some(NodeId(8)));
    assert_eq!(look(&tables, &mut listener), []);
    put(&mut tables, 3, |_| {});
    assert_eq!(look(&tables, &mut listener), [(3, TaskState::Running)]);
    tables.set::<Task>(TaskId(3), None);
    assert_eq!(look(&tables, &mut listener), []);
    listener.apply(sent.update(&tables, NODE));
    assert_eq!(listener.tasks.len(), 1, "a complete check finds the other task");
}

#[test]
fn a_task_with_a_secret_or_an_address_is_not_plain() {
    let mut tables = tables(3);
    put(&mut tables, 3, |_| {});
    assert!(!is_plain(&tables, tables.tasks.get(TaskId(3)).unwrap()), "the service uses a secret");
    let mut look = DirtyAssignments::default();
    (0..=SESSION_CHANGED_TASKS_MAX as u128).for_each(|task| look.mark(AffectedPart::PlainTask(TaskId(task))));
    assert!(look.all_tasks, "too many single tasks lead to a complete check");
}

/// Sets the time of the cluster's login for the registry `host`.
fn log_in(tables: &mut Tables, host: &str, at: u64) {
    let secret = |text: &str| Sensitive::new(text.into());
    let authority = Authority::new(String::new(), secret(""), secret(""), secret(""));
    let current = tables.cluster().map(|cluster| Cluster::clone(cluster));
    let mut cluster = current.unwrap_or_else(|| Cluster::new(ClusterId(1), authority));
    let auth = secret(&format!("login {at}"));
    let login = RegistryLogin { username: "me".into(), auth, updated_at: Timestamp(at) };
    cluster.registry_logins.insert(host.into(), login);
    tables.set(cluster.id, Some(Arc::new(cluster)));
}

#[test]
fn registry_credentials_are_sent_only_to_nodes_that_pull() {
    let mut tables = tables(0);
    let mut spec = ServiceSpec { name: "app".into(), ..ServiceSpec::default() };
    spec.task.container.image = "reg.example.com/app:1".into();
    spec.task.registry_auth = Some(Sensitive::new("own".into()));
    tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, Timestamp(1)))));
    let (mut sent, mut listener) = (SentAssignments::default(), SimulatedAssignmentNode::default());
    let mut credentials = |tables: &Tables| {
        let updates = sent.update(tables, NODE);
        let resent: usize = updates.iter().map(|update| update.tasks.len() + update.specs.len()).sum();
        listener.apply(updates);
        let held =
            listener.payloads.values().map(|one| String::from_utf8_lossy(one.data.reveal()).into_owned());
        assert!(listener.specs.values().all(|spec| spec.task.registry_auth.is_none()));
        (held.collect::<Vec<_>>(), resent)
    };
    // Tasks 3 and 6 belong to service 1. Task 6 runs on another node, which has already pulled the image.
    put(&mut tables, 3, |_| {});
    put(&mut tables, 6, |task| (task.node, task.status.state) = (Some(NodeId(8)), TaskState::Running));
    let other = SentAssignments::default().update(&tables, NodeId(8));
    assert!(other[0].payloads.is_empty() && other[0].specs[0].task.registry_auth.is_none());
    assert_eq!(credentials(&tables), (vec!["own".into()], 2), "the service's own credentials");
    log_in(&mut tables, "other.example.com", 4);
    assert_eq!(credentials(&tables), (vec!["own".into()], 0));
    log_in(&mut tables, "reg.example.com", 5);
    assert_eq!(credentials(&tables), (vec!["login 5".into()], 0), "the cluster's login takes precedence");
    log_in(&mut tables, "reg.example.com", 6);
    assert_eq!(credentials(&tables), (vec!["login 6".into()], 0), "only the credentials are replaced");
    put(&mut tables, 3, |task| task.status.state = TaskState::Preparing);
    assert_eq!(credentials(&tables), (vec!["login 6".into()], 0));
    put(&mut tables, 3, |task| task.status.state = TaskState::Ready);
    assert_eq!(credentials(&tables), (vec![], 0), "the node has the image");
}

#[test]
fn sessions_are_woken_when_registry_credentials_change() {
    let mut tables = tables(0);
    let mut spec = ServiceSpec { name: "app".into(), ..ServiceSpec::default() };
    spec.task.container.image = "reg.example.com/app:1".into();
    tables.set(ServiceId(1), Some(Arc::new(Service::new(ServiceId(1), spec, Timestamp(1)))));
    log_in(&mut tables, "reg.example.com", 5);
    let affected = |tables: &Tables, change: AppliedChange| {
        let mut found = Vec::new();
        for_each_affected_node(tables, &change, |node, part| found.push((node, part)));
        found
    };
    let task = |tables: &mut Tables, state| {
        put(tables, 3, |task| task.status.state = state);
        tables.tasks.get(TaskId(3)).cloned()
    };
    let preparing = task(&mut tables, TaskState::Preparing);
    let ready = task(&mut tables, TaskState::Ready);
    let running = task(&mut tables, TaskState::Running);
    let pulled = AppliedChange::Task { before: preparing, after: ready.clone() };
    assert_eq!(affected(&tables, pulled), [(Some(NODE), AffectedPart::AllTasks)]);
    assert_eq!(affected(&tables, AppliedChange::Task { before: ready, after: running }), []);
    let before = tables.cluster().cloned();
    let unchanged = AppliedChange::Cluster { before: before.clone(), after: before.clone() };
    assert_eq!(affected(&tables, unchanged), [(None, AffectedPart::Membership)]);
    log_in(&mut tables, "reg.example.com", 6);
    let renewed = AppliedChange::Cluster { before, after: tables.cluster().cloned() };
    assert_eq!(affected(&tables, renewed), [(None, AffectedPart::MembershipAndTasks)]);
}

proptest! {
    /// The node has exactly the assignments in the tables, regardless of the changes between updates and of the number
    /// of resyncs.
    #[test]
    fn node_always_has_the_assignments_in_the_tables(
        steps in prop::collection::vec((0u128..8, 0u8..7, any::<bool>(), 0u8..3), 1..40),
        is_driven: bool,
    ) {
        let mut tables = tables(3);
        if is_driven {
            put_driven(&mut tables, 2);
        }
        let mut sent = SentAssignments::default();
        let mut listener = SimulatedAssignmentNode::default();
        for (id, what, again, says) in steps {
            match what {
                0 => drop(tables.set::<Task>(TaskId(id), None)),
                1 => put(&mut tables, id, |task| task.desired = TaskState::Shutdown),
                2 => put(&mut tables, id, |task| task.status.state = TaskState::Orphaned),
                3 => put(&mut tables, id, |task| task.spec = 2),
                4 => put_payload(&mut tables, if is_driven { 1 } else { id % 2 + 1 }, id as u64 + 1, 10),
                5 => {
                    let attachment = Attachment::new(TaskId(10 + id), NODE, Vec::new());
                    drop(tables.set(attachment.id, again.then(|| Arc::new(attachment))));
                }
                _ => put(&mut tables, id, |_| {}),
            }
            listener.apply(if again { sent.resync(&tables, NODE) } else { sent.update(&tables, NODE) });
            let tasks = tables.tasks_on_node(NODE).filter_map(|task| assigned(&tables, task));
            let attached = tables.attachments.iter();
            let attached = attached.map(|attachment| (attachment.id, attached::assigned_task(attachment)));
            let wanted: BTreeMap<TaskId, AssignedTask> = tasks.chain(attached).collect();
            prop_assert_eq!(&listener.tasks, &wanted);
            let held: BTreeSet<PayloadKey> = listener.payloads.keys().copied().collect();
            let (used, driven) = (payloads::used(&tables, NODE), payloads::provided_secrets(&tables, NODE));
            prop_assert!(used.is_subset(&held));
            prop_assert!(held.difference(&used).all(|key| driven.contains_key(key)));
            let due = driven.iter().filter(|(key, driven)| driven.is_required && !held.contains(key));
            let due: Vec<PayloadKey> = due.map(|(key, _)| *key).collect();
            let asked: Vec<PayloadKey> = sent.provider_queries(&tables, NODE).into_keys().map(|(_, key)| key).collect();
            prop_assert_eq!(&asked, &due);
            for key in asked {
                match says {
                    0 => {}
                    1 => sent.provider_responded(key, Err(anyhow!("away"))),
                    _ => sent.provider_responded(key, Ok(SensitiveBytes::new(vec![7]))),
                }
            }
            listener.apply(sent.update(&tables, NODE));
            prop_assert!(says != 2 || sent.provider_queries(&tables, NODE).is_empty());
        }
    }
}
