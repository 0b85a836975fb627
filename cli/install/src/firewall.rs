//! Opens the ports of a node in ufw or firewalld, and closes only these ports again.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use system::disk;

use crate::layout::RECORDS;
use crate::machine::{self, has_program, run};

const PORTS: [&str; 4] = ["2377/tcp", "2377/udp", "80/tcp", "443/tcp"];
const UFW: &str = "ufw";
const FIREWALLD: &str = "firewall-cmd";
const ALL_PORTS: &str = "0-65535";
/// Zones of firewalld that programs create for their own bridges.
const BRIDGE_ZONES: [&str; 3] = ["docker", "libvirt", "nm-shared"];

/// Returns the program of the active firewall, and the ports for which it has no rule. An existing rule is never widened:
/// it may permit a port for some addresses only.
pub fn closed_ports() -> Option<(&'static str, Vec<&'static str>)> {
    let mut ports = PORTS.to_vec();
    // Skip web ports on which another program listens, because opening them would expose that program.
    for taken in crate::ports::taken_web_ports() {
        ports.retain(|port| *port != format!("{taken}/tcp"));
    }
    without_rule(ports)
}

fn without_rule(mut ports: Vec<&str>) -> Option<(&'static str, Vec<&str>)> {
    let status = output(&[UFW, "status", "verbose"]).unwrap_or_default();
    let firewall = if status.contains("Status: active") {
        ports.retain(|port| !has_ufw_rule(&status, port));
        UFW
    } else {
        run(&[FIREWALLD, "--state"]).ok()?;
        ports.retain(|port| run(&[FIREWALLD, "--permanent", "--query-port", port]).is_err());
        let zones = firewalld_zones()?;
        let service =
            |name: &str| output(&[FIREWALLD, "--permanent", "--info-service", name]).unwrap_or_default();
        let ranges: Vec<_> = zones.iter().flat_map(|zone| ranges_of_zone(zone, service)).collect();
        // Ports that Swarm has opened count as having no rule, because an interrupted installation can have opened them
        // only until firewalld reloads.
        let opened = machine::read_lines(&record()).unwrap_or_default();
        let is_half_open = |port: &str| {
            opened.contains(&format!("{FIREWALLD} {port}")) && run(&[FIREWALLD, "--query-port", port]).is_ok()
        };
        ports.retain(|port| is_half_open(port) || !ranges.iter().any(|range| covers(range, port)));
        FIREWALLD
    };
    (!ports.is_empty()).then_some((firewall, ports))
}

pub fn open() -> anyhow::Result<()> {
    let Some((firewall, ports)) = closed_ports() else { return Ok(()) };
    add_rules(firewall, ports, &record())
}

/// Opens the TCP port of the API, and closes the port of the previous call. Only changes a firewall in which the
/// installation has opened ports.
pub fn set_api_port(port: Option<u16>) -> anyhow::Result<()> {
    if !record().exists() {
        return Ok(());
    }
    let port = port.map(|port| format!("{port}/tcp"));
    if machine::read_lines(&api_record())?.iter().any(|line| line.split(' ').nth(1) != port.as_deref()) {
        remove_rules(&api_record())?;
    }
    match port.as_deref().and_then(|port| without_rule(vec![port])) {
        Some((firewall, ports)) => add_rules(firewall, ports, &api_record()),
        None => Ok(()),
    }
}

fn add_rules(firewall: &str, ports: Vec<&str>, record: &Path) -> anyhow::Result<()> {
    let mut opened = machine::read_lines(record)?;
    opened.extend(ports.iter().map(|port| format!("{firewall} {port}")));
    disk::create_private_dir(Path::new(RECORDS))?;
    machine::replace_file(record, opened.join("\n").as_bytes(), 0o600)?;
    for port in ports {
        if firewall == UFW {
            run(&[UFW, "allow", port])?;
        } else {
            run(&[FIREWALLD, "--add-port", port])?;
            run(&[FIREWALLD, "--permanent", "--add-port", port])?;
        }
    }
    Ok(())
}

pub fn close() -> anyhow::Result<()> {
    remove_rules(&api_record())?;
    remove_rules(&record())
}

fn remove_rules(record: &Path) -> anyhow::Result<()> {
    let opened = machine::read_lines(record)?;
    let rules = opened.iter().filter_map(|line| line.split_once(' '));
    for (firewall, port) in rules.filter(|(firewall, _)| has_program(firewall)) {
        if firewall == UFW {
            run(&[UFW, "delete", "allow", port])?;
        } else if run(&[FIREWALLD, "--state"]).is_ok() {
            run(&[FIREWALLD, "--remove-port", port])?;
            run(&[FIREWALLD, "--permanent", "--remove-port", port])?;
        } else {
            run(&["firewall-offline-cmd", "--remove-port", port])?;
        }
    }
    machine::remove(record)
}

/// `status` is the output of `ufw status verbose`, which also shows the ports of profiles.
fn has_ufw_rule(status: &str, port: &str) -> bool {
    let actions = [(" ALLOW IN", true), (" LIMIT IN", true), (" DENY IN", false), (" REJECT IN", false)];
    actions.into_iter().any(|(action, permits)| {
        status.lines().filter_map(|line| line.split_once(action)).any(|(target, _)| {
            let mut words = target.split_whitespace().take_while(|word| !word.starts_with('('));
            match words.find(|word| parse_ranges(word).is_some()) {
                Some(ranges) => covers(ranges, port),
                // A rule that blocks an address stays in effect, because ufw adds new rules at the end.
                None => permits,
            }
        })
    })
}

/// Describes the default zone and the other zones in use, both with their current and their permanent rules.
fn firewalld_zones() -> Option<Vec<String>> {
    let mut zones = Vec::new();
    for command in [&[FIREWALLD][..], &[FIREWALLD, "--permanent"]] {
        zones.push(output(&[command, &["--list-all"]].concat())?);
        let all = output(&[command, &["--list-all-zones"]].concat())?;
        zones.extend(all.split("\n\n").filter(|zone| is_zone_in_use(zone)).map(String::from));
    }
    Some(zones)
}

fn is_zone_in_use(zone: &str) -> bool {
    zone.split_whitespace().next().is_some_and(|name| !BRIDGE_ZONES.contains(&name))
        && values(zone, "sources:").chain(values(zone, "interfaces:")).any(|value| value != "lo")
}

/// Returns the ports for which a zone has rules. `service` returns the description of a service.
fn ranges_of_zone(zone: &str, service: impl Fn(&str) -> String) -> Vec<String> {
    let mut ranges: Vec<_> = values(zone, "ports:").map(String::from).collect();
    let mut services: Vec<_> = values(zone, "services:").collect();
    if values(zone, "target:").eq(["ACCEPT"]) {
        ranges.push(ALL_PORTS.into());
    }
    for rule in zone.lines().filter(|line| line.trim_start().starts_with("rule ")) {
        let value = |key: &str| rule.split_once(key)?.1.split('"').nth(1);
        if let Some(name) = value(" service name=") {
            services.push(name);
        } else if let Some((range, protocol)) = value(" port port=").zip(value(" protocol=")) {
            ranges.push(format!("{range}/{protocol}"));
        } else if rule.contains(" accept") && !rule.contains(" icmp-type ") {
            ranges.push(
                value(" protocol value=").map_or(ALL_PORTS.into(), |name| format!("{ALL_PORTS}/{name}")),
            );
        }
    }
    for name in services {
        ranges.extend(values(&service(name), "ports:").map(String::from));
    }
    ranges
}

fn values<'a>(description: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    description
        .lines()
        .filter_map(move |line| line.trim_start().strip_prefix(key))
        .flat_map(str::split_whitespace)
}

fn covers(ranges: &str, port: &str) -> bool {
    let (number, protocol) = port.split_once('/').expect("each port has a protocol");
    let number: u16 = number.parse().expect("each port has a number");
    ranges.split_once('/').is_none_or(|(_, of_rule)| of_rule == protocol)
        && parse_ranges(ranges).into_iter().flatten().any(|range| range.contains(&number))
}

/// Parses the numbers in a text such as `80,2000:3000/tcp` or `2000-3000`.
fn parse_ranges(text: &str) -> Option<Vec<RangeInclusive<u16>>> {
    let parse = |range: &str| {
        let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    text.split('/').next()?.split(',').map(parse).collect()
}

fn output(command: &[&str]) -> Option<String> {
    Some(String::from_utf8_lossy(&run(command).ok()?).into())
}

fn record() -> PathBuf {
    Path::new(RECORDS).join("opened-ports")
}

fn api_record() -> PathBuf {
    Path::new(RECORDS).join("opened-api-port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_rules_of_ufw_are_recognized() {
        #[rustfmt::skip]
        let cases = [ // line of `ufw status verbose`, which of `PORTS` it concerns
            ("2377                     ALLOW IN  10.0.0.0/24",   [true,  true,  false, false]),
            ("2377/tcp                 ALLOW IN  Anywhere",      [true,  false, false, false]),
            ("80,443/tcp               DENY IN   Anywhere",      [false, false, true,  true]),
            ("8080/tcp                 ALLOW IN  Anywhere",      [false, false, false, false]),
            ("10.0.0.1 2000:3000/udp   ALLOW IN  Anywhere",      [false, true,  false, false]),
            ("80,443/tcp (WWW Full)    ALLOW IN  10.0.0.0/24",   [false, false, true,  true]),
            ("Anywhere                 ALLOW IN  10.0.0.0/24",   [true,  true,  true,  true]),
            ("Anywhere (v6) on eth1    ALLOW IN  Anywhere (v6)", [true,  true,  true,  true]),
            ("Anywhere                 DENY IN   192.0.2.1",     [false, false, false, false]),
            ("80                       ALLOW OUT Anywhere",      [false, false, false, false]),
        ];
        for (line, expected) in cases {
            assert_eq!(PORTS.map(|port| has_ufw_rule(line, port)), expected, "{line}");
        }
    }

    #[test]
    fn existing_rules_of_firewalld_are_recognized() {
        #[rustfmt::skip]
        let cases = [ // line of a zone, which of `PORTS` it concerns
            ("target: default",                                                 [false, false, false, false]),
            ("target: ACCEPT",                                                  [true,  true,  true,  true]),
            ("ports: 22/tcp 2000-3000/udp",                                     [false, true,  false, false]),
            ("services: http",                                                  [false, false, true,  false]),
            (r#"rule source ipset="a" port port="2377" protocol="tcp" accept"#, [true,  false, false, false]),
            (r#"rule source ipset="a" service name="http" accept"#,             [false, false, true,  false]),
            (r#"rule source ipset="a" accept"#,                                 [true,  true,  true,  true]),
            (r#"rule source ipset="a" drop"#,                                   [false, false, false, false]),
            (r#"rule protocol value="vrrp" accept"#,                            [false, false, false, false]),
        ];
        for (line, expected) in cases {
            let ranges = ranges_of_zone(line, |_| "http\n  ports: 80/tcp".into());
            assert_eq!(PORTS.map(|port| ranges.iter().any(|range| covers(range, port))), expected, "{line}");
        }
        let zones = [
            "trusted\n  sources: 10.0.0.0/24",
            "trusted\n  sources: ",
            "docker (active)\n  interfaces: docker0",
        ];
        assert_eq!(zones.map(is_zone_in_use), [true, false, false]);
    }
}
