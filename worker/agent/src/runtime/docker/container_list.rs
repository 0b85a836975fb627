//! Lists containers, also if some of them have values that the Docker SDK rejects.
//!
//! Engines copy the exposed ports of an image into their list without a check. With the SDK's request, one image with the
//! port `80/xyz` would hide all containers of the node.

use std::collections::HashMap;
use std::io;

use bollard::errors::Error as ClientError;
use bollard::models::{ContainerSummary, PortSummary};
use http_body_util::Empty;
use hyper::Request;
use model::limits::ENGINE_CALL_TIME_MAX;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use system::http_client;
use tokio::net::UnixStream;

use super::engine::{EngineCallError, EngineCallKind, EngineClient};
use super::logs::refusal;

pub async fn list_filtered(
    engine: &EngineClient,
    filters: HashMap<String, Vec<String>>,
) -> Result<Vec<ContainerSummary>, EngineCallError> {
    let filters = utf8_percent_encode(&json!(filters).to_string(), NON_ALPHANUMERIC).to_string();
    let list = async |client: bollard::Docker| {
        let path = format!("/v{}/containers/json?all=true&filters={filters}", client.client_version());
        let request = Request::get(path).header("host", "docker").body(Empty::new())?;
        let response = http_client::send(UnixStream::connect(engine.socket()).await?, request).await?;
        if !response.status().is_success() {
            let status_code = response.status().as_u16();
            return Err(ClientError::DockerResponseServerError {
                status_code,
                message: refusal(response).await,
            });
        }
        // Read the response without a size limit, so that one image with huge labels cannot make the
        // whole container list fail.
        Ok(http_client::receive(response, usize::MAX).await.map_err(io::Error::other)?.into_body())
    };
    let body = engine.call(EngineCallKind::Query, ENGINE_CALL_TIME_MAX, list).await?;
    parse(&body).map_err(|error| EngineCallError::Unavailable(format!("sent an invalid response: {error}")))
}

fn parse(body: &[u8]) -> serde_json::Result<Vec<ContainerSummary>> {
    let mut containers: Vec<Value> = serde_json::from_slice(body)?;
    for ports in containers.iter_mut().filter_map(|container| container.get_mut("Ports")?.as_array_mut()) {
        ports.retain(|port| PortSummary::deserialize(port).is_ok());
    }
    containers.into_iter().map(serde_json::from_value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_port_hides_neither_its_container_nor_other_ports() {
        let body =
            br#"[{"Ports": [{"PrivatePort": 80, "Type": "xyz"}, {"PrivatePort": 81, "Type": "tcp"}]}]"#;
        let ports = parse(body).unwrap().remove(0).ports.unwrap();
        assert_eq!(Vec::from_iter(ports.iter().map(|port| port.private_port)), [81]);
    }
}
