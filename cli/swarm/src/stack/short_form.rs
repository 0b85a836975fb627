//! Short forms of ports, mounts, secrets and environment files, such as `8080:80/udp`. The loader converts them into
//! mappings, so that later steps only read one form.

use anyhow::{anyhow, bail};

use super::problem::Problems;
use super::yaml_node::{SourcePosition, YamlNode, YamlValue};

/// Function that converts a short form into mappings. The error is a message for the user. Warnings are
/// added to the problems.
pub type Expand = fn(SourcePosition, &str, &mut Problems) -> anyhow::Result<Vec<YamlNode>>;

/// Maximum number of ports in a range.
const PORT_RANGE_MAX: u32 = 1_000;

/// Parses `[[HOST_IP:]PUBLISHED:]TARGET[/PROTOCOL]` and returns a mapping for each port. `8000-8001:80-81` publishes
/// each target port on the published port at the same position. `8000-8001:80` publishes the target port 80 on both
/// published ports.
pub fn port(at: SourcePosition, text: &str, _: &mut Problems) -> anyhow::Result<Vec<YamlNode>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (before, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (host_ip, published) = before.rsplit_once(':').unwrap_or(("", before));
    let host_ip = host_ip.trim_start_matches('[').trim_end_matches(']');
    let (first, last) = port_range(target)?;
    let published = if published.is_empty() { None } else { Some(port_range(published)?) };
    let is_single = first == last;
    if published.is_some_and(|(from, to)| !is_single && to - from != last - first) {
        bail!("the ranges of `{text}` must have the same length");
    }
    let number = |port: u32| YamlNode::new(at, YamlValue::Number(port.to_string()));
    let (from, to) = published.unwrap_or((first, last));
    let ports = (0..=to - from).map(|offset| {
        let mut port = YamlNode::map(
            at,
            [
                ("target", number(if is_single { first } else { first + offset })),
                ("protocol", YamlNode::text(at, protocol.to_lowercase())),
                ("mode", YamlNode::text(at, "ingress")),
            ],
        );
        let map = port.as_map_mut().expect("the port is a mapping");
        if published.is_some() {
            map.insert("published".into(), number(from + offset));
        }
        if !host_ip.is_empty() {
            map.insert("host_ip".into(), YamlNode::text(at, host_ip));
        }
        port
    });
    Ok(ports.collect())
}

/// Replaces a port entry that publishes a range, such as `published: 8000-8010`, with one entry for each published
/// port. Docker Compose writes such ranges in the output of `docker compose config`.
pub fn published_range(port: YamlNode) -> Vec<YamlNode> {
    let range = port.text_of("published").filter(|published| published.contains('-'));
    let Some((first, last)) = range.and_then(|range| port_range(range).ok()) else { return vec![port] };
    let with_number = |number: u32| {
        let mut port = port.clone();
        if let Some(published) = port.as_map_mut().and_then(|port| port.get_mut("published")) {
            published.value = YamlValue::Number(number.to_string());
        }
        port
    };
    (first..=last).map(with_number).collect()
}

fn port_range(text: &str) -> anyhow::Result<(u32, u32)> {
    let port = |text: &str| text.parse::<u16>().ok().map(u32::from);
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (port(first), port(last)) {
        (Some(first), Some(last)) if first <= last && last - first < PORT_RANGE_MAX => Ok((first, last)),
        (Some(first), Some(last)) if first <= last => {
            Err(anyhow!("the range `{text}` has more than {PORT_RANGE_MAX} ports"))
        }
        _ => Err(anyhow!("invalid port `{text}`. Write `PUBLISHED:TARGET`, for example `8080:80`")),
    }
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`. If the source is a path, the result is a bind mount. Otherwise, the source is
/// the name of a volume.
pub fn mount(at: SourcePosition, text: &str, problems: &mut Problems) -> anyhow::Result<Vec<YamlNode>> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => ("", target, ""),
        [source, target] if target.starts_with('/') => (source, target, ""),
        [target, options] => ("", target, options),
        [source, target, options] => (source, target, options),
        _ => {
            bail!("invalid mount `{text}`. Write `SOURCE:TARGET` or `SOURCE:TARGET:ro`");
        }
    };
    if !target.starts_with('/') {
        bail!("the target of the mount `{text}` must be an absolute path");
    }
    let is_bind = source.starts_with(['/', '.', '~']);
    let mut mount = YamlNode::map(
        at,
        [
            ("type", YamlNode::text(at, if is_bind { "bind" } else { "volume" })),
            ("target", YamlNode::text(at, target)),
        ],
    );
    let map = mount.as_map_mut().expect("the mount is a mapping");
    if !source.is_empty() {
        map.insert("source".into(), YamlNode::text(at, source));
    }
    let on = || YamlNode::new(at, YamlValue::Flag(true));
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let (key, value) = match option {
            "ro" => ("read_only", on()),
            "nocopy" => ("volume", YamlNode::map(at, [("nocopy", on())])),
            // Ignored for volumes, because the Docker Engine sets their SELinux labels itself.
            "z" | "Z" if !is_bind => continue,
            "z" | "Z" => ("bind", YamlNode::map(at, [("selinux", YamlNode::text(at, option))])),
            "shared" | "slave" | "private" | "rshared" | "rslave" | "rprivate" => {
                ("bind", YamlNode::map(at, [("propagation", YamlNode::text(at, option))]))
            }
            // These options select the default, or only have an effect on Docker Desktop.
            "rw" | "cached" | "delegated" | "consistent" => continue,
            // In `/srv:data`, the second part is more likely a relative target than an option.
            _ if parts.len() == 2 => {
                bail!("the target of the mount `{text}` must be an absolute path");
            }
            _ => {
                let instead = "Use `ro` or `rw`, and separate options with commas, as in `ro,z`";
                problems.warning(at, format!("the unknown mount option `{option}` has no effect. {instead}"));
                continue;
            }
        };
        match (map.get_mut(key).and_then(YamlNode::as_map_mut), value.value) {
            (Some(earlier), YamlValue::Map(later)) => earlier.extend(later),
            (_, value) => drop(map.insert(key.into(), YamlNode::new(at, value))),
        }
    }
    Ok(vec![mount])
}

/// Expands the short form of a secret or config, which consists only of its name.
pub fn grant(at: SourcePosition, text: &str, _: &mut Problems) -> anyhow::Result<Vec<YamlNode>> {
    Ok(vec![YamlNode::map(at, [("source", YamlNode::text(at, text))])])
}

pub fn env_file(at: SourcePosition, text: &str, _: &mut Problems) -> anyhow::Result<Vec<YamlNode>> {
    Ok(vec![YamlNode::map(at, [("path", YamlNode::text(at, text))])])
}
