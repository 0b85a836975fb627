//! Rejects services that wait for each other before their first start, because none of them would ever start.

use std::collections::BTreeSet;

use model::object::ServiceSpec;
use model::policy::group::main_service_name;
use store::Tables;

use crate::http::error::ApiError;

/// A service that the new spec depends on, directly or through other services.
struct ReachedService<'a> {
    spec: &'a ServiceSpec,
    /// Index of the service that depends on this service, in the list of all reached services.
    dependent: usize,
}

/// Returns an error if a service with this spec would wait for itself, directly or through other services.
pub fn check(tables: &Tables, spec: &ServiceSpec) -> Result<(), ApiError> {
    let find = |name: String| {
        if name.eq_ignore_ascii_case(&spec.name) {
            Some(spec)
        } else {
            tables.service_by_name(&name).map(|service| &**service.spec())
        }
    };
    let mut reached = vec![ReachedService { spec, dependent: 0 }];
    let mut names = BTreeSet::new();
    let mut index = 0;
    while let Some(dependent) = reached.get(index).map(|service| service.spec) {
        let dependencies = dependent.policy().dependencies.iter();
        let awaited =
            dependencies.filter_map(|dependency| dependency.full_names(&dependent.labels).find_map(find));
        // A member of a group starts after its main service.
        for found in awaited.chain(main_service_name(&dependent.labels).and_then(find)) {
            if std::ptr::eq(found, spec) {
                return Err(cycle(&reached, index));
            }
            if names.insert(&found.name) {
                reached.push(ReachedService { spec: found, dependent: index });
            }
        }
        index += 1;
    }
    Ok(())
}

/// Returns the error for a cycle, with the names of its services. `reached` can also contain services outside the
/// cycle. `last` is the index of the service that depends on the first service in `reached`, and thereby closes the
/// cycle.
fn cycle(reached: &[ReachedService], last: usize) -> ApiError {
    let first = reached[0].spec.name.as_str();
    let mut path = vec![first];
    let mut index = last;
    while index > 0 {
        path.push(&reached[index].spec.name);
        index = reached[index].dependent;
    }
    path.push(first);
    path.reverse();
    ApiError::invalid(format!("services wait for each other: {}", path.join(" -> ")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::object::stack::STACK_LABEL;
    use model::object::{Service, ServiceId};
    use model::policy::dependency::AFTER_LABEL;
    use model::time::Timestamp;

    use super::*;

    /// Returns the spec of a service that waits for the services in `after`. A name such as `shop_web` also sets the
    /// stack.
    fn service(name: &str, after: &str) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        if let Some((stack, _)) = name.split_once('_') {
            spec.labels.insert(STACK_LABEL.into(), stack.into());
        }
        if !after.is_empty() {
            spec.labels.insert(AFTER_LABEL.into(), after.into());
        }
        spec
    }

    #[test]
    fn cycles_are_rejected_with_their_path() {
        type Specs<'a> = &'a [(&'a str, &'a str)];
        #[rustfmt::skip]
        let cases: [(Specs, (&str, &str), Option<&str>); 11] = [
            // existing services with their dependencies, new or updated service, path of the cycle
            (&[],                                       ("web", ""),           None),
            (&[("db", "")],                             ("web", "db:healthy"), None),
            (&[],                                       ("web", "web"),        Some("web -> web")),
            (&[("db", "web")],                          ("web", "db"),         Some("web -> db -> web")),
            (&[("db", "Web:completed")],                ("web", "gone,DB"),    Some("web -> db -> web")),
            (&[("a", "b"), ("b", "c"), ("c", "web")],   ("web", "x,a"),        Some("web -> a -> b -> c -> web")),
            (&[("a", "c"), ("b", "c"), ("c", "")],      ("web", "a,b"),        None),
            (&[("a", "b"), ("b", "a")],                 ("web", "a"),          None), // an error of other services
            (&[("db", "web"), ("web", "db")],           ("web", ""),           None), // the update removes the cycle
            (&[("shop_db", "web"), ("web", "shop_db")], ("shop_web", "db"),    Some("shop_web -> shop_db -> shop_web")),
            (&[("shop_db", ""), ("db", "shop_web")],    ("shop_web", "db"),    None),
        ];
        for (present, (name, after), cycle) in cases {
            let mut tables = Tables::default();
            for ((name, after), id) in present.iter().zip(1..) {
                let service = Service::new(ServiceId(id), service(name, after), Timestamp(1));
                tables.set(service.id, Some(Arc::new(service)));
            }
            let error = check(&tables, &service(name, after)).err().map(|error| error.message);
            let expected = cycle.map(|path| format!("services wait for each other: {path}"));
            assert_eq!(error, expected, "{present:?} {name} {after}");
        }
    }
}
