//! Tests the division of a resource in virtual time.

use super::*;

fn take(budget: &ResourceBudget, service: u128, client: u8) -> Option<ResourceShare> {
    budget.take(ServiceId(service), [10, 0, 0, client].into(), Progress::new())
}

/// Opens connections of a client until one is rejected.
fn fill(budget: &ResourceBudget, service: u128, client: u8) -> Vec<ResourceShare> {
    std::iter::from_fn(|| take(budget, service, client)).collect()
}

fn cut(shares: &[ResourceShare]) -> Vec<usize> {
    (0..shares.len()).filter(|index| shares[*index].progress.is_cut()).collect()
}

#[tokio::test(start_paused = true)]
async fn no_client_and_no_service_takes_all_sockets() {
    let budget = ResourceBudget::new(TrafficLimit::Sockets, 1_600, &DropCounts::default());
    budget.divide(4);
    let first = fill(&budget, 1, 1);
    let second = fill(&budget, 1, 2);
    assert_eq!((first.len(), second.len()), (1_156, 128));
    let others: Vec<_> = (3..=9).map(|client| fill(&budget, 1, client)).collect();
    assert_eq!(others.iter().map(Vec::len).sum::<usize>(), 1_300 - 1_156 - 128);
    // The first service uses its reserved sockets and all shared ones. The other services still have their reserved
    // sockets.
    let greedy: Vec<_> = (2..=4).map(|service| fill(&budget, service, 1)).collect();
    assert_eq!(greedy.iter().map(Vec::len).collect::<Vec<_>>(), [89; 3]);

    budget.divide(40);
    assert!(take(&budget, 2, 2).is_none());
    assert!(take(&budget, 5, 1).is_some());
    drop((first, second, others, greedy));
    let used = budget.lock();
    assert_eq!((used.services.len(), used.shared), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn new_client_replaces_an_idle_connection_of_the_largest_client() {
    let drops = DropCounts::default();
    let budget = ResourceBudget::new(TrafficLimit::Sockets, 100, &drops);
    let clients: Vec<_> = (1..=4).map(|client| fill(&budget, 1, client)).collect();
    assert!(take(&budget, 1, 9).is_none(), "all connections are new");

    tokio::time::sleep(IDLE_TIME_MIN).await;
    clients[0][0].progress.record();
    assert!(take(&budget, 1, 1).is_none(), "the largest client replaces nothing");
    let admitted = take(&budget, 1, 9);
    assert!(admitted.is_some());
    assert_eq!((cut(&clients[0]), cut(&clients[1])), (vec![1], vec![]));
    assert_eq!(drops.read()[&TrafficLimit::Sockets], 7);
    drop((clients, admitted));
    assert!(budget.is_empty());
    assert_eq!(budget.lock().shared, 0);
}

#[tokio::test(start_paused = true)]
async fn udp_client_replaces_its_own_oldest_flow() {
    let budget = ResourceBudget::new(TrafficLimit::UdpFlows, 100, &DropCounts::default());
    let quiet = Vec::from_iter(take(&budget, 1, 2));
    let noisy = fill(&budget, 1, 1);
    tokio::time::sleep(FLOW_IDLE_TIME_MIN).await;
    assert!(take(&budget, 1, 1).is_some());
    assert_eq!((cut(&noisy), cut(&quiet)), (vec![0], vec![]));
}

#[test]
fn all_sockets_of_a_connection_count_until_it_ends() {
    let budget = ResourceBudget::new(TrafficLimit::Sockets, 100, &DropCounts::default());
    let connection = take(&budget, 1, 1).expect("sockets are free");
    connection.add_socket();
    assert_eq!(budget.lock().services[&ServiceId(1)].units, 2);
    drop(connection);
    assert!(budget.is_empty());
}

#[tokio::test(start_paused = true)]
async fn burst_of_new_flows_replaces_idle_flows() {
    let budget = ResourceBudget::new(TrafficLimit::UdpFlows, 100, &DropCounts::default());
    let _idle = fill(&budget, 1, 1);
    tokio::time::sleep(FLOW_IDLE_TIME_MIN).await;
    tokio::time::resume(); // searches take no virtual time
    let burst = Vec::from_iter((0..5).filter_map(|_| take(&budget, 1, 1)));
    assert_eq!(burst.len(), 5);
}
