//! Load of a small cluster, for tests.

use model::engine_api::load::{ClusterLoad, Load, NodeLoad, ServiceLoad, TaskLoad};

pub fn load(cpus: f64, memory_mib: u64, connections: f64) -> Load {
    Load {
        cpus: Some(cpus),
        memory_bytes: Some(memory_mib << 20),
        received_bytes_per_second: Some(1_536),
        sent_bytes_per_second: Some(20),
        open_connections: 3,
        new_connections_per_second: connections,
        failed_connections_per_second: 0.2,
        first_byte_ms: Some(2.25),
    }
}

pub fn service(name: &str, load: Option<Load>) -> ServiceLoad {
    let measured_tasks = load.iter().len() as u64 * 2;
    ServiceLoad {
        id: format!("id-{name}"),
        name: name.into(),
        measured_tasks,
        load,
        ..ServiceLoad::default()
    }
}

pub fn node(name: &str, load: Option<Load>) -> NodeLoad {
    NodeLoad {
        id: format!("id-{name}"),
        hostname: name.into(),
        cpus: 4.0,
        memory_total_bytes: 2 << 30,
        load,
        ..NodeLoad::default()
    }
}

pub fn task(name: &str, limit_mib: u64, load: Option<Load>) -> TaskLoad {
    TaskLoad {
        id: format!("id-{name}"),
        name: name.into(),
        hostname: "n1".into(),
        memory_limit_bytes: limit_mib << 20,
        load,
        ..TaskLoad::default()
    }
}

pub fn cluster() -> ClusterLoad {
    ClusterLoad {
        nodes: vec![
            node("n1", Some(load(1.5, 512, 9.0))),
            node("n10", None),
            node("n2", Some(load(0.25, 1_024, 0.0))),
        ],
        services: vec![
            service("api", Some(load(0.25, 300, 8.0))),
            service("db", Some(load(0.5, 100, 0.0))),
            service("idle", None),
            service("web", Some(load(0.125, 20, 9.5))),
        ],
    }
}
