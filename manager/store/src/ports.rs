//! Rejects a proposal that requests a published port which another service has requested in the meantime.
//!
//! Pure. The check follows all changes of the proposal, because a deployment can move a port between its services.

use model::object::ports::{PortConfig, PublishMode};
use model::object::{ObjectKind, Service};

use super::{AppliedChange, ProposedChange, Rejection, Tables};

/// Returns `true` if `check_new_ports` can reject the change.
pub(crate) fn requests_ports(change: &ProposedChange) -> bool {
    let ProposedChange::Service(write) = change else { return false };
    write.value().is_some_and(|service| requested(service).next().is_some())
}

/// Only checks new specs, which clients write. After the conflict, they find the other service, and report it.
pub(crate) fn check_new_ports(tables: &Tables, change: &AppliedChange) -> Result<(), Rejection> {
    let AppliedChange::Service { before, after: Some(service) } = change else { return Ok(()) };
    if before.as_ref().is_some_and(|before| before.spec_at(service.current.number).is_some()) {
        return Ok(());
    }
    let is_new =
        |port: &&PortConfig| before.iter().flat_map(|before| requested(before)).all(|old| old != *port);
    for port in requested(service).filter(is_new) {
        let mut others = tables.services_publishing(port.protocol, port.published);
        let conflicts = |other: &Service| requested(other).any(|taken| is_conflict(port, taken));
        if let Some(other) = others.find(|other| other.id != service.id && conflicts(other)) {
            let id = other.id.to_string();
            let found = other.meta.version;
            return Err(Rejection::Conflict {
                kind: ObjectKind::Service,
                id,
                read_at: tables.version,
                found,
            });
        }
    }
    Ok(())
}

/// Returns the ports with a number in the current spec.
pub fn requested(service: &Service) -> impl Iterator<Item = &PortConfig> {
    service.spec().endpoint.iter().flat_map(|endpoint| &endpoint.ports).filter(|port| port.published != 0)
}

/// Two services can have the same port in host mode, because their tasks can run on different nodes.
pub fn is_conflict(left: &PortConfig, right: &PortConfig) -> bool {
    (left.protocol, left.published) == (right.protocol, right.published)
        && [left.mode, right.mode].contains(&PublishMode::Ingress)
}

#[cfg(test)]
mod tests {
    use model::object::ports::EndpointSpec;
    use model::object::{ServiceId, ServiceSpec};
    use model::time::Timestamp;

    use super::*;
    use crate::{ClusterStore, ObjectWrite, Proposal};

    fn write(tables: &Tables, &(id, published, mode): &(u128, u16, PublishMode)) -> ProposedChange {
        let ports = vec![PortConfig { published, mode, ..PortConfig::default() }];
        let endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        let spec = ServiceSpec { name: format!("s{id}"), endpoint, ..ServiceSpec::default() };
        let Some(stored) = tables.services.get(ServiceId(id)) else {
            return ProposedChange::Service(ObjectWrite::create(Service::new(
                ServiceId(id),
                spec,
                Timestamp(1),
            )));
        };
        let mut service = Service::clone(stored);
        service.replace_spec(spec.into(), Timestamp(1));
        ProposedChange::Service(ObjectWrite::update(service))
    }

    #[test]
    fn port_is_given_to_one_service() {
        use PublishMode::{Host, Ingress};
        #[rustfmt::skip]
        let proposals = [ // service, port and mode of each change; is applied
            (&[(1, 80, Ingress)][..],                true),
            (&[(2, 80, Ingress)],                    false),
            (&[(2, 80, Host)],                       false),
            (&[(2, 81, Ingress)],                    true),
            (&[(2, 80, Ingress)],                    false),
            (&[(2, 80, Ingress), (1, 81, Ingress)],  true),
            (&[(3, 82, Ingress), (4, 82, Ingress)],  false),
            (&[(3, 82, Host), (4, 82, Host)],        true),
            (&[(3, 82, Ingress)],                    false),
        ];
        let store = ClusterStore::new();
        for (id, (writes, is_applied)) in (1..).zip(proposals) {
            let before = store.snapshot();
            let changes = writes.iter().map(|one| write(&before, one)).collect();
            let result = store.apply(id, Proposal { id, at: Timestamp(1), changes });
            assert_eq!(result.is_ok(), is_applied, "{writes:?}");
            let after = Tables { version: before.version, ..store.snapshot() };
            assert_eq!(after != before, is_applied, "{writes:?}");
        }
    }
}
