//! Format of published ports in lists.

use model::engine_api::service::Port;

/// Describes the ports that are published on the routing mesh. Combines adjacent ports: `*:8080-8081->80-81/tcp`. `at`
/// returns the address on which the nodes listen for a published port, or `*` if they listen on all addresses.
pub fn show(ports: &[Port], at: impl Fn(u32) -> String) -> String {
    struct Range<'a> {
        at: String,
        protocol: &'a str,
        published: (u32, u32),
        target: (u32, u32),
    }
    let mut sorted: Vec<&Port> = ports.iter().filter(|port| port.publish_mode == "ingress").collect();
    sorted.sort_by(|left, right| {
        (&left.protocol, left.published_port).cmp(&(&right.protocol, right.published_port))
    });
    let mut ranges: Vec<Range<'_>> = Vec::new();
    for port in sorted {
        let at = at(port.published_port);
        let published = port.published_port;
        let target = port.target_port;
        let last = ranges.last_mut().filter(|range| {
            let is_range = range.target.0 != range.target.1;
            let follows = |number: u32, last: u32| number.wrapping_sub(last) <= 1;
            (range.protocol, &range.at) == (port.protocol.as_str(), &at)
                && follows(published, range.published.1)
                && follows(target, range.target.1)
                && !(is_range && target <= range.target.1)
        });
        match last {
            Some(range) => (range.published.1, range.target.1) = (published, target),
            None => ranges.push(Range {
                at,
                protocol: &port.protocol,
                published: (published, published),
                target: (target, target),
            }),
        }
    }
    let span =
        |(first, last): (u32, u32)| if last > first { format!("{first}-{last}") } else { first.to_string() };
    let shown = |Range { at, protocol, published, target }: &Range<'_>| {
        format!("{at}:{}->{}/{protocol}", span(*published), span(*target))
    };
    ranges.iter().map(shown).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ports_are_combined() {
        type PortCase<'a> = &'a [(u32, u32, &'a str, &'a str)];
        #[rustfmt::skip]
        let cases: [(PortCase<'_>, &str); 8] = [
            (&[], ""),
            (&[(8080, 80, "tcp", "ingress")], "*:8080->80/tcp"),
            (&[(8080, 80, "tcp", "host")], ""),
            (&[(81, 81, "tcp", "ingress"), (80, 80, "tcp", "ingress")], "*:80-81->80-81/tcp"),
            (&[(80, 80, "tcp", "ingress"), (81, 80, "tcp", "ingress")], "*:80-81->80/tcp"),
            (&[(98, 98, "tcp", "ingress"), (99, 99, "tcp", "ingress")], "*:98->98/tcp, 127.0.0.1:99->99/tcp"),
            (&[(80, 80, "tcp", "ingress"), (81, 81, "tcp", "ingress"), (82, 80, "tcp", "ingress")], "*:80-81->80-81/tcp, *:82->80/tcp"),
            (&[(80, 80, "tcp", "ingress"), (80, 80, "udp", "ingress"), (90, 90, "tcp", "ingress")], "*:80->80/tcp, *:90->90/tcp, *:80->80/udp"),
        ];
        for (given, expected) in cases {
            let given: Vec<Port> = given
                .iter()
                .map(|(published, target, protocol, mode)| Port {
                    protocol: (*protocol).into(),
                    target_port: *target,
                    published_port: *published,
                    publish_mode: (*mode).into(),
                    ..Port::default()
                })
                .collect();
            let at = |published| if published == 99 { "127.0.0.1".into() } else { "*".into() };
            assert_eq!(show(&given, at), expected);
        }
    }
}
