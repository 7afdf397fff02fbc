//! Writes prompts as YAML. Texts of several lines stay readable, so that a diff shows what changed.

use std::fmt::Write;

use gateway_config::file::{Prompt, PromptDeployment};
use gateway_config::yaml_writer::{block, json};
use serde::Serialize;

use super::PromptFile;

pub(super) fn write(file: &PromptFile) -> String {
    let mut text = "version: 1\n".to_owned();
    if !file.prompts.is_empty() {
        text.push_str("prompts:\n");
    }
    for prompt in &file.prompts {
        text.push_str(&self::prompt(prompt));
    }
    if !file.deployments.is_empty() {
        text.push_str("prompt_deployments:\n");
    }
    for deployment in &file.deployments {
        text.push_str(&self::deployment(deployment));
    }
    text
}

fn prompt(prompt: &Prompt) -> String {
    let mut text = format!("  - name: {}\n", json(&prompt.name));
    field(&mut text, "version", &prompt.version);
    if !prompt.description.is_empty() {
        let description = block(&prompt.description, 6);
        line(&mut text, format_args!("    description: {description}"));
    }
    if let Some(teams) = &prompt.teams {
        field(&mut text, "teams", teams);
    }
    text.push_str("    messages:\n");
    for message in &prompt.messages {
        let content = block(&message.content, 10);
        line(
            &mut text,
            format_args!("      - role: {}", plain(&message.role)),
        );
        line(&mut text, format_args!("        content: {content}"));
    }
    if !prompt.variables.is_empty() {
        text.push_str("    variables:\n");
        for (name, variable) in &prompt.variables {
            line(
                &mut text,
                format_args!("      {}: {}", json(name), json(variable)),
            );
        }
    }
    if let Some(model) = &prompt.model {
        field(&mut text, "model", model);
    }
    let parameters = json(&prompt.parameters);
    if parameters != "{}" {
        line(&mut text, format_args!("    parameters: {parameters}"));
    }
    text
}

fn deployment(deployment: &PromptDeployment) -> String {
    let mut text = format!("  - prompt: {}\n", json(&deployment.prompt));
    field(&mut text, "label", &deployment.label);
    text.push_str("    versions:\n");
    for version in &deployment.versions {
        let (version, weight) = (version.version, version.weight);
        line(
            &mut text,
            format_args!("      - {{version: {version}, weight: {weight}}}"),
        );
    }
    text
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    // Writing to a String does not fail.
    let _ = writeln!(text, "{line}");
}

fn field(text: &mut String, name: &str, value: &impl Serialize) {
    line(text, format_args!("    {name}: {}", json(value)));
}

/// A word without its quotes.
fn plain(word: &impl Serialize) -> String {
    json(word).trim_matches('"').to_owned()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use gateway_config::parse_all;
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> PromptFile {
        let document = parse_all(&[(PathBuf::from("t.yaml"), text.to_owned())]);
        let document = document.unwrap_or_else(|problems| panic!("{problems:?}\n{text}"));
        PromptFile {
            prompts: document.file.prompts,
            deployments: document.file.prompt_deployments,
        }
    }

    #[test]
    fn files_are_readable() {
        let text = r#"version: 1
prompts:
  - name: "greeting"
    version: 2
    description: "Kinder"
    messages:
      - role: system
        content: |-
          Greet {{name}}.

            - "kindly"
      - role: user
        content: "Hello: # {{name}}"
    variables:
      "name": {"type":"string","default":"Ada"}
    model: "fast"
    parameters: {"max_output_tokens":200,"temperature":0.5}
prompt_deployments:
  - prompt: "greeting"
    label: "production"
    versions:
      - {version: 2, weight: 1}
"#;
        assert_eq!(write(&read(text)), text);
        assert_eq!(write(&PromptFile::default()), "version: 1\n");
    }

    proptest! {
        #[test]
        fn every_text_comes_back(content in "(?s)[ -~\n\t\r\u{85}\u{a0}\u{2028}\u{feff}äß#:|>'\"-]{1,40}", other in "(?s).{1,20}") {
            let mut file = read("version: 1\nprompts: [{name: a, version: 1, messages: [{role: user, content: x}]}]\n");
            file.prompts[0].messages[0].content = content;
            file.prompts[0].description = other;
            prop_assert_eq!(read(&write(&file)), file);
        }
    }
}
