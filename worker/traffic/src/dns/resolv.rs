//! Reads the DNS servers in a `resolv.conf`, and selects those to query.
//!
//! Pure.

use std::net::{IpAddr, SocketAddr};

/// Maximum number of resolvers that are tried for one forwarded DNS query. C libraries use the same number.
const DNS_RESOLVERS_MAX: usize = 3;

/// Returns the DNS servers that a `resolv.conf` with this text lists, in the same order. Skips invalid lines, like
/// other implementations.
pub fn resolvers(text: &str) -> Vec<IpAddr> {
    let mut found = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() != Some("nameserver") {
            continue;
        }
        // Addresses with a zone, such as `fe80::1%eth0`, are skipped, because the zone is not supported.
        if let Some(address) = words.next().and_then(|word| word.parse::<IpAddr>().ok())
            && !address.is_unspecified()
            && !found.contains(&address)
        {
            found.push(address);
        }
    }
    found
}

/// Returns at most `DNS_RESOLVERS_MAX` DNS servers to query: those of the client's service, or those of the host if the
/// service has none. Excludes this server itself, which would cause an endless loop. Also excludes loopback addresses
/// in the service's settings, because they refer to the task and not to this machine.
pub fn choose(asker: &[IpAddr], host: &[IpAddr], port: u16, ourselves: SocketAddr) -> Vec<SocketAddr> {
    let own: Vec<IpAddr> = asker.iter().copied().filter(|address| !address.is_loopback()).collect();
    let chosen = if asker.is_empty() { host } else { &own };
    let all = chosen.iter().map(|address| SocketAddr::new(*address, port));
    all.filter(|address| *address != ourselves).take(DNS_RESOLVERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn resolvers_are_read_in_their_order() {
        let text = "# a comment\n; another\nsearch corp.example\nnameserver 10.0.0.2\n\tnameserver   2001:db8::1 # x\n\
            nameserver 10.0.0.2\nnameserver\nnameserver resolver.example\nnameserver fe80::1%eth0\n\
            nameservers 1.1.1.1\n nameserver 0.0.0.0\noptions ndots:2";
        assert_eq!(resolvers(text), [address("10.0.0.2"), address("2001:db8::1")]);
        assert_eq!(resolvers(""), Vec::<IpAddr>::new());
    }

    #[test]
    fn nobody_is_sent_to_ourselves() {
        let ourselves = "172.17.0.1:53".parse().unwrap();
        #[rustfmt::skip]
        let cases: [(&[&str], &[&str], &[&str]); 5] = [ // servers of the service, servers of the host, selected servers
            (&[],                        &["10.0.0.2", "172.17.0.1"],               &["10.0.0.2:53"]),
            (&["1.1.1.1"],               &["10.0.0.2"],                             &["1.1.1.1:53"]),
            (&["127.0.0.1"],             &["10.0.0.2"],                             &[]),
            (&["172.17.0.1", "1.1.1.1"], &[],                                       &["1.1.1.1:53"]),
            (&[],                        &["127.0.0.53", "::2", "::3", "::4", "::5"], &["127.0.0.53:53", "[::2]:53", "[::3]:53"]),
        ];
        for (asker, host, asked) in cases {
            let list = |texts: &[&str]| texts.iter().map(|text| address(text)).collect::<Vec<_>>();
            let wanted: Vec<SocketAddr> = asked.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(choose(&list(asker), &list(host), 53, ourselves), wanted, "{asker:?} {host:?}");
        }
    }
}
