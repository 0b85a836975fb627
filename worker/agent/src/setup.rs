//! Converts an assigned task into the input of a runtime: sets its name and host ports, adds its secrets and configs,
//! and expands its templates.

use std::net::IpAddr;
use std::sync::Arc;

use model::object::container::HealthCheck;
use model::object::node::Platform;
use model::object::ports::PublishMode;
use model::object::template::{SpecTemplateError, TemplateValues, expand_templates, has_templates};
use model::object::{NodeId, TaskId, TaskSlot, TaskState};
use model::wire::assignment::{AssignedSpec, AssignedTask};
use traffic::table::MeshTable;

use crate::payloads::{PayloadProblem, TaskPayloads, split_variables};
use crate::runtime::{ClusterAddress, Predecessor, TaskSetup};

/// The properties of this node that templates in a task spec can refer to.
#[derive(Clone, Debug)]
pub struct LocalNode {
    pub node: NodeId,
    pub hostname: String,
    pub platform: Platform,
}

/// Returns the full name of a task: `web.1.<task id>`, or `web.<node id>.<task id>` for a global service.
pub fn task_name(service_name: &str, slot: TaskSlot, task: TaskId) -> String {
    format!("{service_name}.{slot}.{task}")
}

/// Creates the input of a runtime for a task. If the files with secrets and configs cannot be created, the result has
/// no files and the second value contains the reason.
pub fn task_setup(
    task: &AssignedTask,
    spec: &AssignedSpec,
    payloads: &TaskPayloads,
    place: &LocalNode,
) -> Result<(TaskSetup, Option<PayloadProblem>), SpecTemplateError> {
    let name = task_name(&spec.service_name, task.slot, task.id);
    let mut filled = spec.task.clone();
    let values = TemplateValues {
        service: spec.service,
        service_name: &spec.service_name,
        service_labels: Some(&spec.service_labels),
        node: place.node,
        node_hostname: &place.hostname,
        platform: &place.platform,
        task: task.id,
        task_name: &name,
        slot: task.slot,
    };
    if let Some(auth) = payloads.registry_auth(spec) {
        Arc::make_mut(&mut filled).registry_auth = Some(auth);
    }
    // `make_mut` copies a spec that several tasks share in memory, so only call it if the spec contains templates.
    if has_templates(&filled.container) {
        expand_templates(&mut Arc::make_mut(&mut filled).container, &values)?;
    }
    if spec.service_labels.policy().health.probe().is_some() {
        // The agent checks the health, so the runtime must not run the command of the spec or of the image.
        let disabled = HealthCheck { test: vec!["NONE".into()], ..HealthCheck::default() };
        Arc::make_mut(&mut filled).container.health = Some(disabled);
    }
    let ((files, variables), problem) =
        match payloads.files(&filled.container, values).and_then(split_variables) {
            Ok(found) => (found, None),
            Err(problem) => (Default::default(), Some(problem)),
        };
    let setup = TaskSetup {
        spec_number: spec.number,
        task: task.id,
        service: spec.service,
        service_name: spec.service_name.clone(),
        service_labels: spec.service_labels.clone(),
        slot: task.slot,
        predecessor: match task.job_iteration {
            Some(_) => Predecessor::Unrelated,
            None if task.desired <= TaskState::Ready => Predecessor::EndsBefore,
            None => Predecessor::MayRun,
        },
        name,
        node: place.node,
        node_hostname: place.hostname.clone(),
        spec: filled,
        ports: spec.ports.iter().filter(|port| port.mode == PublishMode::Host).cloned().collect(),
        granted: task.granted.as_deref().unwrap_or_default().to_vec(),
        files,
        variables,
        addresses: Vec::new(),
        data: task.data.clone(),
        sandbox: task.sandbox.clone(),
        group: task.group.clone(),
    };
    Ok((setup, problem))
}

/// Returns the IPv4 address of a task on each of its cluster networks, in the order of its spec. A fixed address of
/// the service replaces the task's own address, at which the mesh still reaches the task.
pub fn cluster_addresses(task: TaskId, spec: &AssignedSpec, mesh: &MeshTable) -> Vec<ClusterAddress> {
    let on_network = |network| {
        let subnets = spec.networks.iter().find(|assigned| assigned.network == network)?.subnets.clone();
        let mut fixed = spec.service_labels.policy().fixed_addresses.iter().copied();
        let fixed = fixed.find(|address| subnets.iter().any(|subnet| subnet.contains(*address)));
        let own = &mesh.service(spec.service)?.endpoint(task)?.addresses;
        let own = own.iter().filter(|(there, _)| *there == network).map(|(_, address)| *address);
        let address = fixed.into_iter().chain(own).find_map(|address| match address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        })?;
        Some(ClusterAddress { address, subnets })
    };
    spec.task.cluster_networks().filter_map(on_network).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::object::ports::PortConfig;
    use model::object::{ServiceId, TaskSpec, TaskState};

    fn spec(env: &str) -> AssignedSpec {
        let mut task = TaskSpec::default();
        task.container.env = vec![env.into()];
        let port = |mode, target| PortConfig { mode, target, ..PortConfig::default() };
        AssignedSpec {
            service: ServiceId(1),
            number: 1,
            service_name: "web".into(),
            service_labels: Default::default(),
            task: Arc::new(task),
            ports: vec![port(PublishMode::Ingress, 80), port(PublishMode::Host, 81)],
            networks: Vec::new(),
        }
    }

    fn setup(spec: &AssignedSpec, slot: TaskSlot) -> Result<TaskSetup, SpecTemplateError> {
        let task = AssignedTask {
            id: TaskId(5),
            service: ServiceId(1),
            slot,
            spec: 1,
            desired: TaskState::Running,
            granted: None,
            job_iteration: None,
            group: None,
            sandbox: None,
            data: Vec::new(),
        };
        let place = LocalNode { node: NodeId(9), hostname: "n1".into(), platform: Platform::default() };
        task_setup(&task, spec, &TaskPayloads::default(), &place).map(|(setup, _)| setup)
    }

    #[test]
    fn setup_has_task_name_host_ports_and_expanded_templates() {
        let spec = spec("WHO={{.Task.Name}}@{{.Node.Hostname}}");
        let made = setup(&spec, TaskSlot::Number(2)).unwrap();
        let name = "web.2.0000000000000000000000005";
        assert_eq!((made.name.as_str(), made.ports.len(), made.ports[0].target), (name, 1, 81));
        assert_eq!(made.spec.container.env, [format!("WHO={name}@n1")]);
        assert_eq!(
            spec.task.container.env,
            ["WHO={{.Task.Name}}@{{.Node.Hostname}}"],
            "the shared spec is unchanged"
        );
        let global = setup(&spec, TaskSlot::Node(NodeId(9))).unwrap();
        assert_eq!(global.name, "web.0000000000000000000000009.0000000000000000000000005");
    }

    #[test]
    fn spec_without_templates_is_shared_and_invalid_template_is_refused() {
        let plain = spec("A=1");
        assert!(Arc::ptr_eq(&setup(&plain, TaskSlot::Number(1)).unwrap().spec, &plain.task));
        let error = setup(&spec("A={{.Service.Labels.none}}"), TaskSlot::Number(1)).unwrap_err();
        assert!(error.to_string().starts_with("expanding env failed: "), "{error}");
    }
}
