//! Replaces `docker.sock` in the mounts of a user's container with the node's socket for Docker's tools. Pure.

use model::object::task_socket::DOCKER_SOCKETS;
use serde_json::Value;

use crate::http::members::member_mut;

/// Lets the container mount `socket` instead of the engine's socket. Returns `true` if this has changed the request.
pub fn replace_docker_socket(body: &mut Value, socket: &str) -> bool {
    DOCKER_SOCKETS.iter().filter(|path| replace_source(body, path, socket)).count() > 0
}

/// Replaces the source of mounts in a request to create a container, or in the description of a container.
pub fn replace_source(container: &mut Value, old: &str, new: &str) -> bool {
    let mut is_changed = false;
    let mut replace = |text: &mut Value| {
        let rest = text.as_str().and_then(|text| text.strip_prefix(old));
        if let Some(rest) = rest.filter(|rest| rest.is_empty() || rest.starts_with(':')) {
            *text = format!("{new}{rest}").into();
            is_changed = true;
        }
    };
    // Without a colon, an entry of `Binds` is the target of an anonymous volume.
    let binds = list_mut(container, &["HostConfig", "Binds"]).filter(|bind| *bind != old);
    binds.for_each(&mut replace);
    for path in [&["HostConfig", "Mounts"][..], &["Mounts"]] {
        list_mut(container, path).filter_map(|mount| member_mut(mount, &["Source"])).for_each(&mut replace);
    }
    is_changed
}

fn list_mut<'a>(body: &'a mut Value, path: &[&str]) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    member_mut(body, path).and_then(Value::as_array_mut).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_source_of_the_docker_socket_is_replaced() {
        let binds = |first: &str| {
            json!([first, "/run/docker.sock.old:/a", "/run/docker.sock", "/b:/run/docker.sock"])
        };
        let request = |bind: &str, source: &str| json!({"hostConfig": {"Binds": binds(bind), "Mounts": [{"Source": source, "Target": "/run/docker.sock"}]}});
        let mut body = request("/var/run/docker.sock:/var/run/docker.sock:ro", "/run/docker.sock");
        assert!(replace_docker_socket(&mut body, "/own"));
        assert_eq!(body, request("/own:/var/run/docker.sock:ro", "/own"));
        assert!(!replace_docker_socket(&mut body, "/own"));
    }
}
