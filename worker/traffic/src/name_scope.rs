//! Limits the search for a name, so that operators cannot take the names that privileged services use.

use model::wire::mesh::{RoutedService, ServiceTrust};

/// The services among which a name is searched.
#[derive(Clone, Copy)]
pub enum NameScope {
    All,
    OfAdmins,
    /// Excludes the aliases and hostnames of operators that contain a dot.
    WithoutDomainsOfOperators,
}

impl NameScope {
    pub fn contains(self, service: &RoutedService, name: &str) -> bool {
        let is_of_admins = || service.policy.trust != ServiceTrust::OfOperators;
        match self {
            Self::All => true,
            Self::OfAdmins => is_of_admins(),
            Self::WithoutDomainsOfOperators => is_of_admins() || !name.contains('.'),
        }
    }
}
