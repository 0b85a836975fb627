//! Integration tests with real clusters. Each test starts its daemons as processes with real sockets, and has its own
//! engines, disks and networks.
//!
//! All tests are modules of one program, because each test program links the whole product. `tests/run.sh` runs them.
//! A test fails if this machine lacks something that it needs. CI only runs a share of the tests with `#[ignore]`.
//!
//! Not here: the same guarantees with thousands of seeds in virtual time (`simulation`).

mod access;
mod admission;
mod attachable;
mod backup;
mod certificates;
mod chaos;
mod cluster_socket;
mod dashboard;
mod disk;
mod docker;
mod docker_networks;
mod docker_services;
mod doctor;
mod engine_lost;
mod entry;
mod etcd;
mod guide;
mod health;
mod history;
mod https;
mod image_cleanup;
mod images;
mod installation;
mod jobs;
mod lab;
mod live;
mod locked;
mod logs;
mod membership;
mod mesh;
mod mesh_view;
mod moves;
mod names;
mod node_age;
mod notifications;
mod observe;
mod one_off;
mod partition;
mod port_forward;
mod priorities;
mod real_servers;
mod reboot;
mod redis_cluster;
mod remote_containers;
mod remote_processes;
mod removal;
mod restored;
mod rotation;
mod secrets;
mod service_clients;
mod stacks;
mod survival;
mod tools;
mod upgrades;
mod volumes;
mod wall_clock;
