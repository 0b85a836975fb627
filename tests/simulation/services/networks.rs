//! Networks in scenarios: creates them like the API, and shows the assigned addresses.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use control::services::start::allocate::subnets;
use model::object::network::{INGRESS_NETWORK, SubnetRequest};
use model::object::ports::EndpointMode;
use model::object::service::NetworkAttachment;
use model::object::{Network, NetworkId, NetworkSpec, ServiceMode, ServiceSpec, Task, TaskState};
use model::random::{Random, SeededRandom};
use store::{ObjectWrite, ProposedChange};

use super::cluster::ServiceWorld;

/// Creates a network with the requested subnet, or with one from the address pools. The name `ingress` creates the
/// network for published ports.
pub fn create(world: &mut ServiceWorld, name: &str, subnet: Option<&str>) -> Result<()> {
    let tables = world.store.snapshot();
    let wanted = |text: &str| -> Result<SubnetRequest> {
        Ok(SubnetRequest { subnet: text.parse()?, range: None, gateway: None, reserved: Default::default() })
    };
    let asked = subnet.map(wanted).transpose()?;
    let spec = NetworkSpec {
        name: name.into(),
        subnets: asked.into_iter().collect(),
        ingress: name == INGRESS_NETWORK,
        ..NetworkSpec::default()
    };
    let given = subnets(&tables, &spec)?;
    let id = NetworkId((1 << 127) | (tables.networks.len() as u128 + 1));
    let network = Network::new(id, spec, given);
    world
        .write(vec![ProposedChange::Network(ObjectWrite::create(network))])
        .map_err(|rejection| anyhow!(rejection))?;
    Ok(())
}

/// Replaces the network names in a service spec with network IDs, like the API.
pub fn resolve(world: &ServiceWorld, spec: &mut ServiceSpec) -> Result<()> {
    let tables = world.store.snapshot();
    for attachment in spec
        .task
        .networks
        .iter_mut()
        .filter(|attachment| attachment.network().is_none() && attachment.target != "host")
    {
        let network = tables.network_by_name(&attachment.target).context("the network does not exist")?;
        attachment.target = network.id.to_string();
    }
    Ok(())
}

/// Runs random operations on three services whose network has too few addresses. No address may be assigned twice,
/// which `ServiceWorld` checks. At the end, as many tasks must run as there are addresses, and all tasks if there are
/// enough.
pub fn run_on_small_network(seed: u64) {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut random = SeededRandom::new(seed, "tight");
    let mut below = |limit: u64| random.next_u64() % limit;
    let mut world = ServiceWorld::new(seed);
    world.add_node("n0", |_| {});
    world.add_node("n1", |_| {});
    create(&mut world, "small", Some("10.1.0.0/28")).expect("the network does not exist yet");
    for name in NAMES {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        let target = "small".into();
        spec.task.networks = vec![NetworkAttachment { target, ..NetworkAttachment::default() }];
        resolve(&world, &mut spec).expect("the network exists");
        world.create_service(spec);
    }
    world.faults.failing = [0, 0, 3, 10][(seed % 4) as usize];
    for _ in 0..40 {
        let name = NAMES[below(3) as usize];
        match below(6) {
            0 => world.new_leader(),
            1 => world.update_service(name, |spec| spec.task.force_update += 1),
            2 => {
                let running = |task: &&std::sync::Arc<Task>| task.status.state == TaskState::Running;
                let tables = world.store.snapshot();
                let task = tables.tasks.iter().find(running);
                task.into_iter().for_each(|task| world.kill(task));
            }
            3 => {
                let mode = [EndpointMode::Vip, EndpointMode::Dnsrr][below(2) as usize];
                world.update_service(name, |spec| spec.endpoint.get_or_insert_default().mode = mode);
            }
            _ => {
                let replicas = below(9);
                world.update_service(name, |spec| spec.mode = ServiceMode::Replicated { replicas });
            }
        }
        world.run(Duration::from_millis([0, 100, 1_000, 10_000][below(4) as usize]));
    }
    world.faults.failing = 0;
    let running = |world: &ServiceWorld| {
        let tables = world.store.snapshot();
        tables
            .tasks
            .iter()
            .filter(|task| task.should_run() && task.status.state == TaskState::Running)
            .count()
    };
    // Services and tasks keep their addresses, so a service may be among those that get none.
    for (replicas, wanted) in [(8, 27), (3, 12), (0, 3), (8, 27)] {
        for name in NAMES {
            world.update_service(name, |spec| {
                spec.mode = ServiceMode::Replicated { replicas };
                spec.endpoint = None;
            });
        }
        assert!(world.settle(), "the cluster does not converge");
        let tables = world.store.snapshot();
        let of_services: usize = tables.services.iter().map(|service| service.virtual_ips.len()).sum();
        assert_eq!(running(&world) + of_services, wanted.min(13), "of {replicas} each");
        assert_eq!(tables.addresses().count(NetworkId((1 << 127) | 1)), wanted.min(13) as u64);
    }
    world.new_leader();
    assert_eq!(world.pass(), Some(Vec::new()), "a new leader must have nothing to do");
}

/// Shows the virtual IP of a service, such as `web 10.0.0.2`, and then the addresses of its tasks that have not ended.
pub fn addresses(world: &ServiceWorld, service: &str) -> Result<Vec<String>> {
    let tables = world.store.snapshot();
    let service = world.service(service);
    let show = |addresses: &[(NetworkId, std::net::IpAddr)]| {
        let each = addresses.iter().map(|(network, address)| {
            let name = tables.networks.get(*network).map_or("(gone)", |network| network.spec.name.as_str());
            format!("{name} {address}")
        });
        let all: Vec<String> = each.collect();
        if all.is_empty() { "-".into() } else { all.join(", ") }
    };
    let mut lines = vec![format!("{}  {}", service.name(), show(&service.virtual_ips))];
    for task in tables.tasks_of_service(service.id).filter(|task| !task.status.state.is_final()) {
        let addresses = task.addresses.as_deref().unwrap_or_default();
        lines.push(format!("{}.{}  {}", service.name(), task.slot, show(addresses)));
    }
    Ok(lines)
}
