//! Google Cloud: tokens for a service account, a federated identity or the machine.

use reqsign_core::{Context, ProvideCredential};
use reqsign_google::{
    Credential, ServiceAccountTokenCredentialProvider, StaticCredentialProvider,
    VmMetadataCredentialProvider,
};
use serde::Deserialize;

use super::{CloudError, Issued, bearer};
use crate::upstream::Secret;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

/// How a provider signs in to Google Cloud.
#[derive(Clone, Debug)]
pub struct GoogleAuth {
    /// The JSON of a credentials file; `None`: that of the environment, else the machine's
    /// service account.
    pub credentials: Option<Secret>,
}

/// The part of a credentials file that the library does not read.
#[derive(Deserialize)]
struct CredentialsFile {
    token_uri: Option<String>,
}

impl GoogleAuth {
    pub(super) async fn fetch(&self, context: &Context) -> Result<Issued, CloudError> {
        let found = match self.document(context).await? {
            Some(document) => exchange(context, &document).await?,
            None => {
                let machine = VmMetadataCredentialProvider::new().with_scope(SCOPE);
                let found = machine.provide_credential(context).await;
                found.map_err(CloudError::Metadata)?
            }
        };
        let token = found
            .and_then(|found| found.token)
            .ok_or(CloudError::Missing)?;
        let expires_at = token.expires_at.map(|at| at.as_second());
        bearer(token.access_token, expires_at)
    }

    /// The credentials file in the order of Google's libraries.
    async fn document(&self, context: &Context) -> Result<Option<String>, CloudError> {
        if let Some(document) = &self.credentials {
            return Ok(Some(document.expose().to_owned()));
        }
        let named = context.env_var("GOOGLE_APPLICATION_CREDENTIALS");
        if let Some(path) = named.filter(|path| !path.is_empty()) {
            return Ok(Some(context.file_read_as_string(&path).await?));
        }
        let directory = match context.env_var("CLOUDSDK_CONFIG") {
            Some(directory) => directory.into(),
            None => match context.home_dir() {
                Some(home) => home.join(".config/gcloud"),
                None => return Ok(None),
            },
        };
        let path = directory.join("application_default_credentials.json");
        Ok(context
            .file_read_as_string(&path.to_string_lossy())
            .await
            .ok())
    }
}

/// Exchanges what a credentials file has for a token.
async fn exchange(context: &Context, document: &str) -> Result<Option<Credential>, CloudError> {
    let provider = StaticCredentialProvider::new(document).with_scope(SCOPE);
    let found = provider.provide_credential(context).await?;
    let Some(account) = found
        .as_ref()
        .and_then(|found| found.service_account.clone())
    else {
        return Ok(found);
    };
    let mut provider = ServiceAccountTokenCredentialProvider::new(account).with_scope(SCOPE);
    let file = serde_json::from_str::<CredentialsFile>(document).ok();
    if let Some(address) = file.and_then(|file| file.token_uri) {
        provider = provider.with_token_uri(address)?;
    }
    Ok(provider.provide_credential(context).await?)
}

#[cfg(test)]
mod tests;
