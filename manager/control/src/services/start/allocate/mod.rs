//! Allocates what must be unique in the cluster: published ports, subnets of networks, and addresses on them.
//!
//! Pure. The manager that creates a network allocates its subnets, and the manager that attaches a container
//! allocates its addresses. The leader allocates ports and all other addresses, together with the services and tasks
//! that use them.

mod addresses;
mod networks;
pub(crate) mod ports;
mod space;

pub(crate) use addresses::AddressAllocator;
pub use addresses::free_address;
pub use networks::{NARROW_ROUTE_LENGTH, SubnetError, check_not_reserved, ingress, risk_of_subnet, subnets};
pub(crate) use ports::ports;
pub use space::AddressSpace;
