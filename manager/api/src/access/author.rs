//! Records who has changed the spec of a service, so that users see it in the history and in events. Pure.
//!
//! The audit log contains more details, but only admins may read it.

use std::sync::Arc;

use store::{ObjectWrite, ProposedChange, Tables};

/// Sets `author` as the author of each service spec that becomes the current spec of its service through these changes.
pub fn record_author(author: &str, tables: &Tables, changes: &mut [ProposedChange]) {
    for change in changes {
        let ProposedChange::Service(ObjectWrite::Create(next) | ObjectWrite::Update { value: next, .. }) =
            change
        else {
            continue;
        };
        let current = tables.services.get(next.id).map(|current| current.current.number);
        if current != Some(next.current.number) {
            Arc::make_mut(next).current.author = author.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use model::object::{Service, ServiceId, ServiceSpec};
    use model::time::Timestamp;

    use super::*;

    #[test]
    fn only_new_current_specs_get_the_author() {
        let spec = || ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let mut stored = Service::new(ServiceId(1), spec(), Timestamp(1));
        stored.current.author = "alice".into();
        let mut tables = Tables::default();
        tables.set(stored.id, Some(Arc::new(stored.clone())));
        let mut updated = stored.clone();
        updated.replace_spec(Arc::new(spec()), Timestamp(2));
        let mut returned = updated.clone();
        assert!(returned.restore_spec(1, Timestamp(3)));
        let rebalanced = Service { rebalance_requests: 1, ..stored.clone() };
        let created = Service::new(ServiceId(2), spec(), Timestamp(1));
        let authors = |tables: &Tables, service: Service| {
            let mut changes = [ProposedChange::Service(ObjectWrite::update(service))];
            record_author("bob", tables, &mut changes);
            let [ProposedChange::Service(ObjectWrite::Update { value, .. })] = changes else {
                unreachable!()
            };
            let earlier = value.earlier.values().map(|version| version.author.clone());
            [value.current.author.clone()].into_iter().chain(earlier).collect::<Vec<_>>()
        };
        assert_eq!(authors(&tables, created), ["bob"]);
        assert_eq!(authors(&tables, rebalanced), ["alice"]);
        assert_eq!(authors(&tables, updated.clone()), ["bob", "alice"]);
        // A rollback replaces the author of the restored spec by the user who started the rollback.
        tables.set(updated.id, Some(Arc::new(updated)));
        assert_eq!(authors(&tables, returned), ["bob", ""]);
    }
}
