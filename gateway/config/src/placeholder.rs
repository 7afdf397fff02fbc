//! Recognizes references that another tool should have replaced before Tyr read the configuration.
//!
//! Tyr would use such a text literally. As a token, it is a secret that every reader of the repository knows.

use std::sync::LazyLock;

use regex::RegexSet;

/// What a match is called in a warning, and its expression. The first match counts.
const SYNTAXES: [(&str, &str); 15] = [
    (
        TEMPLATE,
        r"\{\{.*\}\}|\{%.*%\}|<%.*%>|[#%]\{.+\}|\(\( ?[A-Za-z/][A-Za-z0-9_./:-]* ?\)\)",
    ),
    (
        TEMPLATE,
        r"__[A-Z][A-Z0-9_]+__|@[A-Z][A-Z0-9_]+@|<no value>",
    ),
    (
        TEMPLATE,
        r"<[A-Z][A-Z0-9_ -]+>|^<[A-Za-z][A-Za-z0-9_ -]+>$|\{[A-Z][A-Z0-9_]+\}",
    ),
    (
        "a variable of Kubernetes or a shell command",
        r"\$\(.+\)|^`.+`$",
    ),
    (
        VARIABLE,
        r"\$\{.+\}|\$(?:env:|ENV\{|__(?:env|file|vault)\{)",
    ),
    // Random passwords contain `$` too, so a name within a text must stand apart or be in upper case.
    (
        VARIABLE,
        r"\$[A-Z_][A-Z0-9_]{2,}(?-u:\b)|(?:^\$[a-z]+_|[ /:=@-]\$)[A-Za-z_][A-Za-z0-9_]*(?:$|[ /:.@-])",
    ),
    // Longer than the digits between two percent-encoded bytes.
    (
        VARIABLE,
        r"%(?:[G-Z_][A-Z0-9_]|[A-F][G-Z_])[A-Z0-9_]+%|^%[A-Za-z_][A-Za-z0-9_]{2,}%$",
    ),
    (
        VARIABLE,
        r"os\.(?:environ|getenv)|process\.env\.|\{(?:env|file)[:.].+\}|^(?:env|ENV)(?::|://|/|\[)[A-Z_]{2}|^ENV\.",
    ),
    (
        "`env.NAME` within a longer text",
        r"[ /:=@-]env\.[A-Z_][A-Z0-9_]+(?-u:\b)",
    ),
    (
        SECRET_MANAGER,
        r"(?-u:\b)(?:op|vault|bao|sm|ssm|gsm|gcpsm|awssm|aws-sm|awsssm|akv|azkv|kms|berglas|doppler|infisical|keeper|bws|sops|k8s|[a-z-]*(?:secrets?(?:-?manager)?|keyvault))://",
    ),
    (
        SECRET_MANAGER,
        r"ref\+[a-z0-9]+://|<(?:path|secret|vault):.+>|ENC[\[(]|\$ANSIBLE_VAULT|\{cipher\}",
    ),
    // Not a host of that name with its port.
    (
        SECRET_MANAGER,
        r"(?:^|[ =:>])(?:vault|bao|ssm|akeyless|secretref|secretKeyRef|secrets?manager):[A-Za-z/]",
    ),
    (SECRET_MANAGER, r"arn:aws[a-z-]*:(?:secretsmanager|ssm):"),
    (
        SECRET_MANAGER,
        r"projects/[^/]+/(?:locations/[^/]+/)?secrets/",
    ),
    (
        SECRET_MANAGER,
        r"@Microsoft\.KeyVault\(|\.vault\.azure\.net/secrets/|@azurekeyvault",
    ),
];

/// Texts that are ordinary in other fields, but that nobody chooses as a secret.
const SYNTAXES_IN_SECRETS: [(&str, &str); 5] = [
    (FILE, r"^(?i-u:!?(?:file|path|include)[:.=/( ])"),
    // Base64 may begin with a slash too.
    (
        FILE,
        r"^(?:[@<] ?|cat )?(?:\.{1,2}|~|/(?:run|etc|var|mnt|opt|srv|tmp|home|root|app|data|config|secrets?|vault))/|^[A-Z]:\\",
    ),
    (
        VARIABLE,
        r"^(?i-u:[!$]?(?:env|environ|environment|getenv)[:.=/(\[ ])",
    ),
    (
        VARIABLE,
        r"^\$[A-Za-z_]{12,}$|^(?:[A-Z][A-Z0-9]*_)+(?:KEY|TOKEN|SECRET|PASSWORD)$",
    ),
    (SECRET_MANAGER, r"^(?i-u:!secret |secrets?[:./])"),
];

const FILE: &str = "a reference to a file";
const TEMPLATE: &str = "a template placeholder";
const VARIABLE: &str = "an environment variable";
const SECRET_MANAGER: &str = "a reference to a secret manager";

static MATCHER: LazyLock<RegexSet> = LazyLock::new(|| {
    RegexSet::new(all_syntaxes().map(|(_, expression)| expression))
        .expect("the expressions are constants, and a test compiles them")
});

fn all_syntaxes() -> impl Iterator<Item = (&'static str, &'static str)> {
    SYNTAXES.into_iter().chain(SYNTAXES_IN_SECRETS)
}

/// Describes the placeholder in a text without quoting it, because the rest may be a secret.
pub(crate) fn find(text: &str) -> Option<&'static str> {
    let first = MATCHER.matches(text).into_iter().next()?;
    Some(SYNTAXES.get(first)?.0)
}

/// The same for a secret, in which a path or the name of a variable is a mistake too.
pub fn find_in_secret(text: &str) -> Option<&'static str> {
    let first = MATCHER.matches(text).into_iter().next()?;
    Some(all_syntaxes().nth(first)?.0)
}

#[cfg(test)]
mod tests {
    use super::{find, find_in_secret};

    #[test]
    fn paths_and_names_are_placeholders_only_in_secrets() {
        for text in [
            "file:/run/key",
            "file:///run/key",
            "FILE.key",
            "/run/secrets/key",
            "@./key",
            "env:key",
            "Env.KEY",
            "SHOP_KEY",
            "secrets.SHOP",
        ] {
            assert!(
                find(text).is_none() && find_in_secret(text).is_some(),
                "{text}"
            );
        }
        for text in ["/K7MDENG/bPxRfiCY+a=", "secret-of-the-shop", "AKIA0123"] {
            assert_eq!(find_in_secret(text), None, "{text}");
        }
    }

    #[test]
    fn placeholders_are_found_alone_and_within_a_text() {
        for text in [
            "$TOKEN",
            "$admin_token",
            "${TOKEN:-x}",
            "$(TOKEN)",
            "$(cat /run/token)",
            "%API_KEY%",
            "$env:TOKEN",
            "{{ .Values.token }}",
            "${{ secrets.TOKEN }}",
            "{{resolve:secretsmanager:tyr}}",
            "<%= token %>",
            "#{Token}",
            "((token))",
            "__TOKEN__",
            "<YOUR_TOKEN>",
            "os.environ/TOKEN",
            "vault:secret/data/tyr#admin",
            "op://platform/tyr/token",
            "<path:kv/data/tyr#admin>",
            "ref+awssecrets://tyr",
            "ENC[AES256_GCM,data:eA==]",
            "arn:aws:secretsmanager:eu-west-1:1:secret:tyr",
            "projects/p/secrets/tyr/versions/1",
            "@Microsoft.KeyVault(VaultName=a)",
        ] {
            for text in [
                text.to_owned(),
                format!("Bearer {text}"),
                format!("postgres://tyr:{text}@db/tyr"),
            ] {
                assert!(find(&text).is_some(), "{text}");
            }
        }
        assert!(find("https://env.HOST/v1").is_some());
    }

    #[test]
    fn ordinary_values_are_no_placeholders() {
        for text in [
            "postgres://tyr:p%C3%A9%2FAB%2F@vault:5432/tyr",
            "x7$kQ9pLm2$Zr",
            "vault:8200",
            "https://env.example/v1",
            "files__read_file",
            "arn:aws:bedrock:us-east-1:1:inference-profile/a",
            "claude@20250929",
            "@cf/meta/llama",
            "it costs $5",
            "((a < 1) && model.matches('^gpt$')) || b > 2",
            r"\d{3}-\d{4}$",
            r#"{"a": {"b": 1}}"#,
        ] {
            assert_eq!(find(text), None, "{text}");
        }
    }
}
