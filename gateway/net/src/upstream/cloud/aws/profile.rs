//! Resolves AWS profiles whose credentials come from a process, a web identity token or the machine. The
//! `reqsign` library resolves profiles that lead to static keys or SSO.

use reqsign_aws_v4::{
    AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider,
    EnvCredentialProvider, ProcessCredentialProvider, Profile, SharedConfig,
};
use reqsign_core::{Context, ProvideCredential};

use super::{AwsAuth, AwsRole, instance_credential};
use crate::upstream::cloud::CloudError;

/// Maximum number of profiles that refer to each other.
const PROFILES_MAX: usize = 8;

/// Where a profile gets its credentials.
enum ProfileSource {
    Process(String),
    WebIdentity {
        role: AwsRole,
        token_file: String,
    },
    /// The profile's `credential_source`: the environment, the ECS container or the EC2 instance.
    Machine(String),
}

impl AwsAuth {
    /// Returns the credentials of the selected AWS profile, or `None` if the AWS signing library should
    /// resolve the profile itself.
    pub(super) async fn profile_credential(
        &self,
        context: &Context,
    ) -> Result<Option<Credential>, CloudError> {
        let mut roles = Vec::new();
        let Some(mut profile) = load(context, self.profile.as_deref()).await else {
            return Ok(None);
        };
        let source = loop {
            if let Some(source) = source_of(&profile) {
                if matches!(source, ProfileSource::Machine(_)) {
                    roles.extend(role_of(&profile));
                }
                break source;
            }
            let (Some(role), Some(next)) = (role_of(&profile), profile.get("source_profile"))
            else {
                return Ok(None);
            };
            if roles.len() == PROFILES_MAX {
                return Err(CloudError::Profile(profile.name().to_owned()));
            }
            roles.push(role);
            profile = match load(context, Some(next)).await {
                Some(profile) => profile,
                None => return Ok(None),
            };
        };
        let found = self.look_up(context, source).await?;
        let mut credential = found.ok_or_else(|| CloudError::Profile(profile.name().to_owned()))?;
        for role in roles.iter().rev() {
            credential = self.assume(context, credential, role).await?;
        }
        Ok(Some(credential))
    }

    async fn look_up(
        &self,
        context: &Context,
        source: ProfileSource,
    ) -> Result<Option<Credential>, CloudError> {
        Ok(match source {
            ProfileSource::Process(command) => {
                let process = ProcessCredentialProvider::new().with_command(command);
                process.provide_credential(context).await?
            }
            ProfileSource::WebIdentity { role, token_file } => {
                let provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(
                    role.arn,
                    token_file.into(),
                );
                let provider = provider
                    .with_role_session_name(role.session_name)
                    .with_region(self.region.clone())
                    .with_regional_sts_endpoint();
                provider.provide_credential(context).await?
            }
            ProfileSource::Machine(source) => match source.as_str() {
                "Environment" => {
                    EnvCredentialProvider::new()
                        .provide_credential(context)
                        .await?
                }
                "EcsContainer" => {
                    ECSCredentialProvider::new()
                        .provide_credential(context)
                        .await?
                }
                "Ec2InstanceMetadata" => instance_credential(context).await?,
                _ => return Err(CloudError::Source(source)),
            },
        })
    }
}

/// Returns the name in `AWS_PROFILE` if the shared files lack that profile. A profile with only settings and
/// no credentials counts as present, so the search goes on, as in the AWS SDKs.
pub(super) async fn missing_from_files(context: &Context) -> Option<String> {
    let name = context.env_var("AWS_PROFILE").filter(|it| !it.is_empty())?;
    let has_settings = |it: Profile| it.get("region").or(it.get("output")).is_some();
    (!load(context, None).await.is_some_and(has_settings)).then_some(name)
}

/// Reads an AWS profile. Returns `None` if the shared AWS files are invalid, which the AWS signing library
/// reports later.
async fn load(context: &Context, name: Option<&str>) -> Option<Profile> {
    let shared = SharedConfig::new();
    let shared = match name {
        Some(name) => shared.with_profile(name),
        None => shared,
    };
    shared.load(context).await.ok()
}

fn source_of(profile: &Profile) -> Option<ProfileSource> {
    let field = |name: &str| profile.get(name).map(str::to_owned);
    let Some(role) = role_of(profile) else {
        let process = field("credential_process").map(ProfileSource::Process);
        return process.filter(|_| profile.get("aws_access_key_id").is_none());
    };
    match field("web_identity_token_file") {
        Some(token_file) => Some(ProfileSource::WebIdentity { role, token_file }),
        None => field("credential_source").map(ProfileSource::Machine),
    }
}

fn role_of(profile: &Profile) -> Option<AwsRole> {
    let session_name = profile.get("role_session_name").unwrap_or("tyr");
    Some(AwsRole {
        arn: profile.get("role_arn")?.to_owned(),
        session_name: session_name.to_owned(),
        external_id: profile.get("external_id").map(str::to_owned),
    })
}
