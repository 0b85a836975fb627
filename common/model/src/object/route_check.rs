//! How a task responds to requests for the routes of its service. Its node finds this out, so that a new version can be
//! compared with the old version.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The worst response among the ports to which the routes of a service lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RouteCheck {
    pub response: RouteResponse,
    pub port: u16,
}

/// A greater value is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RouteResponse {
    #[default]
    Closed,
    /// The port is open. The node has sent no request, because the task has its own check or expects HTTP/2.
    Open,
    /// The port is open, but the request has got no HTTP response.
    Silent,
    /// The HTTP response has a status of 500 or higher.
    ServerError,
    Works,
}

impl RouteResponse {
    /// Returns `true` if no further check can have a better result.
    pub fn is_good(self) -> bool {
        matches!(self, Self::Open | Self::Works)
    }
}

impl fmt::Display for RouteCheck {
    /// Continues a sentence that starts with the task.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.response {
            RouteResponse::Closed => "accepts no connections",
            RouteResponse::Silent => "does not respond to a GET request",
            RouteResponse::ServerError => "responds to a GET request with a server error",
            RouteResponse::Open | RouteResponse::Works => "accepts connections",
        };
        write!(f, "{text} on port {}", self.port)
    }
}
