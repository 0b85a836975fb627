//! Fuzz targets for certificates, private keys and signing requests, in DER and PEM.

use std::sync::LazyLock;
use std::time::Duration;

use model::identity::certificate::certificates_from_pem;
use model::identity::client::{request_from_pem, request_to_pem};
use model::identity::custom_root::{check_certificate, check_pair, public_key};
use model::identity::locked_key::LockedKey;
use model::identity::{
    ClientCertificate, DataKey, NodeCertificate, NodeIdentity, NodeKey, RootAuthority, UnlockKey,
    WrappedDataKey,
};
use model::object::{AccessRole, ClientRecord, ClientSerial, ClusterId, NodeId, NodeRole};
use model::random::SeededRandom;
use model::time::Timestamp;
use transport::external_ca::parse_response;

use crate::take_byte;

const NOW: Timestamp = Timestamp(1_795_161_600_000_000_000);
const DAY: Duration = Duration::from_secs(86_400);
/// Serial number of client certificates. All serial numbers have this length.
const SERIAL: ClientSerial = ClientSerial(1 << 126);

static ROOT: LazyLock<RootAuthority> =
    LazyLock::new(|| RootAuthority::generate(NOW).expect("generate a root CA"));
static KEY: LazyLock<NodeKey> = LazyLock::new(|| NodeKey::generate().expect("generate a node key"));

/// Parses a certificate or key from a peer's handshake or from a file. The first byte selects the format.
pub fn certificate(mut data: &[u8]) {
    match take_byte(&mut data) % 9 {
        0 => check_single_purpose(data),
        1 => pem(&String::from_utf8_lossy(data)),
        2 => {
            let _ = NodeKey::from_pem(&String::from_utf8_lossy(data));
        }
        4 => provided_root(&String::from_utf8_lossy(data)),
        5 => drop(parse_response(200, data)),
        3 => {
            if let Ok(wrapped) = WrappedDataKey::from_bytes(data) {
                let _ = wrapped.unwrap(&KEY, Some(&unlock_key()));
            }
        }
        6 => {
            if let Ok(locked) = LockedKey::from_bytes(data) {
                let _ = locked.unlock(&unlock_key());
            }
        }
        7 => sign_client_request(&String::from_utf8_lossy(data)),
        _ => drop(UnlockKey::parse(&String::from_utf8_lossy(data))),
    }
}

/// Checks that a certificate is never accepted both as a node certificate and as a client certificate.
fn check_single_purpose(der: &[u8]) {
    let (node, client) = (NodeCertificate::from_der(der), ClientCertificate::from_der(der));
    assert!(node.is_err() || client.is_err(), "{node:?} and {client:?}");
}

/// Signs a certificate signing request that a client has sent to the API.
fn sign_client_request(pem: &str) {
    let Ok(der) = request_from_pem(pem) else { return };
    let record = client();
    let Ok(pem) = ROOT.sign_client(&der, ClusterId(2), SERIAL, &record) else { return };
    let certificates = certificates_from_pem(&pem).expect("a signed certificate is valid PEM");
    let facts =
        ClientCertificate::from_der(&certificates[0]).expect("a signed certificate contains the client");
    assert_eq!((facts.serial, facts.name, facts.role), (SERIAL, record.name, record.role));
}

fn client() -> ClientRecord {
    ClientRecord {
        name: "alice".into(),
        role: AccessRole::Operator,
        stacks: Default::default(),
        issued: NOW,
        expires: NOW.plus(DAY),
        was_used: false,
        hosts: Vec::new(),
        revoked: None,
    }
}

fn unlock_key() -> UnlockKey {
    UnlockKey::generate(&mut SeededRandom::new(1, "unlock key"))
}

fn pem(text: &str) {
    for der in certificates_from_pem(text).unwrap_or_default() {
        let _ = NodeCertificate::from_der(&der);
    }
    let _ = RootAuthority::from_pem(text, ROOT.key_pem().reveal());
    if let Ok(identity) = NodeIdentity::new(text, KEY.clone(), ROOT.certificate_pem()) {
        identity.tls_info();
    }
    if let Ok(identity) = NodeIdentity::new(&issue(), KEY.clone(), text) {
        identity.tls_info();
    }
}

/// Checks a root certificate that an administrator provides for a CA rotation.
fn provided_root(text: &str) {
    if let Ok(pem) = check_certificate(text, NOW) {
        assert_eq!(
            check_certificate(&pem, NOW).expect("a certificate that was accepted once is accepted again"),
            pem
        );
        let _ = ROOT.cross_sign(&pem, NOW, DAY);
    }
    let _ = check_pair(text, text, NOW);
    public_key(text);
}

fn issue() -> String {
    static ISSUED: LazyLock<String> = LazyLock::new(|| {
        let request = KEY.signing_request().expect("create a signing request");
        ROOT.sign(&request, NodeId(1), ClusterId(2), NodeRole::Manager, DAY, NOW).expect("sign the request")
    });
    ISSUED.clone()
}

pub fn certificate_seeds() -> Vec<Vec<u8>> {
    let der = certificates_from_pem(&issue()).expect("a signed certificate is valid PEM").remove(0);
    let mut random = SeededRandom::new(1, "data key");
    let data_key = DataKey::generate(&mut random);
    let wrapped = data_key.wrap(1, &KEY, Some(&unlock_key()), &mut random);
    let texts = [issue(), ROOT.certificate_pem().into(), format!("{}{}", issue(), ROOT.certificate_pem())];
    let mut seeds = vec![
        [&[0], &der[..]].concat(),
        [&[2], KEY.to_pem().reveal().as_bytes()].concat(),
        [&[3], wrapped.as_bytes()].concat(),
        [&[6], LockedKey::lock(&KEY, &unlock_key(), 3, &mut random).as_bytes()].concat(),
        [&[7], request_to_pem(&KEY).expect("create a signing request").as_bytes()].concat(),
        [&[8], unlock_key().to_text().reveal().as_bytes()].concat(),
    ];
    let request = KEY.signing_request().expect("create a signing request");
    let client = ROOT.sign_client(&request, ClusterId(2), SERIAL, &client()).expect("sign the request");
    seeds.push(
        [&[0], &certificates_from_pem(&client).expect("a signed certificate is valid PEM")[0][..]].concat(),
    );
    let root = format!("{}{}", ROOT.certificate_pem(), ROOT.key_pem().reveal());
    seeds.push([&[4], root.as_bytes()].concat());
    let answer = br#"{"success":true,"result":{"certificate":"PEM"},"errors":[{"code":1,"message":"no"}]}"#;
    seeds.push([&[5][..], answer].concat());
    seeds.extend(texts.map(|text| [&[1], text.as_bytes()].concat()));
    seeds
}

/// Signs an arbitrary signing request, as a manager does for each client with a valid join token.
pub fn request(data: &[u8]) {
    let Ok(pem) = ROOT.sign(data, NodeId(1), ClusterId(2), NodeRole::Worker, DAY, NOW) else { return };
    let certificates = certificates_from_pem(&pem).expect("a signed certificate is valid PEM");
    let facts = NodeCertificate::from_der(&certificates[0]).expect("a signed certificate contains the node");
    assert_eq!((facts.node, facts.cluster, facts.role), (NodeId(1), ClusterId(2), NodeRole::Worker));
}

pub fn request_seeds() -> Vec<Vec<u8>> {
    vec![KEY.signing_request().expect("create a signing request")]
}
