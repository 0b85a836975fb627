//! Creates services, endpoints and tables for tests.

use model::object::ports::{EndpointMode, PortConfig};
use model::object::{NodeId, ServiceId, TaskId, TaskSlot};
use model::wire::mesh::{EndpointState, MeshUpdate, RoutedEndpoint, RoutedService};

use crate::table::{MeshChange, MeshTable};

pub fn service(id: u128, published: u16) -> RoutedService {
    RoutedService {
        id: ServiceId(id),
        name: format!("s{id}"),
        mode: EndpointMode::Vip,
        ports: vec![PortConfig { target: 80, published, ..PortConfig::default() }],
        networks: Vec::new(),
        policy: Default::default(),
        force_update: 0,
    }
}

pub fn endpoint(task: u128, service: u128, node: u128, leaving: bool) -> RoutedEndpoint {
    let state = if leaving { EndpointState::Leaving } else { EndpointState::Serving };
    RoutedEndpoint {
        task: TaskId(task),
        service: ServiceId(service),
        slot: TaskSlot::Number(1),
        node: NodeId(node),
        addresses: Vec::new(),
        state,
        hostname: String::new(),
        version: 1,
        primary_since: None,
    }
}

pub fn table(services: &[RoutedService], endpoints: &[RoutedEndpoint]) -> MeshTable {
    let mut change = MeshChange::default();
    change.add(MeshUpdate {
        services: services.to_vec(),
        endpoints: endpoints.to_vec(),
        ..MeshUpdate::default()
    });
    MeshTable::default().with(&change, true)
}
