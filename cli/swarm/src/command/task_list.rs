//! Tables of tasks, for example for `swarm service ps`. The name of a task consists of its service and slot. Within a
//! slot, the task that should run is at the top, and earlier tasks are indented below it.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use model::object::TaskState;
use model::time::{Clock, Timestamp};
use serde_json::{Value, json};
use system::clock::SystemClock;

use super::cluster_flags::member_or_null;
use super::edit::text;
use super::node;
use crate::client::{ApiClient, ClientError, escape};
use crate::command::selection::SelectorFlag;
use crate::exit::ExitReason;
use crate::output::listing::{ListFlags, ListFormat, Listing};
use crate::output::{human, natural};
use crate::parse::filter::FilterOption;
use crate::parse::image;

/// Options of every command that lists tasks.
#[derive(Clone, Debug, clap::Args)]
pub struct TaskListFlags {
    /// Filter the output (same key: OR, different keys or labels: AND)
    #[arg(short, long = "filter", value_name = "KEY=VALUE")]
    pub filters: Vec<FilterOption>,

    #[command(flatten)]
    pub selector: SelectorFlag,

    #[command(flatten)]
    pub output: ListFlags,

    /// Do not map IDs to names
    #[arg(long)]
    pub no_resolve: bool,

    /// Only display task IDs
    #[arg(short, long)]
    pub quiet: bool,
}

impl TaskListFlags {
    pub fn options(&self) -> TaskListOptions<'_> {
        TaskListOptions {
            list: &self.output,
            quiet: self.quiet,
            resolve: !self.no_resolve,
            truncate: !self.output.no_trunc && !self.quiet,
        }
    }

    /// Returns `true` if the list is a table with the default columns. Only then may a command print more than the
    /// list, because scripts use the other formats.
    pub fn is_default_table(&self) -> bool {
        matches!(self.output.format, ListFormat::Table) && !self.quiet
    }

    /// Returns the filters for the daemon. `node=self` is replaced by the ID of the connected node, because the daemon
    /// does not support `self`.
    pub async fn filters(&self, client: &ApiClient) -> anyhow::Result<Vec<FilterOption>> {
        let mut filters = self.selector.and(&self.filters);
        for filter in filters.iter_mut().filter(|filter| filter.key == "node") {
            filter.value = node::resolve(client, &filter.value).await?;
        }
        Ok(filters)
    }
}

/// Output options of a task list. Commands can change the defaults that `TaskListFlags::options` returns.
#[derive(Clone, Copy, Debug)]
pub struct TaskListOptions<'a> {
    pub list: &'a ListFlags,
    pub quiet: bool,
    pub resolve: bool,
    pub truncate: bool,
}

const LISTING: Listing<'_> = Listing {
    columns: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Image", "IMAGE"),
        ("Node", "NODE"),
        ("DesiredState", "DESIRED STATE"),
        ("CurrentState", "CURRENT STATE"),
        ("Error", "ERROR"),
        ("Ports", "PORTS"),
        ("Group", "GROUP"),
        ("Role", "ROLE"),
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t{{.Error}}\t{{.Ports}}",
};

pub async fn show(
    client: &ApiClient,
    tasks: Vec<Value>,
    shown: TaskListOptions<'_>,
) -> anyhow::Result<String> {
    let mut names = NameResolver { client, resolve: shown.resolve, objects: BTreeMap::new() };
    let mut named = Vec::with_capacity(tasks.len());
    for task in tasks {
        let name = names.task_name(&task).await?;
        let node = names.name_of("nodes", text(&task, &["NodeID"]), &["Description", "Hostname"]).await?;
        named.push(NamedTask { name, node, task });
    }
    named.sort_by(compare_tasks);
    let rows = rows(&named, shown.truncate, SystemClock.now());
    // These columns are only displayed if a task has a value.
    let optional = ["Group", "Role"].into_iter().filter(|column| rows.iter().any(|row| row[column] != ""));
    let optional: String = optional.map(|column| format!("{{{{.{column}}}}}\t")).collect();
    let table = LISTING.table.replace("{{.Image}}", &format!("{optional}{{{{.Image}}}}"));
    Ok(Listing { table: &table, ..LISTING }.show(shown.list, shown.quiet, &rows)?)
}

/// A task with its display name and the name of its node.
struct NamedTask {
    name: String,
    node: String,
    task: Value,
}

/// Compares two tasks for the table: first by name, then by desired state, so that tasks that should run precede
/// stopped tasks, and finally by age, newest first.
fn compare_tasks(left: &NamedTask, right: &NamedTask) -> Ordering {
    let rank = |NamedTask { task, .. }: &NamedTask| {
        let desired = text(task, &["DesiredState"]).parse();
        let is_to_run = desired.is_ok_and(|desired: TaskState| desired <= TaskState::Complete);
        (is_to_run, Timestamp::from_rfc3339(text(task, &["CreatedAt"])))
    };
    natural::compare(&left.name, &right.name).then_with(|| rank(right).cmp(&rank(left)))
}

fn rows(tasks: &[NamedTask], truncate: bool, now: Timestamp) -> Vec<Value> {
    let mut name_before = None;
    tasks
        .iter()
        .map(|NamedTask { name, node, task }| {
            // As in Docker, indents the earlier tasks of a slot. They follow the current task of the slot and have the
            // same name.
            let indent = if name_before == Some(name) { " \\_ " } else { "" };
            name_before = Some(name);
            let id = text(task, &["ID"]);
            let written = text(task, &["Spec", "ContainerSpec", "Image"]);
            json!({
                "ID": if truncate { &id[..id.len().min(12)] } else { id },
                "Name": format!("{indent}{name}"),
                "Image": if truncate { image::list_form(written) } else { written.to_owned() },
                "Node": node,
                "DesiredState": human::title(text(task, &["DesiredState"])),
                "CurrentState": current_state(task, now),
                "Error": error(text(task, &["Status", "Err"])),
                "Ports": ports(task),
                "Group": text(task, &["Group"]),
                "Role": text(task, &["Status", "Role"]),
            })
        })
        .collect()
}

/// Returns the observed state of a task and the time since it entered this state, for example `Running 5 minutes ago`.
fn current_state(task: &Value, now: Timestamp) -> String {
    let state = human::title(text(task, &["Status", "State"]));
    match Timestamp::from_rfc3339(text(task, &["Status", "Timestamp"])) {
        Some(since) => format!("{state} {} ago", human::duration(now.since(since)).to_lowercase()),
        None => state,
    }
}

/// Returns the complete error in quotation marks. On a terminal, the table truncates it to the remaining width.
fn error(error: &str) -> String {
    if error.is_empty() { String::new() } else { format!("\"{error}\"") }
}

/// Returns the ports that a task publishes on its own node, for example `*:8080->80/tcp`.
fn ports(task: &Value) -> String {
    let ports = member_or_null(task, &["Status", "PortStatus", "Ports"]).as_array();
    let shown = ports.into_iter().flatten().map(|port| {
        let number = |key| member_or_null(port, &[key]).as_u64().unwrap_or_default();
        let protocol = text(port, &["Protocol"]);
        format!("*:{}->{}/{protocol}", number("PublishedPort"), number("TargetPort"))
    });
    shown.collect::<Vec<_>>().join(",")
}

/// Looks up the names of services and nodes by ID, with at most one request for each object.
struct NameResolver<'a> {
    client: &'a ApiClient,
    resolve: bool,
    /// Objects that were already requested, by API path. `None` means that the object does not exist.
    objects: BTreeMap<String, Option<Value>>,
}

impl NameResolver<'_> {
    /// Returns the display name of a task, for example `web.1`.
    async fn task_name(&mut self, task: &Value) -> Result<String, ClientError> {
        let id = text(task, &["ServiceID"]);
        if id.is_empty() {
            return Ok(text(task, &["ID"]).into());
        }
        let runtime_name = self.name_of("services", id, &["Spec", "Name"]).await?;
        let service = self.object("services", id).await?;
        let job = service.map(|service| member_or_null(service, &["Spec", "Mode", "ReplicatedJob"]));
        let is_job = job.is_some_and(|job| !job.is_null());
        let slot = member_or_null(task, &["Slot"]).as_u64().unwrap_or_default();
        Ok(human::task_name(&runtime_name, is_job, slot, text(task, &["NodeID"])))
    }

    /// Returns the name of a service or node, or its ID if it does not exist or `resolve` is `false`. `name` is the
    /// path of the name in the JSON of the object, for example `["Spec", "Name"]`.
    async fn name_of(&mut self, kind: &str, id: &str, name: &[&str]) -> Result<String, ClientError> {
        let name =
            self.object(kind, id).await?.map(|object| text(object, name)).filter(|name| !name.is_empty());
        Ok(name.unwrap_or(id).into())
    }

    async fn object(&mut self, kind: &str, id: &str) -> Result<Option<&Value>, ClientError> {
        if !self.resolve || id.is_empty() {
            return Ok(None);
        }
        let path = format!("/{kind}/{}", escape(id));
        if !self.objects.contains_key(&path) {
            let found = match self.client.get::<Value>(&path).await {
                Ok(object) => Some(object),
                Err(error) if error.exit() == ExitReason::NotFound => None,
                Err(error) => return Err(error),
            };
            self.objects.insert(path.clone(), found);
        }
        Ok(self.objects[&path].as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_task_is_below_the_task_that_replaced_it() {
        let time = |seconds: u64| Timestamp(seconds * 1_000_000_000).to_rfc3339();
        let task = |id: &str, (desired, created): (&str, u64), state: &str, seconds: u64, error: &str| {
            json!({
                "ID": format!("{id:0>25}"), "Slot": 1, "DesiredState": desired, "NodeID": "n", "CreatedAt": time(created),
                "Spec": {"ContainerSpec": {"Image": "nginx:1@sha256:abc"}},
                "Status": {
                    "State": state, "Timestamp": time(seconds), "Err": error,
                    "PortStatus": {"Ports": [{"PublishedPort": 8080, "TargetPort": 80, "Protocol": "tcp"}]},
                },
            })
        };
        let named = |name: &str, task| NamedTask { name: name.into(), node: "node1".into(), task };
        let running = ("running", 5);
        let mut tasks = vec![
            named("web.10", task("a", running, "running", 60, "")),
            named("web.2", task("b", ("shutdown", 1), "failed", 10, "task: non-zero exit (1) and then some")),
            named("web.2", task("c", running, "running", 20, "")),
            // This task stopped after its successor had started, as with the update order `start-first`.
            named("web.2", task("d", ("shutdown", 2), "shutdown", 30, "")),
            // This task is newer than the running task, but was stopped by a rollback.
            named("web.2", task("e", ("shutdown", 6), "shutdown", 40, "")),
        ];
        tasks.sort_by(compare_tasks);
        let ids: Vec<&str> = tasks.iter().map(|named| &text(&named.task, &["ID"])[24..]).collect();
        assert_eq!(ids, ["c", "e", "d", "b", "a"]);
        tasks.retain(|named| !["d", "e"].contains(&&text(&named.task, &["ID"])[24..]));
        let rows = rows(&tasks, true, Timestamp(120_000_000_000));
        let list = ListFlags { format: ListFormat::Table, no_trunc: true };
        let shown = LISTING.show(&list, false, &rows).expect("format the list");
        let expected = "\
ID             NAME        IMAGE     NODE      DESIRED STATE   CURRENT STATE                ERROR                                     PORTS
000000000000   web.2       nginx:1   node1     Running         Running about a minute ago                                             *:8080->80/tcp
000000000000    \\_ web.2   nginx:1   node1     Shutdown        Failed about a minute ago    \"task: non-zero exit (1) and then some\"   *:8080->80/tcp
000000000000   web.10      nginx:1   node1     Running         Running about a minute ago                                             *:8080->80/tcp
";
        assert_eq!(shown, expected);
    }
}
