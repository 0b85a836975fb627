//! Opens the ports of a node in ufw or firewalld, and closes only these ports again.

use std::path::{Path, PathBuf};

use common::disk;

use crate::layout::RECORDS;
use crate::system::{self, has_program, run};

const PORTS: [&str; 4] = ["2377/tcp", "2377/udp", "80/tcp", "443/tcp"];
const UFW: &str = "ufw";
const FIREWALLD: &str = "firewall-cmd";

/// Returns the program of the active firewall, and the ports for which it has no rule. An existing rule is never widened:
/// it may permit a port for some addresses only.
pub fn closed_ports() -> Option<(&'static str, Vec<&'static str>)> {
    let status = String::from_utf8(run(&[UFW, "status"]).unwrap_or_default()).unwrap_or_default();
    let mut ports = PORTS.to_vec();
    // An open port would expose the other program.
    for taken in crate::ports::taken_web_ports() {
        ports.retain(|port| *port != format!("{taken}/tcp"));
    }
    let firewall = if status.contains("Status: active") {
        ports.retain(|port| !has_ufw_rule(&status, port));
        UFW
    } else {
        run(&[FIREWALLD, "--state"]).ok()?;
        ports.retain(|port| run(&[FIREWALLD, "--permanent", "--query-port", port]).is_err());
        FIREWALLD
    };
    (!ports.is_empty()).then_some((firewall, ports))
}

pub fn open() -> anyhow::Result<()> {
    let Some((firewall, ports)) = closed_ports() else { return Ok(()) };
    let mut opened = system::read_lines(&record())?;
    opened.extend(ports.iter().map(|port| format!("{firewall} {port}")));
    disk::create_private_dir(Path::new(RECORDS))?;
    system::replace_file(&record(), opened.join("\n").as_bytes(), 0o600)?;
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
    let opened = system::read_lines(&record())?;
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
    system::remove(&record())
}

fn has_ufw_rule(status: &str, port: &str) -> bool {
    let (number, protocol) = port.split_once('/').expect("each port has a protocol");
    let mut targets = status.lines().filter_map(|line| line.split_whitespace().next());
    targets.any(|target| {
        let (numbers, of_rule) = target.split_once('/').unwrap_or((target, protocol));
        of_rule == protocol && numbers.split(',').any(|listed| listed == number)
    })
}

fn record() -> PathBuf {
    Path::new(RECORDS).join("opened-ports")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_rules_of_ufw_are_recognized() {
        #[rustfmt::skip]
        let cases = [ // line of `ufw status`, which of `PORTS` it concerns
            ("2377        ALLOW  10.0.0.0/24", [true,  true,  false, false]),
            ("2377/tcp    ALLOW  Anywhere",    [true,  false, false, false]),
            ("80,443/tcp  DENY   Anywhere",    [false, false, true,  true]),
            ("8080/tcp    ALLOW  Anywhere",    [false, false, false, false]),
        ];
        for (line, expected) in cases {
            assert_eq!(PORTS.map(|port| has_ufw_rule(line, port)), expected, "{line}");
        }
    }
}
