//! Payloads: the secrets and configs that tasks on this node use. They are kept in memory and never written to disk.
//!
//! Registry credentials are also payloads, as long as a task may have to pull its image.
//!
//! Payloads arrive with assignments and are removed with the last task that uses them. When the last reference is
//! dropped, the bytes are overwritten. The journal does not contain payloads: after a restart of the daemon, a running
//! task keeps its files, and a task that has not started waits until a manager sends the payloads again.
//!
//! Not here: the files that tasks see (`runtime::files`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::limits::WITHHELD_REASON_CHARS_MAX;
use model::object::container::{ContainerSpec, FileReference, target_variable};
use model::object::payload_template::{PayloadTemplateValues, expand_payload};
use model::object::sensitive::{Sensitive, SensitiveBytes};
use model::object::task_error::{TaskCause, TaskError};
use model::object::template::TemplateValues;
use model::object::{PayloadId, PayloadKind, TaskId, TaskSpec};
use model::wire::assignment::{AssignedPayload, AssignedSpec, PayloadKey};

use crate::runtime::{SecretVariables, TaskFile};

/// Maximum total size of the expanded secrets and configs of one task. The daemon keeps them in its memory.
const TASK_EXPANDED_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a secret in a variable. Linux starts no program with a variable of more than 128 KiB.
const VARIABLE_BYTES_MAX: usize = 100 << 10;

type HeldPayloads = BTreeMap<PayloadKey, Arc<AssignedPayload>>;
/// Why the managers do not send some payloads, as text for users.
type WithheldPayloads = BTreeMap<PayloadKey, String>;

/// All payloads on this node: secrets, configs and registry credentials.
#[derive(Debug, Default)]
pub struct Payloads {
    pub held: HeldPayloads,
    pub withheld: WithheldPayloads,
}

/// The payloads that one task uses.
#[derive(Clone, Debug, Default)]
pub struct TaskPayloads {
    held: HeldPayloads,
    withheld: WithheldPayloads,
}

/// Why the files with secrets and configs of a task cannot be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PayloadProblem {
    /// The managers have not sent a payload yet. Contains the reason.
    Missing(TaskError),
    /// The spec or the payload is invalid, so a retry would not help. Contains the reason.
    Refused(String),
}

/// Compares the versions of the payloads, not their bytes, because the content of a version never changes.
impl PartialEq for TaskPayloads {
    fn eq(&self, other: &Self) -> bool {
        self.held.keys().eq(other.held.keys()) && self.withheld == other.withheld
    }
}

impl Payloads {
    /// Selects the payloads that a task with this spec uses. If a reference follows the newest version, selects the
    /// newest version on this node.
    pub fn for_task(&self, task: TaskId, spec: &TaskSpec) -> TaskPayloads {
        let references = || spec.container.references().map(|(_, reference)| reference);
        let held = references().filter_map(|reference| find(&self.held, task, reference));
        let withheld = references().filter_map(|reference| find(&self.withheld, task, reference));
        TaskPayloads {
            held: held.map(|(key, payload)| (*key, payload.clone())).collect(),
            withheld: withheld.map(|(key, why)| (*key, why.clone())).collect(),
        }
    }

    /// Selects the payloads that a task with this spec uses, and the credentials for the registry of its image.
    pub fn with_credentials(&self, task: TaskId, spec: &AssignedSpec) -> TaskPayloads {
        let mut found = self.for_task(task, &spec.task);
        found.held.extend(credentials(&self.held, spec).map(|(key, payload)| (*key, payload.clone())));
        found
    }

    pub fn bytes(&self) -> usize {
        self.held.values().map(|payload| payload.data.length()).sum()
    }
}

impl TaskPayloads {
    /// Returns the credentials for the registry of the image, encoded like the header `X-Registry-Auth`. Returns `None`
    /// if the managers have sent none.
    pub fn registry_auth(&self, spec: &AssignedSpec) -> Option<Sensitive> {
        let (_, payload) = credentials(&self.held, spec)?;
        Some(Sensitive::new(std::str::from_utf8(payload.data.reveal()).ok()?.into()))
    }

    /// Returns the secrets and configs that a task gets as files, and expands the templates in their content. Does not
    /// write them to a file system. The templates in `spec` must already be expanded.
    pub fn files(
        &self,
        spec: &ContainerSpec,
        values: TemplateValues<'_>,
    ) -> Result<Vec<TaskFile>, PayloadProblem> {
        let task = values.task;
        let mut found = Vec::new();
        for (kind, reference) in spec.references() {
            let Some(target) = &reference.target else { continue };
            let payload = find(&self.held, task, reference).map(|(_, payload)| payload);
            let payload = payload.ok_or_else(|| {
                let why = find(&self.withheld, task, reference).map(|(_, why)| why);
                let why = why.map(|why| why.chars().take(WITHHELD_REASON_CHARS_MAX).collect());
                let why = why.unwrap_or_else(|| waiting(kind, reference));
                PayloadProblem::Missing(TaskError::new(TaskCause::MissingSecret, why))
            })?;
            found.push((kind, target.as_str(), reference, payload));
        }
        let known: Vec<(PayloadKind, &str, &SensitiveBytes)> =
            found.iter().map(|(kind, target, _, payload)| (*kind, *target, &payload.data)).collect();
        let known = PayloadTemplateValues { values, env: &spec.env, files: &known };
        let mut expanded_bytes = 0;
        let file = |(kind, target, reference, payload): &(_, &str, &FileReference, &Arc<AssignedPayload>)| {
            let refused =
                |reason: String| PayloadProblem::Refused(format!("{kind} {}: {reason}", reference.name));
            let number = |what: &str, text: &str| match text {
                "" => Ok(0),
                text => text.parse().map_err(|_| refused(format!("invalid {what} '{text}': not a number"))),
            };
            let data = if payload.templated {
                expand_payload(*kind, &payload.data, &known)
                    .map_err(|reason| refused(format!("expanding it failed: {reason:#}")))?
            } else {
                payload.data.clone()
            };
            expanded_bytes += if payload.templated { data.length() } else { 0 };
            if expanded_bytes > TASK_EXPANDED_BYTES_MAX {
                return Err(refused(format!(
                    "the expanded templates of the task have more than {TASK_EXPANDED_BYTES_MAX} bytes"
                )));
            }
            Ok(TaskFile {
                kind: *kind,
                name: reference.name.clone(),
                target: target.to_string(),
                uid: number("uid", &reference.uid)?,
                gid: number("gid", &reference.gid)?,
                mode: reference.mode,
                refresh: reference.refresh.clone(),
                data,
            })
        };
        found.iter().map(file).collect()
    }
}

/// Separates the secrets for variables from the files. Refuses values that a variable cannot contain, because the error of
/// a runtime could quote them.
pub fn split_variables(all: Vec<TaskFile>) -> Result<(Vec<TaskFile>, SecretVariables), PayloadProblem> {
    let mut files = Vec::new();
    let mut variables = SecretVariables::new();
    for file in all {
        let Some(name) = target_variable(&file.target) else {
            files.push(file);
            continue;
        };
        let text = std::str::from_utf8(file.data.reveal()).ok();
        let Some(text) = text.filter(|text| text.len() <= VARIABLE_BYTES_MAX && !text.contains('\0')) else {
            return Err(PayloadProblem::Refused(format!(
                "secret {} cannot set the variable {name}: the value is not a text of at most {VARIABLE_BYTES_MAX} bytes. \
                 Use a file",
                file.name
            )));
        };
        // Editors end a file with a line break, and programs that read a password from a file remove it, too.
        variables.insert(name.into(), Sensitive::new(text.trim_end_matches('\n').into()));
    }
    Ok((files, variables))
}

/// Returns `true` if the spec mounts any secret or config as a file.
pub fn has_files(spec: &ContainerSpec) -> bool {
    spec.references().any(|(_, reference)| reference.target.is_some())
}

/// Returns `true` if the content of any secret or config file can be updated while the task is running.
pub fn has_refreshing_files(spec: &ContainerSpec) -> bool {
    spec.references().any(|(_, reference)| reference.target.is_some() && reference.refresh.is_some())
}

/// Returns `true` if a task with this spec uses a payload in `changed`, regardless of the version. Registry credentials
/// count, too.
pub fn uses_any(task: TaskId, spec: &AssignedSpec, changed: &BTreeSet<PayloadId>) -> bool {
    let is_changed = |id: PayloadId| changed.contains(&id) || changed.contains(&id.for_task(task));
    let mut references = spec.task.container.references();
    changed.contains(&PayloadId::for_image_pull(spec.service, spec.number))
        || references.any(|(_, one)| one.required_payload().is_some_and(|(id, _)| is_changed(id)))
}

/// Finds the credentials for the registry of the image.
fn credentials<'a>(
    among: &'a HeldPayloads,
    spec: &AssignedSpec,
) -> Option<(&'a PayloadKey, &'a Arc<AssignedPayload>)> {
    let id = PayloadId::for_image_pull(spec.service, spec.number);
    among.range((id, 0)..=(id, u64::MAX)).next_back()
}

/// Finds the payload for a reference in a spec. If a secret driver has created a value for this task only, prefers it
/// over the value that all tasks share.
fn find<'a, T>(
    among: &'a BTreeMap<PayloadKey, T>,
    task: TaskId,
    reference: &FileReference,
) -> Option<(&'a PayloadKey, &'a T)> {
    let (id, version) = reference.required_payload()?;
    let of = |id: PayloadId| match version {
        Some(version) => among.get_key_value(&(id, version)),
        None => among.range((id, 0)..=(id, u64::MAX)).next_back(),
    };
    of(id.for_task(task)).or_else(|| of(id))
}

fn waiting(kind: PayloadKind, reference: &FileReference) -> String {
    let version = match reference.required_payload() {
        Some((_, Some(version))) => format!(" (version {version})"),
        Some((_, None)) | None => String::new(),
    };
    format!("waiting for {kind} {}{version}: no manager has sent it yet", reference.name)
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use model::object::node::Platform;
    use model::object::{NodeId, ServiceId, TaskSlot};

    pub fn payload(id: u128, version: u64, data: &str) -> AssignedPayload {
        AssignedPayload {
            id: PayloadId(id),
            version,
            kind: PayloadKind::Secret,
            templated: false,
            data: SensitiveBytes::new(data.into()),
        }
    }

    pub fn reference(id: u128, version: u64, refresh: Option<&str>) -> FileReference {
        FileReference {
            id: PayloadId(id).to_string(),
            name: format!("p{id}"),
            target: Some(format!("t{id}")),
            mode: 0o400,
            version,
            refresh: refresh.map(String::from),
            ..FileReference::default()
        }
    }

    fn held(payloads: Vec<AssignedPayload>) -> Payloads {
        let held = payloads.into_iter().map(|one| ((one.id, one.version), Arc::new(one))).collect();
        Payloads { held, ..Payloads::default() }
    }

    fn spec(secrets: Vec<FileReference>) -> TaskSpec {
        TaskSpec { container: ContainerSpec { secrets, ..ContainerSpec::default() }, ..TaskSpec::default() }
    }

    fn assigned(task: TaskSpec) -> AssignedSpec {
        AssignedSpec {
            service: ServiceId(1),
            number: 3,
            service_name: "web".into(),
            service_labels: Default::default(),
            task: Arc::new(task),
            ports: Vec::new(),
            networks: Vec::new(),
        }
    }

    fn files(given: &TaskPayloads, spec: &TaskSpec) -> Result<Vec<TaskFile>, PayloadProblem> {
        let values = TemplateValues {
            service: ServiceId(1),
            service_name: "web",
            service_labels: None,
            node: NodeId(1),
            node_hostname: "n1",
            platform: &Platform::default(),
            task: TaskId(1),
            task_name: "web.1.x",
            slot: TaskSlot::Number(1),
        };
        given.files(&spec.container, values)
    }

    #[test]
    fn task_gets_only_the_requested_payload_versions() {
        let held = held(vec![payload(1, 1, "old"), payload(1, 3, "new"), payload(2, 1, "other")]);
        let spec = spec(vec![
            reference(1, 1, None),
            FileReference { target: Some("x".into()), ..reference(1, 1, Some("SIGHUP")) },
        ]);
        let given = held.for_task(TaskId(1), &spec);
        assert_eq!(given.held.keys().copied().collect::<Vec<_>>(), [(PayloadId(1), 1), (PayloadId(1), 3)]);
        let files = files(&given, &spec).unwrap();
        let told: Vec<_> =
            files.iter().map(|file| (file.target.as_str(), file.data.reveal(), file.mode)).collect();
        assert_eq!(told, [("t1", &b"old"[..], 0o400), ("x", &b"new"[..], 0o400)]);
        assert!(!format!("{files:?} {given:?}").contains("old"));
    }

    #[test]
    fn variables_are_no_files_and_contain_only_text() {
        let spec = spec(vec![FileReference { target: Some("env:KEY".into()), ..reference(1, 1, None) }]);
        let split = |value: &str| {
            files(&held(vec![payload(1, 1, value)]).for_task(TaskId(1), &spec), &spec)
                .and_then(split_variables)
        };
        let (files, variables) = split("a=b\nc \n").unwrap();
        assert_eq!((files.len(), variables["KEY"].reveal()), (0, "a=b\nc "));
        for value in ["hunter2\0", &"hunter2".repeat(20_000)] {
            assert!(
                matches!(split(value), Err(PayloadProblem::Refused(reason)) if !reason.contains("hunter2"))
            );
        }
    }

    fn missing(text: &str) -> PayloadProblem {
        PayloadProblem::Missing(TaskError::new(TaskCause::MissingSecret, text))
    }

    #[test]
    fn missing_payloads_are_awaited_and_invalid_ones_refused() {
        let held = held(vec![payload(1, 1, "{{secret `t9`}}")]);
        let problem = |spec: &TaskSpec| files(&held.for_task(TaskId(1), spec), spec).unwrap_err();
        let waiting = "waiting for secret p1 (version 2): no manager has sent it yet";
        assert_eq!(problem(&spec(vec![reference(1, 2, None)])), missing(waiting));
        let odd = FileReference { uid: "root".into(), ..reference(1, 1, None) };
        assert_eq!(
            problem(&spec(vec![odd])),
            PayloadProblem::Refused("secret p1: invalid uid 'root': not a number".into())
        );
        let template = AssignedPayload { templated: true, ..payload(1, 1, "{{secret `t9`}}") };
        let spec = spec(vec![reference(1, 1, None)]);
        let Err(PayloadProblem::Refused(reason)) =
            files(&self::held(vec![template]).for_task(TaskId(1), &spec), &spec)
        else {
            panic!("the template refers to a file that the task does not have")
        };
        assert!(reason.starts_with("secret p1: expanding it failed: ") && !reason.contains("t9"), "{reason}");
    }

    #[test]
    fn expanded_templates_of_a_task_have_a_total_limit() {
        let held = held(vec![AssignedPayload { templated: true, ..payload(1, 1, &"x".repeat(500_000)) }]);
        let spec = spec(vec![reference(1, 1, None); 20]);
        let problem = files(&held.for_task(TaskId(1), &spec), &spec).unwrap_err();
        assert!(matches!(problem, PayloadProblem::Refused(reason) if reason.contains("expanded templates")));
    }

    #[test]
    fn task_specific_values_and_withheld_reasons_reach_only_their_task() {
        let alone = PayloadId(1).for_task(TaskId(1));
        let mut held = held(vec![AssignedPayload { id: alone, ..payload(1, 1, "mine") }]);
        held.withheld = [((PayloadId(1).for_task(TaskId(2)), 1), "secret p1: driver x: away".into())].into();
        for refresh in [None, Some("")] {
            let spec = spec(vec![reference(1, 1, refresh)]);
            let given = |task| held.for_task(TaskId(task), &spec);
            assert_eq!(files(&given(1), &spec).unwrap()[0].data.reveal(), b"mine");
            assert_eq!((given(2).held.len(), given(2).withheld.len()), (0, 1));
            assert_eq!((given(3).held.len(), given(3).withheld.len()), (0, 0));
            assert_ne!(given(2), given(3), "only task 2 has a reason why its value is missing");
            let changed = [alone].into();
            let spec = assigned(spec);
            assert!(uses_any(TaskId(1), &spec, &changed) && !uses_any(TaskId(2), &spec, &changed));
        }
        held.held.clear();
        held.withheld = [((alone, 1), "secret p1: driver x: away".into())].into();
        let spec = spec(vec![reference(1, 1, None)]);
        let problem = files(&held.for_task(TaskId(1), &spec), &spec).unwrap_err();
        assert_eq!(problem, missing("secret p1: driver x: away"));
    }

    #[test]
    fn payload_is_dropped_with_its_last_reference() {
        let held = held(vec![payload(1, 1, "value")]);
        let spec = spec(vec![reference(1, 1, None)]);
        let given = held.for_task(TaskId(1), &spec);
        let last = Arc::downgrade(&given.held[&(PayloadId(1), 1)]);
        drop(held);
        assert!(last.upgrade().is_some());
        drop(given);
        assert!(last.upgrade().is_none());
    }

    #[test]
    fn registry_credentials_reach_only_tasks_of_their_spec() {
        let id = PayloadId::for_image_pull(ServiceId(1), 3);
        let held = held(vec![AssignedPayload { id, ..payload(1, 7, "login") }, payload(2, 1, "other")]);
        let spec = assigned(TaskSpec::default());
        let given = held.with_credentials(TaskId(1), &spec);
        assert_eq!(given.held.len(), 1);
        assert_eq!(given.registry_auth(&spec).expect("received").reveal(), "login");
        let other = AssignedSpec { number: 4, ..spec.clone() };
        assert_eq!(held.with_credentials(TaskId(1), &other).registry_auth(&other), None);
        assert!(uses_any(TaskId(1), &spec, &[id].into()) && !uses_any(TaskId(1), &other, &[id].into()));
    }
}
