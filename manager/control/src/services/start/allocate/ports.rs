//! Allocates published ports for services that do not specify a port number.
//!
//! Pure. Runs when a service changes. A port keeps the number that was allocated for it.

use std::collections::BTreeSet;

use model::object::ports::{PortConfig, PortProtocol, PublishMode};

use crate::services::pass::PlanningPass;
use crate::services::pass::context::ServiceContext;

/// First port of the range from which services get a published port if they do not specify one.
const DYNAMIC_PORT_FIRST: u16 = 30_000;
/// Last port of the range from which services get a published port if they do not specify one.
const DYNAMIC_PORT_LAST: u16 = 32_767;

/// Updates `Service::ports` to match the service's spec, and allocates missing port numbers. Returns `false` if a port
/// has no number because none is free.
pub fn ports(pass: &mut PlanningPass, context: &mut ServiceContext) -> bool {
    let wanted = context.service.spec().endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    let allocated = &context.service.ports;
    let mut ports = Vec::with_capacity(wanted.len());
    let mut open = Vec::new();
    for port in wanted {
        let mut port = port.clone();
        if needs_number(&port) {
            let taken =
                |number: u16| ports.iter().chain(wanted).any(|other| is_at(other, port.protocol, number));
            let before = allocated.iter().find(|other| is_same(other, &port) && !taken(other.published));
            match before {
                Some(before) => port.published = before.published,
                None => open.push(ports.len()),
            }
        }
        ports.push(port);
    }
    if !open.is_empty() {
        let mut used = used_ports(pass, context);
        used.extend(
            ports.iter().filter(|port| port.published != 0).map(|port| (port.protocol, port.published)),
        );
        for index in open {
            let port: &mut PortConfig = &mut ports[index];
            let mut free = DYNAMIC_PORT_FIRST..=DYNAMIC_PORT_LAST;
            match free.find(|number| !used.contains(&(port.protocol, *number))) {
                Some(number) => {
                    port.published = number;
                    used.insert((port.protocol, number));
                }
                None => pass.because(context.service.id, None, "no free port available to publish"),
            }
        }
    }
    if ports != context.service.ports {
        context.edit(pass, |service| service.ports = ports);
    }
    !context.service.ports.iter().any(needs_number)
}

/// Returns `true` if the leader must allocate a number for the port. In host mode, the node selects the number.
fn needs_number(port: &PortConfig) -> bool {
    match port.mode {
        PublishMode::Ingress => port.published == 0,
        PublishMode::Host => false,
    }
}

fn is_same(allocated: &PortConfig, wanted: &PortConfig) -> bool {
    let key = |port: &PortConfig| (port.protocol, port.target, port.mode, port.name.clone());
    allocated.published != 0 && key(allocated) == key(wanted)
}

fn is_at(port: &PortConfig, protocol: PortProtocol, number: u16) -> bool {
    port.protocol == protocol && port.published == number
}

fn used_ports(pass: &PlanningPass, context: &ServiceContext) -> BTreeSet<(PortProtocol, u16)> {
    let others = pass.tables().published_ports().filter(|(_, _, service)| *service != context.service.id);
    others.map(|(protocol, number, _)| (protocol, number)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::ports::EndpointSpec;
    use model::object::{Service, ServiceId, ServiceMode, ServiceSpec};
    use model::random::SeededRandom;
    use model::time::Timestamp;

    use super::*;
    use crate::services::pass::Ctx;
    use crate::services::planner::Planner;
    use store::{AppliedChange, ObjectWrite, ProposedChange, Tables};

    fn service(id: u128, published: &[u16]) -> Service {
        let port = |published: &u16| PortConfig { published: *published, ..PortConfig::default() };
        let endpoint =
            EndpointSpec { ports: published.iter().map(port).collect(), ..EndpointSpec::default() };
        let mode = ServiceMode::Replicated { replicas: 0 };
        let spec = ServiceSpec { mode, endpoint: Some(endpoint), ..ServiceSpec::default() };
        Service::new(ServiceId(id), spec, Timestamp(1))
    }

    fn write(planner: &mut Planner, tables: &mut Tables, after: Arc<Service>) {
        let before = tables.set(after.id, Some(after.clone()));
        planner.record_change(&AppliedChange::Service { before, after: Some(after) });
    }

    #[test]
    fn allocated_number_is_given_up_if_the_spec_requests_it_for_another_port() {
        let mut tables = Tables::default();
        let mut planner = Planner::new(&tables);
        let mut updated = service(1, &[0, DYNAMIC_PORT_FIRST]);
        updated.ports = vec![PortConfig { published: DYNAMIC_PORT_FIRST, ..PortConfig::default() }];
        write(&mut planner, &mut tables, updated.into());
        let mut ctx = Ctx { now: Timestamp(2), random: &mut SeededRandom::new(1, "ports"), tasks_max: 10 };
        planner
            .decide(&tables, &mut ctx)
            .proposals
            .concat()
            .iter()
            .for_each(|change| change.preview(&mut tables));
        let numbers = tables.services.iter().flat_map(|service| &service.ports).map(|port| port.published);
        assert_eq!(Vec::from_iter(numbers), [DYNAMIC_PORT_FIRST + 1, DYNAMIC_PORT_FIRST]);
    }

    #[test]
    fn waiting_service_gets_the_port_that_another_service_releases() {
        let all: Vec<u16> = (DYNAMIC_PORT_FIRST..=DYNAMIC_PORT_LAST).collect();
        let mut tables = Tables::default();
        let mut planner = Planner::new(&tables);
        let mut random = SeededRandom::new(1, "ports");
        write(&mut planner, &mut tables, service(1, &[0]).into());
        for (ports_of_other, expected) in [(&all[..], 0), (&all[1..], DYNAMIC_PORT_FIRST)] {
            let mut other = service(2, ports_of_other);
            other.ports =
                tables.services.get(other.id).map(|before| before.ports.clone()).unwrap_or_default();
            write(&mut planner, &mut tables, other.into());
            while planner.next_at().is_some() {
                let mut ctx = Ctx { now: Timestamp(2), random: &mut random, tasks_max: 10 };
                for change in planner.decide(&tables, &mut ctx).proposals.concat() {
                    let ProposedChange::Service(ObjectWrite::Update { value, .. }) = change else {
                        panic!("{change:?}")
                    };
                    write(&mut planner, &mut tables, value);
                }
            }
            let waiting = tables.services.get(ServiceId(1)).expect("the service exists");
            assert_eq!(waiting.ports[0].published, expected);
        }
    }
}
