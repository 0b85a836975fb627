//! Finds or creates the account of the cluster at the ACME server.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use instant_acme::{Account, ExternalAccountKey, Key, NewAccount};
use model::error_chain::Report;
use model::foreign_text;
use model::identity::NodeKey;
use model::object::http::AcmeAccount;
use model::object::sensitive::Sensitive;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::client::AcmeClient;
use super::responses::AcmeError;

/// How long the request of an admin waits for the server.
const BIND_WAIT: Duration = Duration::from_secs(15);
/// Length to which the reason of a failure is cut.
const REASON_CHARS_MAX: usize = 300;

#[derive(Debug, thiserror::Error)]
pub enum BindAccountError {
    #[error("the HMAC key is empty or not in base64url format")]
    InvalidKey,
    /// Contains a cleaned text instead of the original error, which can quote the HMAC key.
    #[error("cannot create an account at {directory}: {reason}")]
    Refused { directory: String, reason: String },
}

pub async fn open(account: &AcmeAccount) -> Result<Account, AcmeError> {
    let client = AcmeClient::new(account).await?;
    let key = NodeKey::from_pem(account.key_pem.reveal())?;
    let pair = || Key::from_pkcs8_der(key.to_tls().secret_der().into()).map(|signer| (signer, key.to_tls()));
    let found = client.builder().from_key(pair()?, account.directory.clone()).await;
    match found.map_err(AcmeError::from) {
        Ok((opened, _)) => Ok(opened),
        Err(error) if error.is_problem("accountDoesNotExist") => {
            let (created, _) = client.builder().create_from_key(pair()?, account.directory.clone()).await?;
            created.update_contacts(&[&contact(account)]).await?;
            Ok(created)
        }
        Err(error) => Err(error),
    }
}

/// Creates an ACME account that belongs to a customer of the certificate authority, and returns its new key.
///
/// This is not part of an order, because some authorities accept `hmac_key` only once. It is never stored.
pub async fn bind_external_account(
    account: &AcmeAccount,
    key_id: &str,
    hmac_key: &Sensitive,
) -> Result<Sensitive, BindAccountError> {
    let text = hmac_key.reveal().trim().trim_end_matches('=');
    let bytes = BASE64.decode(text).ok().map(Zeroizing::new).filter(|bytes| !bytes.is_empty());
    let bytes = bytes.ok_or(BindAccountError::InvalidKey)?;
    let external = ExternalAccountKey::new(key_id.into(), &bytes);
    let created = timeout(BIND_WAIT, create(account, &external)).await.unwrap_or(Err(AcmeError::Timeout));
    created.map_err(|error| {
        let reason = without_key(&Report(&error).to_string(), text);
        BindAccountError::Refused { directory: account.directory.clone(), reason }
    })
}

async fn create(account: &AcmeAccount, external: &ExternalAccountKey) -> Result<Sensitive, AcmeError> {
    let contact = contact(account);
    let new = NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
    let builder = AcmeClient::new(account).await?.builder();
    let (_, credentials) = builder.create(&new, account.directory.clone(), Some(external)).await?;
    Ok(NodeKey::from_der(credentials.private_key())?.to_pem())
}

fn contact(account: &AcmeAccount) -> String {
    format!("mailto:{}", account.email)
}

/// The server can quote the key, and errors are written to the audit log. Cleaning comes first, because it can join parts.
fn without_key(reason: &str, key: &str) -> String {
    foreign_text::clean(reason, usize::MAX).replace(key, "***").chars().take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_key_is_hidden() {
        assert_eq!(without_key("abcd or ab\u{1}cd", "abcd"), "*** or ***");
    }
}
