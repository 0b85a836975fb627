//! The events of the table, and what each of them may do to a service. `events.sh` carries them out.

use self::EventScope::*;
use self::EventTrait::*;
use super::cluster::ClusterShape::{self, Managers, Single, Workers};
use super::kinds::{KindTrait, ServiceKind};

pub struct TableEvent {
    pub name: &'static str,
    pub clusters: &'static [ClusterShape],
    pub script: &'static str,
    scope: EventScope,
    traits: &'static [EventTrait],
}

/// The running tasks that may end because of an event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventScope {
    Nothing,
    /// The tasks on the target for which a replacement can work elsewhere.
    Movable,
    Target,
    WithData,
    Kind(&'static str),
    Everything,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EventTrait {
    /// The event loses no request.
    Planned,
    /// The services must work before this script ends the fault.
    EndedBy(&'static str),
    /// The user stops services on purpose, so `doctor` need not name them.
    Outage,
    /// The next event needs a new cluster.
    Lasting,
    /// The event takes too long for CI.
    Slow,
}

const fn event(
    name: &'static str,
    clusters: &'static [ClusterShape],
    script: &'static str,
    scope: EventScope,
    traits: &'static [EventTrait],
) -> TableEvent {
    TableEvent { name, clusters, script, scope, traits }
}

const ALL: &[ClusterShape] = &[Single, Workers, Managers];
const SEVERAL: &[ClusterShape] = &[Workers, Managers];

/// Events that leave the tasks in their places come first, because they can share a cluster.
#[rustfmt::skip]
pub const EVENTS: &[TableEvent] = &[
    event("same-deployment",    ALL,                "deploy",                          Nothing,    &[Planned]),
    event("docker-client",      &[Single],          "update_with_docker",              Nothing,    &[Planned]),
    event("restarted-daemon",   ALL,                "restart_daemon TERM",             Nothing,    &[Planned]),
    event("killed-daemon",      &[Single, Workers], "restart_daemon KILL",             Nothing,    &[]),
    event("paused-containers",  &[Single],          "pause_containers",                Nothing,    &[]),
    event("prune",              &[Single, Workers], "at_once prune $(all_nodes)",      Nothing,    &[Planned]),
    event("renamed-project",    &[Single],          "rename_project",                  Nothing,    &[Planned]),
    event("late-writer",        &[Single],          "start_late_writer",               Nothing,    &[Planned]),
    event("manager-cut-1s",     &[Workers],         "interrupt 1 1",                   Nothing,    &[]),
    event("manager-cut-3s",     &[Workers],         "interrupt 1 3",                   Nothing,    &[]),
    event("broken-path",        &[Workers],         "drop_between_workers",            Nothing,    &[Slow]),
    event("lost-large-packets", &[Workers],         "drop_large_packets",              Nothing,    &[Slow]),
    event("cut-1s",             SEVERAL,            "interrupt $TARGET 1",             Movable,    &[]),
    event("cut-3s",             SEVERAL,            "interrupt $TARGET 3",             Movable,    &[]),
    event("manager-cut-40s",    &[Workers],         "interrupt 1 40",                  Movable,    &[Slow]),
    event("cut-40s",            SEVERAL,            "interrupt $TARGET 40",            Movable,    &[Slow]),
    event("frozen-machine",     ALL,                "freeze",                          Movable,    &[]),
    event("hung-engine",        &[Single, Workers], "hang_engine",                     Nothing,    &[Slow]),
    event("rotated-secret",     &[Single, Managers], "rotate_secret",                  Kind("secret"), &[Planned]),
    event("new-version",        &[Single, Workers], "deploy_new_version",              Everything, &[Planned]),
    event("another-manager",    &[Managers],        "deploy_through_another_manager",  Everything, &[Planned, Lasting, Slow]),
    event("missing-image",      &[Workers],         "deploy_missing_image",            Everything, &[Planned, Lasting, Slow]),
    event("early-crash",        &[Workers],         "deploy_fault early-crash",        Everything, &[Planned, Lasting, Slow]),
    event("late-crash",         &[Workers],         "deploy_fault late-crash",         Everything, &[Planned, Lasting, Slow]),
    event("wrong-port",         &[Workers],         "deploy_fault wrong-port",         Everything, &[Planned, Lasting, Slow]),
    event("wrong-target",       &[Workers],         "deploy_wrong_target",             Everything, &[Planned, Lasting, Slow]),
    event("failing-migration",  &[Workers],         "deploy_failing_migration",        Everything, &[Planned, Lasting, Slow]),
    event("scaled-to-zero",     &[Single, Managers], "scale_to_zero_and_back",         Everything, &[Outage, Lasting, Slow]),
    event("rollback",           &[Single, Managers], "roll_back",                      Everything, &[Planned, Lasting, Slow]),
    event("foreign-writers",    &[Single],          "start_foreign_writers",           WithData,   &[Lasting]),
    event("backup-tools",       &[Single],          "crash_next_to_backup_tools",      WithData,   &[Lasting]),
    event("silent-servers",     &[Single, Workers], "silence_servers",                 Target,     &[Lasting, Slow]),
    event("crashed-containers", &[Single, Workers], "each_server kill",                Target,     &[]),
    event("restarted-engine",   ALL,                "restart_engine TERM",             Target,     &[Slow]),
    event("killed-engine",      &[Single, Workers], "restart_engine KILL",             Target,     &[Slow]),
    event("reboot",             ALL,                "reboot_cleanly",                  Target,     &[Slow]),
    event("power-failure",      ALL,                "fail_power $TARGET",              Target,     &[]),
    event("blackout",           SEVERAL,            "fail_power $(all_nodes)",         Everything, &[]),
    event("lost-quorum",        SEVERAL,            "lose_quorum",                     Everything, &[EndedBy("at_once plug $(other_nodes)"), Slow]),
    event("nearly-full-disks",  &[Single],          "crash_with_full_disks",           Target,     &[EndedBy("rm $ROOT/*/disk/filler"), Slow]),
    event("drain",              &[Single, Managers], "drain",                          Target,     &[Planned]),
    event("move",               &[Managers],        "move_volumes",                    WithData,   &[Planned, Slow]),
    event("release",            &[Managers],        "release_volumes",                 Target,     &[Lasting]),
    event("small-path-mtu",     &[Workers],         "lower_path_mtu",                  Nothing,    &[Lasting, Slow]),
    event("new-join",           &[Workers],         "join_without_state",              Target,     &[Lasting, Slow]),
];

impl TableEvent {
    pub fn has(&self, wanted: EventTrait) -> bool {
        self.traits.contains(&wanted)
    }

    pub fn end(&self) -> Option<&'static str> {
        self.traits.iter().find_map(|found| if let EndedBy(script) = found { Some(*script) } else { None })
    }

    /// Returns `true` if a task of this kind may end (G16).
    pub fn may_end(&self, kind: &ServiceKind, is_on_target: bool, shape: ClusterShape) -> bool {
        // Replicas move back to a node that has returned. The tasks of a rollout are withdrawn together.
        let is_affected = is_on_target || kind.name == "replicas" || kind.has(KindTrait::Rollout);
        match self.scope {
            _ if kind.has(KindTrait::Transient) => true,
            Nothing => false,
            Movable => {
                is_affected && shape != Single && !kind.has(KindTrait::Bound) && !kind.has(KindTrait::Rows)
            }
            Target => is_affected,
            WithData => kind.has(KindTrait::Rows),
            Kind(name) => kind.name == name,
            Everything => true,
        }
    }

    /// Returns `true` if requests may fail. For planned events, these are the conditions of G6.
    pub fn may_lose_requests(&self, kind: &ServiceKind, shape: ClusterShape) -> bool {
        let stops_first = kind.has(KindTrait::Rows) || matches!(kind.name, "name" | "process" | "member");
        let lacks_room = match self.name {
            "drain" => shape == Single || kind.has(KindTrait::Bound),
            _ => shape == Single && kind.name == "reservation",
        };
        // These deployments fail before any old task stops.
        let stops_nothing = matches!(self.name, "missing-image" | "failing-migration");
        !self.has(Planned) || self.may_end(kind, true, shape) && (stops_first || lacks_room) && !stops_nothing
    }

    /// Returns `true` if the service may start without its rows. These are the conditions of G2.
    pub fn may_lose_rows(&self, kind: &ServiceKind, shape: ClusterShape) -> bool {
        let loses_node = matches!(self.name, "lost-quorum" | "drain" | "new-join");
        self.name == "release" || kind.name == "unnamed" && loses_node && shape != Single
    }

    /// Returns why the service may wait for a command, which `doctor` must name.
    pub fn reason_to_wait(&self, kind: &ServiceKind) -> Option<&'static str> {
        let ends_tasks = self.scope == Target || matches!(self.name, "blackout" | "lost-quorum");
        match self.name {
            "silent-servers" => matches!(kind.name, "port" | "named" | "route" | "pinned")
                .then_some("a user has stopped its program"),
            _ if kind.name == "no-restart" && ends_tasks => Some("its policy forbids a restart"),
            "foreign-writers" if kind.has(KindTrait::Rows) && kind.name != "shared" => {
                Some("another container writes to its data")
            }
            "new-join" if kind.has(KindTrait::Rows) && kind.has(KindTrait::Bound) => {
                Some("its data belongs to the previous node")
            }
            _ => None,
        }
    }
}
