//! Limits the search for a name, so that a stack on a shared network cannot take the names that other services use.

use model::object::stack_access::is_name_in_stack;
use model::wire::mesh::{RoutedService, ServiceTrust};

/// The services among which a name is searched.
#[derive(Clone, Copy)]
pub enum NameScope<'a> {
    /// The services that a client with this trust can rely on. They are searched first.
    TrustedBy(&'a ServiceTrust),
    /// The other services. Their aliases and hostnames can be neither a domain nor a name of another stack.
    Untrusted,
}

impl NameScope<'_> {
    pub fn contains(self, service: &RoutedService, name: &str) -> bool {
        let trust = &service.policy.trust;
        match (self, trust) {
            (_, ServiceTrust::Privileged | ServiceTrust::OfAdmins) => true,
            (Self::TrustedBy(client), ServiceTrust::OfWorker) => {
                *client != ServiceTrust::Privileged && !name.contains('.')
            }
            (Self::TrustedBy(client), ServiceTrust::Sandboxed { .. }) => client == trust,
            (Self::Untrusted, ServiceTrust::OfWorker) => !name.contains('.'),
            (Self::Untrusted, ServiceTrust::Sandboxed { stack }) => {
                is_name_in_stack(name, stack) || !name.contains(['.', '_'])
            }
        }
    }
}
