//! Random sequences of deployments and rollbacks: the cluster always has the requested content.

use std::collections::BTreeMap;

use model::object::PayloadKind;
use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum StackStep {
    Deploy {
        /// Version of the image of each service, or `None` if the request does not contain the service.
        images: [Option<u8>; 3],
        /// Letter in the secret.
        secret: u8,
        prune: bool,
    },
    /// Restores one of the stored revisions.
    RollBack(prop::sample::Index),
    /// Another client removes all unused networks, and forgets the old specs of the services.
    CleanUp,
}

fn any_step() -> impl Strategy<Value = StackStep> {
    let deploy = (any::<[Option<bool>; 3]>(), 0u8..3, any::<bool>()).prop_map(|(images, secret, prune)| {
        StackStep::Deploy { images: images.map(|image| image.map(u8::from)), secret, prune }
    });
    prop_oneof![
        4 => deploy,
        2 => any::<prop::sample::Index>().prop_map(StackStep::RollBack),
        1 => Just(StackStep::CleanUp),
    ]
}

/// Image, value of the secret and networks of each service.
type ClusterContent = BTreeMap<String, (String, Vec<u8>, Vec<String>)>;

fn content(tables: &Tables) -> ClusterContent {
    let services = tables.services.iter().filter(|service| !service.removed);
    let described = services.map(|service| {
        let task = &service.spec().task;
        let reference = &task.container.secrets[0];
        let secret = reference.payload().and_then(|id| tables.payloads.get(id)).expect("the secret exists");
        let data = &secret.version(reference.version).expect("the version exists").data;
        let networks = task.cluster_networks().map(|id| tables.networks.get(id).expect("the network exists"));
        let networks = networks.map(|network| network.spec.name.clone()).collect();
        (service.name().into(), (task.container.image.clone(), data.reveal().to_vec(), networks))
    });
    described.collect()
}

fn check_deployment(
    stack: &mut StackFixture,
    images: [Option<u8>; 3],
    secret: u8,
    prune: bool,
) -> Result<(), TestCaseError> {
    let wanted = images.iter().enumerate().filter_map(|(index, image)| {
        let image = (*image)?;
        Some((format!("shop_{index}"), format!("app:{image}")))
    });
    let wanted: Vec<(String, String)> = wanted.collect();
    let services: Vec<Value> = wanted.iter().map(|(name, image)| service(name, image)).collect();
    let mut request = request(["YQ==", "Yg==", "Yw=="][usize::from(secret)], &services);
    request["Prune"] = prune.into();
    let before = content(&stack.store.snapshot());
    let result = stack.deploy(request.clone()).expect("valid request");
    let now = content(&stack.store.snapshot());
    for (name, image) in &wanted {
        let expected = (image.clone(), vec![b'a' + secret], vec!["shop_net".to_owned()]);
        prop_assert_eq!(&now[name], &expected);
    }
    for (name, old) in before.iter().filter(|(name, _)| !wanted.iter().any(|(other, _)| other == *name)) {
        prop_assert_eq!(now.get(name), (!prune).then_some(old), "{}", name);
        prop_assert_eq!(result.leftover_services.contains(name), !prune);
    }
    let version = stack.store.snapshot().version;
    prop_assert_eq!(changes(&stack.deploy(request).expect("valid request")), Vec::<String>::new());
    prop_assert_eq!(stack.store.snapshot().version, version);
    Ok(())
}

fn clean_up(stack: &StackFixture) {
    let tables = stack.store.snapshot();
    let unused = tables
        .networks
        .iter()
        .filter(|network| crate::network::rules::network_user(&tables, network.id).is_none());
    let removals = unused.map(|network| {
        ProposedChange::Network(ObjectWrite::Remove { id: network.id, read_at: network.meta.version })
    });
    removals.for_each(|removal| stack.write(vec![removal]));
    for service in tables.services.iter().filter(|service| !service.removed) {
        stack.edit_service(service.name(), |service| service.earlier.clear());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn cluster_has_the_requested_content(steps in prop::collection::vec(any_step(), 1..25)) {
        let mut stack = StackFixture::new();
        // Content of the cluster at the time of each revision.
        let mut revisions = BTreeMap::new();
        for step in steps {
            match step {
                StackStep::Deploy { images, secret, prune } => {
                    check_deployment(&mut stack, images, secret, prune)?;
                }
                StackStep::RollBack(index) => {
                    let tables = stack.store.snapshot();
                    let stored = tables.revisions_of_stack(STACK);
                    if stored.is_empty() {
                        continue;
                    }
                    let number = index.get(&stored).number;
                    stack.roll_back(Some(number)).expect("the revision can be restored");
                    prop_assert_eq!(&content(&stack.store.snapshot()), &revisions[&number]);
                    // The new revision may have replaced the restored one.
                    if let Ok(again) = stack.roll_back(Some(number)) {
                        prop_assert_eq!(again.changes, vec![]);
                    }
                }
                StackStep::CleanUp => clean_up(&stack),
            }
            let tables = stack.store.snapshot();
            let stored = tables.revisions_of_stack(STACK);
            prop_assert!(stored.len() <= model::limits::STACK_REVISIONS_MAX);
            if let Some(newest) = stored.last() {
                revisions.entry(newest.number).or_insert_with(|| content(&tables));
            }
            prop_assert!(tables.payload_by_name(PayloadKind::Secret, "shop_key").is_some() || stored.is_empty());
        }
    }
}
