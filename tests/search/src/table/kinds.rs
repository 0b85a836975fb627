//! The kinds of services in the table, and their Compose file.

use self::KindTrait::*;

pub const STACK: &str = "table";

pub struct ServiceKind {
    pub name: &'static str,
    traits: &'static [KindTrait],
    /// Keys of the service in the Compose file, and keys of its section `deploy`.
    settings: &'static str,
    deploy: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KindTrait {
    /// Stores rows in `/data`.
    Rows,
    /// Its tasks cannot be replaced on another node.
    Bound,
    /// Has several tasks, which may use the same data.
    Several,
    /// Has an old and a new task, which keep their version.
    Rollout,
    /// Its containers come and go.
    Transient,
    /// Publishes no port of its own.
    Unpublished,
    /// Reads its version from this file, instead of a variable.
    VersionIn(&'static str),
}

const fn kind(
    name: &'static str,
    traits: &'static [KindTrait],
    settings: &'static str,
    deploy: &'static str,
) -> ServiceKind {
    ServiceKind { name, traits, settings, deploy }
}

#[rustfmt::skip]
pub const KINDS: &[ServiceKind] = &[
    kind("port",        &[],                     "", "replicas: 1"),
    kind("route",       &[Unpublished],          "", "replicas: 1, labels: {swarm.http.host: table.test, swarm.http.tls: 'off'}"),
    kind("name",        &[Unpublished],          "hostname: fixed", "replicas: 1"),
    kind("replicas",    &[Several],              "", "replicas: '${REPLICAS}'"),
    kind("global",      &[Several, Bound],       "", "mode: global"),
    kind("pinned",      &[Bound],                "", "replicas: 1, placement: {constraints: ['node.hostname==${TARGET}']}"),
    kind("on-failure",  &[],                     "restart: on-failure", "replicas: 1"),
    kind("no-restart",  &[Bound],                "", "replicas: 1, restart_policy: {condition: none}"),
    kind("health",      &[],                     "healthcheck: {test: [CMD, 'true'], interval: 5s}", "replicas: 1"),
    kind("named",       &[Rows, Bound],          "volumes: ['named:/data']", "replicas: 1"),
    kind("unnamed",     &[Rows],                 "volumes: [/data]", "replicas: 1"),
    kind("folder",      &[Rows, Bound],          "volumes: ['/srv/folder:/data']", "replicas: 1"),
    kind("shared",      &[Rows, Bound, Several], "volumes: ['shared:/data']", "replicas: 2, labels: {swarm.volume.writers: many}"),
    kind("copy",        &[Rows, Bound],          "volumes: ['copy:/data']", "replicas: 1, labels: {swarm.copy: 30s}"),
    kind("backup",      &[Rows, Bound],          "volumes: ['backup:/data']", "replicas: 1, labels: {swarm.backup: '* * * * *'}"),
    kind("both",        &[Rows, Bound],          "volumes: ['both:/data']", "replicas: 1, labels: {swarm.copy: 30s, swarm.backup: '* * * * *'}"),
    kind("primary",     &[Rows, Bound],          "volumes: ['primary:/data']", "replicas: 1, labels: {swarm.primary.http: 80/role}"),
    kind("files",       &[VersionIn("/files/version")],   "volumes: ['./files:/files:ro']", "replicas: 1"),
    kind("secret",      &[VersionIn("/run/secrets/key")], "secrets: [key]", "replicas: 1"),
    kind("socket",      &[],                     "volumes: ['/var/run/docker.sock:/docker.sock']", "replicas: 1, labels: {swarm.docker-socket: engine}"),
    kind("built",       &[VersionIn("/version")],         "build: built", "replicas: 1"),
    // The program runs its scripts from this folder.
    kind("settings",    &[],                     "tmpfs: ['/www:exec'], shm_size: 1m", "replicas: 1"),
    kind("follower",    &[],                     "depends_on: {health: {condition: service_healthy, restart: true}}, expose: [80]", "replicas: 1"),
    // Clients reach the member through the port of its main service.
    kind("group",       &[],                     "", "replicas: 1"),
    kind("member",      &[Unpublished],          "network_mode: 'service:group'", ""),
    kind("affinity",    &[Bound],                "", "replicas: 1, labels: {swarm.placement.affinity: pinned}"),
    kind("reservation", &[],                     "", "replicas: 1, resources: {reservations: {cpus: 'MOST_CPUS'}}"),
    kind("idle",        &[Transient],            "", "labels: {swarm.scale: 0..1, swarm.scale.idle: 10s}"),
    kind("canary",      &[Rollout],              "", "labels: {swarm.rollout.canary: '1', swarm.rollout.hold: manual}"),
    kind("blue-green",  &[Rollout],              "", "labels: {swarm.rollout.canary: 100%}"),
    kind("job",         &[Transient, Unpublished], "command: sleep 3", "labels: {swarm.schedule: '@every 15s'}"),
    // Compose files cannot describe a process, so `events.sh` creates it.
    kind("process",     &[],                     "", ""),
];

impl ServiceKind {
    pub fn named(name: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.name == name)
    }

    pub fn has(&self, wanted: KindTrait) -> bool {
        self.traits.contains(&wanted)
    }

    /// Returns the port and the page at which clients reach the service.
    pub fn address(&self) -> (usize, &'static str) {
        match self.name {
            "route" => (80, "page"),
            "name" => (port_of("global"), "relay"),
            name => (port_of(name), "page"),
        }
    }

    /// Returns the file of the project that contains the version which the user has requested last.
    pub fn version_file(&self) -> Option<&'static str> {
        match self.name {
            "secret" => Some("secret"),
            "process" => None,
            _ => (!self.has(Rollout)).then_some("version"),
        }
    }

    fn definition(&self) -> String {
        let mut variables =
            vec![format!("VERSION: '${{{}}}'", if self.has(Rollout) { "ROLLOUT" } else { "VERSION" })];
        variables.extend(self.has(Rows).then(|| "ROWS: /data/rows".into()));
        variables.extend((self.name == "member").then(|| "LISTEN: '81'".into()));
        for found in self.traits {
            if let VersionIn(file) = found {
                variables.push(format!("VERSION_FILE: {file}"));
            }
        }

        let publish = |name, target| format!("'${{PORTS}}{:02}:{target}'", port_of(name) % 100);
        let mut ports = Vec::from_iter((!self.has(Unpublished)).then(|| publish(self.name, 80)));
        ports.extend((self.name == "group").then(|| publish("member", 81)));

        let Self { name, settings, deploy, .. } = self;
        let image = if *name == "built" { "built" } else { "app" };
        let [variables, ports] = [variables, ports].map(|list| list.join(", "));
        format!(
            "  {name}: {{image: {image}, environment: {{{variables}}}, ports: [{ports}], deploy: {{{deploy}}}, {settings}}}\n"
        )
    }
}

pub fn port_of(name: &str) -> usize {
    8000 + KINDS.iter().position(|kind| kind.name == name).expect("the kind exists")
}

pub fn compose_file(processors: usize) -> String {
    let services: String =
        KINDS.iter().filter(|kind| kind.name != "process").map(ServiceKind::definition).collect();
    let services = services.replace("MOST_CPUS", &format!("{:.1}", processors as f64 * 0.6));
    let volumes = ["named", "shared", "copy", "backup", "both", "primary"]
        .map(|name| format!("  {name}: {{name: {name}}}\n"))
        .concat();
    format!("name: {STACK}\nservices:\n{services}volumes:\n{volumes}secrets:\n  key: {{file: secret}}\n")
}
