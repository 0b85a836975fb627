//! Warnings about published ports that do not work on some nodes, for example because another program uses them.
//!
//! Pure. Nodes report such problems in their descriptions. Ports in host mode are not included: if such a port is in
//! use, the task fails, and its error names the program.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::object::http::HttpSettings;
use model::object::node::{NodeProblem, NodeProblemKind};
use model::object::ports::{PortProtocol, PublishMode};
use model::object::{Node, NodeState, Service};
use store::Tables;

use crate::domains::is_routed;

/// Maximum number of warnings that are shown for one service because nodes cannot serve its published ports.
const SERVICE_WARNINGS_MAX: usize = 10;

/// Problems with published ports that nodes have reported, grouped by port.
pub struct PortWarnings(BTreeMap<(PortProtocol, u16), Vec<ReportedProblem>>);

/// A problem, and the node that has reported it.
type ReportedProblem = (Arc<Node>, NodeProblem);

impl PortWarnings {
    /// Collects the port problems of all nodes, except for nodes that are down, because clients cannot reach them
    /// anyway. The address of a port only has to exist on one node.
    pub fn of(tables: &Tables) -> Self {
        let mut by_port: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let nodes = || tables.nodes.iter().filter(|node| node.status.state != NodeState::Down);
        for node in nodes() {
            for problem in node.description.iter().flat_map(|description| &description.problems) {
                if let NodeProblemKind::Port(protocol, port) | NodeProblemKind::PortAddress(protocol, port) =
                    problem.kind
                {
                    by_port.entry((protocol, port)).or_default().push((node.clone(), problem.clone()));
                }
            }
        }
        let lacks_address =
            |(_, problem): &ReportedProblem| matches!(problem.kind, NodeProblemKind::PortAddress(..));
        for problems in by_port.values_mut() {
            if problems.iter().filter(|problem| lacks_address(problem)).count() < nodes().count() {
                problems.retain(|problem| !lacks_address(problem));
            }
        }
        Self(by_port)
    }

    /// Returns the problems with the ports that a service publishes in ingress mode, and the nodes that have them.
    pub fn problems(&self, service: &Service) -> impl Iterator<Item = &ReportedProblem> {
        let ports = service.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
        ports.filter_map(|port| self.0.get(&(port.protocol, port.published))).flatten()
    }

    /// Returns warnings about the published ports of a service. If there are too many, the last warning contains the
    /// number of omitted warnings.
    pub fn about(&self, service: &Service) -> Vec<String> {
        let mut warnings: Vec<String> =
            self.problems(service).map(|(_, problem)| problem.text.clone()).collect();
        if warnings.len() > SERVICE_WARNINGS_MAX {
            let others = warnings.len() - SERVICE_WARNINGS_MAX;
            warnings.truncate(SERVICE_WARNINGS_MAX);
            warnings.push(format!(
                "{others} more problems with published ports. `swarm node inspect` shows the problems of a node."
            ));
        }
        warnings
    }
}

/// Returns a warning for each port of a service or of its routes that a firewall blocks, with the affected nodes.
pub fn closed_ports(tables: &Tables, service: &Service) -> Vec<String> {
    let published = service.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    let http = tables.cluster().filter(|_| is_routed(tables, service)).map(|cluster| &cluster.http.settings);
    let of_routes = http.into_iter().flat_map(HttpSettings::ports).map(|port| (PortProtocol::Tcp, port));
    let ports = published.map(|port| (port.protocol, port.published)).chain(of_routes);
    let kinds: Vec<_> = ports.map(|(protocol, port)| NodeProblemKind::ClosedPort(protocol, port)).collect();
    let mut by_text: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in tables.nodes.iter().filter(|node| !kinds.is_empty() && node.status.state != NodeState::Down) {
        let problems = node.description.iter().flat_map(|description| &description.problems);
        for problem in problems.filter(|problem| kinds.contains(&problem.kind)) {
            by_text.entry(&problem.text).or_default().push(node.hostname_or_id());
        }
    }
    let describe = |(text, nodes): (&str, Vec<String>)| match nodes.len() {
        ..=SERVICE_WARNINGS_MAX => format!("{}: {text}", nodes.join(", ")),
        count => format!("{count} nodes: {text}"),
    };
    by_text.into_iter().map(describe).take(SERVICE_WARNINGS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use model::object::ports::PortConfig;
    use model::object::{NodeAvailability, NodeDescription, NodeId, NodeRole, ServiceId, ServiceSpec};

    use super::*;

    fn put_node(tables: &mut Tables, id: u128, state: NodeState, ports: &[(PortProtocol, u16)]) {
        let mut node = Node::new(NodeId(id), NodeRole::Worker, NodeAvailability::Active);
        node.status.state = state;
        let problem = |kind, text| NodeProblem { kind, text };
        let of_port = ports
            .iter()
            .map(|port| problem(NodeProblemKind::Port(port.0, port.1), format!("n{id} {port:?}")));
        let problems = of_port.chain([problem(NodeProblemKind::Mesh, "no nftables".into())]).collect();
        node.description = Some(NodeDescription { problems, ..NodeDescription::default() });
        tables.set(node.id, Some(Arc::new(node)));
    }

    fn service(ports: &[(PortProtocol, u16, PublishMode)]) -> Service {
        let mut service = Service::new(ServiceId(1), ServiceSpec::default(), Default::default());
        let port = |(protocol, published, mode): &(PortProtocol, u16, PublishMode)| PortConfig {
            protocol: *protocol,
            published: *published,
            mode: *mode,
            ..PortConfig::default()
        };
        service.ports = ports.iter().map(port).collect();
        service
    }

    #[test]
    fn missing_address_is_only_a_problem_if_no_node_has_it() {
        let web = service(&[(PortProtocol::Tcp, 80, PublishMode::Ingress)]);
        for (state_of_owner, warnings) in [(NodeState::Ready, 0), (NodeState::Down, 1)] {
            let mut tables = Tables::default();
            put_node(&mut tables, 1, state_of_owner, &[]);
            put_node(&mut tables, 2, NodeState::Ready, &[(PortProtocol::Tcp, 80)]);
            let mut other = Node::clone(tables.nodes.get(NodeId(2)).unwrap());
            other.description.as_mut().unwrap().problems[0].kind =
                NodeProblemKind::PortAddress(PortProtocol::Tcp, 80);
            tables.set(other.id, Some(Arc::new(other)));
            assert_eq!(PortWarnings::of(&tables).about(&web).len(), warnings);
        }
    }

    #[test]
    fn a_service_has_the_warnings_about_its_own_ports() {
        use PortProtocol::{Tcp, Udp};
        use PublishMode::{Host, Ingress};
        let mut tables = Tables::default();
        put_node(&mut tables, 1, NodeState::Ready, &[(Tcp, 80), (Udp, 53)]);
        put_node(&mut tables, 2, NodeState::Ready, &[(Tcp, 80)]);
        put_node(&mut tables, 3, NodeState::Down, &[(Tcp, 80)]);
        let warnings = PortWarnings::of(&tables);
        #[rustfmt::skip]
        let cases = [ // ports of the service, warnings
            (vec![(Tcp, 80, Ingress)],                    vec!["n1 (Tcp, 80)", "n2 (Tcp, 80)"]),
            (vec![(Tcp, 80, Host)],                       vec![]),
            (vec![(Udp, 80, Ingress), (Tcp, 8080, Ingress)], vec![]),
            (vec![(Tcp, 8080, Ingress), (Udp, 53, Ingress)], vec!["n1 (Udp, 53)"]),
            (vec![],                                      vec![]),
        ];
        for (ports, expected) in cases {
            assert_eq!(warnings.about(&service(&ports)), expected, "{ports:?}");
        }
    }

    #[test]
    fn many_warnings_are_counted() {
        let mut tables = Tables::default();
        (1..=SERVICE_WARNINGS_MAX as u128 + 5)
            .for_each(|id| put_node(&mut tables, id, NodeState::Ready, &[(PortProtocol::Tcp, 80)]));
        let warnings =
            PortWarnings::of(&tables).about(&service(&[(PortProtocol::Tcp, 80, PublishMode::Ingress)]));
        assert_eq!(warnings.len(), SERVICE_WARNINGS_MAX + 1);
        assert!(warnings[SERVICE_WARNINGS_MAX].starts_with("5 more problems"), "{warnings:?}");
    }
}
