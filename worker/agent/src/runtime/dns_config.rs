//! The DNS settings that tasks receive, and the properties of a task that the DNS server uses.
//!
//! Pure. A container gets this server as its only DNS server. With several, some C libraries query all of them and
//! accept the first response, even if it says that the name does not exist. The DNS servers of the service (`--dns`)
//! are not lost: this server forwards queries for external names to them, as Docker's own DNS server does. Search
//! domains and options are passed to the container, except `ndots`. Queries of a container can pass through the DNS server
//! of the engine, which does not forward names without a dot if `ndots` is set. Without it, the engine uses `ndots:0`:
//! a name is first tried unchanged and then with the search domains.
//!
//! A process uses the machine's `resolv.conf`, and no environment variable makes a C library use another DNS server.
//! The process therefore gets the address of this server in `SWARM_DNS`, for programs with their own resolver settings,
//! such as `dig -p`, proxies and some language runtimes.

use std::net::{IpAddr, SocketAddr};

use model::object::container::DnsConfig;
use model::wire::assignment::AssignedSpec;
use traffic::names::DnsClient;

/// Label that contains the name of the service's stack.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// Environment variable with the address (`address:port`) of the DNS server for a process task.
pub const RESOLVER_VARIABLE: &str = "SWARM_DNS";
/// Port of the node's DNS servers. Kernel rules redirect the queries of tasks to it, so that services can publish port
/// 53. It never changes, because tasks keep running when the daemon restarts. It is below the range from which the
/// kernel selects ports, and does not require root privileges.
pub const NODE_DNS_PORT: u16 = 1053;

/// Returns the DNS settings of a container: those of its service, but with `server` as the only DNS server, and without
/// the option `ndots`. `server` is `None` if the mesh has no DNS server for the container. The settings then stay
/// unchanged.
pub fn container_dns(own: Option<&DnsConfig>, server: Option<IpAddr>) -> DnsConfig {
    let mut config = own.cloned().unwrap_or_default();
    if let Some(server) = server {
        config.nameservers = vec![server.to_string()];
        config.options.retain(|option| !option.starts_with("ndots"));
    }
    config
}

/// Returns the environment variable that tells a process task the address of its DNS server.
pub fn resolver_variable(own: IpAddr) -> (String, String) {
    (RESOLVER_VARIABLE.into(), SocketAddr::new(own, NODE_DNS_PORT).to_string())
}

/// Returns the properties of a task that its DNS responses depend on: its cluster networks in the order of the spec,
/// its service, its stack, and its DNS servers for external names.
pub fn dns_client(spec: &AssignedSpec) -> DnsClient {
    let networks = spec.task.networks.iter().filter_map(|network| network.target.parse().ok());
    let dns = spec.task.container.dns.iter();
    DnsClient {
        networks: networks.collect(),
        service: Some(spec.service),
        container: None,
        stack: spec.service_labels.get(STACK_LABEL).filter(|stack| !stack.is_empty()).cloned(),
        resolvers: dns.flat_map(|dns| &dns.nameservers).filter_map(|address| address.parse().ok()).collect(),
        is_internal: !spec.networks.is_empty() && spec.networks.iter().all(|network| network.internal),
        is_starting: false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::container::ContainerSpec;
    use model::object::service::NetworkAttachment;
    use model::object::{NetworkId, ServiceId, TaskSpec};

    use super::*;

    fn config(nameservers: &[&str], search: &[&str], options: &[&str]) -> DnsConfig {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).into()).collect();
        DnsConfig { nameservers: texts(nameservers), search: texts(search), options: texts(options) }
    }

    #[test]
    fn a_container_asks_the_server_and_keeps_what_its_service_says() {
        let server = Some("172.17.0.1".parse().unwrap());
        let own = config(&["1.1.1.1"], &["corp.example"], &["timeout:1"]);
        #[rustfmt::skip]
        let cases = [ // settings of the service, DNS server, settings of the container
            (None,               None,   DnsConfig::default()),
            (Some(own.clone()),  None,   own.clone()),
            (None,               server, config(&["172.17.0.1"], &[], &[])),
            (Some(own.clone()),  server, config(&["172.17.0.1"], &["corp.example"], &["timeout:1"])),
            (Some(config(&[], &[], &["ndots:2"])), server, config(&["172.17.0.1"], &[], &[])),
        ];
        for (own, server, given) in cases {
            assert_eq!(container_dns(own.as_ref(), server), given, "{own:?} {server:?}");
        }
    }

    #[test]
    fn a_process_is_told_where_to_ask() {
        let own = "127.130.0.7".parse().unwrap();
        assert_eq!(resolver_variable(own), ("SWARM_DNS".into(), "127.130.0.7:1053".into()));
    }

    #[test]
    fn a_task_asks_as_its_service_is() {
        let network =
            |target: &str| NetworkAttachment { target: target.into(), ..NetworkAttachment::default() };
        let of = |stack: &str| {
            let task = TaskSpec {
                networks: vec![
                    network(&NetworkId(9).to_string()),
                    network("host"),
                    network(&NetworkId(3).to_string()),
                ],
                container: ContainerSpec {
                    dns: Some(config(&["1.1.1.1", "?"], &[], &[])),
                    ..ContainerSpec::default()
                },
                ..TaskSpec::default()
            };
            dns_client(&AssignedSpec {
                service: ServiceId(1),
                number: 1,
                service_name: "web".into(),
                service_labels: [(STACK_LABEL.to_string(), stack.to_string())].into(),
                task: Arc::new(task),
                ports: Vec::new(),
                networks: Vec::new(),
            })
        };
        let expected = DnsClient {
            container: None,
            is_starting: false,
            networks: vec![NetworkId(9), NetworkId(3)],
            service: Some(ServiceId(1)),
            stack: Some("shop".into()),
            resolvers: vec!["1.1.1.1".parse().unwrap()],
            is_internal: false,
        };
        assert_eq!(of("shop"), expected);
        assert_eq!(of("").stack, None);
    }
}
