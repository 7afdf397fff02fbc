//! The files of a source, and the calls that send them to a node.

use std::path::Path;

use gateway_admin::client::AdminClient;
use gateway_admin::plan::Replay;
use gateway_config::{Environment, Problem, References};
use gateway_entities::apply::{ApplyPlan, ApplyRequest, ChangeAction, SourceFiles};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::commands::CommandError;
use crate::commands::plan::request_plan;

/// What an apply may do beyond changing its own entities.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct SourceOptions {
    /// Take over entities from the nodes' files or another source, and overwrite secrets and deactivations
    /// set elsewhere.
    #[arg(long)]
    pub(crate) adopt: bool,
    /// Let empty files remove all entities of the source.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Remove entities even if the directory has unread YAML files.
    #[arg(long)]
    pub(crate) allow_unread: bool,
}

pub(crate) struct Source {
    files: SourceFiles,
    allow_unread: bool,
    pub(crate) request: ApplyRequest,
}

impl Source {
    pub(crate) fn read(
        path: &Path,
        name: &str,
        options: SourceOptions,
        skip_references: bool,
    ) -> Result<Self, CommandError> {
        let invalid = |problems: Vec<Problem>| {
            CommandError::RefusedFiles(problems.iter().map(Problem::to_string).collect())
        };
        let environment = Environment::of_process();
        let references = if skip_references {
            References::Skip
        } else {
            References::Resolve(&environment)
        };
        let files = SourceFiles::load(path).map_err(invalid)?;
        let request = ApplyRequest {
            source: name.to_owned(),
            entities: files.entities(references).map_err(invalid)?,
            adopt: options.adopt,
            allow_empty: options.allow_empty,
            skip_references,
        };
        Ok(Source {
            files,
            allow_unread: options.allow_unread,
            request,
        })
    }

    /// Returns the plan. With `since`, also replays the requests since that time, and adds the
    /// warnings of that replay.
    pub(crate) fn plan_and_replay(
        &self,
        client: &AdminClient<'_>,
        since: Option<&str>,
    ) -> Result<(ApplyPlan, Option<Replay>), CommandError> {
        let mut plan = self.plan(client)?;
        let Some(since) = since else {
            return Ok((plan, None));
        };
        let mut replayed =
            request_plan(client, &json!({"desired": self.request, "replay": since}))?;
        replayed
            .warnings
            .retain(|warning| !plan.warnings.contains(warning));
        plan.warnings.extend(replayed.warnings);
        Ok((plan, replayed.replay))
    }

    fn plan(&self, client: &AdminClient<'_>) -> Result<ApplyPlan, CommandError> {
        let mut plan: ApplyPlan = self.send(client, "/api/applies/plan", &json!(self.request))?;
        let removed = plan
            .changes
            .iter()
            .find(|it| it.action == ChangeAction::Remove);
        let unread = self
            .files
            .unread_yaml()
            .next()
            .filter(|_| !self.allow_unread);
        // The entity may just have moved to that file.
        if let (Some(removed), Some(unread)) = (removed, unread) {
            return Err(CommandError::RefusedFiles(vec![format!(
                "{}: is not read, and the apply would remove {}/{}; make it a *.yaml file of the directory itself, or pass --allow-unread",
                unread.display(),
                removed.kind,
                removed.name
            )]));
        }
        plan.warnings.extend(self.files.warnings());
        if self.request.skip_references {
            plan.warnings.push(
                "references were not read, so the plan shows no change of their values".to_owned(),
            );
        }
        Ok(plan)
    }

    /// Sends a body that contains the request. Problems get their file and line.
    pub(super) fn send<T: DeserializeOwned>(
        &self,
        client: &AdminClient<'_>,
        path: &str,
        body: &Value,
    ) -> Result<T, CommandError> {
        client.post_checked(path, body)?.map_err(|problems| {
            CommandError::RefusedFiles(
                problems
                    .iter()
                    .map(|problem| self.files.locate(problem))
                    .collect(),
            )
        })
    }
}
