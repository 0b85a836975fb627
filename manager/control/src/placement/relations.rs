//! Finds the services that the tasks of a service must or should be near to, or apart from.
//!
//! A rule also affects the service that it names. That service would otherwise break the rule with its next task.
//!
//! Not here: which nodes meet these relations (`affinity`).

use model::object::placement::LabelKey;
use model::object::{Node, NodeId, Service, ServiceId};
use model::policy::placement::{AffinityKind, AffinityRule, stack_on_host_network};
use store::Tables;
use store::indexes::NameReference;

pub(super) struct ServiceRelation<'a> {
    /// `None` if the service does not exist.
    pub other: Option<ServiceId>,
    pub kind: AffinityKind,
    pub topology: Option<&'a LabelKey>,
    pub strength: RelationStrength,
    /// The service with the label, and its rule.
    pub origin: Option<(&'a Service, &'a AffinityRule)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelationStrength {
    Required,
    /// More important than spreading the replicas of the service.
    Preferred,
    /// Less important than spreading the replicas, because the service has not requested it.
    Implied,
}

/// Nodes with the same location count as one for a rule. All nodes without the label have the same location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeLocation<'a> {
    Node(NodeId),
    Label(&'a str),
}

impl<'a> NodeLocation<'a> {
    pub fn of(node: &'a Node, topology: Option<&LabelKey>) -> Self {
        topology.map_or(Self::Node(node.id), |key| Self::Label(key.value(node)))
    }
}

/// Returns the service that a rule of `owner` names. For a member of a group, returns its main service.
pub fn service_of_rule<'a>(tables: &'a Tables, owner: &Service, rule: &AffinityRule) -> Option<&'a Service> {
    let named = rule.full_names(&owner.spec().labels).find_map(|name| tables.service_by_name(&name))?;
    // A service of another stack can have got the name after the rule was admitted.
    let main = tables.main_service(named.spec()).unwrap_or(named);
    (named.sandboxed_stack() == owner.sandboxed_stack()).then_some(main)
}

pub(super) fn relations_of<'a>(tables: &'a Tables, service: &'a Service) -> Vec<ServiceRelation<'a>> {
    let target = |owner, rule| service_of_rule(tables, owner, rule).map(|target| target.id);
    let own = service.spec().policy().placement.rules.iter();
    let mut relations: Vec<_> = own.map(|rule| of_rule(service, rule, target(service, rule))).collect();

    let names = tables.member_services(service.name()).map(|member| member.name()).chain([service.name()]);
    let owners = names.flat_map(|name| tables.services_referring_to(NameReference::Affinity, name));
    for owner in owners.filter(|owner| owner.id != service.id) {
        for rule in owner
            .spec()
            .policy()
            .placement
            .rules
            .iter()
            .filter(|rule| target(owner, rule) == Some(service.id))
        {
            let mut relation = of_rule(owner, rule, Some(owner.id));
            if rule.kind == AffinityKind::Near || !rule.is_required {
                relation.strength = RelationStrength::Implied;
            }
            relations.push(relation);
        }
    }

    let stack = stack_on_host_network(service.spec()).into_iter();
    let on_host =
        stack.flat_map(|stack| tables.services_referring_to(NameReference::StackOnHostNetwork, stack));
    relations.extend(on_host.filter(|other| other.id != service.id).map(|other| ServiceRelation {
        other: Some(other.id),
        kind: AffinityKind::Near,
        topology: None,
        strength: RelationStrength::Implied,
        origin: None,
    }));
    relations
}

fn of_rule<'a>(owner: &'a Service, rule: &'a AffinityRule, other: Option<ServiceId>) -> ServiceRelation<'a> {
    ServiceRelation {
        other,
        kind: rule.kind,
        topology: rule.topology.as_ref(),
        strength: if rule.is_required { RelationStrength::Required } else { RelationStrength::Preferred },
        origin: Some((owner, rule)),
    }
}
