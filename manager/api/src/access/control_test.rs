//! Tests which services are marked as controlled by operators.

use model::object::{ServiceId, ServiceMode, ServiceSpec};
use model::time::Timestamp;

use super::*;

const NOW: Timestamp = Timestamp(1);

fn service(id: u128) -> Service {
    Service::new(ServiceId(id), ServiceSpec { name: format!("s{id}"), ..ServiceSpec::default() }, NOW)
}

fn tables() -> Tables {
    let mut tables = Tables::default();
    tables.set(ServiceId(1), Some(Arc::new(service(1))));
    tables
}

/// Returns the services that are marked after these changes.
fn marked(role: AccessRole, mut changes: Vec<ProposedChange>) -> Vec<u128> {
    let mut tables = tables();
    record_control(role, &tables, &mut changes);
    changes.iter().for_each(|change| change.preview(&mut tables));
    let marked = tables.services.iter().filter(|service| service.controlled_by_operators);
    marked.map(|service| service.id.0).collect()
}

fn update(change: impl FnOnce(&mut ServiceSpec)) -> ProposedChange {
    let mut service = service(1);
    let mut spec = ServiceSpec::clone(service.spec());
    change(&mut spec);
    service.replace_spec(Arc::new(spec), NOW);
    ProposedChange::Service(ObjectWrite::update(service))
}

#[test]
fn services_that_operators_create_or_change_are_marked() {
    use AccessRole::{Admin, Operator};
    let create = || ProposedChange::Service(ObjectWrite::create(service(3)));
    let image = || update(|spec| spec.task.container.image = "other".into());
    let scale = || update(|spec| spec.mode = ServiceMode::Replicated { replicas: 9 });
    #[rustfmt::skip]
    let cases = [ // role, changes, marked services
        (Operator, vec![create()],              vec![3]),
        (Operator, vec![image()],               vec![1]),
        (Operator, vec![scale()],               vec![]),
        (Admin,    vec![create(), image()],     vec![]),
    ];
    for (role, changes, expected) in cases {
        assert_eq!(marked(role, changes.clone()), expected, "{role} {changes:?}");
    }
}
