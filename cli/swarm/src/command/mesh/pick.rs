//! Selects services from the mesh view of a node, by name or ID, or by filters.

use model::engine_api::mesh::{MeshService, MeshView};

use crate::exit::{CommandFailure, ExitReason};
use crate::output::natural;
use crate::parse::filter::FilterOption;

/// Returns the service with this name, ID or unique ID prefix.
pub fn service<'a>(view: &'a MeshView, reference: &str) -> Result<&'a MeshService, CommandFailure> {
    let mut services = view.services.iter();
    if let Some(found) = services.find(|service| service.name == reference || service.id == reference) {
        return Ok(found);
    }
    let begins = |service: &&MeshService| !reference.is_empty() && service.id.starts_with(reference);
    let mut begun = view.services.iter().filter(begins);
    match (begun.next(), begun.next()) {
        (Some(found), None) => Ok(found),
        (Some(_), Some(_)) => Err(CommandFailure::new(
            ExitReason::Failed,
            format!("ambiguous ID '{reference}': several services match it"),
        )),
        (None, _) => Err(CommandFailure::new(
            ExitReason::NotFound,
            format!(
                "service {reference} is not reachable from this node: it must publish a port, or share a network with a \
                 task of this node. Run `swarm mesh ls` to list the reachable services"
            ),
        )),
    }
}

/// Returns the services that match the filters, sorted by name. Filters with the same key are combined with OR, filters
/// with different keys with AND.
pub fn matching(
    services: Vec<MeshService>,
    filters: &[FilterOption],
) -> Result<Vec<MeshService>, CommandFailure> {
    if let Some(other) = filters.iter().find(|filter| !matches!(&*filter.key, "id" | "name" | "network")) {
        return Err(CommandFailure::usage(format!(
            "invalid filter '{}': use id, name or network",
            other.key
        )));
    }
    let fits = |service: &MeshService, filter: &FilterOption| match &*filter.key {
        "id" => service.id.starts_with(&filter.value),
        "name" => service.name.contains(&filter.value),
        _ => service
            .networks
            .iter()
            .any(|network| network.name == filter.value || network.network_id == filter.value),
    };
    let is_wanted = |service: &MeshService| {
        filters.iter().all(|one| {
            filters.iter().filter(|other| other.key == one.key).any(|filter| fits(service, filter))
        })
    };
    let mut found: Vec<MeshService> = services.into_iter().filter(is_wanted).collect();
    found.sort_by(|left, right| natural::compare(&left.name, &right.name));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use model::engine_api::mesh::MeshNetwork;

    use super::*;

    fn view() -> MeshView {
        let service = |id: &str, name: &str, network: &str| MeshService {
            id: id.into(),
            name: name.into(),
            networks: vec![MeshNetwork {
                name: network.into(),
                network_id: format!("{network}-id"),
                ..MeshNetwork::default()
            }],
            ..MeshService::default()
        };
        let services = vec![
            service("abc1", "web10", "front"),
            service("abd2", "web9", "front"),
            service("x", "db", "back"),
            service("zz", "x", "back"), // its name `x` is also the ID of `db`
        ];
        MeshView { services, ..MeshView::default() }
    }

    #[test]
    fn services_are_found_by_name_id_or_id_prefix() {
        let view = view();
        #[rustfmt::skip]
        let cases = [
            ("web9", Ok("web9")), ("abc1", Ok("web10")), ("abc", Ok("web10")), ("z", Ok("x")),
            ("ab", Err(ExitReason::Failed)), ("web", Err(ExitReason::NotFound)), ("", Err(ExitReason::NotFound)),
        ];
        for (reference, expected) in cases {
            let found = service(&view, reference).map(|service| service.name.as_str());
            assert_eq!(found.map_err(|failure| failure.exit), expected, "{reference}");
        }
    }

    #[test]
    fn filters_with_the_same_key_are_alternatives() {
        #[rustfmt::skip]
        let cases: [(&[&str], &[&str]); 6] = [
            (&[],                                    &["db", "web9", "web10", "x"]),
            (&["name=web"],                          &["web9", "web10"]),
            (&["name=web9", "name=db"],              &["db", "web9"]),
            (&["name=web9", "network=back"],         &[]),
            (&["network=back-id"],                   &["db", "x"]),
            (&["id=ab", "network=front"],            &["web9", "web10"]),
        ];
        for (filters, expected) in cases {
            let filters: Vec<FilterOption> =
                filters.iter().map(|text| text.parse().expect("valid filter")).collect();
            let found = matching(view().services, &filters).expect("valid filters");
            let names: Vec<&str> = found.iter().map(|service| service.name.as_str()).collect();
            assert_eq!(names, expected, "{filters:?}");
        }
        let unknown = matching(Vec::new(), &["label=a".parse().expect("valid filter")]).unwrap_err();
        assert_eq!(unknown.exit, ExitReason::Usage);
    }
}
